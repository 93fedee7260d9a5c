//! The fence of a group, which determines who may commit offsets in the current generation.

use std::collections::BTreeMap;

use floe_model::{
    FencingToken, Generation, GroupName, Level, MapDelta, MemberId, MembershipKind,
    TopicIdPartition,
};
use serde::{Deserialize, Serialize};

use super::{Command, Committer, OffsetCommit, OffsetsRefusal, OffsetsState, encode};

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

/// A [`Fence`] that keeps the group's kind, relative to the fence of the previous generation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceDelta {
    group: GroupName,
    generation: Generation,
    members: MapDelta<MemberId, i32>,
    tokens: MapDelta<TopicIdPartition, FencingToken>,
}

impl FenceDelta {
    /// The whole fence. A delta may also meet its own result, because a write with an unknown outcome is repeated.
    pub(super) fn resolve(self, state: &OffsetsState) -> Result<Fence, OffsetsRefusal> {
        let base = state.fenced(&self.group).ok_or(OffsetsRefusal::NotFenced)?;
        if !base.precedes(self.generation) && base.generation != self.generation {
            return Err(OffsetsRefusal::StaleGeneration {
                current: base.generation,
                given: self.generation,
            });
        }

        Ok(Fence {
            kind: base.kind,
            members: self.members.applied_to(base.members.clone()),
            tokens: self.tokens.applied_to(base.tokens.clone()),
            group: self.group,
            generation: self.generation,
        })
    }
}

impl Fence {
    /// The smallest command that stores this fence. `state` may be stale.
    #[must_use]
    pub fn into_command(self, state: &OffsetsState, level: Level) -> Command {
        let amendment = self.delta(state, level).map(Command::AmendFence);
        let complete = Command::Fence(self);

        let smaller = amendment.filter(|it| encode(it).len() < encode(&complete).len());
        smaller.unwrap_or(complete)
    }

    fn delta(&self, state: &OffsetsState, level: Level) -> Option<FenceDelta> {
        let base = state.fenced(&self.group)?;
        if level < Level::LARGE_GROUPS || !base.precedes(self.generation) || base.kind != self.kind
        {
            return None;
        }

        // These can be replaced within their generation, so its number does not identify them.
        if base.kind == MembershipKind::Classic || base.members.is_empty() {
            return None;
        }

        Some(FenceDelta {
            group: self.group.clone(),
            generation: self.generation,
            members: MapDelta::between(&base.members, &self.members),
            tokens: MapDelta::between(&base.tokens, &self.tokens),
        })
    }

    fn precedes(&self, generation: Generation) -> bool {
        self.generation.0.checked_add(1) == Some(generation.0)
    }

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
                let current = self.generation;
                let given = *generation;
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
                let current = listed(member_id)?;
                let given = *member_epoch;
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
