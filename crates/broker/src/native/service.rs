//! Implements the native client protocol. Each method authorizes the request, calls the [`Broker`], and writes
//! the audit record of a change.
//!
//! The work itself is done in the broker's methods, which the Kafka gateway and the console call too.

use floe_access::{AclEdit, Operation, RequiredPermission, Resource, UserName};
use floe_model::{GroupName, NodeAddress, TopicId, TopicName};
use floe_rpc::{
    AbortInPartition, AccessEdits, AccessQuestion, AccessReport, AclListing, AlterTopic,
    ChaosRequest, ChaosState, ClientApi, ClientReport, ClusterInfo, ClusterLevel, CommitOffsets,
    CommittedOffset, CompactionBounds, CreateTopic, ElectLeaders, EndTransaction, Failure, Fetch,
    FetchOffsets, FetchPartReply, GroupDescription, GroupHeartbeat, GroupHeartbeatReply,
    GroupListing, InitOutcome, InitTransactions, JoinGroup, JoinGroupReply, Latest, LatestPage,
    LeaveGroup, ListOffsets, ListTransactions, ListedOffset, LocateKeys, MoveOrder, MovePlan,
    NodeFindings, NodeOrder, NodeSetting, NodeState, NodeStats, OpenTransaction, OrderMoves,
    PartitionKey, PositionsPage, PositionsRequest, Produce, ProducePartReply, ProducerIdentity,
    RecordTime, RecordTimes, ReplicaSize, SetReplication, StageOffsets, StopVerdict,
    StricterCleanups, TopicDefault, TopicDefaultEdits, TopicInfo, TopicSetting,
    TopicSettingsRequest, Topics, TopicsRequest, TrafficSample, TransactionInfo,
    TransactionalProduce, TransactionsPage, Trim, UnreadQuery, UnreadRecord, UpgradeCluster,
};
use tarpc::context::Context;

use crate::Broker;
use crate::native::authorization::{ClientService, to_change_unless, to_create};
use crate::native::produce::TO_PRODUCE;
use crate::native::requests::list_offsets;

const CLUSTER: Resource<'static> = Resource::Cluster;

impl ClientApi for ClientService {
    async fn describe_cluster(self, _: Context) -> Result<ClusterInfo, Failure> {
        Ok(self.for_all().describe_cluster().await?)
    }

    async fn topics(self, _: Context, request: TopicsRequest) -> Result<Topics, Failure> {
        let broker = self.with_named_topics(&request).await?;
        let creations = self.audit_auto_creation(&request);
        let found = broker.topics(request).await;
        for creation in creations {
            creation.record_ref(&found);
        }
        let mut found = found?;
        found.topics.retain(|topic| self.sees_topic(&topic.name));
        let topics = found.topics.into_iter().map(|topic| self.shown(topic));
        Ok(Topics {
            topics: topics.collect(),
            ..found
        })
    }

    async fn create_topic(self, _: Context, request: CreateTopic) -> Result<TopicInfo, Failure> {
        let broker = self.with_one(&to_create(&request.name)).await?;
        let change = self
            .audit("create_topic", Resource::Topic(request.name.as_str()))
            .with("partitions", request.partitions)
            .with_some("replication_factor", request.replication)
            .with_some("if_not_exists", request.if_not_exists.then_some(true))
            .with_settings(&request.configs);
        let made = change.record(broker.create_topic(request.clone()).await)?;
        Ok(self.shown(made))
    }

    async fn alter_topic(self, _: Context, request: AlterTopic) -> Result<TopicInfo, Failure> {
        Ok(self.change_topic(request).await?)
    }

    async fn current_topic(self, _: Context, name: TopicName) -> Result<TopicId, Failure> {
        let topic = Resource::Topic(name.as_str());
        let broker = self.with(Operation::Describe, topic).await?;
        broker.check_serving()?;
        Ok(broker.current_topic(&name).await?)
    }

    async fn delete_topic(self, _: Context, topic_id: TopicId) -> Result<TopicName, Failure> {
        let broker = self.for_topic_deletion(topic_id).await?;
        let change = self.audit("delete_topic", self.topic_resource(topic_id));
        Ok(change.record(broker.delete_topic_with_id(topic_id).await)?)
    }

    async fn elect_leaders(self, _: Context, request: ElectLeaders) -> Result<u32, Failure> {
        let broker = self.with(Operation::Alter, CLUSTER).await?;
        let topic = request.topic.as_ref();
        let resource = topic.map_or(CLUSTER, |topic| Resource::Topic(topic.as_str()));
        let change = self
            .audit("elect_leaders", resource)
            .with_some("partition", request.partition.map(|index| index.0))
            .with_some("leader", request.to.map(|node| node.0));
        Ok(change.record(broker.elect_leaders(request).await)?)
    }

    async fn set_replication(self, _: Context, request: SetReplication) -> Result<u32, Failure> {
        let broker = self.with(Operation::Alter, CLUSTER).await?;
        let change = self
            .audit("reassign_replicas", Resource::Topic(request.topic.as_str()))
            .with("replication_factor", request.replication);
        Ok(change.record(broker.set_replication(request).await)?)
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

    async fn list_offsets(
        self,
        _: Context,
        request: ListOffsets,
    ) -> Result<Vec<ListedOffset>, Failure> {
        let list = |broker: &Broker, parts| {
            let broker = broker.clone();
            async move { Ok(list_offsets(&broker, parts).await?) }
        };
        let refuse = |key, failure| ListedOffset {
            key,
            outcome: Err(failure),
        };
        let parts = request.parts;
        self.by_part(Operation::Describe, parts, |part| part.key, list, refuse)
            .await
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
        let topics = request.topics.iter();
        let topics = topics.map(|name| (Operation::Describe, Resource::Topic(name.as_str())));
        let group = (Operation::Read, Resource::Group(request.group.as_str()));
        let needs = std::iter::once(group).chain(topics);
        let needs: Vec<_> = needs
            .map(|(operation, on)| RequiredPermission::On(operation, on))
            .collect();
        let broker = self.with_all(&needs).await?;
        Ok(broker.join_group(request.clone()).await?)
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
        let group = Resource::Group(request.group.as_str());
        self.with(Operation::Read, group).await?;
        let topics = request.offsets.iter().map(|offset| offset.0.key.topic_id);
        let broker = self.with_topics(Operation::Read, topics).await?;
        if !request.member_id.is_empty() {
            return Ok(broker.commit_offsets(request).await?);
        }
        let offsets = request.offsets.iter().map(|(offset, _)| offset);
        let change = offsets.fold(self.audit("reset_offsets", group), |change, offset| {
            let topic = self.topic_resource(offset.key.topic_id);
            change.with(
                &format!("{topic}/{}", offset.key.partition),
                offset.offset.0,
            )
        });
        Ok(change.record(broker.commit_offsets(request).await)?)
    }

    async fn fetch_offsets(
        self,
        _: Context,
        request: FetchOffsets,
    ) -> Result<Vec<CommittedOffset>, Failure> {
        let group = Resource::Group(request.group.as_str());
        let broker = self.with(Operation::Describe, group).await?;
        let offsets = broker.fetch_offsets(request.clone()).await?;
        Ok(self.shown_offsets(offsets))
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
        let named = Resource::Group(group.as_str());
        let broker = self.with(Operation::Describe, named).await?;
        let description = broker.describe_group(group.clone()).await?;
        Ok(self.shown_group(description))
    }

    async fn member_hosts(
        self,
        _: Context,
        group: GroupName,
    ) -> Result<Vec<(String, String)>, Failure> {
        let named = Resource::Group(group.as_str());
        let broker = self.with(Operation::Describe, named).await?;
        let members = broker.group_description(group.clone()).await?.members;
        let hosts = members.into_iter().filter_map(|member| {
            // Hosts are stored in Kafka's format, which begins with a slash.
            let host = member.client.client_host.strip_prefix('/')?;
            Some((member.member_id, host.to_owned()))
        });
        Ok(hosts.collect())
    }

    async fn delete_group(self, _: Context, group: GroupName) -> Result<(), Failure> {
        let named = Resource::Group(group.as_str());
        let broker = self.with(Operation::Delete, named).await?;
        let change = self.audit("delete_group", named);
        Ok(change.record(broker.delete_group(group.clone()).await)?)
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
        let without: Vec<_> = request.without.iter().map(|node| node.0).collect();
        let change = self
            .audit("upgrade_cluster", CLUSTER)
            .with("without_nodes", without)
            .unless(request.is_question);
        Ok(change.record(broker.upgrade_cluster(request).await)?)
    }

    async fn node_states(self, _: Context) -> Result<Vec<NodeState>, Failure> {
        let broker = self.with(Operation::Describe, CLUSTER).await?;
        Ok(broker.node_states().await?)
    }

    async fn order_moves(self, _: Context, request: OrderMoves) -> Result<MovePlan, Failure> {
        let operation = to_change_unless(request.is_question);
        let broker = self.with(operation, CLUSTER).await?;
        let change = match request.what {
            MoveOrder::Node { node, order } => {
                let action = match order {
                    NodeOrder::Stay => "keep_node",
                    NodeOrder::Drain => "drain_node",
                    NodeOrder::Remove => "remove_node",
                };
                self.audit(action, format!("node {node}"))
            }
            MoveOrder::Balance { is_on } => {
                self.audit("balance_cluster", CLUSTER).with("on", is_on)
            }
        };
        let change = change.unless(request.is_question);
        match broker.order_moves(request).await {
            Ok(plan) if !plan.is_ordered => {
                change.failed(format!("{} replicas cannot be moved", plan.stuck_total));
                Ok(plan)
            }
            result => Ok(change.record(result)?),
        }
    }

    async fn chaos(self, _: Context, request: ChaosRequest) -> Result<ChaosState, Failure> {
        let broker = self.as_superuser()?;
        let node = format!("node {}", broker.node_id());
        let change = match &request {
            ChaosRequest::Describe => return Ok(broker.chaos(request)?),
            ChaosRequest::Heal => self.audit("heal_faults", node),
            ChaosRequest::Inject { fault, length_ms } => self
                .audit("inject_fault", node)
                .with("fault", fault)
                .with("length_ms", length_ms),
        };
        Ok(change.record(broker.chaos(request))?)
    }

    async fn group_positions(
        self,
        _: Context,
        request: PositionsRequest,
    ) -> Result<PositionsPage, Failure> {
        let is_shown = |group: &GroupName| self.sees_into_group(group);
        let page = self.for_all().group_positions(request, is_shown).await?;
        let groups = page
            .groups
            .into_iter()
            .map(|group| self.shown_positions(group));
        Ok(PositionsPage {
            groups: groups.collect(),
            ..page
        })
    }

    async fn record_times(
        self,
        _: Context,
        request: RecordTimes,
    ) -> Result<Vec<RecordTime>, Failure> {
        let serve = |broker: &Broker, places| {
            let broker = broker.clone();
            async move { Ok(broker.record_times(RecordTimes { places }).await?) }
        };
        let refuse = |key, failure| RecordTime {
            key,
            outcome: Err(failure),
        };
        let places = request.places;
        self.by_part(Operation::Describe, places, |(key, _)| *key, serve, refuse)
            .await
    }

    async fn findings(self, _: Context) -> Result<NodeFindings, Failure> {
        let broker = self.with(Operation::Describe, CLUSTER).await?;
        Ok(broker.findings())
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
        Ok(self.visible_sizes(topic))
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
        Ok(self.with(Operation::Describe, CLUSTER).await?.traffic())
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

    async fn unread_records(
        self,
        _: Context,
        queries: Vec<UnreadQuery>,
    ) -> Result<Vec<Option<UnreadRecord>>, Failure> {
        let topics: Vec<_> = queries.iter().map(|query| query.key.topic_id).collect();
        let broker = self.with_topics(Operation::Describe, topics).await?;
        Ok(Box::pin(broker.unread_records(queries)).await?)
    }
}
