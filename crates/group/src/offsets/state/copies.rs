//! The offsets that mirrors have copied from another cluster.
//!
//! Invariant: a copy replaces neither a later copy, nor an offset that was committed here since its topic is mirrored.

use std::collections::BTreeSet;
use std::sync::Arc;

use floe_model::{GroupName, TopicIdPartition};

use super::OffsetsState;
use crate::offsets::{Committer, OffsetCommit, OffsetsEffect, Outcome};
use crate::versioned::{self, DecodeError};

/// A copy from further in the future was made by a wrong clock, and must not block all later ones.
const CLOCK_ERROR_MAX_MS: i64 = 60_000;

type Copies = Vec<(GroupName, Vec<(TopicIdPartition, i64)>)>;

impl OffsetsState {
    pub(super) fn copy(
        &mut self,
        group: &GroupName,
        at_ms: i64,
        read_at_ms: i64,
        offsets: Vec<(OffsetCommit, i64)>,
    ) -> Outcome {
        let is_allowed = |(commit, since_ms): &(OffsetCommit, i64)| {
            let stored = self
                .groups
                .get(group)
                .and_then(|it| it.committed.get(&commit.partition));
            if self.staged.contains(group, &commit.partition) {
                return false;
            }

            stored.is_none_or(|stored| match stored.copied_at_ms {
                Some(copied_ms) => {
                    let is_from_wrong_clock = copied_ms > at_ms.saturating_add(CLOCK_ERROR_MAX_MS);
                    copied_ms <= read_at_ms || is_from_wrong_clock
                }
                None => stored.aging_since_ms < *since_ms,
            })
        };
        let offsets: Vec<_> = offsets
            .into_iter()
            .filter(is_allowed)
            .map(|it| it.0)
            .collect();

        let copied: Vec<_> = offsets
            .iter()
            .map(|it| (it.partition, read_at_ms))
            .collect();
        let effect = self.commit(group, Some(&Committer::Standalone), at_ms, offsets)?;
        self.mark_copied(group, copied);
        Ok(effect)
    }

    /// Whether a group exists here only because of a mirror. One that has moved here still needs the copied offsets of
    /// its idle partitions.
    #[must_use]
    pub fn has_only_copies(&self, group: &GroupName) -> bool {
        let is_unused = self.fenced(group).is_some_and(|it| it.members.is_empty());
        let mut stored = self
            .groups
            .get(group)
            .into_iter()
            .flat_map(|it| it.committed.values());

        is_unused && !self.has_staged(group) && stored.all(|it| it.copied_at_ms.is_some())
    }

    pub(super) fn forget_copies(
        &mut self,
        group: &GroupName,
        partitions: &BTreeSet<TopicIdPartition>,
    ) -> Outcome {
        if !self.has_only_copies(group) {
            return Ok(OffsetsEffect::Done);
        }
        self.forget_unused(group, |id, _| partitions.contains(id))
    }

    fn mark_copied(&mut self, group: &GroupName, copied: Vec<(TopicIdPartition, i64)>) {
        let Some(group) = self.groups.get_mut(group) else {
            return;
        };
        let committed = &mut Arc::make_mut(group).committed;
        for (partition, at_ms) in copied {
            committed
                .entry(partition)
                .and_modify(|it| it.copied_at_ms = Some(at_ms));
        }
    }

    /// Which offsets are copies, as bytes, if any is.
    #[must_use]
    pub fn copies_snapshot(&self) -> Option<Vec<u8>> {
        let of_groups = self.groups.iter().filter_map(|(name, group)| {
            let copied: Vec<_> = group
                .committed
                .iter()
                .filter_map(|(id, it)| Some((*id, it.copied_at_ms?)))
                .collect();
            (!copied.is_empty()).then(|| (name.clone(), copied))
        });
        let copies: Copies = of_groups.collect();
        (!copies.is_empty()).then(|| versioned::encode(&copies))
    }

    /// Restores the output of [`OffsetsState::copies_snapshot`].
    ///
    /// # Errors
    /// The bytes have an unknown version or are malformed.
    pub fn restore_copies(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        for (group, copied) in versioned::decode_any_size::<Copies>(bytes)? {
            self.mark_copied(&group, copied);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use floe_model::{Generation, MembershipKind, Offset, PartitionIndex, TopicId};

    use super::*;
    use crate::offsets::{Command, CommittedOffset, Fence, apply};

    #[test]
    fn a_copy_replaces_only_older_copies_and_commits_from_before_the_mirror_also_after_a_snapshot()
    {
        let (group, mut state) = (GroupName::new("g").unwrap(), OffsetsState::new());
        let partition = TopicIdPartition {
            topic_id: TopicId([1; 16]),
            partition: PartitionIndex(0),
        };
        let one = |offset| OffsetCommit {
            partition,
            committed: CommittedOffset {
                offset: Offset(offset),
                leader_epoch: None,
                metadata: String::new(),
            },
            token: None,
        };
        let commit = |at_ms, offset| Command::Commit {
            group: group.clone(),
            committer: Committer::Standalone,
            at_ms,
            offsets: vec![one(offset)],
        };
        let copy = |read_at_ms, offset| Command::CopyOffsets {
            group: group.clone(),
            read_at_ms,
            offsets: vec![(one(offset), 100)],
        };
        let fence = Fence {
            group: group.clone(),
            generation: Generation(1),
            kind: MembershipKind::Classic,
            members: BTreeMap::new(),
            tokens: BTreeMap::new(),
        };
        apply(&mut state, 0, Command::Fence(fence)).unwrap();
        for (command, expected) in [
            (commit(99, 1), 1),
            (copy(120, 2), 2),
            (copy(110, 3), 2),
            (copy(130, 4), 4),
            (commit(140, 5), 5),
            (copy(150, 6), 5),
            (
                Command::ForgetCopies {
                    group: group.clone(),
                    partitions: [partition].into(),
                },
                5,
            ),
        ] {
            apply(&mut state, 200, command).unwrap();
            let mut restored = OffsetsState::from_snapshot(&state.snapshot()).unwrap();
            state
                .copies_snapshot()
                .inspect(|it| restored.restore_copies(it).unwrap());
            state = restored;
            assert_eq!(
                state.committed(&group, &partition).unwrap().offset,
                Offset(expected)
            );
        }
    }
}
