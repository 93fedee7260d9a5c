//! Estimates the memory of an offsets partition, so that its leader can refuse commits that exceed the budget.
//!
//! Invariant: the totals are a function of the state. Each command updates them for what it changes, and they are
//! recomputed when a snapshot is loaded.

use std::collections::BTreeMap;

use floe_model::{GroupName, TopicIdPartition};

use super::{GroupOffsets, OffsetsState, StoredOffset};
use crate::offsets::OffsetCommit;
use crate::size;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    committed_bytes: usize,
    /// The groups that have a fence.
    groups_bytes: usize,
    /// The number of groups without a fence, of which only the generation is left.
    deleted: usize,
}

impl Totals {
    pub(super) fn of(groups: &super::Groups) -> Self {
        let mut totals = Self::default();
        for (name, group) in groups {
            totals.count_group(name, group);
            let sizes = group.committed.values().map(StoredOffset::size_bytes);
            totals.committed_bytes += sizes.sum::<usize>();
        }
        totals
    }

    /// Adds a group, without its offsets.
    pub(super) fn count_group(&mut self, name: &GroupName, group: &GroupOffsets) {
        match group.fence {
            Some(_) => self.groups_bytes += size::of_group(name),
            None => self.deleted += 1,
        }
    }

    pub(super) fn uncount_group(&mut self, name: &GroupName, group: &GroupOffsets) {
        match group.fence {
            Some(_) => self.groups_bytes -= size::of_group(name),
            None => self.deleted -= 1,
        }
    }

    /// Stores a committed offset.
    pub(super) fn insert(
        &mut self,
        committed: &mut BTreeMap<TopicIdPartition, StoredOffset>,
        partition: TopicIdPartition,
        stored: StoredOffset,
    ) {
        self.committed_bytes += stored.size_bytes();
        let former = committed.insert(partition, stored);
        self.committed_bytes -= former.as_ref().map_or(0, StoredOffset::size_bytes);
    }

    /// Removes the committed offsets for which `is_gone` returns true.
    pub(super) fn remove(
        &mut self,
        committed: &mut BTreeMap<TopicIdPartition, StoredOffset>,
        is_gone: impl Fn(&TopicIdPartition, &StoredOffset) -> bool,
    ) {
        committed.retain(|partition, stored| {
            let is_gone = is_gone(partition, stored);
            self.committed_bytes -= usize::from(is_gone) * stored.size_bytes();
            !is_gone
        });
    }
}

impl StoredOffset {
    fn size_bytes(&self) -> usize {
        size::of_offset(&self.committed)
    }
}

impl OffsetsState {
    /// The estimated memory of the committed and the staged offsets.
    #[must_use]
    pub fn offsets_bytes(&self) -> usize {
        self.totals.committed_bytes + self.staged.size_bytes()
    }

    /// The part of [`OffsetsState::offsets_bytes`] that unfinished transactions have staged.
    #[must_use]
    pub fn staged_bytes(&self) -> usize {
        self.staged.open_bytes()
    }

    /// The estimated memory of the groups that exist, without their members and offsets.
    #[must_use]
    pub fn groups_bytes(&self) -> usize {
        self.totals.groups_bytes
    }

    /// The number of deleted groups that [`Command::ForgetDeleted`](crate::offsets::Command::ForgetDeleted) would
    /// forget.
    #[must_use]
    pub fn deleted_groups(&self) -> usize {
        self.totals.deleted
    }

    /// How much committing `offsets` would add to [`OffsetsState::offsets_bytes`].
    #[must_use]
    pub fn growth_bytes(&self, group: &GroupName, offsets: &[OffsetCommit]) -> usize {
        // Of several offsets for one partition, the last one is stored.
        let sizes = offsets.iter().map(|one| (one.partition, one.size_bytes()));
        let sizes: BTreeMap<_, _> = sizes.collect();
        let replaced = sizes.keys().filter_map(|id| self.committed(group, id));
        let added: usize = sizes.values().sum();
        added.saturating_sub(replaced.map(size::of_offset).sum())
    }
}

impl OffsetCommit {
    /// The estimated memory of the offset once it is committed or staged.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        size::of_offset(&self.committed)
    }
}
