//! Messages of Floe's own consumer group protocol, which the Rust client uses instead of Kafka's.
//!
//! A member joins once and then sends heartbeats. Each heartbeat lists the partitions that the
//! member holds, and the reply lists those that it should hold. To move a partition, the
//! coordinator first removes it from the owner's reply, and reassigns it only after the owner stops
//! listing it.

use floe_model::{FencingToken, Generation, GroupName, LeaderEpoch, NodeId, Offset, TopicName};
use serde::{Deserialize, Serialize};

use super::PartitionKey;

/// The strategy that assigns partitions to the members of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Assignor {
    /// Assigns each member a contiguous range of each topic's partitions.
    Range,
    /// Balances partitions evenly and moves as few as possible. Partitions that do not move are
    /// consumed throughout the rebalance.
    #[default]
    StickyCooperative,
    /// The members compute the assignment themselves, as in Kafka's classic group protocol. This
    /// appears only in group descriptions; a join that requests it is rejected.
    Members,
}

/// A request to join a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinGroup {
    /// The group.
    pub group: GroupName,
    /// A random id that the client chooses and keeps across retries.
    pub member_id: String,
    /// The id of a static member, which stays the same across restarts.
    pub instance_id: Option<String>,
    /// Topics to read.
    pub topics: Vec<TopicName>,
    /// How long the group waits for a heartbeat before it expels the member, in milliseconds.
    pub session_timeout_ms: u32,
    /// How long the member may take to release revoked partitions, in milliseconds.
    pub rebalance_timeout_ms: u32,
    /// The assignment strategy.
    pub assignor: Assignor,
}

/// The reply to a successful join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinGroupReply {
    /// How often to heartbeat, milliseconds.
    pub heartbeat_interval_ms: u32,
    /// The group's current generation. The first assignment arrives with a heartbeat reply.
    pub generation: Generation,
}

/// A heartbeat of a group member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupHeartbeat {
    /// The group.
    pub group: GroupName,
    /// The member.
    pub member_id: String,
    /// The latest generation that the member knows.
    pub generation: Generation,
    /// The partitions that the member holds. The member omits a revoked partition from this list after it has
    /// stopped reading the partition and has committed the partition's offset.
    pub held: Vec<PartitionKey>,
}

/// What the member should hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupHeartbeatReply {
    /// The group's generation.
    pub generation: Generation,
    /// The partitions assigned to the member. The member must release every partition that is not in this list.
    pub assigned: Vec<AssignedPartition>,
    /// Whether a rebalance is in progress.
    pub rebalancing: bool,
}

/// An assigned partition and its fencing token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedPartition {
    /// The partition.
    pub key: PartitionKey,
    /// Its topic's name.
    pub topic: TopicName,
    /// The proof of ownership, which the member sends with every fetch and commit.
    pub token: FencingToken,
}

/// A request to leave a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaveGroup {
    /// The group.
    pub group: GroupName,
    /// The member.
    pub member_id: String,
}

/// Offsets to store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitOffsets {
    /// The group.
    pub group: GroupName,
    /// The id of the committing member. The id is empty for an administrative offset reset, which is allowed only
    /// while the group has no members.
    pub member_id: String,
    /// The sequence number of this commit. It increases with each commit of a member, and stays the same on a
    /// retry. For each partition, the commit with the higher number wins, whichever commit arrives first. Offset
    /// resets do not use the number.
    pub number: u64,
    /// The offsets to commit, each with the fencing token that proves that the member owns the partition. An
    /// administrative offset reset has no tokens.
    pub offsets: Vec<(CommittedOffset, Option<FencingToken>)>,
}

/// A request for a group's committed offsets. The reply omits partitions that have no committed offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchOffsets {
    /// The group.
    pub group: GroupName,
    /// The partitions, or `None` for all.
    pub partitions: Option<Vec<PartitionKey>>,
}

/// The committed offset of a group for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedOffset {
    /// The partition.
    pub key: PartitionKey,
    /// The next offset to read.
    pub offset: Offset,
    /// The leader epoch of the last record read, or -1 if it is unknown.
    pub leader_epoch: LeaderEpoch,
}

/// The state of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupPhase {
    /// The group has no members.
    Empty,
    /// Partitions are being reassigned.
    Rebalancing,
    /// Every member has its assigned partitions.
    Stable,
}

/// A summary of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupListing {
    /// The group name.
    pub group: GroupName,
    /// The state of the group.
    pub phase: GroupPhase,
    /// The number of members.
    pub members: u32,
}

/// A full description of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupDescription {
    /// The group name.
    pub group: GroupName,
    /// The state of the group.
    pub phase: GroupPhase,
    /// The generation, which increases with each new assignment.
    pub generation: Generation,
    /// The assignment strategy.
    pub assignor: Assignor,
    /// The node that coordinates the group.
    pub coordinator: NodeId,
    /// The members, sorted by id.
    pub members: Vec<GroupMember>,
    /// The committed offsets.
    pub offsets: Vec<CommittedOffset>,
}

/// A member of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMember {
    /// The member id.
    pub member_id: String,
    /// The instance id, if this is a static member.
    pub instance_id: Option<String>,
    /// The topics that the member subscribes to.
    pub topics: Vec<TopicName>,
    /// The partitions assigned to the member.
    pub partitions: Vec<PartitionKey>,
}
