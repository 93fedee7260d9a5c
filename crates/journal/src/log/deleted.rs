//! The ids of the deleted Raft groups, which only a renewal may use again.
//!
//! Stale metadata can still name a deleted replica, which must not start again without its votes. An id is therefore never
//! forgotten. Instead, old ids that this store has never used come to count as deleted too, which joins the ranges.
//!
//! Invariant: after [`DeletedGroups::join_old_ranges`], there are at most `EXACT_RANGES` ranges, plus one for each group in use.

use std::ops::RangeInclusive;

use floe_model::RaftGroupId;
use rangemap::RangeInclusiveSet;

/// The number of newest ranges that are never joined, because groups may still be created between them.
const EXACT_RANGES: usize = 1024;

/// A set of ids, stored as ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeletedGroups(RangeInclusiveSet<u64>);

impl DeletedGroups {
    pub(crate) fn contains(&self, id: RaftGroupId) -> bool {
        self.0.contains(&id.0)
    }

    pub(crate) fn insert(&mut self, id: RaftGroupId) {
        self.0.insert(id.0..=id.0);
    }

    /// Adds a range that is not empty.
    pub(crate) fn insert_range(&mut self, ids: RangeInclusive<u64>) {
        self.0.insert(ids);
    }

    pub(crate) fn remove(&mut self, id: RaftGroupId) {
        self.0.remove(id.0..=id.0);
    }

    pub(crate) fn ranges(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        self.0.iter().cloned()
    }

    /// Fills the gaps between the old ranges, except those in which `is_any_used`.
    pub(crate) fn join_old_ranges(
        &mut self,
        is_any_used: impl Fn(RangeInclusive<RaftGroupId>) -> bool,
    ) {
        let old_count = self.0.len().saturating_sub(EXACT_RANGES);
        let old: Vec<_> = self.ranges().take(old_count + 1).collect();

        for pair in old.windows(2) {
            let first = RaftGroupId(pair[0].end() + 1);
            let last = RaftGroupId(pair[1].start() - 1);
            if first >= RaftGroupId::PARTITIONS_FIRST && !is_any_used(first..=last) {
                self.0.insert(first.0..=last.0);
            }
        }
    }
}
