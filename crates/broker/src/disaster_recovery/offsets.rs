//! Reconciles the committed offsets on a surviving disk with the partition logs on that disk.
//!
//! Offsets and records are replicated by different Raft groups, so the disk can have an offset for records that it
//! never received. A group that resumed there would skip the records that are written after the recovery.

use std::collections::{BTreeMap, BTreeSet};

use floe_group::offsets::{
    Command, CommittedOffset, Committer, Fence, OffsetCommit, OffsetsRefusal, OffsetsState, apply,
};
use floe_metadata::State;
use floe_model::{Offset, RaftGroupId, TopicIdPartition};

use super::ResetOffset;
use crate::features::groups::redrive_marks::has_redrive_pass;

/// Adjusts the consumer groups on the surviving disk to the data that survived, and returns the committed offsets that
/// were reset.
///
/// Each group loses all its members, and its generation is advanced to the one stored in `metadata`. Committed offsets
/// beyond the end of a log are reset to that end. Committed offsets of unknown partitions are deleted, and the passes of
/// redrives end.
///
/// The offsets of a partition that `is_restored` from a backup lose their leader epochs. It knows none of its earlier
/// epochs, and a consumer would take that for a truncation.
pub(super) fn reconcile(
    stored: &mut OffsetsState,
    metadata: &State,
    end_of: impl Fn(RaftGroupId) -> Offset,
    is_restored: impl Fn(RaftGroupId) -> bool,
    at_ms: i64,
) -> Result<Vec<ResetOffset>, OffsetsRefusal> {
    let fences = stored.groups().filter_map(|group| stored.fenced(group));
    let groups: Vec<_> = fences.map(|one| (one.group.clone(), one.kind)).collect();
    let mut reset = Vec::new();
    for (group, kind) in groups {
        let (mut offsets, mut partitions) = (Vec::new(), BTreeSet::new());
        for (&id, committed) in stored.committed_by(&group) {
            // Delete the committed offsets of a partition that is missing from the surviving metadata. Such a partition
            // can be created again later, and would then start at offset 0.
            let Some((topic, partition)) =
                metadata.topic(&id.topic_id).zip(metadata.partition(&id))
            else {
                partitions.insert(id);
                continue;
            };
            let end = end_of(partition.replica_set.raft_group);
            let ends_pass = has_redrive_pass(committed.offset, &committed.metadata);
            if committed.offset <= end
                && !ends_pass
                && !is_restored(partition.replica_set.raft_group)
            {
                continue;
            }

            let mut text = committed.metadata.clone();
            if ends_pass {
                text.clear();
            }
            reset.extend((committed.offset > end).then(|| ResetOffset {
                group: group.clone(),
                topic: topic.name.clone(),
                partition: id.partition,
                committed: committed.offset,
                end,
            }));
            offsets.push(OffsetCommit {
                partition: id,
                committed: CommittedOffset {
                    offset: end.min(committed.offset),
                    leader_epoch: None,
                    metadata: text,
                },
                token: None,
            });
        }
        let fence = Command::Fence(Fence {
            group: group.clone(),
            generation: metadata.generation_of(&group),
            kind,
            members: BTreeMap::new(),
            tokens: BTreeMap::new(),
        });
        apply(stored, at_ms, fence)?;
        // A share group has no committed offsets.
        if kind == floe_model::MembershipKind::Share {
            continue;
        }
        let commit = Command::Commit {
            group: group.clone(),
            committer: Committer::Standalone,
            at_ms,
            offsets,
        };
        for command in [commit, Command::DeleteOffsets { group, partitions }] {
            apply(stored, at_ms, command)?;
        }
    }
    Ok(reset)
}

/// Raises the committed offsets that lie before the start of a restored log. A backup's trims can be newer than its offsets,
/// and a consumer whose offset is out of range jumps to the end by default, past records that it has not processed.
///
/// The groups must have no members, as after [`reconcile`].
pub(super) fn raise_to_starts(
    stored: &mut OffsetsState,
    start_of: impl Fn(&TopicIdPartition) -> Option<Offset>,
    at_ms: i64,
) -> Result<(), OffsetsRefusal> {
    let raise = |(&partition, committed): (&TopicIdPartition, &CommittedOffset)| {
        let offset = start_of(&partition).filter(|start| *start > committed.offset)?;
        Some(OffsetCommit {
            partition,
            committed: CommittedOffset {
                offset,
                ..committed.clone()
            },
            token: None,
        })
    };

    for group in Vec::from_iter(stored.groups().cloned()) {
        let offsets: Vec<_> = stored.committed_by(&group).filter_map(raise).collect();
        if !offsets.is_empty() {
            apply(
                stored,
                at_ms,
                Command::Commit {
                    group,
                    committer: Committer::Standalone,
                    at_ms,
                    offsets,
                },
            )?;
        }
    }

    Ok(())
}
