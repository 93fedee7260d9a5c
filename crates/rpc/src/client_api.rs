//! The native client protocol: the `ClientApi` service and its messages.
//!
//! Methods may only be appended, and clients learn in the handshake which methods a node has (ADR 99). The messages of the
//! first 99 methods are positional, so they can gain no field or variant. Those of later methods are [`tagged`](crate::tagged).
//!
//! Every method can fail with a [`Failure`], which has a stable error code, optional details and, if the node knows it,
//! the current leader.

mod access;
mod admin;
mod chaos;
mod clients;
mod cluster;
mod detail;
mod findings;
mod fingerprints;
mod group;
mod latest;
mod mirrors;
mod node_details;
mod nodes;
mod positions;
mod queues;
mod records;
mod recovery;
mod remote;
mod saved_offsets;
mod schemas;
mod topic_defaults;
mod topic_details;
mod topic_restore;
mod transaction;

pub use access::{
    AccessEdits, AccessQuestion, AccessReport, AclListing, CallerAccess, LetThroughInfo, QuotaInfo,
    UserInfo,
};
pub use admin::{
    AlterTopic, ClusterInfo, CreateTopic, ElectLeaders, NodeInfo, NodeStats, PartitionInfo,
    SetReplication, StoreHealth, TopicInfo, Topics, TopicsRequest,
};
pub use chaos::{ChaosFault, ChaosHits, ChaosRequest, ChaosState};
pub use clients::{
    ClientReport, ObservedGroup, ObservedPosition, ObservedProducer, ObservedRebalances,
    UnreadQuery, UnreadRecord,
};
pub use detail::{Excerpt, FailureDetail, RecordPlaces, WaitTarget};
pub use findings::{FindingReport, NodeFindings, RackTolerance, Severity};
pub use fingerprints::{LookUpRecords, RecordFingerprint, RecordLookup, record_checksum};
pub use floe_model::ProducerIdentity;
pub use group::{
    AssignedPartition, Assignor, CommitOffsets, CommittedOffset, FetchOffsets, GroupDescription,
    GroupHeartbeat, GroupHeartbeatReply, GroupListing, GroupMember, GroupPhase, JoinGroup,
    JoinGroupReply, LeaveGroup,
};
pub use latest::{
    CompactionBounds, KeySelection, Latest, LatestPage, LatestRecord, LocateKeys, OversizedRecord,
};
pub use mirrors::{
    AccessComparison, MirrorAction, MirrorCall, MirrorNotes, MirrorOutcome, MirrorPhase,
    MirrorProgress, MirrorReply, MirrorStatus, MirrorTopic, MirrorVerification, MissingQuota,
    SourceProblem, SourceReport, StandbyCall,
};
pub use node_details::{
    InvalidLogOverride, LogLevel, LogOverride, NodeDiagnostics, NodeLogLevel, NodeSetting,
    RecentLog, SetLogLevel, TrafficSample,
};
pub use nodes::{
    BalanceMove, BalancePlan, CopyOf, DrainRack, LastKnownNodes, LedTraffic, MoveOrder, MovePlan,
    MoveReason, NodeOrder, NodeState, OrderMoves, PlannedMove, StuckCopy,
};
pub use positions::{GroupPositions, PositionsPage, PositionsRequest, RecordTime, RecordTimes};
pub use queues::{
    AlterQueue, ClaimedJob, JobOutcome, MarkRedrive, QueueAcknowledge, QueueClaim, QueueClaimed,
    QueueDescription, QueueFetch, QueueHeartbeat, QueueMember, QueuePart, QueueProgress,
    QueuePurge, QueueRecords, QueueRedrive, QueueRedriven, QueueReopen, QueueSetting, QueueTopic,
    RedriveMark, RedrivenLetter, RemoveQueueTopics, ResetQueue,
};
pub use records::{
    Fetch, FetchPart, FetchPartReply, ListOffsets, ListOffsetsPart, ListedOffset, OffsetAt,
    Ownership, PartitionKey, Produce, ProducePart, ProducePartReply, ProduceReceipt, SessionFetch,
    SessionRecords, Trim, WireBatch,
};
pub use recovery::{
    GroupRecovery, RecoverCluster, RecoveredLog, RecoveryBlockers, RecoveryOrigin, RecoveryPlan,
};
pub use remote::{
    BackupMethod, BackupState, BackupSummary, DeletedTopicInfo, DeletedTopics, PartitionRange,
    RemoteStatus, SaveRecords, SavedRecords, SettingChange, TopicBackup, UndoOutlook, UndoQuery,
};
pub use saved_offsets::{
    FindSavedOffsets, GroupOffset, OffsetsSummary, ReplaceOffsets, SavedOffsets, SavedTopic,
};
pub use schemas::{
    CheckedVersions, Liveness, RegisteredSchema, SchemaChange, SchemaImport, SchemaKey,
    SchemaQuery, SchemaReply, SchemaRequest, SchemaVersion, SubjectSettings, SubjectSummary,
};
pub use topic_defaults::{
    StricterCleanup, StricterCleanups, TopicDefault, TopicDefaultEdits, TopicRemovals,
};
pub use topic_details::{ReplicaSize, TopicSetting, TopicSettingsRequest};
pub use topic_restore::{
    BackedUpTopic, EarlierRecords, PartitionRestore, ReplacedTopic, RestoreTopic, RestoreTopicWith,
    TopicRestore, TopicRestoreDetails,
};
pub use transaction::{
    AbortInPartition, EndTransaction, InitTransactions, ListTransactions, OpenTransaction,
    StageOffsets, TransactionInfo, TransactionPhase, TransactionalProduce, TransactionsPage,
};

pub use cluster::{
    ClusterLevel, InitOutcome, NodeLevel, RollbackEnd, RollbackWindow, UpgradeCluster,
};

use std::fmt;

use floe_access::{AclEdit, UserName};
use floe_model::{
    ErrorCode, GroupName, LeaderEpoch, MirrorName, NodeAddress, NodeId, Offset, TopicId, TopicName,
};
use serde::{Deserialize, Serialize};

use crate::StopVerdict;
use crate::tagged::FailureKind;
use crate::tagged::{Tagged, TaggedReply};

/// The prefix of the reason text that marks an `InvalidRequest` failure as an authorization failure. A prefix is
/// used because a new error code would break programs that match on all codes.
const DENIAL: &str = "access denied: ";

/// Why a request or a part of it failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub struct Failure {
    /// The stable code.
    pub code: ErrorCode,
    /// The leader of the partition or the coordinator of the group, if this node knows it.
    pub leader: Option<LeaderHint>,
    /// Details of the failure, if there is more to report than the code.
    pub detail: Option<Box<FailureDetail>>,
    /// What has failed, if this release knows the kind. Only a [`TaggedFailure`](crate::tagged::TaggedFailure) transmits it.
    #[serde(skip)]
    pub kind: Option<Box<FailureKind>>,
}

impl Failure {
    /// Creates a failure with details.
    #[must_use]
    pub fn new(code: ErrorCode, detail: FailureDetail) -> Self {
        Self {
            code,
            leader: None,
            detail: Some(Box::new(detail)),
            kind: None,
        }
    }

    /// Adds the kind.
    #[must_use]
    pub fn of_kind(mut self, kind: FailureKind) -> Self {
        self.kind = Some(Box::new(kind));
        self
    }

    /// Creates an authorization failure.
    #[must_use]
    pub fn denied(reason: impl fmt::Display) -> Self {
        let reason = Excerpt::new(format!("{DENIAL}{reason}"));
        Self::new(ErrorCode::InvalidRequest, FailureDetail::Reason(reason))
    }

    /// Returns the reason, if this is an authorization failure.
    #[must_use]
    pub fn denial(&self) -> Option<&str> {
        match (self.code, self.detail.as_deref()?) {
            (ErrorCode::InvalidRequest, FailureDetail::Reason(reason)) => {
                reason.as_str().strip_prefix(DENIAL)
            }
            _ => None,
        }
    }

    /// Creates a failure that is specific to this node. The request may succeed on another node, such as `leader`.
    #[must_use]
    pub fn elsewhere(code: ErrorCode, leader: Option<LeaderHint>) -> Self {
        Self {
            code,
            leader,
            detail: None,
            kind: None,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Many causes borrow these codes to make clients retry, so the code's own text could contradict the reason.
        let is_borrowed = matches!(
            self.code,
            ErrorCode::Busy | ErrorCode::NotLeader | ErrorCode::CoordinatorLoading
        );

        match &self.detail {
            Some(detail) if is_borrowed || self.denial().is_some() => write!(f, "{detail}"),
            Some(detail) => write!(f, "{}: {detail}", self.code),
            None => write!(f, "{}", self.code),
        }
    }
}

/// Part of an error response: names the current leader, to which the client should resend the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderHint {
    /// The node.
    pub node: NodeId,
    /// The leader's epoch. A client ignores the hint if it already knows of a leader with a higher epoch.
    pub epoch: LeaderEpoch,
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self::elsewhere(code, None)
    }
}

/// The native client protocol.
#[tarpc::service]
pub trait ClientApi {
    /// The cluster as this node sees it.
    async fn describe_cluster() -> Result<ClusterInfo, Failure>;
    /// Describes the partitions and leaders of some or all topics.
    async fn topics(request: TopicsRequest) -> Result<Topics, Failure>;
    /// Creates a topic. Responds when every partition has a leader that accepts writes.
    async fn create_topic(request: CreateTopic) -> Result<TopicInfo, Failure>;
    /// Changes settings or adds partitions.
    async fn alter_topic(request: AlterTopic) -> Result<TopicInfo, Failure>;
    /// Deletes a topic and its records. It takes an id, so that a delayed attempt cannot delete a
    /// topic that was recreated under the same name.
    async fn delete_topic(topic_id: TopicId) -> Result<TopicName, Failure>;
    /// Moves leadership to the preferred replicas, or to one node.
    async fn elect_leaders(request: ElectLeaders) -> Result<u32, Failure>;
    /// Allocates a producer id and epoch for an idempotent producer.
    async fn init_producer() -> Result<ProducerIdentity, Failure>;
    /// Appends record batches. Each partition succeeds or fails separately, and replies are in
    /// request order.
    async fn produce(request: Produce) -> Result<Vec<ProducePartReply>, Failure>;
    /// Reads record batches, waiting for `min_bytes` up to `wait_ms_max`.
    async fn fetch(request: Fetch) -> Result<Vec<FetchPartReply>, Failure>;
    /// Looks up the start offset, the end offset or the offset for a timestamp.
    async fn list_offsets(request: ListOffsets) -> Result<Vec<ListedOffset>, Failure>;
    /// Moves the log start of partitions forward.
    async fn trim(request: Trim) -> Result<(), Failure>;
    /// Which node coordinates a group.
    async fn find_coordinator(group: GroupName) -> Result<NodeAddress, Failure>;
    /// Joins or rejoins a group. Responds immediately; heartbeat responses carry the assignment.
    async fn join_group(request: JoinGroup) -> Result<JoinGroupReply, Failure>;
    /// Keeps a membership alive and returns the member's assignment.
    async fn group_heartbeat(request: GroupHeartbeat) -> Result<GroupHeartbeatReply, Failure>;
    /// Leaves a group.
    async fn leave_group(request: LeaveGroup) -> Result<(), Failure>;
    /// Commits offsets atomically.
    async fn commit_offsets(request: CommitOffsets) -> Result<(), Failure>;
    /// Reads stored offsets, linearizably.
    async fn fetch_offsets(request: FetchOffsets) -> Result<Vec<CommittedOffset>, Failure>;
    /// The groups this node coordinates.
    async fn list_groups() -> Result<Vec<GroupListing>, Failure>;
    /// Returns a group's state, members and committed offsets.
    async fn describe_group(group: GroupName) -> Result<GroupDescription, Failure>;
    /// Deletes an empty group and its offsets.
    async fn delete_group(group: GroupName) -> Result<(), Failure>;
    /// Returns this node's counters, for benchmarks and status.
    async fn node_stats() -> Result<NodeStats, Failure>;
    /// Injects, heals or describes faults on this node, if its configuration allows that.
    async fn chaos(request: ChaosRequest) -> Result<ChaosState, Failure>;
    /// Returns the id of the topic that currently has this name. The result is up to date even if this node's
    /// metadata was stale when the request arrived.
    async fn current_topic(name: TopicName) -> Result<TopicId, Failure>;
    /// Raises the cluster's feature level to the newest level that
    /// all nodes support. A dry run only reports the level that each node supports.
    async fn upgrade_cluster(request: UpgradeCluster) -> Result<ClusterLevel, Failure>;
    /// Returns the problems that this node has detected in itself and in the cluster.
    async fn findings() -> Result<NodeFindings, Failure>;
    /// Returns the operational state of every node.
    async fn node_states() -> Result<Vec<NodeState>, Failure>;
    /// Starts or cancels an operation that moves replicas: draining a node, removing a node, or rebalancing. A dry
    /// run only returns the planned moves.
    async fn order_moves(request: OrderMoves) -> Result<MovePlan, Failure>;
    /// Sets the replication factor of a topic. Returns the number of partitions affected.
    async fn set_replication(request: SetReplication) -> Result<u32, Failure>;
    /// Returns one page of committed offsets of the groups that this node coordinates.
    async fn group_positions(request: PositionsRequest) -> Result<PositionsPage, Failure>;
    /// Returns the timestamps of the records at given offsets, in partitions that this node leads.
    async fn record_times(request: RecordTimes) -> Result<Vec<RecordTime>, Failure>;
    /// Describes users, ACLs and quotas, and whether they are enforced.
    async fn describe_access(question: AccessQuestion) -> Result<AccessReport, Failure>;
    /// Changes users, ACLs and quotas atomically.
    async fn alter_access(request: AccessEdits) -> Result<(), Failure>;
    /// Like `describe_access`, but omits ACLs and quotas, and lists only the user `name`, if that user exists.
    async fn describe_user(name: UserName) -> Result<AccessReport, Failure>;
    /// Lists all ACLs, including those for address ranges, and all quotas.
    async fn list_acls() -> Result<AclListing, Failure>;
    /// Adds and removes ACLs atomically. Unlike `alter_access`, it accepts address ranges.
    async fn alter_acls(edits: Vec<AclEdit>) -> Result<(), Failure>;
    /// The lowest replication throttle that is configured for any node, in bytes per second.
    async fn replication_throttle() -> Result<Option<u64>, Failure>;
    /// Returns the newest records of some keys of a partition, and optionally waits until one of them changes.
    async fn latest(request: Latest) -> Result<LatestPage, Failure>;
    /// Which node coordinates a transactional id.
    async fn find_transaction_coordinator(transactional_id: String)
    -> Result<NodeAddress, Failure>;
    /// Returns the producer id and a new epoch for a transactional id, and aborts the id's open transaction.
    async fn init_transactions(request: InitTransactions) -> Result<ProducerIdentity, Failure>;
    /// Like `produce`, for the batches of a transaction. It adds the partitions to the transaction.
    async fn produce_in_transaction(
        request: TransactionalProduce,
    ) -> Result<Vec<ProducePartReply>, Failure>;
    /// Adds offsets to a transaction. The receiver must be the coordinator of the consumer group.
    async fn stage_offsets(request: StageOffsets) -> Result<(), Failure>;
    /// Commits or aborts a transaction, and returns the identity for the next transaction.
    async fn end_transaction(request: EndTransaction) -> Result<ProducerIdentity, Failure>;
    /// Returns one page of the transactional ids that this node coordinates.
    async fn list_transactions(request: ListTransactions) -> Result<TransactionsPage, Failure>;
    /// Describes a transactional id, or returns `None` if the id is unknown.
    async fn describe_transaction(
        transactional_id: String,
    ) -> Result<Option<TransactionInfo>, Failure>;
    /// Aborts the open transaction of a transactional id. Returns whether a transaction was open.
    async fn abort_transaction(transactional_id: String) -> Result<bool, Failure>;
    /// The open transactions of the partitions that this node leads.
    async fn open_transactions() -> Result<Vec<OpenTransaction>, Failure>;
    /// Aborts a transaction in one partition, without its coordinator. Returns whether the transaction was open there.
    async fn abort_in_partition(request: AbortInPartition) -> Result<bool, Failure>;
    /// The sizes of this node's replicas of one topic, or of all topics that the client may describe.
    async fn replica_sizes(topic: Option<TopicId>) -> Result<Vec<ReplicaSize>, Failure>;
    /// The effective settings of a topic, or `None` if the client may not describe its settings.
    async fn topic_settings(
        request: TopicSettingsRequest,
    ) -> Result<Option<Vec<TopicSetting>>, Failure>;
    /// Whether this node can stop without making a partition unavailable. If `takes_turn` is set, a positive verdict
    /// also keeps other nodes from getting one.
    async fn stop_turn(takes_turn: bool) -> Result<StopVerdict, Failure>;
    /// The reasons why this node is not ready, as text for people. The list is empty if the node is ready.
    async fn readiness() -> Result<Vec<String>, Failure>;
    /// The effective settings of this node.
    async fn node_settings() -> Result<Vec<NodeSetting>, Failure>;
    /// This node's traffic counters over the last hour, oldest first. The last sample has the current values.
    async fn node_traffic() -> Result<Vec<TrafficSample>, Failure>;
    /// Creates the cluster, if every seed node responds and none belongs to a cluster.
    async fn init_cluster() -> Result<InitOutcome, Failure>;
    /// Like `latest`, for a client whose offsets belong to the `history` of the partition. That number changes when a
    /// repair or a disaster recovery may have lost records. The reply has the current number, and an expired page if
    /// the two differ.
    async fn latest_in_history(request: Latest, history: u32)
    -> Result<(LatestPage, u32), Failure>;
    /// The id and the IP address of each member of a group whose address the coordinator knows.
    async fn member_hosts(group: GroupName) -> Result<Vec<(String, String)>, Failure>;
    /// For each partition, the positions in the request of the keys that may have a record there. The entry is `None`
    /// if this node cannot tell, for example because it does not lead the partition.
    async fn locate_keys(request: LocateKeys) -> Result<Vec<Option<Vec<u16>>>, Failure>;
    /// How far a partition that this node leads may have been compacted.
    async fn compaction_bounds(key: PartitionKey) -> Result<CompactionBounds, Failure>;
    /// The defaults of topic settings, sorted by name.
    async fn topic_defaults() -> Result<Vec<TopicDefault>, Failure>;
    /// Validates a change of the defaults without applying it.
    async fn preview_topic_defaults(edits: TopicDefaultEdits) -> Result<StricterCleanups, Failure>;
    /// Changes the defaults atomically, and returns all defaults.
    async fn alter_topic_defaults(edits: TopicDefaultEdits) -> Result<Vec<TopicDefault>, Failure>;
    /// Declares that the client accepts replies above 16 MiB on this connection. Until then, a fetch that needs such a
    /// reply fails with `BatchTooLarge`.
    async fn accept_large_frames() -> Result<(), Failure>;
    /// What this node has observed about its clients, or only about one group.
    async fn client_report(group: Option<GroupName>) -> Result<ClientReport, Failure>;
    /// The first unread records of partitions that this node leads, in the order of the queries.
    async fn unread_records(
        queries: Vec<UnreadQuery>,
    ) -> Result<Vec<Option<UnreadRecord>>, Failure>;
    /// What a restore from the newest backup would bring back.
    async fn remote_status() -> Result<RemoteStatus, Failure>;
    /// Claims the cluster's folder in the bucket, and those of the clusters from which it was restored.
    async fn take_over_bucket() -> Result<(), Failure>;
    /// Joins, stays in or leaves a queue. Returns the heartbeat interval in milliseconds.
    async fn queue_heartbeat(request: QueueHeartbeat) -> Result<u32, Failure>;
    /// Locks and returns records of a queue.
    async fn queue_fetch(request: QueueFetch) -> Result<QueueRecords, Failure>;
    /// Ends or renews locks. It responds when the outcomes are committed, with a result for each.
    async fn queue_acknowledge(
        request: QueueAcknowledge,
    ) -> Result<Vec<Result<(), Failure>>, Failure>;
    /// Delivers finished records again. Returns the offsets whose records no longer exist.
    async fn queue_reopen(request: QueueReopen) -> Result<Vec<Offset>, Failure>;
    /// Creates or changes a queue.
    async fn alter_queue(request: AlterQueue) -> Result<(), Failure>;
    /// The names of all queues.
    async fn list_queues() -> Result<Vec<GroupName>, Failure>;
    /// Describes a queue.
    async fn describe_queue(group: GroupName) -> Result<QueueDescription, Failure>;
    /// Describes all mirrors.
    async fn mirrors() -> Result<Vec<MirrorStatus>, Failure>;
    /// Reports what mirroring the topics and groups with these patterns would break. It changes nothing.
    async fn check_source(
        name: MirrorName,
        topics: Vec<String>,
        groups: Vec<String>,
    ) -> Result<SourceReport, Failure>;
    /// Creates, changes or deletes a mirror.
    async fn change_mirror(
        name: MirrorName,
        action: MirrorAction,
    ) -> Result<MirrorOutcome, Failure>;
    /// Reads or changes the schema registry.
    async fn schema_registry(
        request: SchemaRequest,
    ) -> Result<Result<SchemaReply, floe_model::schema::RegistryError>, Failure>;
    /// Requests a backup. The client repeats the request until the result is not `None`.
    async fn write_backup(id: floe_model::RequestId) -> Result<Option<BackupSummary>, Failure>;
    /// Describes the newest backup that was begun before a time.
    async fn describe_backup(before_ms: i64) -> Result<Option<BackupSummary>, Failure>;
    /// Begins to restore a deleted topic from a backup, and returns what that brings back.
    async fn restore_topic(request: RestoreTopic) -> Result<TopicRestore, Failure>;
    /// Waits briefly for a restore, and returns whether its topic exists and has leaders.
    async fn await_topic_restore(topic_id: floe_model::TopicId) -> Result<bool, Failure>;
    /// Like `fetch`, but the request and the response list only the partitions that have changed.
    async fn fetch_in_session(request: SessionFetch) -> Result<SessionRecords, Failure>;
    /// Locks the records that a consumer has received from earlier leaders.
    async fn queue_claim(request: QueueClaim) -> Result<QueueClaimed, Failure>;
    /// Delivers the records of dead letters again, once for each letter.
    async fn queue_redrive(request: QueueRedrive) -> Result<QueueRedriven, Failure>;
    /// Validates a change of a topic, and reports which records it would remove. It changes nothing.
    async fn preview_alter_topic(request: AlterTopic) -> Result<TopicRemovals, Failure>;
    /// Finishes a queue's backlog in one partition. Returns the number of its offsets.
    async fn queue_purge(request: QueuePurge) -> Result<u64, Failure>;
    /// Starts a queue without consumers again at other offsets.
    async fn reset_queue(request: ResetQueue) -> Result<(), Failure>;
    /// Reads or advances the position of a queue's redrives.
    async fn mark_redrive(request: MarkRedrive) -> Result<RedriveMark, Failure>;
    /// Compares ACLs, users and quotas with those of a source. With `copies_acls`, it then copies and revokes ACLs.
    async fn mirror_access(
        name: MirrorName,
        copies_acls: bool,
    ) -> Result<AccessComparison, Failure>;
    /// Says what a mirror is not set up to copy.
    async fn mirror_omissions(name: MirrorName) -> Result<Vec<String>, Failure>;
    /// Checks whether a topic could be created. It changes nothing.
    async fn validate_topic(request: CreateTopic) -> Result<(), Failure>;
    /// Whether each rack may fail now, as this node sees the cluster.
    async fn rack_tolerance() -> Result<Vec<RackTolerance>, Failure>;
    /// Gives up a rack by draining all its nodes, and returns the planned reassignments.
    async fn drain_rack(request: DrainRack) -> Result<MovePlan, Failure>;
    /// Like `restore_topic`, but it can also copy a topic or replace one, and it reports more.
    async fn restore_topic_with(request: RestoreTopicWith) -> Result<TopicRestoreDetails, Failure>;
    /// Says what a partition has at the first offsets of the request, and at one at least.
    async fn look_up_records(request: LookUpRecords) -> Result<Vec<RecordLookup>, Failure>;
    /// Copies ACLs as `mirror_access` does, and also removes the allow ACLs that only this cluster has.
    async fn reconcile_acls(name: MirrorName) -> Result<AccessComparison, Failure>;
    /// The offsets from the newest backup that has some of a group. It changes nothing.
    async fn saved_offsets(request: FindSavedOffsets) -> Result<Option<SavedOffsets>, Failure>;
    /// Removes the members of a group, and commits offsets before they join again.
    async fn replace_offsets(request: ReplaceOffsets) -> Result<(), Failure>;
    /// Removes topics from a queue, and returns those of them that it did not read.
    async fn remove_queue_topics(request: RemoveQueueTopics) -> Result<Vec<TopicName>, Failure>;
    /// Lists the partitions and coordinators that have lost their majority, and begins to recover them if the loss is accepted.
    async fn recover_cluster(request: Tagged<RecoverCluster>) -> TaggedReply<RecoveryPlan>;
    /// Says until when the nodes can be rolled back to their previous release.
    async fn describe_rollback(request: Tagged<()>) -> TaggedReply<RollbackWindow>;
    /// Like a dry run of a balance with `order_moves`, but it also gives the reasons.
    async fn explain_balance(request: Tagged<()>) -> TaggedReply<BalancePlan>;
    /// Says whether ACLs apply to the client. It needs no permission, so it causes no denial in the audit log.
    async fn describe_caller(request: Tagged<()>) -> TaggedReply<CallerAccess>;
    /// The log level of this node.
    async fn log_level(request: Tagged<()>) -> TaggedReply<NodeLogLevel>;
    /// Changes the log level of this node for some time, or ends such a change.
    async fn set_log_level(request: Tagged<SetLogLevel>) -> TaggedReply<NodeLogLevel>;
    /// The newest log lines of this node.
    async fn recent_log(request: Tagged<()>) -> TaggedReply<RecentLog>;
    /// The build and the metrics of this node.
    async fn node_diagnostics(request: Tagged<()>) -> TaggedReply<NodeDiagnostics>;
    /// Like `node_states`, but from this node's own metadata, which may be outdated. It needs no controller.
    async fn last_known_nodes(request: Tagged<()>) -> TaggedReply<LastKnownNodes>;
    /// Says whether backups can undo the removal of records. It needs no controller.
    async fn describe_undo(request: Tagged<UndoQuery>) -> TaggedReply<UndoOutlook>;
    /// Has records backed up before their removal, and waits for a few seconds.
    async fn save_records(request: Tagged<SaveRecords>) -> TaggedReply<SavedRecords>;
    /// Lists the deleted topics that backups have covered.
    async fn deleted_topics(request: Tagged<()>) -> TaggedReply<DeletedTopics>;
}
