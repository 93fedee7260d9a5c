//! Dispatches the requests of the native client protocol.
//!
//! A method authorizes its request and calls the broker, or [`Admin`](crate::Admin) for an administrative change. A
//! request that needs more than that is handled in the file for its subject.

use floe_access::{AclEdit, Operation, Resource, UserName};
use floe_model::{GroupName, MirrorName, NodeAddress, Offset, TopicId, TopicName};
use floe_rpc::{
    AbortInPartition, AccessEdits, AccessQuestion, AccessReport, AclListing, AlterQueue,
    AlterTopic, ChaosRequest, ChaosState, ClientApi, ClientReport, ClusterInfo, ClusterLevel,
    CommitOffsets, CommittedOffset, CompactionBounds, CreateTopic, DrainRack, ElectLeaders,
    EndTransaction, Failure, Fetch, FetchOffsets, FetchPartReply, GroupDescription, GroupHeartbeat,
    GroupHeartbeatReply, GroupListing, InitOutcome, InitTransactions, JoinGroup, JoinGroupReply,
    Latest, LatestPage, LeaveGroup, ListOffsets, ListTransactions, ListedOffset, LocateKeys,
    MarkRedrive, MovePlan, NodeFindings, NodeSetting, NodeState, NodeStats, OpenTransaction,
    OrderMoves, PartitionKey, PositionsPage, PositionsRequest, Produce, ProducePartReply,
    ProducerIdentity, QueueAcknowledge, QueueClaim, QueueClaimed, QueueDescription, QueueFetch,
    QueueHeartbeat, QueuePurge, QueueRecords, QueueRedrive, QueueRedriven, QueueReopen,
    RackTolerance, RecordTime, RecordTimes, RedriveMark, RemoteStatus, ReplicaSize, ResetQueue,
    SessionFetch, SessionRecords, SetReplication, StageOffsets, StopVerdict, StricterCleanups,
    TopicDefault, TopicDefaultEdits, TopicInfo, TopicSetting, TopicSettingsRequest, Topics,
    TopicsRequest, TrafficSample, TransactionInfo, TransactionalProduce, TransactionsPage, Trim,
    UnreadQuery, UnreadRecord, UpgradeCluster,
};
use tarpc::context::Context;

use crate::features::topics::plan::Intent;
use crate::native::authorization::{ClientService, to_change_unless, to_create};
use crate::native::produce::TO_PRODUCE;

const CLUSTER: Resource<'static> = Resource::Cluster;

impl ClientApi for ClientService {
    async fn describe_cluster(self, _: Context) -> Result<ClusterInfo, Failure> {
        Ok(self.for_all().describe_cluster().await?)
    }

    async fn topics(self, _: Context, request: TopicsRequest) -> Result<Topics, Failure> {
        self.visible_topics(request).await
    }

    async fn create_topic(self, _: Context, request: CreateTopic) -> Result<TopicInfo, Failure> {
        let broker = self.with_one(&to_create(&request.name)).await?;
        broker.core().check_controller().await?;
        Ok(self.shown(self.admin(broker).create_topic(request).await?))
    }

    async fn validate_topic(self, _: Context, request: CreateTopic) -> Result<(), Failure> {
        let broker = self.with_one(&to_create(&request.name)).await?;
        Box::pin(self.admin(broker).make_topic(request.into(), Intent::Check)).await?;
        Ok(())
    }

    async fn alter_topic(self, _: Context, request: AlterTopic) -> Result<TopicInfo, Failure> {
        Ok(self.change_topic(request).await?)
    }

    async fn preview_alter_topic(
        self,
        _: Context,
        request: AlterTopic,
    ) -> Result<floe_rpc::TopicRemovals, Failure> {
        let broker = self.for_topic_change(&request).await?;
        Ok(Box::pin(broker.preview_alter_topic(request)).await?)
    }

    async fn current_topic(self, _: Context, name: TopicName) -> Result<TopicId, Failure> {
        let topic = Resource::Topic(name.as_str());
        let broker = self.with(Operation::Describe, topic).await?;
        broker.core().check_serving()?;
        Ok(broker.core().current_topic(&name).await?)
    }

    async fn delete_topic(self, _: Context, topic_id: TopicId) -> Result<TopicName, Failure> {
        let broker = self.for_topic_deletion(topic_id).await?;
        Ok(self.admin(broker).delete_topic_with_id(topic_id).await?)
    }

    async fn elect_leaders(self, _: Context, request: ElectLeaders) -> Result<u32, Failure> {
        let broker = self.with(Operation::Alter, CLUSTER).await?;
        Ok(self.admin(broker).elect_leaders(request).await?)
    }

    async fn set_replication(self, _: Context, request: SetReplication) -> Result<u32, Failure> {
        let broker = self.with(Operation::Alter, CLUSTER).await?;
        Ok(self.admin(broker).set_replication(request).await?)
    }

    async fn init_producer(self, _: Context) -> Result<ProducerIdentity, Failure> {
        Ok(self.with_one(&TO_PRODUCE).await?.init_producer().await?)
    }

    async fn produce(self, _: Context, request: Produce) -> Result<Vec<ProducePartReply>, Failure> {
        self.append(request, None).await
    }

    async fn fetch(self, _: Context, request: Fetch) -> Result<Vec<FetchPartReply>, Failure> {
        self.read_batches(request).await
    }

    async fn fetch_in_session(
        self,
        _: Context,
        request: SessionFetch,
    ) -> Result<SessionRecords, Failure> {
        self.read_changes(request).await
    }

    async fn list_offsets(
        self,
        _: Context,
        request: ListOffsets,
    ) -> Result<Vec<ListedOffset>, Failure> {
        self.look_up_offsets(request).await
    }

    async fn trim(self, _: Context, request: Trim) -> Result<(), Failure> {
        Ok(self.delete_records(request).await?)
    }

    async fn find_coordinator(self, _: Context, group: GroupName) -> Result<NodeAddress, Failure> {
        let named = Resource::Group(group.as_str());
        let broker = self.with(Operation::Describe, named).await?;
        Ok(broker.find_coordinator(group.clone()).await?)
    }

    async fn join_group(self, _: Context, request: JoinGroup) -> Result<JoinGroupReply, Failure> {
        self.join(request).await
    }

    async fn group_heartbeat(
        self,
        _: Context,
        request: GroupHeartbeat,
    ) -> Result<GroupHeartbeatReply, Failure> {
        let group = Resource::Group(request.group.as_str());
        let broker = self.with(Operation::Read, group).await?;
        Ok(broker.group_heartbeat(request.clone()).await?)
    }

    async fn leave_group(self, _: Context, request: LeaveGroup) -> Result<(), Failure> {
        let group = Resource::Group(request.group.as_str());
        let broker = self.with(Operation::Read, group).await?;
        Ok(broker.leave_group(request.clone()).await?)
    }

    async fn commit_offsets(self, _: Context, request: CommitOffsets) -> Result<(), Failure> {
        self.commit_or_reset(request).await
    }

    async fn fetch_offsets(
        self,
        _: Context,
        request: FetchOffsets,
    ) -> Result<Vec<CommittedOffset>, Failure> {
        self.visible_offsets(request).await
    }

    async fn list_groups(self, _: Context) -> Result<Vec<GroupListing>, Failure> {
        let mut groups = self.for_all().list_groups().await?;
        groups.retain(|listing| self.sees_group(&listing.group));
        Ok(groups)
    }

    async fn describe_group(
        self,
        _: Context,
        group: GroupName,
    ) -> Result<GroupDescription, Failure> {
        self.visible_group(group).await
    }

    async fn member_hosts(
        self,
        _: Context,
        group: GroupName,
    ) -> Result<Vec<(String, String)>, Failure> {
        self.hosts_of_members(group).await
    }

    async fn delete_group(self, _: Context, group: GroupName) -> Result<(), Failure> {
        let named = Resource::Group(group.as_str());
        let broker = self.with(Operation::Delete, named).await?;
        Ok(self.admin(broker).delete_group(group).await?)
    }

    async fn saved_offsets(
        self,
        _: Context,
        request: floe_rpc::FindSavedOffsets,
    ) -> Result<Option<floe_rpc::SavedOffsets>, Failure> {
        Box::pin(self.visible_saved_offsets(request)).await
    }

    async fn replace_offsets(
        self,
        _: Context,
        request: floe_rpc::ReplaceOffsets,
    ) -> Result<(), Failure> {
        Box::pin(self.expel_and_reset(request)).await
    }

    async fn node_stats(self, _: Context) -> Result<NodeStats, Failure> {
        let broker = self.with(Operation::Describe, CLUSTER).await?;
        Ok(broker.node_stats().await?)
    }

    async fn upgrade_cluster(
        self,
        _: Context,
        request: UpgradeCluster,
    ) -> Result<ClusterLevel, Failure> {
        let operation = to_change_unless(request.is_question);
        let broker = self.with(operation, CLUSTER).await?;
        Ok(self.admin(broker).upgrade_cluster(request).await?)
    }

    async fn node_states(self, _: Context) -> Result<Vec<NodeState>, Failure> {
        let broker = self.with(Operation::Describe, CLUSTER).await?;
        Ok(broker.node_states().await?)
    }

    async fn order_moves(self, _: Context, request: OrderMoves) -> Result<MovePlan, Failure> {
        let operation = to_change_unless(request.is_question);
        let broker = self.with(operation, CLUSTER).await?;
        Ok(self.admin(broker).order_moves(request).await?)
    }

    async fn drain_rack(self, _: Context, request: DrainRack) -> Result<MovePlan, Failure> {
        let operation = to_change_unless(request.is_question);
        let broker = self.with(operation, CLUSTER).await?;
        Ok(self.admin(broker).drain_rack(request).await?)
    }

    async fn chaos(self, _: Context, request: ChaosRequest) -> Result<ChaosState, Failure> {
        let broker = self.as_superuser("inject_fault")?;
        Ok(self.admin(broker).chaos(request)?)
    }

    async fn group_positions(
        self,
        _: Context,
        request: PositionsRequest,
    ) -> Result<PositionsPage, Failure> {
        self.visible_positions(request).await
    }

    async fn record_times(
        self,
        _: Context,
        request: RecordTimes,
    ) -> Result<Vec<RecordTime>, Failure> {
        self.look_up_times(request).await
    }

    async fn findings(self, _: Context) -> Result<NodeFindings, Failure> {
        let broker = self.with(Operation::Describe, CLUSTER).await?;
        Ok(Box::pin(broker.scan_findings()).await?)
    }

    async fn rack_tolerance(self, _: Context) -> Result<Vec<RackTolerance>, Failure> {
        let broker = self.with(Operation::Describe, CLUSTER).await?;
        Ok(broker.rack_tolerance().await?)
    }

    async fn describe_access(
        self,
        _: Context,
        question: AccessQuestion,
    ) -> Result<AccessReport, Failure> {
        let broker = self.with(Operation::Describe, CLUSTER).await?;
        Ok(broker.describe_access(question).await?)
    }

    async fn describe_user(self, _: Context, name: UserName) -> Result<AccessReport, Failure> {
        let broker = self.with(Operation::Describe, CLUSTER).await?;
        Ok(broker.describe_user(&name).await?)
    }

    async fn list_acls(self, _: Context) -> Result<AclListing, Failure> {
        let broker = self.with(Operation::Describe, CLUSTER).await?;
        Ok(broker.list_acls().await?)
    }

    async fn alter_acls(self, _: Context, edits: Vec<AclEdit>) -> Result<(), Failure> {
        let (broker, principal) = self.for_edits();
        Ok(broker.alter_acls(principal, edits).await?)
    }

    async fn replication_throttle(self, _: Context) -> Result<Option<u64>, Failure> {
        let broker = self.with(Operation::Describe, CLUSTER).await?;
        Ok(broker.replication_throttle())
    }

    async fn alter_access(self, _: Context, request: AccessEdits) -> Result<(), Failure> {
        let (broker, principal) = self.for_edits();
        Ok(broker.alter_or_close(principal, request.edits).await?)
    }

    async fn latest(self, _: Context, request: Latest) -> Result<LatestPage, Failure> {
        let topic = [request.key.topic_id];
        let broker = self.with_topics(Operation::Read, topic).await?;
        let page = Box::pin(broker.latest(request)).await?;
        // The request may have waited, and the permission or the session may have ended meanwhile.
        self.check_session()?;
        self.with_topics(Operation::Read, topic).await?;
        Ok(page)
    }

    async fn latest_in_history(
        self,
        _: Context,
        request: Latest,
        history: u32,
    ) -> Result<(LatestPage, u32), Failure> {
        let topic = [request.key.topic_id];
        let broker = self.with_topics(Operation::Read, topic).await?;
        let reply = Box::pin(broker.latest_in_history(request, history)).await?;
        self.check_session()?;
        self.with_topics(Operation::Read, topic).await?;
        Ok(reply)
    }

    async fn locate_keys(
        self,
        _: Context,
        request: LocateKeys,
    ) -> Result<Vec<Option<Vec<u16>>>, Failure> {
        let broker = self
            .with_topics(Operation::Read, [request.topic_id])
            .await?;
        Ok(Box::pin(broker.locate_keys(request)).await?)
    }

    async fn compaction_bounds(
        self,
        _: Context,
        key: PartitionKey,
    ) -> Result<CompactionBounds, Failure> {
        let broker = self.with_topics(Operation::Read, [key.topic_id]).await?;
        Ok(broker.compaction_bounds(key).await?)
    }

    async fn find_transaction_coordinator(
        self,
        _: Context,
        id: String,
    ) -> Result<NodeAddress, Failure> {
        Ok(self.transaction_coordinator(&id).await?)
    }

    async fn init_transactions(
        self,
        _: Context,
        request: InitTransactions,
    ) -> Result<ProducerIdentity, Failure> {
        Ok(Box::pin(self.init_transactional_producer(request)).await?)
    }

    async fn produce_in_transaction(
        self,
        _: Context,
        request: TransactionalProduce,
    ) -> Result<Vec<ProducePartReply>, Failure> {
        let id = request.transactional_id;
        self.append(request.produce, Some(id)).await
    }

    async fn stage_offsets(self, _: Context, request: StageOffsets) -> Result<(), Failure> {
        Ok(Box::pin(self.stage_transactional_offsets(request)).await?)
    }

    async fn end_transaction(
        self,
        _: Context,
        request: EndTransaction,
    ) -> Result<ProducerIdentity, Failure> {
        Ok(Box::pin(self.commit_or_abort(request)).await?)
    }

    async fn list_transactions(
        self,
        _: Context,
        request: ListTransactions,
    ) -> Result<TransactionsPage, Failure> {
        Ok(self.visible_transactions(request).await?)
    }

    async fn describe_transaction(
        self,
        _: Context,
        id: String,
    ) -> Result<Option<TransactionInfo>, Failure> {
        Ok(self.visible_transaction(&id).await?)
    }

    async fn abort_transaction(self, _: Context, id: String) -> Result<bool, Failure> {
        Ok(Box::pin(self.abort_as_operator(&id)).await?)
    }

    async fn open_transactions(self, _: Context) -> Result<Vec<OpenTransaction>, Failure> {
        Ok(self.led_open_transactions()?)
    }

    async fn abort_in_partition(
        self,
        _: Context,
        request: AbortInPartition,
    ) -> Result<bool, Failure> {
        Ok(Box::pin(self.abort_without_coordinator(request)).await?)
    }

    async fn replica_sizes(
        self,
        _: Context,
        topic: Option<TopicId>,
    ) -> Result<Vec<ReplicaSize>, Failure> {
        Ok(Box::pin(self.visible_sizes(topic)).await)
    }

    async fn topic_settings(
        self,
        _: Context,
        request: TopicSettingsRequest,
    ) -> Result<Option<Vec<TopicSetting>>, Failure> {
        Ok(Box::pin(self.visible_settings(request)).await?)
    }

    async fn stop_turn(self, _: Context, takes_turn: bool) -> Result<StopVerdict, Failure> {
        Ok(Box::pin(self.ask_to_stop(takes_turn)).await?)
    }

    async fn readiness(self, _: Context) -> Result<Vec<String>, Failure> {
        Ok(self.not_ready_reasons().await?)
    }

    async fn node_settings(self, _: Context) -> Result<Vec<NodeSetting>, Failure> {
        Ok(self.effective_settings().await?)
    }

    async fn node_traffic(self, _: Context) -> Result<Vec<TrafficSample>, Failure> {
        Ok(self
            .with(Operation::Describe, CLUSTER)
            .await?
            .features
            .health
            .traffic())
    }

    async fn init_cluster(self, _: Context) -> Result<InitOutcome, Failure> {
        Ok(self.create_cluster().await?)
    }

    async fn topic_defaults(self, _: Context) -> Result<Vec<TopicDefault>, Failure> {
        let broker = self.with(Operation::DescribeConfigs, CLUSTER).await?;
        Ok(Box::pin(broker.topic_defaults()).await?)
    }

    async fn preview_topic_defaults(
        self,
        _: Context,
        edits: TopicDefaultEdits,
    ) -> Result<StricterCleanups, Failure> {
        Ok(Box::pin(self.preview_defaults(edits)).await?)
    }

    async fn alter_topic_defaults(
        self,
        _: Context,
        edits: TopicDefaultEdits,
    ) -> Result<Vec<TopicDefault>, Failure> {
        Ok(Box::pin(self.change_defaults(edits)).await?)
    }

    async fn accept_large_frames(self, _: Context) -> Result<(), Failure> {
        self.frame_limit.raise();
        Ok(())
    }

    async fn client_report(
        self,
        _: Context,
        group: Option<GroupName>,
    ) -> Result<ClientReport, Failure> {
        let resource = group
            .as_ref()
            .map_or(CLUSTER, |group| Resource::Group(group.as_str()));
        let broker = self.with(Operation::Describe, resource).await?;
        let sees = |resource: Resource<'_>| self.sees(Operation::Describe, resource);
        Ok(Box::pin(broker.client_report(group, &sees)).await?)
    }

    async fn remote_status(self, _: Context) -> Result<RemoteStatus, Failure> {
        let broker = self.with(Operation::Describe, CLUSTER).await?;
        let mut status = Box::pin(broker.remote_status()).await;
        status.topics.retain(|topic| self.sees_topic(&topic.name));
        Ok(status)
    }

    async fn write_backup(
        self,
        _: Context,
        id: floe_model::RequestId,
    ) -> Result<Option<floe_rpc::BackupSummary>, Failure> {
        self.visible_new_backup(id).await
    }

    async fn describe_backup(
        self,
        _: Context,
        before_ms: i64,
    ) -> Result<Option<floe_rpc::BackupSummary>, Failure> {
        self.visible_backup(before_ms).await
    }

    async fn take_over_bucket(self, _: Context) -> Result<(), Failure> {
        let broker = self.as_superuser("take_over_bucket")?;
        Ok(self.admin(broker).take_over_bucket().await?)
    }

    async fn queue_heartbeat(self, _: Context, request: QueueHeartbeat) -> Result<u32, Failure> {
        Ok(Box::pin(self.beat_in_queue(request)).await?)
    }

    async fn queue_fetch(self, _: Context, request: QueueFetch) -> Result<QueueRecords, Failure> {
        Box::pin(self.fetch_from_queue(request)).await
    }

    async fn queue_acknowledge(
        self,
        _: Context,
        request: QueueAcknowledge,
    ) -> Result<Vec<Result<(), Failure>>, Failure> {
        Ok(Box::pin(self.acknowledge_in_queue(request)).await?)
    }

    async fn queue_reopen(self, _: Context, request: QueueReopen) -> Result<Vec<Offset>, Failure> {
        Ok(Box::pin(self.reopen_in_queue(request)).await?)
    }

    async fn queue_claim(self, _: Context, request: QueueClaim) -> Result<QueueClaimed, Failure> {
        Ok(Box::pin(self.claim_in_queue(request)).await?)
    }

    async fn queue_redrive(
        self,
        _: Context,
        request: QueueRedrive,
    ) -> Result<QueueRedriven, Failure> {
        Ok(Box::pin(self.redrive_in_queue(request)).await?)
    }

    async fn mark_redrive(self, _: Context, request: MarkRedrive) -> Result<RedriveMark, Failure> {
        Ok(Box::pin(self.mark_redrive_in_group(request)).await?)
    }

    async fn look_up_records(
        self,
        _: Context,
        request: floe_rpc::LookUpRecords,
    ) -> Result<Vec<floe_rpc::RecordLookup>, Failure> {
        let topics = [request.key.topic_id];
        let broker = self.with_topics(Operation::Read, topics).await?;
        Ok(Box::pin(broker.look_up_records(&request)).await?)
    }

    async fn queue_purge(self, _: Context, request: QueuePurge) -> Result<u64, Failure> {
        Ok(Box::pin(self.purge_in_queue(request)).await?)
    }

    async fn reset_queue(self, _: Context, request: ResetQueue) -> Result<(), Failure> {
        Ok(Box::pin(self.reset_in_queue(request)).await?)
    }

    async fn alter_queue(self, _: Context, request: AlterQueue) -> Result<(), Failure> {
        Ok(Box::pin(self.change_queue(request)).await?)
    }

    async fn remove_queue_topics(
        self,
        _: Context,
        request: floe_rpc::RemoveQueueTopics,
    ) -> Result<Vec<floe_model::TopicName>, Failure> {
        Ok(Box::pin(self.remove_from_queue(request)).await?)
    }

    async fn list_queues(self, _: Context) -> Result<Vec<GroupName>, Failure> {
        Ok(Box::pin(self.visible_queues()).await?)
    }

    async fn describe_queue(
        self,
        _: Context,
        group: GroupName,
    ) -> Result<QueueDescription, Failure> {
        Ok(Box::pin(self.visible_queue(group)).await?)
    }

    async fn mirrors(self, _: Context) -> Result<Vec<floe_rpc::MirrorStatus>, Failure> {
        self.visible_mirrors().await
    }

    async fn check_source(
        self,
        _: Context,
        name: MirrorName,
        topics: Vec<String>,
        groups: Vec<String>,
    ) -> Result<floe_rpc::SourceReport, Failure> {
        Ok(Box::pin(
            self.as_superuser("check_source")?
                .check_source(name, topics, groups),
        )
        .await?)
    }

    async fn change_mirror(
        self,
        _: Context,
        name: MirrorName,
        action: floe_rpc::MirrorAction,
    ) -> Result<floe_rpc::MirrorOutcome, Failure> {
        Ok(Box::pin(
            self.admin(self.as_superuser("change_mirror")?)
                .change_mirror(name, action),
        )
        .await?)
    }

    async fn mirror_omissions(self, _: Context, name: MirrorName) -> Result<Vec<String>, Failure> {
        let broker = self.with(Operation::Describe, CLUSTER).await?;
        Ok(Box::pin(broker.mirror_omissions(&name)).await)
    }

    async fn mirror_access(
        self,
        _: Context,
        name: MirrorName,
        copies_acls: bool,
    ) -> Result<floe_rpc::AccessComparison, Failure> {
        let admin = self.admin(self.as_superuser("mirror_access")?);
        Ok(Box::pin(admin.mirror_access(&name, copies_acls)).await?)
    }

    async fn reconcile_acls(
        self,
        _: Context,
        name: MirrorName,
    ) -> Result<floe_rpc::AccessComparison, Failure> {
        let admin = self.admin(self.as_superuser("mirror_access")?);
        Ok(Box::pin(admin.reconcile_acls(&name)).await?)
    }

    async fn schema_registry(
        self,
        _: Context,
        request: floe_rpc::SchemaRequest,
    ) -> Result<Result<floe_rpc::SchemaReply, floe_model::schema::RegistryError>, Failure> {
        Ok(self.ask_registry(request).await?)
    }

    async fn unread_records(
        self,
        _: Context,
        queries: Vec<UnreadQuery>,
    ) -> Result<Vec<Option<UnreadRecord>>, Failure> {
        let topics: Vec<_> = queries.iter().map(|query| query.key.topic_id).collect();
        let broker = self.with_topics(Operation::Describe, topics).await?;
        Ok(Box::pin(broker.unread_records(queries)).await?)
    }

    async fn restore_topic(
        self,
        _: Context,
        request: floe_rpc::RestoreTopic,
    ) -> Result<floe_rpc::TopicRestore, Failure> {
        let broker = self.as_superuser("restore_topic")?;
        let details = self.admin(broker).restore_topic(&request.into()).await?;
        Ok(details.restore)
    }

    async fn restore_topic_with(
        self,
        _: Context,
        request: floe_rpc::RestoreTopicWith,
    ) -> Result<floe_rpc::TopicRestoreDetails, Failure> {
        let broker = self.as_superuser("restore_topic")?;
        Ok(self.admin(broker).restore_topic(&request).await?)
    }

    async fn await_topic_restore(
        self,
        _: Context,
        topic_id: floe_model::TopicId,
    ) -> Result<bool, Failure> {
        let broker = self.as_superuser("restore_topic")?;
        Ok(broker.await_topic_restore(topic_id).await?)
    }
}
