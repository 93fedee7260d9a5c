//! The tiered records whose objects are known to be missing or damaged (ADR 76).
//!
//! Invariant: a partition has at most one range, which is never empty. It may include intact objects between unreadable ones.

use std::ops::Range;

use floe_model::{Level, Offset, RaftGroupId};

use crate::State;

impl State {
    /// The unreadable offsets of each partition that has any. The controller removes those of deleted topics.
    pub fn all_unreadable(&self) -> impl Iterator<Item = (RaftGroupId, Range<Offset>)> {
        let all = self.restores.unreadable.iter();

        all.map(|(group, offsets)| (*group, offsets.clone()))
    }

    /// The unreadable offsets of one partition.
    #[must_use]
    pub fn unreadable(&self, group: RaftGroupId) -> Option<Range<Offset>> {
        self.restores.unreadable.get(&group).cloned()
    }

    /// Widens a partition's range so that it includes `offsets`. Older feature levels cannot store it.
    pub fn mark_unreadable(&mut self, group: RaftGroupId, offsets: Range<Offset>) {
        if offsets.is_empty() || self.level() < Level::UNREADABLE_RANGES {
            return;
        }

        let widened = match self.unreadable(group) {
            Some(known) => known.start.min(offsets.start)..known.end.max(offsets.end),
            None => offsets,
        };
        self.restores.unreadable.insert_mut(group, widened);
    }

    /// Removes `offsets` from the start of a partition's range. Whatever was marked outside them meanwhile stays.
    pub fn mark_readable(&mut self, group: RaftGroupId, offsets: Range<Offset>) {
        if let Some(known) = self.unreadable(group)
            && offsets.contains(&known.start)
        {
            self.restores.unreadable.remove_mut(&group);
            self.mark_unreadable(group, offsets.end..known.end);
        }
    }
}
