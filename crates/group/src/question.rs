//! The requests that members send to their group and the responses, for all protocols.

use floe_model::{Generation, MemberId, TopicIdPartition};

use crate::offsets::Committer;
use crate::{Refusal, classic, consumer};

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
pub enum Question {
    /// Classic: join the next generation.
    Join(classic::Join),
    /// Classic: fetch the member's assignment. The leader also submits all assignments.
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
    /// Native: keep the session alive and fetch the assignment.
    NativeHeartbeat(consumer::NativeHeartbeat),
    /// Native: leave the group.
    NativeLeave(MemberId),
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
    Leave(Vec<Result<(), Refusal>>),
    /// Propose the commit with this identity. The offsets log validates it again.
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
