//! Dispatches each request of the native client protocol to the module for its subject.
//!
//! That module authorizes the request and calls the broker, or [`Admin`](crate::Admin) for an administrative change.
//! Its method needs a name of its own, because the trait's method would take precedence over it.

mod access;
mod backups;
mod cluster;
mod debugging;
mod fetch;
mod groups;
mod health;
mod init;
mod mirrors;
mod offsets;
mod probes;
mod produce;
mod queue_offsets;
mod queues;
mod tables;
mod topic_defaults;
mod topics;
mod transactions;

use floe_access::{AclEdit, UserName};
use floe_model::schema::RegistryError;
use floe_model::{GroupName, MirrorName, NodeAddress, Offset, RequestId, TopicId, TopicName};
use floe_rpc::tagged::{self, Tagged, TaggedReply};
use floe_rpc::{
    AbortInPartition, AccessComparison, AccessEdits, AccessQuestion, AccessReport, AclListing,
    AlterQueue, AlterTopic, BackupSummary, BalancePlan, CallerAccess, ChaosRequest, ChaosState,
    ClientApi, ClientReport, ClusterInfo, ClusterLevel, CommitOffsets, CommittedOffset,
    CompactionBounds, CreateTopic, DrainRack, ElectLeaders, EndTransaction, Failure, Fetch,
    FetchOffsets, FetchPartReply, FindSavedOffsets, GroupDescription, GroupHeartbeat,
    GroupHeartbeatReply, GroupListing, InitOutcome, InitTransactions, JoinGroup, JoinGroupReply,
    Latest, LatestPage, LeaveGroup, ListOffsets, ListTransactions, ListedOffset, LocateKeys,
    LookUpRecords, MarkRedrive, MirrorAction, MirrorOutcome, MirrorStatus, MovePlan, NodeFindings,
    NodeSetting, NodeState, NodeStats, OpenTransaction, OrderMoves, PartitionKey, PositionsPage,
    PositionsRequest, Produce, ProducePartReply, ProducerIdentity, QueueAcknowledge, QueueClaim,
    QueueClaimed, QueueDescription, QueueFetch, QueueHeartbeat, QueuePurge, QueueRecords,
    QueueRedrive, QueueRedriven, QueueReopen, RackTolerance, RecordLookup, RecordTime, RecordTimes,
    RecoverCluster, RecoveryPlan, RedriveMark, RemoteStatus, RemoveQueueTopics, ReplaceOffsets,
    ReplicaSize, ResetQueue, RestoreTopic, RestoreTopicWith, RollbackWindow, SavedOffsets,
    SchemaReply, SchemaRequest, SessionFetch, SessionRecords, SetReplication, SourceReport,
    StageOffsets, StopVerdict, StricterCleanups, TopicDefault, TopicDefaultEdits, TopicInfo,
    TopicRemovals, TopicRestore, TopicRestoreDetails, TopicSetting, TopicSettingsRequest, Topics,
    TopicsRequest, TrafficSample, TransactionInfo, TransactionalProduce, TransactionsPage, Trim,
    UnreadQuery, UnreadRecord, UpgradeCluster,
};
use floe_rpc::{DeletedTopics, SaveRecords, SavedRecords, UndoOutlook, UndoQuery};
use floe_rpc::{LastKnownNodes, NodeDiagnostics, NodeLogLevel, RecentLog, SetLogLevel};
use tarpc::context::Context;

pub(super) use self::queues::QueueSession;
use crate::native::authorization::ClientService;

type Reply<T> = Result<T, Failure>;

impl ClientApi for ClientService {
    // Topics

    async fn topics(self, _: Context, request: TopicsRequest) -> Reply<Topics> {
        self.visible_topics(request).await
    }

    async fn create_topic(self, _: Context, request: CreateTopic) -> Reply<TopicInfo> {
        self.add_topic(request).await
    }

    async fn validate_topic(self, _: Context, request: CreateTopic) -> Reply<()> {
        self.check_new_topic(request).await
    }

    async fn alter_topic(self, _: Context, request: AlterTopic) -> Reply<TopicInfo> {
        Ok(self.change_topic(request).await?)
    }

    async fn preview_alter_topic(self, _: Context, request: AlterTopic) -> Reply<TopicRemovals> {
        self.preview_topic_change(request).await
    }

    async fn current_topic(self, _: Context, name: TopicName) -> Reply<TopicId> {
        self.current_topic_id(name).await
    }

    async fn delete_topic(self, _: Context, topic_id: TopicId) -> Reply<TopicName> {
        self.remove_topic(topic_id).await
    }

    async fn trim(self, _: Context, request: Trim) -> Reply<()> {
        Ok(self.delete_records(request).await?)
    }

    async fn replica_sizes(self, _: Context, topic: Option<TopicId>) -> Reply<Vec<ReplicaSize>> {
        Ok(Box::pin(self.visible_sizes(topic)).await)
    }

    async fn topic_settings(
        self,
        _: Context,
        request: TopicSettingsRequest,
    ) -> Reply<Option<Vec<TopicSetting>>> {
        Ok(Box::pin(self.visible_settings(request)).await?)
    }

    // Topic defaults

    async fn topic_defaults(self, _: Context) -> Reply<Vec<TopicDefault>> {
        self.read_defaults().await
    }

    async fn preview_topic_defaults(
        self,
        _: Context,
        edits: TopicDefaultEdits,
    ) -> Reply<StricterCleanups> {
        Ok(Box::pin(self.preview_defaults(edits)).await?)
    }

    async fn alter_topic_defaults(
        self,
        _: Context,
        edits: TopicDefaultEdits,
    ) -> Reply<Vec<TopicDefault>> {
        Ok(Box::pin(self.change_defaults(edits)).await?)
    }

    // Producing and fetching

    async fn init_producer(self, _: Context) -> Reply<ProducerIdentity> {
        self.allocate_producer_id().await
    }

    async fn produce(self, _: Context, request: Produce) -> Reply<Vec<ProducePartReply>> {
        self.append(request, None).await
    }

    async fn produce_in_transaction(
        self,
        _: Context,
        request: TransactionalProduce,
    ) -> Reply<Vec<ProducePartReply>> {
        let id = request.transactional_id;
        self.append(request.produce, Some(id)).await
    }

    async fn fetch(self, _: Context, request: Fetch) -> Reply<Vec<FetchPartReply>> {
        self.read_batches(request).await
    }

    async fn fetch_in_session(self, _: Context, request: SessionFetch) -> Reply<SessionRecords> {
        self.read_changes(request).await
    }

    async fn accept_large_frames(self, _: Context) -> Reply<()> {
        self.frame_limit.raise();
        Ok(())
    }

    async fn list_offsets(self, _: Context, request: ListOffsets) -> Reply<Vec<ListedOffset>> {
        self.look_up_offsets(request).await
    }

    async fn record_times(self, _: Context, request: RecordTimes) -> Reply<Vec<RecordTime>> {
        self.look_up_times(request).await
    }

    // Tables

    async fn latest(self, _: Context, request: Latest) -> Reply<LatestPage> {
        self.read_latest(request).await
    }

    async fn latest_in_history(
        self,
        _: Context,
        request: Latest,
        history: u32,
    ) -> Reply<(LatestPage, u32)> {
        self.read_latest_in_history(request, history).await
    }

    async fn locate_keys(self, _: Context, request: LocateKeys) -> Reply<Vec<Option<Vec<u16>>>> {
        self.partitions_of_keys(request).await
    }

    async fn compaction_bounds(self, _: Context, key: PartitionKey) -> Reply<CompactionBounds> {
        self.read_compaction_bounds(key).await
    }

    // Consumer groups

    async fn find_coordinator(self, _: Context, group: GroupName) -> Reply<NodeAddress> {
        self.group_coordinator(group).await
    }

    async fn join_group(self, _: Context, request: JoinGroup) -> Reply<JoinGroupReply> {
        self.join(request).await
    }

    async fn group_heartbeat(
        self,
        _: Context,
        request: GroupHeartbeat,
    ) -> Reply<GroupHeartbeatReply> {
        self.beat_in_group(request).await
    }

    async fn leave_group(self, _: Context, request: LeaveGroup) -> Reply<()> {
        self.leave(request).await
    }

    async fn commit_offsets(self, _: Context, request: CommitOffsets) -> Reply<()> {
        self.commit_or_reset(request).await
    }

    async fn fetch_offsets(self, _: Context, request: FetchOffsets) -> Reply<Vec<CommittedOffset>> {
        self.visible_offsets(request).await
    }

    async fn list_groups(self, _: Context) -> Reply<Vec<GroupListing>> {
        self.visible_groups().await
    }

    async fn describe_group(self, _: Context, group: GroupName) -> Reply<GroupDescription> {
        self.visible_group(group).await
    }

    async fn member_hosts(self, _: Context, group: GroupName) -> Reply<Vec<(String, String)>> {
        self.hosts_of_members(group).await
    }

    async fn group_positions(self, _: Context, request: PositionsRequest) -> Reply<PositionsPage> {
        self.visible_positions(request).await
    }

    async fn delete_group(self, _: Context, group: GroupName) -> Reply<()> {
        self.remove_group(group).await
    }

    async fn saved_offsets(
        self,
        _: Context,
        request: FindSavedOffsets,
    ) -> Reply<Option<SavedOffsets>> {
        Box::pin(self.visible_saved_offsets(request)).await
    }

    async fn replace_offsets(self, _: Context, request: ReplaceOffsets) -> Reply<()> {
        Box::pin(self.expel_and_reset(request)).await
    }

    // Transactions

    async fn find_transaction_coordinator(self, _: Context, id: String) -> Reply<NodeAddress> {
        Ok(self.transaction_coordinator(&id).await?)
    }

    async fn init_transactions(
        self,
        _: Context,
        request: InitTransactions,
    ) -> Reply<ProducerIdentity> {
        Ok(Box::pin(self.init_transactional_producer(request)).await?)
    }

    async fn stage_offsets(self, _: Context, request: StageOffsets) -> Reply<()> {
        Ok(Box::pin(self.stage_transactional_offsets(request)).await?)
    }

    async fn end_transaction(self, _: Context, request: EndTransaction) -> Reply<ProducerIdentity> {
        Ok(Box::pin(self.commit_or_abort(request)).await?)
    }

    async fn list_transactions(
        self,
        _: Context,
        request: ListTransactions,
    ) -> Reply<TransactionsPage> {
        Ok(self.visible_transactions(request).await?)
    }

    async fn describe_transaction(self, _: Context, id: String) -> Reply<Option<TransactionInfo>> {
        Ok(self.visible_transaction(&id).await?)
    }

    async fn abort_transaction(self, _: Context, id: String) -> Reply<bool> {
        Ok(Box::pin(self.abort_as_operator(&id)).await?)
    }

    async fn open_transactions(self, _: Context) -> Reply<Vec<OpenTransaction>> {
        Ok(self.led_open_transactions()?)
    }

    async fn abort_in_partition(self, _: Context, request: AbortInPartition) -> Reply<bool> {
        Ok(Box::pin(self.abort_without_coordinator(request)).await?)
    }

    // Queues

    async fn queue_heartbeat(self, _: Context, request: QueueHeartbeat) -> Reply<u32> {
        Ok(Box::pin(self.beat_in_queue(request)).await?)
    }

    async fn queue_fetch(self, _: Context, request: QueueFetch) -> Reply<QueueRecords> {
        Box::pin(self.fetch_from_queue(request)).await
    }

    async fn queue_acknowledge(
        self,
        _: Context,
        request: QueueAcknowledge,
    ) -> Reply<Vec<Result<(), Failure>>> {
        Ok(Box::pin(self.acknowledge_in_queue(request)).await?)
    }

    async fn queue_reopen(self, _: Context, request: QueueReopen) -> Reply<Vec<Offset>> {
        Ok(Box::pin(self.reopen_in_queue(request)).await?)
    }

    async fn queue_claim(self, _: Context, request: QueueClaim) -> Reply<QueueClaimed> {
        Ok(Box::pin(self.claim_in_queue(request)).await?)
    }

    async fn queue_redrive(self, _: Context, request: QueueRedrive) -> Reply<QueueRedriven> {
        Ok(Box::pin(self.redrive_in_queue(request)).await?)
    }

    async fn mark_redrive(self, _: Context, request: MarkRedrive) -> Reply<RedriveMark> {
        Ok(Box::pin(self.mark_redrive_in_group(request)).await?)
    }

    async fn look_up_records(self, _: Context, request: LookUpRecords) -> Reply<Vec<RecordLookup>> {
        self.records_at_offsets(request).await
    }

    async fn queue_purge(self, _: Context, request: QueuePurge) -> Reply<u64> {
        Ok(Box::pin(self.purge_in_queue(request)).await?)
    }

    async fn reset_queue(self, _: Context, request: ResetQueue) -> Reply<()> {
        Ok(Box::pin(self.reset_in_queue(request)).await?)
    }

    async fn alter_queue(self, _: Context, request: AlterQueue) -> Reply<()> {
        Ok(Box::pin(self.change_queue(request)).await?)
    }

    async fn remove_queue_topics(
        self,
        _: Context,
        request: RemoveQueueTopics,
    ) -> Reply<Vec<TopicName>> {
        Ok(Box::pin(self.remove_from_queue(request)).await?)
    }

    async fn list_queues(self, _: Context) -> Reply<Vec<GroupName>> {
        Ok(Box::pin(self.visible_queues()).await?)
    }

    async fn describe_queue(self, _: Context, group: GroupName) -> Reply<QueueDescription> {
        Ok(Box::pin(self.visible_queue(group)).await?)
    }

    // Schemas

    async fn schema_registry(
        self,
        _: Context,
        request: SchemaRequest,
    ) -> Reply<Result<SchemaReply, RegistryError>> {
        Ok(self.ask_registry(request).await?)
    }

    // Users and ACLs

    async fn describe_access(self, _: Context, question: AccessQuestion) -> Reply<AccessReport> {
        self.access_report(question).await
    }

    async fn describe_user(self, _: Context, name: UserName) -> Reply<AccessReport> {
        self.user_report(name).await
    }

    async fn list_acls(self, _: Context) -> Reply<AclListing> {
        self.acl_listing().await
    }

    async fn alter_acls(self, _: Context, edits: Vec<AclEdit>) -> Reply<()> {
        self.change_acls(edits).await
    }

    async fn alter_access(self, _: Context, request: AccessEdits) -> Reply<()> {
        self.change_access(request).await
    }

    // The cluster and its replicas

    async fn init_cluster(self, _: Context) -> Reply<InitOutcome> {
        Ok(self.create_cluster().await?)
    }

    async fn describe_cluster(self, _: Context) -> Reply<ClusterInfo> {
        self.cluster_info().await
    }

    async fn upgrade_cluster(self, _: Context, request: UpgradeCluster) -> Reply<ClusterLevel> {
        self.raise_level(request).await
    }

    async fn node_states(self, _: Context) -> Reply<Vec<NodeState>> {
        self.states_of_nodes().await
    }

    async fn order_moves(self, _: Context, request: OrderMoves) -> Reply<MovePlan> {
        self.plan_moves(request).await
    }

    async fn drain_rack(self, _: Context, request: DrainRack) -> Reply<MovePlan> {
        self.plan_rack_drain(request).await
    }

    async fn elect_leaders(self, _: Context, request: ElectLeaders) -> Reply<u32> {
        self.run_elections(request).await
    }

    async fn set_replication(self, _: Context, request: SetReplication) -> Reply<u32> {
        self.change_replication(request).await
    }

    async fn replication_throttle(self, _: Context) -> Reply<Option<u64>> {
        self.throttle_rate().await
    }

    async fn chaos(self, _: Context, request: ChaosRequest) -> Reply<ChaosState> {
        self.inject_fault(request)
    }

    // Health

    async fn node_stats(self, _: Context) -> Reply<NodeStats> {
        self.stats_of_node().await
    }

    async fn node_traffic(self, _: Context) -> Reply<Vec<TrafficSample>> {
        self.traffic_of_node().await
    }

    async fn findings(self, _: Context) -> Reply<NodeFindings> {
        self.findings_of_node().await
    }

    async fn rack_tolerance(self, _: Context) -> Reply<Vec<RackTolerance>> {
        self.tolerance_of_racks().await
    }

    async fn client_report(self, _: Context, group: Option<GroupName>) -> Reply<ClientReport> {
        self.visible_client_report(group).await
    }

    async fn unread_records(
        self,
        _: Context,
        queries: Vec<UnreadQuery>,
    ) -> Reply<Vec<Option<UnreadRecord>>> {
        self.first_unread_records(queries).await
    }

    async fn node_settings(self, _: Context) -> Reply<Vec<NodeSetting>> {
        Ok(self.effective_settings().await?)
    }

    async fn readiness(self, _: Context) -> Reply<Vec<String>> {
        Ok(self.not_ready_reasons().await?)
    }

    async fn stop_turn(self, _: Context, takes_turn: bool) -> Reply<StopVerdict> {
        Ok(Box::pin(self.ask_to_stop(takes_turn)).await?)
    }

    // Debugging

    async fn log_level(self, _: Context, request: Tagged<()>) -> TaggedReply<NodeLogLevel> {
        tagged::respond(request, |()| self.current_log_level()).await
    }

    async fn set_log_level(
        self,
        _: Context,
        request: Tagged<SetLogLevel>,
    ) -> TaggedReply<NodeLogLevel> {
        tagged::respond(request, |request| self.change_log_level(request)).await
    }

    async fn recent_log(self, _: Context, request: Tagged<()>) -> TaggedReply<RecentLog> {
        tagged::respond(request, |()| self.newest_log_lines()).await
    }

    async fn node_diagnostics(
        self,
        _: Context,
        request: Tagged<()>,
    ) -> TaggedReply<NodeDiagnostics> {
        tagged::respond(request, |()| self.diagnostics_of_node()).await
    }

    // Backups and restores

    async fn remote_status(self, _: Context) -> Reply<RemoteStatus> {
        self.visible_remote_status().await
    }

    async fn write_backup(self, _: Context, id: RequestId) -> Reply<Option<BackupSummary>> {
        self.visible_new_backup(id).await
    }

    async fn describe_backup(self, _: Context, before_ms: i64) -> Reply<Option<BackupSummary>> {
        self.visible_backup(before_ms).await
    }

    async fn take_over_bucket(self, _: Context) -> Reply<()> {
        self.claim_bucket().await
    }

    async fn restore_topic(self, _: Context, request: RestoreTopic) -> Reply<TopicRestore> {
        self.begin_restore(request).await
    }

    async fn restore_topic_with(
        self,
        _: Context,
        request: RestoreTopicWith,
    ) -> Reply<TopicRestoreDetails> {
        self.begin_restore_with(request).await
    }

    async fn await_topic_restore(self, _: Context, topic_id: TopicId) -> Reply<bool> {
        self.await_restore(topic_id).await
    }

    // Mirrors

    async fn mirrors(self, _: Context) -> Reply<Vec<MirrorStatus>> {
        self.visible_mirrors().await
    }

    async fn check_source(
        self,
        _: Context,
        name: MirrorName,
        topics: Vec<String>,
        groups: Vec<String>,
    ) -> Reply<SourceReport> {
        self.examine_source(name, topics, groups).await
    }

    async fn change_mirror(
        self,
        _: Context,
        name: MirrorName,
        action: MirrorAction,
    ) -> Reply<MirrorOutcome> {
        self.act_on_mirror(name, action).await
    }

    async fn mirror_omissions(self, _: Context, name: MirrorName) -> Reply<Vec<String>> {
        self.omissions_of_mirror(name).await
    }

    async fn mirror_access(
        self,
        _: Context,
        name: MirrorName,
        copies_acls: bool,
    ) -> Reply<AccessComparison> {
        self.compare_access(name, copies_acls).await
    }

    async fn reconcile_acls(self, _: Context, name: MirrorName) -> Reply<AccessComparison> {
        self.reconcile_with_source(name).await
    }

    async fn recover_cluster(
        self,
        _: Context,
        request: Tagged<RecoverCluster>,
    ) -> TaggedReply<RecoveryPlan> {
        tagged::respond(request, |request| self.plan_recovery(request)).await
    }

    async fn describe_rollback(
        self,
        _: Context,
        request: Tagged<()>,
    ) -> TaggedReply<RollbackWindow> {
        tagged::respond(request, |()| self.window_for_rollback()).await
    }

    async fn last_known_nodes(
        self,
        _: Context,
        request: Tagged<()>,
    ) -> TaggedReply<LastKnownNodes> {
        tagged::respond(request, |()| self.unconfirmed_states_of_nodes()).await
    }

    async fn describe_undo(
        self,
        _: Context,
        request: Tagged<UndoQuery>,
    ) -> TaggedReply<UndoOutlook> {
        tagged::respond(request, |query| self.visible_undo_outlook(query)).await
    }

    async fn save_records(
        self,
        _: Context,
        request: Tagged<SaveRecords>,
    ) -> TaggedReply<SavedRecords> {
        tagged::respond(request, |request| self.save_before_removal(request)).await
    }

    async fn deleted_topics(self, _: Context, request: Tagged<()>) -> TaggedReply<DeletedTopics> {
        tagged::respond(request, |()| self.visible_deleted_topics()).await
    }

    async fn explain_balance(self, _: Context, request: Tagged<()>) -> TaggedReply<BalancePlan> {
        tagged::respond(request, |()| self.reasons_for_balance()).await
    }

    async fn describe_caller(self, _: Context, request: Tagged<()>) -> TaggedReply<CallerAccess> {
        tagged::respond(request, |()| self.own_access()).await
    }
}
