//! The commands in the log of the metadata Raft group.
//!
//! Invariants:
//! - This enum is the log format. Existing variants never change and new ones are appended. Golden
//!   tests pin their order.
//! - The proposer chooses everything that does not follow from the state (times, random ids,
//!   addresses) and puts it into the command.

use std::collections::BTreeMap;
use std::ops::Range;

use floe_access::{AccessChange, AccessEdit, Credential, Fingerprint, UserName};
use floe_model::limits::ENTRY_BYTES_MAX;
use floe_model::{
    ClusterId, Generation, GroupName, Incarnation, LeaderEpoch, Level, MapDelta, MemberId,
    MemberRecord, MembershipKind, NodeId, NodeUuid, Offset, RaftGroupId, ReplicaId, RequestId,
    TopicId, TopicIdPartition, TopicName,
};
use serde::{Deserialize, Serialize};

use crate::versioned::{self, DecodeError};
use crate::{
    ConfigEdit, DesiredNodeState, LeaderReport, MembershipReport, MoveRate, NodeListeners,
    NodeRegistration, ShareEdit, State, TokenKeys,
};

/// The first byte of an entry that has a request id. Other entries start with their format version.
const REQUEST: u8 = 2;

/// One entry of the metadata group's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Forms the cluster. This is the first command in every log, and it is refused afterwards.
    Form {
        /// Generated once by the node that founds the cluster.
        cluster_id: ClusterId,
        /// The configured name.
        name: String,
        /// All configured seed nodes, in any order. When they are sorted by node id, the i-th seed node gets replica id
        /// i in the metadata group.
        seeds: Vec<NodeRegistration>,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// Registers a node at startup. The node may be new, or may have new addresses or a new disk.
    RegisterNode {
        /// The node as it presents itself.
        node: NodeRegistration,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// Creates a topic and assigns its replicas.
    CreateTopic(NewTopic),
    /// Deletes a topic. A tombstone remains until every node has confirmed that it deleted the
    /// data.
    DeleteTopic {
        /// The topic's id. The name is not used, because it could refer to a new topic that was created under the same
        /// name in the meantime.
        topic_id: TopicId,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// Atomically changes a topic's settings, adds partitions, or both.
    AlterTopic {
        /// The topic.
        topic_id: TopicId,
        /// New values by key; `None` returns the key to its default.
        configs: BTreeMap<String, Option<String>>,
        /// The new number of partitions, which must exceed the current number.
        partitions: Option<u32>,
    },
    /// Reports the leaders of Raft groups. Reports of older epochs are ignored.
    ReportLeaders {
        /// The reported leader of each Raft group. The list may have any length, and names each group at most once.
        leaders: Vec<(RaftGroupId, LeaderReport)>,
    },
    /// Reports the committed Raft membership of a group. The group's leader sends it.
    ReportMembership {
        /// The Raft group.
        raft_group: RaftGroupId,
        /// Its membership.
        membership: MembershipReport,
    },
    /// Confirms that a node has removed all of its data of the listed Raft groups, which belonged to deleted topics.
    ConfirmDeleted {
        /// The node.
        node_id: NodeId,
        /// The node's disk. A confirmation from another disk is refused.
        node_uuid: NodeUuid,
        /// The groups.
        raft_groups: Vec<RaftGroupId>,
    },
    /// Registers a new coordinator of an offsets partition. Commands with older epochs are refused
    /// afterwards.
    CoordinatorEpoch {
        /// Index of the offsets partition.
        offsets_partition: u32,
        /// The Raft term in which the coordinator leads the offsets partition.
        epoch: LeaderEpoch,
    },
    /// Allocates a block of unused producer ids.
    AllocateProducerIds {
        /// How many.
        count: u32,
    },
    /// Stores the result of a consumer group's rebalance, as a compare-and-set on its generation.
    CompleteRebalance(Rebalance),
    /// Stores the opaque partition assignments that the leader of a consumer group computed under Kafka's classic group
    /// protocol.
    StoreAssignment {
        /// The group.
        group: GroupName,
        /// The generation they were computed for.
        generation: Generation,
        /// The epoch of the proposing coordinator.
        coordinator_epoch: LeaderEpoch,
        /// The assignment of each member. Members that are not listed get none.
        assignments: BTreeMap<MemberId, Vec<u8>>,
    },
    /// Deletes an empty consumer group. Its counters for generations and fencing tokens are kept.
    DeleteGroup {
        /// The group.
        group: GroupName,
        /// The epoch of the proposing coordinator.
        coordinator_epoch: LeaderEpoch,
    },
    /// Replaces a static member of a classic group that rejoined with a new member id. The new id
    /// inherits the assignment, and the generation stays the same.
    ReplaceMember {
        /// The group.
        group: GroupName,
        /// The generation it happens in.
        generation: Generation,
        /// The epoch of the proposing coordinator.
        coordinator_epoch: LeaderEpoch,
        /// The old member id.
        former: MemberId,
        /// The new member id.
        heir: MemberId,
        /// The member's details, from which a later group coordinator restores the member.
        record: MemberRecord,
    },
    /// Atomically edits the settings of a topic.
    EditTopicConfig {
        /// The topic.
        topic_id: TopicId,
        /// Whether every setting that is not named goes back to its default.
        replace: bool,
        /// The edits by key.
        edits: BTreeMap<String, ConfigEdit>,
    },
    /// Creates a topic with an explicit replica assignment.
    CreateTopicAt {
        /// The topic. Its partition count and replication factor are taken from `nodes`.
        topic: NewTopic,
        /// The nodes of each partition, preferred leader first.
        nodes: Vec<Vec<NodeId>>,
    },
    /// Adds partitions with an explicit replica assignment.
    AddPartitionsAt {
        /// The topic.
        topic_id: TopicId,
        /// The new number of partitions, which must exceed the current number.
        partitions: u32,
        /// The nodes of each new partition, preferred leader first.
        nodes: Vec<Vec<NodeId>>,
    },
    /// Reports damaged replicas on a node. Each damaged replica is replaced by a new replica on the same disk, after
    /// its Raft group has removed it from the membership. A node repeats the report after a restart.
    ReportDamaged {
        /// The node.
        node_id: NodeId,
        /// Its disk.
        node_uuid: NodeUuid,
        /// The number that identifies the current start of the node's process. A report from an earlier start is
        /// refused.
        incarnation: Incarnation,
        /// The damaged replicas and their groups. Replicas that are no longer assigned to the node
        /// are ignored.
        replicas: Vec<(RaftGroupId, ReplicaId)>,
    },
    /// Reassigns the replicas of a partition to other nodes, or changes their order.
    MoveReplicas {
        /// The partition.
        partition: TopicIdPartition,
        /// The new nodes, with the preferred leader first. `None` cancels the reassignment in
        /// progress.
        nodes: Option<Vec<NodeId>>,
    },
    /// Reports that a Raft group's leader has completed a reassignment. The reporting node has been the leader without
    /// interruption since it learned of the reassignment.
    ReportMoved {
        /// The Raft group.
        raft_group: RaftGroupId,
        /// The move.
        number: u64,
        /// The committed membership, without the replicas that were leaving.
        membership: MembershipReport,
    },
    /// Like [`AlterTopic`](Self::AlterTopic), with an explicit replica assignment for the new
    /// partitions.
    AlterTopicAt {
        /// The topic.
        topic_id: TopicId,
        /// New values by key; `None` returns the key to its default.
        configs: BTreeMap<String, Option<String>>,
        /// The new number of partitions, which must exceed the current number.
        partitions: u32,
        /// The nodes of each new partition, preferred leader first.
        nodes: Vec<Vec<NodeId>>,
    },
    /// Raises the cluster's feature level, which enables that level's commands. Every node must
    /// support it.
    RaiseLevel {
        /// The level.
        level: Level,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// Which nodes vote on metadata.
    SetVoters {
        /// The 1, 3 or 5 voters, with the preferred controller first.
        nodes: Vec<NodeId>,
    },
    /// Like [`MoveReplicas`](Self::MoveReplicas), but for any Raft group except the metadata group. The command takes
    /// effect only if the group's replicas are still assigned to the nodes in `from`.
    MoveGroup {
        /// The group.
        raft_group: RaftGroupId,
        /// The nodes that held the replicas when this reassignment was planned. The command is refused if the
        /// assignment has changed since.
        from: Vec<NodeId>,
        /// The new nodes, with the preferred leader first.
        to: Vec<NodeId>,
    },
    /// Sets whether a node stays, is drained or is decommissioned.
    SetDesiredState {
        /// The node.
        node_id: NodeId,
        /// The new desired state.
        desired: DesiredNodeState,
    },
    /// Removes a node that has no replicas left. Its disk can never rejoin the cluster.
    RemoveNode {
        /// The node.
        node_id: NodeId,
        /// The id of the node's disk. It prevents the command from removing a new node that has reused the node id.
        node_uuid: NodeUuid,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// Starts or stops balancing replicas over racks and disks.
    SetBalancing {
        /// Whether balancing is enabled.
        is_on: bool,
    },
    /// Sets the rate limit for replica recovery on a node.
    SetMoveRate {
        /// The node, or `None` to set the default for all nodes without their own limit.
        node_id: Option<NodeId>,
        /// The limit, or `None` to leave the rate to the node's adaptive throttle.
        rate: Option<MoveRate>,
    },
    /// Atomically changes users, ACLs and quotas.
    AlterAccess {
        /// The changes, one after the other.
        edits: Vec<AccessEdit>,
        /// Random bytes from which decoy credentials for unknown users are derived. Only the cluster's first change of
        /// users, ACLs or quotas stores its seed; later seeds are ignored.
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
    /// Like [`AlterAccess`](Self::AlterAccess), for changes that involve an ACL for an address range.
    AlterAccessWithRanges {
        /// The changes, which are applied in order and atomically.
        changes: Vec<AccessChange>,
        /// Random bytes from which decoy credentials for unknown users are derived. Only the cluster's first change of
        /// users, ACLs or quotas stores its seed; later seeds are ignored.
        seed: [u8; 32],
    },
    /// Lets all existing topics be compacted without an opt-in. Only older releases propose it, because their new
    /// clusters accept topics before they have reached feature level 7.
    WaiveCompactionOptIn,
    /// Replaces the advertised addresses of a node's named listeners.
    RegisterListeners {
        /// The node.
        node_id: NodeId,
        /// Its disk.
        node_uuid: NodeUuid,
        /// The start of the node's process that has these listeners. The command is refused unless this start is the
        /// one that registered last.
        incarnation: Incarnation,
        /// All named listeners of the node.
        listeners: NodeListeners,
    },
    /// Registers a node whose disk was restored to an older state, and starts the replacement of its metadata replica.
    /// The outcome names the node's current metadata replica, so the node repeats the command until that has changed.
    ReportRestored {
        /// The node as it presents itself.
        node: NodeRegistration,
        /// The highest incarnation that the node may have forgotten. A higher registered one refuses the command.
        forgotten_max: Incarnation,
        /// The metadata replica to mark as damaged. It is ignored unless it is the node's current one.
        outdated: Option<ReplicaId>,
    },
    /// Stores the identity provider's keys. The command has no effect unless they are the next version.
    StoreTokenKeys {
        /// The issuer and the URL that the keys came from.
        source: Fingerprint,
        /// The keys.
        keys: TokenKeys,
    },
    /// Changes the cluster-wide topic defaults atomically.
    EditTopicDefaults {
        /// Whether the defaults that are not named are removed.
        replace: bool,
        /// The changes, by the names of the topic settings.
        edits: BTreeMap<String, ConfigEdit>,
    },
    /// Records the object by which nodes recognize the cluster's bucket, unless one is recorded.
    RecordBucket {
        /// The random part of the object's name.
        marker: u64,
    },
    /// Records the name of a backup, before that backup is stored.
    RecordBackup {
        /// The time in its name.
        at_ms: i64,
        /// The random number in its name.
        random: u64,
    },
    /// Accepts the backups and claims that other clusters have written until a time.
    RecordTakeover {
        /// The time of this cluster's claim.
        at_ms: i64,
    },
    /// Changes a share group atomically.
    EditShareGroup {
        /// The group.
        group: GroupName,
        /// The changes, one after the other.
        edits: Vec<ShareEdit>,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// Changes a mirror and its topics atomically.
    EditMirror {
        /// The mirror.
        name: floe_model::MirrorName,
        /// The changes, one after the other.
        edits: Vec<crate::MirrorEdit>,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// Changes the schema registry.
    EditSchemas(Box<crate::SchemaEdit>),
    /// Begins, advances or ends the restore of a deleted topic.
    RestoreTopic {
        /// The id that the restored topic gets.
        topic_id: TopicId,
        /// What has happened.
        step: crate::RestoreStep,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// Announces that a sweep is about to delete backups, so that no topic is restored from them.
    ExpireBackups {
        /// The time of the oldest backup that the sweep keeps.
        before_ms: i64,
    },
    /// Records that objects of a tiered partition are missing or damaged.
    MarkUnreadable {
        /// The partition.
        group: RaftGroupId,
        /// The offsets of the objects.
        offsets: Range<Offset>,
    },
    /// Records that objects that were unreadable have been read, or are no longer needed.
    MarkReadable {
        /// The partition.
        group: RaftGroupId,
        /// The offsets of the objects.
        offsets: Range<Offset>,
    },
    /// Adds the ACLs of a mirror's source, and removes those that were copied from it and from no other.
    CopyAcls {
        /// The id of the source cluster.
        source_cluster: String,
        /// The changes, one after the other.
        edits: Vec<floe_access::AclEdit>,
        /// As in [`AlterAccess`](Self::AlterAccess).
        seed: [u8; 32],
    },
    /// Like [`CompleteRebalance`](Self::CompleteRebalance), but names only what differs from the previous generation.
    AmendGroup(RebalanceDelta),
    /// Begins, advances or ends the closing of a topic that is about to be deleted or replaced.
    CloseTopic {
        /// The topic.
        topic_id: TopicId,
        /// What has happened.
        step: crate::ClosingStep,
        /// Time of the proposal.
        at_ms: i64,
    },
    /// Advances the recovery of Raft groups that have lost their majority.
    Recover(crate::RecoveryStep),
}

impl Command {
    /// The lowest feature level at which this command may be written to the log.
    #[must_use]
    pub fn level(&self) -> Level {
        match self {
            Self::SetDesiredState {
                desired: DesiredNodeState::RemoveLostRack,
                ..
            } => Level::LARGE_CLUSTERS,
            Self::Recover(_) => Level::GROUP_RECOVERY,
            Self::AmendGroup(_) => Level::LARGE_GROUPS,
            Self::CloseTopic { .. } => Level::LIVE_RESTORES,
            Self::RestoreTopic { step, .. } => step.level(),
            Self::ExpireBackups { .. } => Level::TOPIC_RESTORES,
            Self::CopyAcls { .. } => Level::MIRRORED_ACLS,
            Self::MarkUnreadable { .. } | Self::MarkReadable { .. } => Level::UNREADABLE_RANGES,
            Self::EditSchemas(edit) => edit.level(),
            Self::EditMirror { .. } => Level::MIRRORS,
            Self::EditShareGroup { edits, .. } => edits
                .iter()
                .map(|it| it.level())
                .fold(Level::QUEUES, Level::max),
            Self::CompleteRebalance(Rebalance {
                kind: MembershipKind::Share,
                ..
            }) => Level::QUEUES,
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
            // This command is allowed at any level. Its proposer has checked that every node
            // supports the new level.
            Self::RaiseLevel { .. } => Level::FIRST,
            Self::SetVoters { .. }
            | Self::MoveGroup { .. }
            | Self::SetDesiredState { .. }
            | Self::RemoveNode { .. }
            | Self::SetBalancing { .. }
            | Self::SetMoveRate { .. } => Level::REASSIGNMENT,
            Self::AlterAccess { .. } => Level::ACCESS,
            Self::ChangeOwnPassword { .. } => Level::PASSWORD_CHANGES,
            Self::AlterAccessWithRanges { .. } => Level::ACL_RANGES,
            Self::WaiveCompactionOptIn => Level::TABLES,
            Self::RegisterListeners { .. } => Level::LISTENERS,
            Self::ReportRestored { .. } => Level::BUDGETS_AND_REPAIR,
            Self::StoreTokenKeys { .. } => Level::BUDGETS_AND_REPAIR,
            Self::EditTopicDefaults { .. } => Level::TOPIC_DEFAULTS,
            Self::RecordBucket { .. } | Self::RecordBackup { .. } | Self::RecordTakeover { .. } => {
                Level::TIERED
            }
        }
    }
}

/// A topic to be created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// Random, never used before.
    pub topic_id: TopicId,
    /// The name.
    pub name: TopicName,
    /// Number of partitions.
    pub partitions: u32,
    /// The replication factor. `None` means 3, or the number of nodes if there are fewer.
    pub replication: Option<u32>,
    /// Settings that differ from the default, by Kafka's keys.
    pub configs: BTreeMap<String, String>,
    /// Time of the proposal.
    pub at_ms: i64,
    /// Whether to report success if a topic of this name exists, regardless of its partitions and
    /// settings.
    pub if_not_exists: bool,
}

/// The result of a consumer group's rebalance. It is accepted only if the group is at `expected_generation` and the
/// proposer is still the group's coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebalance {
    /// The group.
    pub group: GroupName,
    /// The generation that this rebalance replaces, or 0 for a new group.
    pub expected_generation: Generation,
    /// The epoch in which the proposer coordinates the group's offsets partition.
    pub coordinator_epoch: LeaderEpoch,
    /// How the group coordinates.
    pub kind: MembershipKind,
    /// Assignor or Kafka protocol name.
    pub protocol: String,
    /// All members of the new generation. The map is empty if the last member has left.
    pub members: BTreeMap<MemberId, MemberRecord>,
    /// The member that owns each partition. Only consumer groups that use Floe's own protocol, rather than Kafka's, set
    /// this field. Partitions of unknown topics are dropped.
    pub owners: BTreeMap<TopicIdPartition, MemberId>,
}

impl Rebalance {
    /// The smallest command that stores this rebalance. `state` may be stale.
    #[must_use]
    pub fn into_command(self, state: &State) -> Command {
        let amendment = self.delta(state).map(Command::AmendGroup);
        let complete = Command::CompleteRebalance(self);

        // A delta that replaces nearly everything is the larger one, and might not fit an entry.
        let smaller = amendment.filter(|it| encode(it).len() < encode(&complete).len());
        smaller.unwrap_or(complete)
    }

    fn delta(&self, state: &State) -> Option<RebalanceDelta> {
        // The members of a classic group can change within a generation, so its number does not identify them.
        if state.level() < Level::LARGE_GROUPS || self.kind == MembershipKind::Classic {
            return None;
        }

        let base = state.group(&self.group)?;
        if base.generation != self.expected_generation || base.kind != self.kind {
            return None;
        }

        Some(RebalanceDelta {
            group: self.group.clone(),
            expected_generation: self.expected_generation,
            coordinator_epoch: self.coordinator_epoch,
            protocol: self.protocol.clone(),
            members: MapDelta::between(&base.members, &self.members),
            owners: MapDelta::between(&base.owner_ids(), &self.owners),
        })
    }
}

/// A [`Rebalance`] that keeps the group's kind, relative to the generation that it replaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebalanceDelta {
    pub(crate) group: GroupName,
    pub(crate) expected_generation: Generation,
    pub(crate) coordinator_epoch: LeaderEpoch,
    pub(crate) protocol: String,
    pub(crate) members: MapDelta<MemberId, MemberRecord>,
    pub(crate) owners: MapDelta<TopicIdPartition, MemberId>,
}

/// The bytes of a log entry.
#[must_use]
pub fn encode(command: &Command) -> Vec<u8> {
    versioned::encode(command)
}

/// Encodes a command with a request id, so that it is applied once even if it is logged several
/// times. The format is a marker byte, the id, and the output of [`encode`].
#[must_use]
pub fn encode_request(id: RequestId, command: &Command) -> Vec<u8> {
    let mut bytes = vec![REQUEST];
    bytes.extend(id.0);
    bytes.extend(encode(command));
    bytes
}

/// Decodes the output of [`encode`] or [`encode_request`]. Only the latter has a request id.
///
/// # Errors
/// The bytes have an unknown version, are too long, or are malformed.
pub fn decode(bytes: &[u8]) -> Result<(Option<RequestId>, Command), DecodeError> {
    let request = bytes.strip_prefix(&[REQUEST]);
    let (id, command) = match request.and_then(<[u8]>::split_first_chunk) {
        Some((id, command)) => (Some(RequestId(*id)), command),
        None => (None, bytes),
    };
    let command = versioned::decode::<Command, ENTRY_BYTES_MAX>(command)?;
    Ok((id, command))
}
