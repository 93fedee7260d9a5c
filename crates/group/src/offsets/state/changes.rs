//! Numbers the commits and deletions that a replica applies, so that a reader can ask what has changed (ADR 70).
//!
//! Invariants:
//! - Numbers are unique and increase, but only within one replica and until it loads a snapshot.
//! - Nothing here is part of a snapshot or affects the outcome of a command.

use std::collections::VecDeque;
use std::sync::Arc;

use floe_model::{GroupName, TopicIdPartition};

use super::{GroupOffsets, OffsetsState, StoredOffset};
use crate::offsets::CommittedOffset;

/// How many of the latest deletions are remembered. A deletion leaves nothing else in the state, so this list needs a
/// bound.
const DELETIONS_MAX: usize = 2048;

/// A value in which replicas may differ, and which comparisons therefore ignore.
#[derive(Clone, Debug, Default)]
pub(super) struct Local<T>(pub(super) T);

impl<T> PartialEq for Local<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Local<T> {}

#[derive(Clone, Debug, Default)]
pub(super) struct Recency {
    number: i64,
    pub(super) since_ms: i64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ChangeLog {
    /// The append time of the command that is being applied.
    pub(super) now_ms: i64,
    /// The number of the latest change. The first change has the number 1.
    last: i64,
    deletions: VecDeque<Deletion>,
}

#[derive(Clone, Debug)]
struct Deletion {
    number: i64,
    at_ms: i64,
    group: Arc<GroupName>,
    partition: Option<TopicIdPartition>,
}

/// A current offset or a recent deletion.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    /// The position among the changes of this replica.
    pub number: i64,
    /// The time of the deletion, or the start of the offset's retention period.
    pub at_ms: i64,
    /// The group.
    pub group: &'a GroupName,
    /// What changed.
    pub kind: ChangeKind<'a>,
}

/// What a [`Change`] did to its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind<'a> {
    /// The offset of a partition was committed, or deleted if it is `None`.
    Offset(TopicIdPartition, Option<&'a CommittedOffset>),
    /// The group was deleted.
    GroupDeleted,
}

impl ChangeLog {
    /// Numbers a commit, and returns what the caller must store for it.
    pub(super) fn commit(
        &mut self,
        group: &mut GroupOffsets,
        partition: &TopicIdPartition,
        committed: CommittedOffset,
        at_ms: i64,
    ) -> StoredOffset {
        self.last += 1;
        group.recency.0.number = self.last;
        let former = group.committed.get(partition);
        let same = former.filter(|former| former.committed.offset == committed.offset);
        StoredOffset {
            committed,
            aging_since_ms: at_ms,
            copied_at_ms: None,
            recency: Local(Recency {
                number: self.last,
                since_ms: same.map_or(at_ms, |same| same.recency.0.since_ms),
            }),
        }
    }

    /// Remembers deleted offsets. `None` stands for the group itself.
    pub(super) fn delete(
        &mut self,
        group: &GroupName,
        partitions: impl Iterator<Item = Option<TopicIdPartition>>,
    ) {
        let group = Arc::new(group.clone());
        for partition in partitions {
            if self.deletions.len() == DELETIONS_MAX {
                self.deletions.pop_front();
            }
            self.last += 1;
            self.deletions.push_back(Deletion {
                number: self.last,
                at_ms: self.now_ms,
                group: Arc::clone(&group),
                partition,
            });
        }
    }
}

impl OffsetsState {
    /// Numbers the offsets that were loaded from a snapshot.
    pub(super) fn number_offsets(&mut self) {
        let last = &mut self.changes.0.last;
        for group in self.groups.values_mut().map(Arc::make_mut) {
            for stored in group.committed.values_mut() {
                *last += 1;
                stored.recency.0 = Recency {
                    number: *last,
                    since_ms: stored.aging_since_ms,
                };
            }
            group.recency.0.number = *last;
        }
    }

    /// The number that the next change gets.
    #[must_use]
    pub fn next_change(&self) -> i64 {
        self.changes.0.last + 1
    }

    /// The changes with the number `from` or a higher one, in no particular order. Only the groups for which
    /// `is_shown` returns true are included.
    pub fn changes(
        &self,
        from: i64,
        is_shown: impl Fn(&GroupName) -> bool + Copy,
    ) -> impl Iterator<Item = Change<'_>> {
        let groups = self.groups.iter();
        let groups =
            groups.filter(move |(name, group)| group.recency.0.number >= from && is_shown(name));
        let commits = groups.flat_map(|(group, offsets)| {
            offsets.committed.iter().map(move |(id, stored)| Change {
                number: stored.recency.0.number,
                at_ms: stored.aging_since_ms,
                group,
                kind: ChangeKind::Offset(*id, Some(&stored.committed)),
            })
        });

        let deletions = self.changes.0.deletions.iter().rev();
        let deletions = deletions.take_while(move |one| one.number >= from);
        let deletions = deletions.filter(move |one| is_shown(&one.group));
        let deletions = deletions.map(|one| Change {
            number: one.number,
            at_ms: one.at_ms,
            group: &one.group,
            kind: one
                .partition
                .map_or(ChangeKind::GroupDeleted, |id| ChangeKind::Offset(id, None)),
        });

        commits
            .filter(move |one| one.number >= from)
            .chain(deletions)
    }

    /// When a committed offset last moved, or when its group ceased to be empty if that is later.
    #[must_use]
    pub fn unmoved_since_ms(&self, group: &GroupName, partition: &TopicIdPartition) -> Option<i64> {
        let group = self.groups.get(group)?;
        let moved_ms = group.committed.get(partition)?.recency.0.since_ms;
        Some(moved_ms.max(group.recency.0.since_ms))
    }
}
