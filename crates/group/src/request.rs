//! The requests that members send to their group and the responses, for all protocols.

use floe_model::{Generation, MemberId, MembershipKind, TopicIdPartition};

use crate::offsets::Committer;
use crate::{MemberRefusal, classic, consumer, share};

/// Identifies a request until it is answered. A ticket is never reused within a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// The identity that a request claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The member.
    pub member_id: MemberId,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// The member's last known generation, or its member epoch in a KIP-848 group.
    pub generation: Generation,
}

/// A member to remove from a classic or KIP-848 group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departure {
    /// The member id, which a static member may omit.
    pub member_id: Option<MemberId>,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
}

/// A request from a group member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberRequest {
    /// Classic: join the next generation.
    Join(classic::Join),
    /// A `SyncGroup` request, with which a member of a classic group fetches its assignment. The group leader's
    /// request also submits the assignments of all members.
    Sync(classic::Sync),
    /// Classic: keep the session alive.
    Heartbeat(Claim),
    /// Classic and KIP-848: remove members.
    Leave(Vec<Departure>),
    /// Classic and KIP-848: validate an offset commit for these partitions.
    Commit(Claim, Vec<TopicIdPartition>),
    /// KIP-848: validate the member epoch before committed offsets are read.
    ReadOffsets(Claim),
    /// KIP-848: join, keep the session alive, or leave.
    ConsumerHeartbeat(consumer::Heartbeat),
    /// Native: join the group.
    NativeJoin(consumer::NativeJoin),
    /// A heartbeat of Floe's own (native) protocol, which keeps the session alive and fetches the assignment.
    NativeHeartbeat(consumer::NativeHeartbeat),
    /// Native: leave the group. The coordinator also removes a silent member of a share group in this way.
    NativeLeave(MemberId),
    /// Share groups: join, keep the session alive, or leave.
    ShareHeartbeat(share::Heartbeat),
}

impl MemberRequest {
    /// Returns the group protocol that this request belongs to, or `None` if both classic and KIP-848 groups
    /// accept the request.
    #[must_use]
    pub fn kind(&self) -> Option<MembershipKind> {
        match self {
            Self::Join(_) | Self::Sync(_) | Self::Heartbeat(_) => Some(MembershipKind::Classic),
            Self::ConsumerHeartbeat(_) | Self::ReadOffsets(_) => Some(MembershipKind::Consumer),
            Self::NativeJoin(_) | Self::NativeHeartbeat(_) | Self::NativeLeave(_) => {
                Some(MembershipKind::Native)
            }
            Self::ShareHeartbeat(_) => Some(MembershipKind::Share),
            Self::Commit(..) | Self::Leave(_) => None,
        }
    }

    /// The member whose session this request can extend.
    #[must_use]
    pub fn sender(&self) -> Option<&MemberId> {
        match self {
            Self::Join(join) => join.member_id.as_ref(),
            Self::Sync(sync) => Some(&sync.claim.member_id),
            Self::Heartbeat(claim) | Self::Commit(claim, _) => Some(&claim.member_id),
            Self::ConsumerHeartbeat(beat) => Some(&beat.member_id),
            Self::ShareHeartbeat(beat) => Some(&beat.member_id),
            Self::NativeJoin(join) => Some(&join.member_id),
            Self::NativeHeartbeat(beat) => Some(&beat.member_id),
            Self::Leave(_) | Self::NativeLeave(_) | Self::ReadOffsets(_) => None,
        }
    }

    /// Whether this request may create the group, or switch an empty group to another protocol. This is true
    /// for every request of Floe's own (native) protocol, because the state machine of such a group itself
    /// refuses unknown members.
    #[must_use]
    pub fn is_join(&self) -> bool {
        match self {
            Self::Join(_) => true,
            Self::ShareHeartbeat(beat) => beat.member_epoch == consumer::JOIN_EPOCH,
            Self::ConsumerHeartbeat(beat) => beat.member_epoch == consumer::JOIN_EPOCH,
            Self::NativeJoin(_) | Self::NativeHeartbeat(_) | Self::NativeLeave(_) => true,
            Self::Sync(_)
            | Self::Heartbeat(_)
            | Self::Leave(_)
            | Self::Commit(..)
            | Self::ReadOffsets(_) => false,
        }
    }

    /// Returns the error for this request when the request needs the group protocol `wanted`, but the group
    /// uses another protocol. A group without members will soon be able to switch protocols, so in that case
    /// most clients are told to retry.
    #[must_use]
    pub fn wrong_kind_refusal(&self, wanted: MembershipKind, has_members: bool) -> MemberRefusal {
        match wanted {
            MembershipKind::Classic if !self.is_join() => MemberRefusal::UnknownMember,
            _ if !has_members => MemberRefusal::Loading,
            MembershipKind::Classic | MembershipKind::Native => MemberRefusal::InconsistentProtocol,
            MembershipKind::Consumer | MembershipKind::Share => MemberRefusal::UnknownGroup,
        }
    }
}

/// A successful response to a [`MemberRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The member joined a generation.
    Join(classic::JoinReply),
    /// The client must join again with this member id.
    MemberIdRequired(MemberId),
    /// The member's assignment.
    Sync(classic::SyncReply),
    /// The result for each departing member.
    Leave(Vec<Result<(), MemberRefusal>>),
    /// The group accepts the offset commit, which must now be proposed to the offsets log with this committer
    /// identity. The offsets log validates the identity again.
    Commit(Committer),
    /// The member's epoch and assignment.
    ConsumerHeartbeat(consumer::HeartbeatReply),
    /// The member joined. Partitions are assigned in later heartbeat responses.
    NativeJoin(consumer::NativeJoinReply),
    /// The member's assignment.
    NativeHeartbeat(consumer::NativeHeartbeatReply),
    /// The request succeeded and returns no data.
    Done,
}
