//! The fence of a group, which determines who may commit offsets in the current generation.

use std::collections::BTreeMap;

use floe_model::{FencingToken, Generation, GroupName, MemberId, MembershipKind, TopicIdPartition};
use serde::{Deserialize, Serialize};

use super::{Committer, OffsetCommit, OffsetsRefusal};

/// An entry in the offsets log that determines who may commit offsets for a group. It lists the members of one
/// generation and the fencing tokens of their partitions, both copied from the cluster metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// The group.
    pub group: GroupName,
    /// The generation.
    pub generation: Generation,
    /// The group protocol.
    pub kind: MembershipKind,
    /// The members with their KIP-848 epochs. Empty if the group has no members.
    pub members: BTreeMap<MemberId, i32>,
    /// Native: the token of each owned partition.
    pub tokens: BTreeMap<TopicIdPartition, FencingToken>,
}

impl Fence {
    /// Checks whether the committer may commit offsets for this group. For commits of Floe's own (native)
    /// protocol, [`Fence::owned`] additionally checks each partition.
    pub(super) fn admits(&self, committer: &Committer) -> Result<(), OffsetsRefusal> {
        let listed = |member_id: &MemberId| {
            let unknown = || OffsetsRefusal::UnknownMember {
                member_id: member_id.clone(),
            };
            self.members.get(member_id).copied().ok_or_else(unknown)
        };
        match (committer, self.kind) {
            (_, kind @ MembershipKind::Share) => Err(OffsetsRefusal::WrongKind { kind }),
            (Committer::Standalone, _) if self.members.is_empty() => Ok(()),
            (Committer::Standalone, _) => Err(OffsetsRefusal::HasMembers),
            (
                Committer::Classic {
                    member_id,
                    generation,
                },
                MembershipKind::Classic,
            ) => {
                listed(member_id)?;
                let (current, given) = (self.generation, *generation);
                if current == given {
                    Ok(())
                } else {
                    Err(OffsetsRefusal::StaleGeneration { current, given })
                }
            }
            (
                Committer::Consumer {
                    member_id,
                    member_epoch,
                },
                MembershipKind::Consumer,
            ) => {
                let (current, given) = (listed(member_id)?, *member_epoch);
                // A static member that left temporarily has a negative epoch and must not commit.
                if current == given && given > 0 {
                    Ok(())
                } else {
                    Err(OffsetsRefusal::StaleMemberEpoch { current, given })
                }
            }
            (Committer::Native | Committer::Owner { .. }, MembershipKind::Native) => Ok(()),
            (
                Committer::Classic { .. }
                | Committer::Consumer { .. }
                | Committer::Native
                | Committer::Owner { .. },
                kind,
            ) => Err(OffsetsRefusal::WrongKind { kind }),
        }
    }

    /// Whether the fence `other` may replace this fence although both have the same generation. Replacement is
    /// allowed in a classic group, where a restarted static member changes its id, and in an empty group, which
    /// can switch protocols.
    ///
    /// Replacement is safe because only the Raft leader proposes fences, so the log contains the fences in the
    /// order in which they were decided.
    pub(super) fn may_become(&self, other: &Self) -> bool {
        let are_classic =
            self.kind == MembershipKind::Classic && other.kind == MembershipKind::Classic;
        let are_empty = self.members.is_empty() && other.members.is_empty();
        self == other || are_classic || are_empty
    }

    /// Checks that an offset commit of Floe's own (native) protocol carries the partition's current fencing
    /// token, which proves that the committer owns the partition.
    pub(super) fn owned(&self, commit: &OffsetCommit) -> Result<(), OffsetsRefusal> {
        let (partition, given) = (commit.partition, commit.token);
        let owner = self.tokens.get(&partition).copied();
        if owner.is_some() && owner == given {
            return Ok(());
        }
        Err(OffsetsRefusal::FencedToken {
            partition,
            given,
            owner,
        })
    }
}
