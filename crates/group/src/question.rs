//! What members ask of their group and what they are answered, in the words of all protocols.

use floe_model::{Generation, MemberId, TopicIdPartition};

use crate::offsets::Committer;
use crate::{Refusal, classic, consumer};

/// Names a question until it is answered. Unique for the life of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// The identity that a request claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The member.
    pub member_id: MemberId,
    /// Its name that outlives restarts.
    pub instance_id: Option<String>,
    /// The generation it was in last; of a member of a consumer group its epoch.
    pub generation: Generation,
}

/// One that leaves a group of Kafka's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departure {
    /// The member; may be left out by a static one.
    pub member_id: Option<MemberId>,
    /// The name of a static member.
    pub instance_id: Option<String>,
}

/// What a member wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// Classic: to be in the next generation.
    Join(classic::Join),
    /// Classic: its assignment, or to bring everybody's.
    Sync(classic::Sync),
    /// Classic: to live on.
    Heartbeat(Claim),
    /// Classic and consumer: to take members out.
    Leave(Vec<Departure>),
    /// Classic and consumer: to commit offsets of these partitions.
    Commit(Claim, Vec<TopicIdPartition>),
    /// Consumer: to read committed offsets in its epoch.
    ReadOffsets(Claim),
    /// Consumer: to join, to live on or to leave.
    ConsumerHeartbeat(consumer::Heartbeat),
    /// Native: to be a member.
    NativeJoin(consumer::NativeJoin),
    /// Native: to live on.
    NativeHeartbeat(consumer::NativeHeartbeat),
    /// Native: to leave.
    NativeLeave(MemberId),
}

/// What a member gets. The first ones are to the questions of the same names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A membership in a generation.
    Join(classic::JoinReply),
    /// Ask again under this id.
    MemberIdRequired(MemberId),
    /// The member's assignment.
    Sync(classic::SyncReply),
    /// Each by itself.
    Leave(Vec<Result<(), Refusal>>),
    /// Propose the commit so: the offsets log judges it again.
    Commit(Committer),
    /// Where the member stands.
    ConsumerHeartbeat(consumer::HeartbeatReply),
    /// A membership; partitions come with heartbeats.
    NativeJoin(consumer::NativeJoinReply),
    /// What the member is to hold.
    NativeHeartbeat(consumer::NativeHeartbeatReply),
    /// Yes, and there is no more to say.
    Done,
}
