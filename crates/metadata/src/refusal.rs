//! The reasons why a metadata command is refused. A refusal is deterministic and changes nothing.

use floe_access::EditRefusal;
use floe_model::limits::TOPIC_SHARE_GROUPS_MAX;
use floe_model::{
    ErrorCode, Generation, GroupName, Incarnation, LeaderEpoch, Level, MemberId, NodeId, NodeUuid,
    RaftGroupId, TopicId, TopicIdPartition, TopicName,
};
use serde::{Deserialize, Serialize};

use crate::ConfigError;

/// The reason why a command was refused. It is sent over the network, so new variants may only be
/// appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MetadataRefusal {
    /// `Form` on a formed cluster.
    #[error("the cluster is already formed")]
    AlreadyFormed,
    /// Any other command before `Form`.
    #[error("the cluster is not formed yet")]
    NotFormed,
    /// The seed list is empty, contains a node id or disk twice, or has a node id out of range.
    #[error("the seed list is empty, repeats a node or disk, or has a node id out of range")]
    InvalidSeeds,
    /// A node id outside `1..=i32::MAX`.
    #[error("node id {node_id} must be between 1 and 2147483647")]
    InvalidNodeId {
        /// The id.
        node_id: NodeId,
    },
    /// The command comes from an earlier start of the node's process than the start that is registered.
    #[error("node {node_id} is registered with incarnation {known}, which is newer than {given}")]
    StaleIncarnation {
        /// The node.
        node_id: NodeId,
        /// Registered.
        known: Incarnation,
        /// Presented.
        given: Incarnation,
    },
    /// An unknown node tried to register with a disk that was replaced or removed from the cluster earlier.
    #[error("disk {node_uuid} was retired and cannot rejoin the cluster")]
    RetiredDisk {
        /// The disk.
        node_uuid: NodeUuid,
    },
    /// The disk belongs to another node id.
    #[error("disk {node_uuid} belongs to node {owner}")]
    DiskOfAnotherNode {
        /// The disk.
        node_uuid: NodeUuid,
        /// Its node.
        owner: NodeId,
    },
    /// The node is unknown, or is registered with another disk.
    #[error("node {node_id} is unknown or is registered with a different disk")]
    UnknownNode {
        /// The node.
        node_id: NodeId,
    },
    /// The name is taken.
    #[error("topic '{name}' already exists")]
    TopicExists {
        /// The name.
        name: TopicName,
    },
    /// The proposed topic id is in use.
    #[error("topic id {topic_id} is in use")]
    TopicIdUsed {
        /// The id.
        topic_id: TopicId,
    },
    /// No such topic.
    #[error("unknown topic {topic_id}")]
    UnknownTopic {
        /// The id.
        topic_id: TopicId,
    },
    /// The partition count is out of range. The count of an existing topic can only increase.
    #[error("the partition count must be between {min} and {max}, not {given}")]
    InvalidPartitions {
        /// Asked for.
        given: u32,
        /// Fewest.
        min: u32,
        /// Most.
        max: u32,
    },
    /// Too few or too many replicas.
    #[error("the replication factor must be between 1 and {max}, not {given}")]
    InvalidReplication {
        /// Asked for.
        given: u32,
        /// The highest allowed replication factor, which is limited by the number of nodes.
        max: u32,
    },
    /// A setting is refused.
    #[error(transparent)]
    InvalidConfig(#[from] ConfigError),
    /// The Raft group is unknown or has been deleted.
    #[error("unknown Raft group {raft_group}")]
    UnknownRaftGroup {
        /// The group.
        raft_group: RaftGroupId,
    },
    /// The reported Raft membership is outdated compared with what the metadata already stores.
    #[error("the membership report of Raft group {raft_group} is outdated")]
    StaleReport {
        /// The group.
        raft_group: RaftGroupId,
    },
    /// No such offsets partition.
    #[error("unknown offsets partition {offsets_partition}")]
    UnknownOffsetsPartition {
        /// The index.
        offsets_partition: u32,
    },
    /// The command's coordinator epoch is not the recorded one: it is outdated or not yet
    /// registered.
    #[error("coordinator epoch is {current}, not {given}")]
    CoordinatorFenced {
        /// Recorded.
        current: LeaderEpoch,
        /// Presented.
        given: LeaderEpoch,
    },
    /// The group is not at the generation that the command expects.
    #[error("group '{group}' is at generation {current}, not {given}")]
    GenerationMismatch {
        /// The group.
        group: GroupName,
        /// Recorded.
        current: Generation,
        /// Expected by the command.
        given: Generation,
    },
    /// No such group.
    #[error("unknown group '{group}'")]
    UnknownGroup {
        /// The group.
        group: GroupName,
    },
    /// Only an empty group can be deleted.
    #[error("group '{group}' has {members} members")]
    GroupNotEmpty {
        /// The group.
        group: GroupName,
        /// How many.
        members: u32,
    },
    /// An owner or assignment refers to a member that is not in the group.
    #[error("'{member_id}' is not a member of the group")]
    UnknownMember {
        /// The member id.
        member_id: MemberId,
    },
    /// More members than a group may have.
    #[error("a group may have at most {max} members, not {given}")]
    TooManyMembers {
        /// Asked for.
        given: u32,
        /// Allowed.
        max: u32,
    },
    /// The command does not match the consumer group's protocol. For example, it sets partition owners, which only
    /// Floe's own protocol has, for a group that uses Kafka's classic protocol.
    #[error("the command does not match the group's protocol")]
    WrongKind,
    /// A counter has reached its maximum. Ids are never reused.
    #[error("an id counter has reached its maximum")]
    Exhausted,
    /// The requested count is zero or too large.
    #[error("the count must be between 1 and {max}, not {given}")]
    InvalidCount {
        /// Asked for.
        given: u32,
        /// Most.
        max: u32,
    },
    /// The requested replica assignment is invalid.
    #[error("invalid replica assignment for partition {partition}: {fault}")]
    InvalidAssignment {
        /// Index of the partition.
        partition: u32,
        /// What is wrong.
        fault: AssignmentFault,
    },
    /// The topic has no such partition.
    #[error("unknown partition {partition}")]
    UnknownPartition {
        /// The partition.
        partition: TopicIdPartition,
    },
    /// The partition is not being reassigned.
    #[error("the partition is not being reassigned")]
    NotMoving {
        /// The partition.
        partition: TopicIdPartition,
    },
    /// A node presented its old disk, which has been replaced.
    #[error("disk {node_uuid} was replaced: node {node_id} now has disk {current}")]
    DiskReplaced {
        /// The node.
        node_id: NodeId,
        /// The disk presented.
        node_uuid: NodeUuid,
        /// The disk that the node has.
        current: NodeUuid,
        /// When the current disk was registered, in milliseconds since the Unix epoch.
        since_ms: i64,
    },
    /// The command requires a higher feature level than the cluster has.
    #[error(
        "this requires feature level {wanted}, but the cluster is at level {current}: upgrade all nodes, then run `floe cluster upgrade`"
    )]
    BelowLevel {
        /// That of the cluster.
        current: Level,
        /// That of the command.
        wanted: Level,
    },
    /// The replica assignment has changed since the reassignment was planned.
    #[error(
        "the replica assignment of Raft group {raft_group} has changed since this move was planned"
    )]
    ReplicasElsewhere {
        /// The group.
        raft_group: RaftGroupId,
    },
    /// The node cannot be removed, because it still has replicas or is a metadata voter.
    #[error("node {node_id} still has {replicas} replicas{}", if *.votes { " and is a metadata voter" } else { "" })]
    NodeInUse {
        /// The node.
        node_id: NodeId,
        /// The number of replicas on the node, excluding its metadata replica.
        replicas: u32,
        /// Whether it votes on metadata.
        votes: bool,
    },
    /// The voter list does not consist of 1, 3 or 5 distinct, known nodes.
    #[error("the metadata voters must be 1, 3 or 5 distinct nodes of the cluster")]
    InvalidVoters,
    /// A change of users, ACLs or quotas is invalid.
    #[error(transparent)]
    Access(#[from] EditRefusal),
    /// The topic has a key index. More partitions would move its keys away from their older records.
    #[error(
        "partitions cannot be added to a topic with key.index.enable=true, because its keys would move to other partitions"
    )]
    PartitionsOfIndexedTopic,
    /// A setting of a share group is unknown or has an invalid value.
    #[error("{reason}")]
    InvalidShareSetting {
        /// What is wrong.
        reason: String,
    },
    /// A topic has reached its limit on share groups.
    #[error(
        "the topic '{topic}' already has {TOPIC_SHARE_GROUPS_MAX} share groups; delete one that is unused"
    )]
    TooManyShareGroups {
        /// The topic.
        topic: TopicName,
    },
    /// A change of a mirror is not possible.
    #[error("{reason}")]
    Mirror {
        /// What is wrong.
        reason: String,
    },
    /// The change concerns something that the topic takes from its source.
    #[error("the topic follows a mirror; change it at the source, or promote it first")]
    TopicMirrored,
    /// A change of the schema registry is not possible.
    #[error(transparent)]
    Schemas(floe_model::schema::RegistryError),
    /// The restore of a topic cannot begin.
    #[error("{reason}")]
    Restore {
        /// What is wrong.
        reason: String,
    },
    /// The topic has `deletion.protection=true`.
    #[error(
        "topic '{topic}' is protected, so {change}; first set deletion.protection=false in a separate change"
    )]
    TopicProtected {
        /// The topic.
        topic: TopicName,
        /// What was refused.
        change: ProtectedChange,
    },
    /// Resetting `deletion.protection` would lift the protection.
    #[error("removing deletion.protection would lift the protection; to lift it, set it to false")]
    ProtectionReset,
    /// `floe cluster recover` has retired the disk, and no other has replaced it.
    #[error("disk {node_uuid} was given up as lost")]
    DiskGivenUp {
        /// The disk.
        node_uuid: NodeUuid,
    },
    /// A new disk must wait, because some Raft groups have no majority without the node's registered one.
    #[error("{groups} partitions or coordinators have no majority without the node's old disk")]
    OldDiskNeeded {
        /// How many.
        groups: u64,
    },
}

/// What the protection of a topic forbids. It is sent over the network, so new variants may only be appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ProtectedChange {
    /// The deletion of the topic.
    #[error("it cannot be deleted")]
    Deletion,
    /// The deletion of records at a client's request.
    #[error("its records cannot be deleted")]
    RecordDeletion,
    /// Settings that delete records sooner.
    #[error("it refuses a change of {} that deletes records sooner", .keys.join(", "))]
    Settings {
        /// The settings that would change.
        keys: Vec<String>,
    },
}

/// The reason why a replica assignment is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AssignmentFault {
    /// The assignment lists no node for the partition.
    #[error("no node is listed")]
    NoNode,
    /// Two on one node.
    #[error("node {node_id} is listed twice")]
    NodeTwice {
        /// The node.
        node_id: NodeId,
    },
    /// No such node.
    #[error("node {node_id} is unknown")]
    UnknownNode {
        /// The node.
        node_id: NodeId,
    },
    /// The number of nodes differs from the topic's replication factor.
    #[error("{given} nodes are listed, but the topic's replication factor is {replication}")]
    Uneven {
        /// Nodes named.
        given: u32,
        /// Replicas of the topic.
        replication: u32,
    },
    /// The number of assigned partitions differs from the number of new partitions.
    #[error("{given} new partitions are listed instead of {wanted}")]
    Count {
        /// Partitions named.
        given: u32,
        /// The number of new partitions.
        wanted: u32,
    },
}

impl MetadataRefusal {
    /// Whether the request is valid, and only the topic's protection or mirror forbids it.
    #[must_use]
    pub fn is_policy_violation(&self) -> bool {
        matches!(
            self,
            Self::TopicMirrored | Self::TopicProtected { .. } | Self::ProtectionReset
        )
    }

    /// The error code for a native client.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotFormed => ErrorCode::NotController,
            Self::TopicExists { .. } => ErrorCode::TopicExists,
            Self::UnknownTopic { .. }
            | Self::UnknownPartition { .. }
            | Self::UnknownRaftGroup { .. } => ErrorCode::UnknownTopicOrPartition,
            Self::InvalidPartitions { .. } | Self::PartitionsOfIndexedTopic => {
                ErrorCode::InvalidPartitions
            }
            Self::InvalidReplication { .. } | Self::InvalidAssignment { .. } => {
                ErrorCode::InvalidReplication
            }
            Self::InvalidConfig(_) | Self::InvalidShareSetting { .. } => ErrorCode::InvalidConfig,
            Self::CoordinatorFenced { .. } => ErrorCode::NotCoordinator,
            Self::GenerationMismatch { .. } => ErrorCode::IllegalGeneration,
            Self::UnknownGroup { .. } => ErrorCode::UnknownGroup,
            Self::GroupNotEmpty { .. } => ErrorCode::GroupNotEmpty,
            Self::UnknownMember { .. } => ErrorCode::UnknownMember,
            Self::StaleReport { .. } | Self::ReplicasElsewhere { .. } => ErrorCode::FencedEpoch,
            Self::AlreadyFormed
            | Self::InvalidSeeds
            | Self::InvalidNodeId { .. }
            | Self::StaleIncarnation { .. }
            | Self::RetiredDisk { .. }
            | Self::DiskReplaced { .. }
            | Self::DiskGivenUp { .. }
            | Self::OldDiskNeeded { .. }
            | Self::DiskOfAnotherNode { .. }
            | Self::UnknownNode { .. }
            | Self::TopicIdUsed { .. }
            | Self::UnknownOffsetsPartition { .. }
            | Self::TooManyMembers { .. }
            | Self::WrongKind
            | Self::TooManyShareGroups { .. }
            | Self::Mirror { .. }
            | Self::TopicMirrored
            | Self::TopicProtected { .. }
            | Self::ProtectionReset
            | Self::Schemas(_)
            | Self::Restore { .. }
            | Self::InvalidCount { .. }
            | Self::BelowLevel { .. }
            | Self::NodeInUse { .. }
            | Self::InvalidVoters
            | Self::Access(_)
            | Self::NotMoving { .. } => ErrorCode::InvalidRequest,
            Self::Exhausted => ErrorCode::Internal,
        }
    }
}
