//! What can happen to the metadata: the commands in the log of the metadata group.
//!
//! The enum is the log format. Variants and fields are only ever appended as new variants;
//! their order is pinned by golden bytes. Everything that is not a function of the state
//! (time, random ids, addresses) is chosen by the proposer and arrives here.

use std::collections::BTreeMap;

use floe_access::{AccessEdit, Credential, UserName};
use floe_model::limits::ENTRY_BYTES_MAX;
use floe_model::{
    ClusterId, Generation, GroupName, Incarnation, LeaderEpoch, Level, MemberId, MemberRecord,
    MembershipKind, NodeId, NodeUuid, RaftGroupId, ReplicaId, RequestId, TopicId, TopicIdPartition,
    TopicName,
};
use serde::{Deserialize, Serialize};

use crate::versioned::{self, DecodeError};
use crate::{ConfigEdit, LeaderReport, MembershipReport, MoveRate, NodeRegistration, NodeWish};

/// First byte of an entry with a request id; that of others is the version of their form.
const REQUEST: u8 = 2;

/// One entry of the metadata group's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The first command of every cluster; refused once formed.
    Form {
        /// Made once by the node that founds the cluster.
        cluster_id: ClusterId,
        /// The configured name.
        name: String,
        /// Every configured seed, in any order. The i-th by node id gets replica id i.
        seeds: Vec<NodeRegistration>,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// A node started: new, restarted, moved to other addresses, or with a new disk.
    RegisterNode {
        /// The node as it presents itself.
        node: NodeRegistration,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// Makes a topic and places its partitions.
    CreateTopic(NewTopic),
    /// Removes a topic; its groups stay as a tombstone until every node confirmed.
    DeleteTopic {
        /// The topic; an id, so that a topic made again meanwhile is safe.
        topic_id: TopicId,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// Changes settings, adds partitions, or both; all or nothing.
    AlterTopic {
        /// The topic.
        topic_id: TopicId,
        /// New values by key; `None` returns the key to its default.
        configs: BTreeMap<String, Option<String>>,
        /// The new number of partitions, larger than now.
        partitions: Option<u32>,
    },
    /// Who leads which Raft group. Reports older than what is known are ignored.
    ReportLeaders {
        /// Any number of groups, each at most once.
        leaders: Vec<(RaftGroupId, LeaderReport)>,
    },
    /// The committed Raft membership of a group, from its leader.
    ReportMembership {
        /// The Raft group.
        raft_group: RaftGroupId,
        /// Its membership.
        membership: MembershipReport,
    },
    /// A node has no byte left of these groups of deleted topics.
    ConfirmDeleted {
        /// The node.
        node_id: NodeId,
        /// Its disk; a confirmation from another disk counts for nothing.
        node_uuid: NodeUuid,
        /// The groups.
        raft_groups: Vec<RaftGroupId>,
    },
    /// A new coordinator takes an offsets partition over; older epochs fail from now on.
    CoordinatorEpoch {
        /// Index of the offsets partition.
        offsets_partition: u32,
        /// The Raft term in which it leads that partition's group.
        epoch: LeaderEpoch,
    },
    /// Hands out producer ids that nobody had before.
    AllocateProducerIds {
        /// How many.
        count: u32,
    },
    /// Compare-and-set of the ownership of one consumer group.
    CompleteRebalance(Rebalance),
    /// The opaque assignments that a classic group's leader computed.
    StoreAssignment {
        /// The group.
        group: GroupName,
        /// The generation they were computed for.
        generation: Generation,
        /// Of the proposing coordinator.
        coordinator_epoch: LeaderEpoch,
        /// Bytes per member; members left out get none.
        assignments: BTreeMap<MemberId, Vec<u8>>,
    },
    /// Forgets an empty group; its counters live on.
    DeleteGroup {
        /// The group.
        group: GroupName,
        /// Of the proposing coordinator.
        coordinator_epoch: LeaderEpoch,
    },
    /// A static member of a classic group came back under another id: it takes over its place
    /// and its assignment within the same generation.
    ReplaceMember {
        /// The group.
        group: GroupName,
        /// The generation it happens in.
        generation: Generation,
        /// Of the proposing coordinator.
        coordinator_epoch: LeaderEpoch,
        /// The id that is out.
        former: MemberId,
        /// The id that takes its place.
        heir: MemberId,
        /// What the next coordinator is to find of it.
        record: MemberRecord,
    },
    /// Edits the settings of a topic; all or nothing.
    EditTopicConfig {
        /// The topic.
        topic_id: TopicId,
        /// Whether every setting that is not named goes back to its default.
        replace: bool,
        /// The edits by key.
        edits: BTreeMap<String, ConfigEdit>,
    },
    /// Makes a topic whose replicas go where the caller says.
    CreateTopicAt {
        /// The topic. How many partitions and replicas it has, `nodes` says.
        topic: NewTopic,
        /// The nodes of each partition, preferred leader first.
        nodes: Vec<Vec<NodeId>>,
    },
    /// Adds partitions whose replicas go where the caller says.
    AddPartitionsAt {
        /// The topic.
        topic_id: TopicId,
        /// The new number of partitions, larger than now.
        partitions: u32,
        /// The nodes of each new partition, preferred leader first.
        nodes: Vec<Vec<NodeId>>,
    },
    /// A node found replicas of its own damaged: their groups go on without them, and each gets a
    /// successor on the same disk once its group does. A new process of the node tells again.
    ReportDamaged {
        /// The node.
        node_id: NodeId,
        /// Its disk.
        node_uuid: NodeUuid,
        /// Its process; a report of an older one is refused.
        incarnation: Incarnation,
        /// The groups and their replicas. Those that are not wanted there any more are left out.
        replicas: Vec<(RaftGroupId, ReplicaId)>,
    },
    /// Moves the replicas of a partition to other nodes, or puts them in another order.
    MoveReplicas {
        /// The partition.
        partition: TopicIdPartition,
        /// Every node that is to have a replica, preferred leader first; `None` cancels the move
        /// under way.
        nodes: Option<Vec<NodeId>>,
    },
    /// A group's leader carried a move out. It led when it knew of the move, and knows that nobody
    /// else did since.
    ReportMoved {
        /// The Raft group.
        raft_group: RaftGroupId,
        /// The move.
        number: u64,
        /// The committed membership, without the replicas that were leaving.
        membership: MembershipReport,
    },
    /// [`AlterTopic`](Self::AlterTopic) with the new replicas where the proposer says.
    AlterTopicAt {
        /// The topic.
        topic_id: TopicId,
        /// New values by key; `None` returns the key to its default.
        configs: BTreeMap<String, Option<String>>,
        /// The new number of partitions, larger than now.
        partitions: u32,
        /// The nodes of each new partition, preferred leader first.
        nodes: Vec<Vec<NodeId>>,
    },
    /// Every node can read this level: what it brings may be proposed from here on.
    RaiseLevel {
        /// The level.
        level: Level,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// Which nodes vote on metadata.
    SetVoters {
        /// 1, 3 or 5 of them, preferred controller first.
        nodes: Vec<NodeId>,
    },
    /// [`MoveReplicas`](Self::MoveReplicas) for any Raft group but that of metadata, by somebody who
    /// planned it with what he knew.
    MoveGroup {
        /// The group.
        raft_group: RaftGroupId,
        /// Where its replicas were then; elsewhere by now, nothing moves.
        from: Vec<NodeId>,
        /// Every node that is to have a replica, preferred leader first.
        to: Vec<NodeId>,
    },
    /// What the operator wants of a node.
    SetWish {
        /// The node.
        node_id: NodeId,
        /// The wish, in place of the one before.
        wish: NodeWish,
    },
    /// Forgets a node that has nothing left. Its disk may not return.
    RemoveNode {
        /// The node.
        node_id: NodeId,
        /// Its disk: another one there is another node.
        node_uuid: NodeUuid,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// Orders replicas to be spread evenly over racks and disks, or takes the order back.
    SetBalancing {
        /// Whether it is ordered.
        is_on: bool,
    },
    /// The most that copies of replicas may take of a node.
    SetMoveRate {
        /// The node; `None` for all that have no rate of their own.
        node_id: Option<NodeId>,
        /// The rate; `None` returns to the node's own judgement.
        rate: Option<MoveRate>,
    },
    /// Changes users, rules and quotas; all or nothing.
    AlterAccess {
        /// The changes, one after the other.
        edits: Vec<AccessEdit>,
        /// Random bytes; the first ever stay.
        seed: [u8; 32],
    },
    /// Applies a user's change of their own password, but only if the user still has the credential that
    /// authenticated the request. Otherwise a change that races with a deletion would create the user again.
    ChangeOwnPassword {
        /// The user.
        user: UserName,
        /// The credential that authenticated the request.
        current: Credential,
        /// The edits that set the new password.
        edits: Vec<AccessEdit>,
    },
}

impl Command {
    /// The level from which on it may be in a log.
    #[must_use]
    pub fn level(&self) -> Level {
        match self {
            Self::Form { .. }
            | Self::RegisterNode { .. }
            | Self::CreateTopic(_)
            | Self::DeleteTopic { .. }
            | Self::AlterTopic { .. }
            | Self::ReportLeaders { .. }
            | Self::ReportMembership { .. }
            | Self::ConfirmDeleted { .. }
            | Self::CoordinatorEpoch { .. }
            | Self::AllocateProducerIds { .. }
            | Self::CompleteRebalance(_)
            | Self::StoreAssignment { .. }
            | Self::DeleteGroup { .. }
            | Self::ReplaceMember { .. }
            | Self::EditTopicConfig { .. }
            | Self::CreateTopicAt { .. }
            | Self::AddPartitionsAt { .. }
            | Self::ReportDamaged { .. }
            | Self::MoveReplicas { .. }
            | Self::ReportMoved { .. }
            | Self::AlterTopicAt { .. } => Level::FIRST,
            // It opens its own level; who proposes it made sure that every node reads it.
            Self::RaiseLevel { .. } => Level::FIRST,
            Self::SetVoters { .. }
            | Self::MoveGroup { .. }
            | Self::SetWish { .. }
            | Self::RemoveNode { .. }
            | Self::SetBalancing { .. }
            | Self::SetMoveRate { .. } => Level::OPERATIONS,
            Self::AlterAccess { .. } => Level::ACCESS,
            Self::ChangeOwnPassword { .. } => Level::FIFTH,
        }
    }
}

/// A topic to be made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// Random, never used before.
    pub topic_id: TopicId,
    /// The name.
    pub name: TopicName,
    /// Number of partitions.
    pub partitions: u32,
    /// Replicas of each; `None` is the default, 3 or as many as there are nodes.
    pub replication: Option<u32>,
    /// Settings that differ from the default, by Kafka's keys.
    pub configs: BTreeMap<String, String>,
    /// Time of the proposal.
    pub at_ms: i64,
    /// Whether a topic of that name, with whatever layout, is a success.
    pub if_not_exists: bool,
}

/// One completed rebalance. Fails unless the group is at `expected_generation` and the
/// proposer is still the coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebalance {
    /// The group.
    pub group: GroupName,
    /// The generation it replaces; 0 for a group that never was.
    pub expected_generation: Generation,
    /// Of the proposing coordinator: the epoch of `offsets_partition_of(group)`.
    pub coordinator_epoch: LeaderEpoch,
    /// How the group coordinates.
    pub kind: MembershipKind,
    /// Assignor or Kafka protocol name.
    pub protocol: String,
    /// Every member of the new generation; none when the group empties.
    pub members: BTreeMap<MemberId, MemberRecord>,
    /// Native only: who owns what. Partitions of unknown topics are left out of the result.
    pub owners: BTreeMap<TopicIdPartition, MemberId>,
}

/// The bytes of a log entry.
#[must_use]
pub fn encode(command: &Command) -> Vec<u8> {
    versioned::encode(command)
}

/// The bytes of a log entry that is carried out once, however often it is in the log: a byte, the id,
/// and the command as [`encode`] writes it.
#[must_use]
pub fn encode_request(id: RequestId, command: &Command) -> Vec<u8> {
    let mut bytes = vec![REQUEST];
    bytes.extend(id.0);
    bytes.extend(encode(command));
    bytes
}

/// Reads what [`encode`] and [`encode_request`] wrote; only the latter has an id.
///
/// # Errors
/// Bytes of another version, too many, or malformed.
pub fn decode(bytes: &[u8]) -> Result<(Option<RequestId>, Command), DecodeError> {
    let request = bytes.strip_prefix(&[REQUEST]);
    let (id, command) = match request.and_then(<[u8]>::split_first_chunk) {
        Some((id, command)) => (Some(RequestId(*id)), command),
        None => (None, bytes),
    };
    let command = versioned::decode::<Command, ENTRY_BYTES_MAX>(command)?;
    Ok((id, command))
}
