//! What a fake node answers.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use floe_client::{
    ClusterInfo, CommittedOffset, ErrorCode, GroupDescription, GroupListing, GroupName, GroupPhase,
    NodeFindings, NodeId, NodeInfo, NodeStats, Offset, PartitionIndex, PartitionInfo, TopicId,
    TopicInfo, TopicName,
};
use floe_model::{NodeAddress, ProducerEpoch, ProducerId};
use floe_record::StampedBatch;
use floe_rpc::{
    ClientApiRequest, ClientApiResponse, ClusterLevel, CommitOffsets, CreateTopic, Failure, Fetch,
    FetchOffsets, FetchPart, FetchPartReply, GroupHeartbeat, GroupHeartbeatReply, JoinGroup,
    JoinGroupReply, LeaderHint, LeaveGroup, ListOffsets, ListedOffset, MovePlan, NodeState,
    OffsetAt, OrderMoves, PositionsPage, PositionsRequest, Produce, ProducePart, ProducePartReply,
    ProduceReceipt, ProducerIdentity, RecordTime, RecordTimes, ServerError, SessionFetch,
    SessionRecords, Topics, TopicsRequest, Trim, UpgradeCluster, WireBatch,
};
use parking_lot::Mutex;

use super::{CLUSTER, FakeCore, Fault, SeenRequest, State, Topic};

#[derive(Clone)]
pub(super) struct Service {
    pub(super) shared: Arc<FakeCore>,
    pub(super) id: NodeId,
    /// The fetch sessions of the connection.
    pub(super) sessions: Arc<Mutex<BTreeMap<u64, Vec<FetchPart>>>>,
}

impl State {
    fn nodes(&self) -> Vec<NodeInfo> {
        let nodes = self.addrs.iter().map(|(node, addr)| NodeInfo {
            node: *node,
            client_addr: addr.clone(),
            kafka_addr: None,
            http_addr: None,
            rack: None,
            alive: true,
            leaders: 0,
            replicas: 0,
        });
        nodes.collect()
    }

    pub(super) fn layout(&self, wanted: impl Fn(&TopicName) -> bool) -> Topics {
        let found = self.topics.iter().filter(|(name, _)| wanted(name));
        let topics = found.map(|(name, topic)| self.describe(name, topic));
        Topics {
            metadata_version: self.metadata_version,
            nodes: self.nodes(),
            topics: topics.collect(),
        }
    }

    fn describe(&self, name: &TopicName, topic: &Topic) -> TopicInfo {
        let partitions = (0..)
            .zip(&topic.partitions)
            .map(|(index, log)| PartitionInfo {
                partition: PartitionIndex(index),
                leader: log.leader,
                leader_epoch: log.epoch,
                replicas: self.addrs.keys().copied().collect(),
                alive_replicas: self.addrs.keys().copied().collect(),
                log_start_offset: Some(log.start),
                high_watermark: Some(log.next),
            });
        TopicInfo {
            name: name.clone(),
            topic_id: topic.id,
            metadata_version: self.metadata_version,
            configs: Default::default(),
            partitions: partitions.collect(),
        }
    }

    fn not_led_by(&mut self, key: floe_client::PartitionKey, node: NodeId) -> Option<Failure> {
        let gives_hints = self.gives_hints;
        let Some(log) = self.log(key) else {
            return Some(ErrorCode::UnknownTopicOrPartition.into());
        };
        if log.leader == Some(node) {
            return None;
        }
        let hint = log.leader.map(|node| LeaderHint {
            node,
            epoch: log.epoch,
        });
        let hint = hint.filter(|_| gives_hints);
        Some(Failure::elsewhere(ErrorCode::NotLeader, hint))
    }
}

impl Service {
    fn take_fault(&self) -> Option<Fault> {
        self.shared
            .state
            .lock()
            .faults
            .get_mut(&self.id)?
            .pop_front()
    }

    /// What an older build does with a question that it does not know.
    async fn end_if_older(&self) {
        if self.shared.state.lock().older.contains(&self.id) {
            self.cut();
            std::future::pending::<()>().await;
        }
    }

    fn cut(&self) {
        let mut state = self.shared.state.lock();
        let fresh = tokio_util::sync::CancellationToken::new();
        state.cuts.insert(self.id, fresh).unwrap().cancel();
    }

    fn append(&self, part: &ProducePart, fault: Option<Fault>) -> Result<ProduceReceipt, Failure> {
        let mut state = self.shared.state.lock();
        if let Some(failure) = state.not_led_by(part.key, self.id) {
            return Err(failure);
        }
        if let Some(Fault::Refuse(code)) = fault {
            return Err(code.into());
        }
        let log = state.log(part.key).unwrap();
        if let Some(Fault::ForgetProducers) = fault {
            log.forget_producers();
        }
        let mut base_offsets = Vec::new();
        for batch in &part.batches {
            base_offsets.push(log.append(batch.0.clone())?);
        }
        let leader_epoch = log.epoch;
        if let Some(Fault::AppendThenTimeout) = fault {
            return Err(ErrorCode::Timeout.into());
        }
        Ok(ProduceReceipt {
            base_offsets,
            leader_epoch,
            append_time_ms: None,
        })
    }

    async fn while_held(&self) {
        loop {
            let changed = self.shared.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if !self.shared.state.lock().holds_produce {
                return;
            }
            changed.await;
        }
    }

    fn read(&self, fetch: &Fetch) -> Vec<FetchPartReply> {
        let mut state = self.shared.state.lock();
        let mut replies = Vec::new();
        for part in &fetch.parts {
            let may_read = part
                .owner
                .as_ref()
                .is_none_or(|owner| state.groups.may_read(part.key, owner.token));
            let failure = state.not_led_by(part.key, self.id);
            let log = state.log(part.key);
            let found = log.map(|log| (log.start, log.next, log.epoch, log.read(part.offset)));
            let (start, next, epoch, read) = found.or_unknown();
            let outcome = match failure {
                Some(failure) => Err(failure),
                None if !may_read => Err(ErrorCode::FencedToken.into()),
                None => read.map_err(Failure::from),
            };
            let wire =
                |batches: Vec<StampedBatch>| batches.iter().map(WireBatch::from_batch).collect();
            replies.push(FetchPartReply {
                key: part.key,
                log_start_offset: start,
                high_watermark: next,
                leader_epoch: epoch,
                outcome: outcome.map(wire),
            });
        }
        replies
    }
}

type LogExcerpt = (
    Offset,
    Offset,
    floe_client::LeaderEpoch,
    Result<Vec<StampedBatch>, ErrorCode>,
);

/// A read of a partition that is not there.
trait OrUnknown {
    fn or_unknown(self) -> LogExcerpt;
}

impl OrUnknown for Option<LogExcerpt> {
    fn or_unknown(self) -> LogExcerpt {
        let unknown = Err(ErrorCode::UnknownTopicOrPartition);
        self.unwrap_or((
            Offset(-1),
            Offset(-1),
            floe_client::LeaderEpoch(-1),
            unknown,
        ))
    }
}

/// Calls the listed method for each request, and fails all other requests.
macro_rules! dispatch {
    ($service:ident, $request:ident, $($variant:ident => $method:ident($($field:ident)?),)*) => {
        match $request {
            $(ClientApiRequest::$variant { $($field)? } => {
                Ok(ClientApiResponse::$variant($service.$method($($field)?).await))
            })*
            _ => Err(ServerError::new(io::ErrorKind::Unsupported, "not served".to_owned())),
        }
    };
}

#[allow(clippy::unused_async, reason = "`dispatch!` awaits every method")]
impl Service {
    /// Serves one request. A new `ClientApi` method needs an entry here only if a test calls it.
    pub(super) async fn serve(
        self,
        incoming: ClientApiRequest,
    ) -> Result<ClientApiResponse, ServerError> {
        dispatch! {
            self, incoming,
            DescribeCluster => describe_cluster(),
            Topics => topics(request),
            CreateTopic => create_topic(request),
            CurrentTopic => current_topic(name),
            DeleteTopic => delete_topic(topic_id),
            InitProducer => init_producer(),
            Produce => produce(request),
            Fetch => fetch(request),
            FetchInSession => fetch_in_session(request),
            ListOffsets => list_offsets(request),
            Trim => trim(request),
            FindCoordinator => find_coordinator(group),
            JoinGroup => join_group(request),
            GroupHeartbeat => group_heartbeat(request),
            LeaveGroup => leave_group(request),
            CommitOffsets => commit_offsets(request),
            FetchOffsets => fetch_offsets(request),
            ListGroups => list_groups(),
            DescribeGroup => describe_group(group),
            DeleteGroup => delete_group(group),
            NodeStats => node_stats(),
            UpgradeCluster => upgrade_cluster(request),
            NodeStates => node_states(),
            OrderMoves => order_moves(request),
            GroupPositions => group_positions(request),
            RecordTimes => record_times(request),
            Findings => findings(),
            FindTransactionCoordinator => find_transaction_coordinator(transactional_id),
            InitTransactions => init_transactions(request),
            StageOffsets => stage_offsets(request),
            EndTransaction => end_transaction(request),
        }
    }

    async fn describe_cluster(self) -> Result<ClusterInfo, Failure> {
        let state = self.shared.state.lock();
        Ok(ClusterInfo {
            cluster_id: CLUSTER,
            name: "fake".to_owned(),
            controller: Some(self.id),
            answered_by: self.id,
            nodes: state.nodes(),
            metadata_version: state.metadata_version,
            coordinators: state.addrs.keys().copied().map(Some).collect(),
        })
    }

    async fn topics(self, request: TopicsRequest) -> Result<Topics, Failure> {
        let state = self.shared.state.lock();
        if let Some((old, _)) = state.old_news.get(&self.id) {
            return Ok(old.clone());
        }
        let names = request.names.as_ref();
        Ok(state.layout(|name| names.is_none_or(|names| names.contains(name))))
    }

    async fn create_topic(self, request: CreateTopic) -> Result<TopicInfo, Failure> {
        let mut state = self.shared.state.lock();
        if let Some(existing) = state.topics.get(&request.name) {
            if !request.if_not_exists && request.topic_id != Some(existing.id) {
                return Err(ErrorCode::TopicExists.into());
            }
        } else {
            state.create(&request.name, request.partitions);
            let made = state.topics.get_mut(&request.name).unwrap();
            made.id = request.topic_id.unwrap_or(made.id);
        }
        let fault = state
            .faults
            .get_mut(&self.id)
            .and_then(|faults| faults.pop_front());
        if let Some(Fault::AppendThenTimeout) = fault {
            return Err(ErrorCode::Timeout.into());
        }
        Ok(state.describe(&request.name, &state.topics[&request.name]))
    }

    async fn current_topic(self, name: TopicName) -> Result<TopicId, Failure> {
        let state = self.shared.state.lock();
        let topic = state.topics.get(&name);
        topic
            .map(|topic| topic.id)
            .ok_or(ErrorCode::UnknownTopicOrPartition.into())
    }

    async fn delete_topic(self, topic_id: TopicId) -> Result<TopicName, Failure> {
        let mut state = self.shared.state.lock();
        let mut topics = state.topics.iter();
        let named = topics.find(|(_, topic)| topic.id == topic_id);
        let name = named.map(|(name, _)| name.clone());
        let name = name.ok_or(ErrorCode::UnknownTopicOrPartition)?;
        state.metadata_version += 1;
        state.topics.remove(&name);
        Ok(name)
    }

    async fn init_producer(self) -> Result<ProducerIdentity, Failure> {
        let mut state = self.shared.state.lock();
        state.producer_id_requests += 1;
        if state.refuses_producer_ids {
            return Err(ErrorCode::WrongCluster.into());
        }
        if state.lacks_controller {
            return Err(ErrorCode::NotController.into());
        }
        state.next_producer += 1;
        Ok(ProducerIdentity {
            producer_id: ProducerId(state.next_producer),
            producer_epoch: ProducerEpoch(0),
        })
    }

    async fn produce(self, request: Produce) -> Result<Vec<ProducePartReply>, Failure> {
        let batches = request.parts.iter().flat_map(|part| {
            let headers = part.batches.iter().map(|batch| {
                let header = StampedBatch::split(batch.0.clone()).unwrap().header();
                (
                    part.key.partition,
                    header.base_sequence.0,
                    header.record_count,
                )
            });
            headers.collect::<Vec<_>>()
        });
        let seen = SeenRequest {
            batches: batches.collect(),
        };
        self.shared.state.lock().seen.push(seen);
        self.while_held().await;
        let fault = self.take_fault();
        if let Some(Fault::Cut) = fault {
            self.cut();
            std::future::pending::<()>().await;
        }
        let replies = request.parts.iter().map(|part| ProducePartReply {
            key: part.key,
            outcome: self.append(part, fault),
        });
        let replies = replies.collect();
        self.shared.changed.notify_waiters();
        if let Some(Fault::AppendThenCut) = fault {
            self.cut();
            std::future::pending::<()>().await;
        }
        if let Some(Fault::AppendThenSilence) = fault {
            std::future::pending::<()>().await;
        }
        Ok(replies)
    }

    async fn fetch(self, request: Fetch) -> Result<Vec<FetchPartReply>, Failure> {
        let wait = Duration::from_millis(u64::from(request.wait_ms_max));
        let deadline = tokio::time::Instant::now() + wait;
        self.shared.state.lock().open_fetches += 1;
        loop {
            let changed = self.shared.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            let replies = self.read(&request);
            let is_empty = |reply: &FetchPartReply| {
                reply
                    .outcome
                    .as_ref()
                    .is_ok_and(|batches| batches.is_empty())
            };
            if !replies.iter().all(is_empty)
                || tokio::time::timeout_at(deadline, changed).await.is_err()
            {
                self.shared.state.lock().open_fetches -= 1;
                return Ok(replies);
            }
        }
    }

    async fn fetch_in_session(self, request: SessionFetch) -> Result<SessionRecords, Failure> {
        self.shared
            .state
            .lock()
            .session_fetches
            .push(request.clone());
        self.end_if_older().await;

        let known = self.sessions.lock().remove(&request.session_id);
        let Some(mut parts) = request.is_new.then(Vec::new).or(known) else {
            return Ok(SessionRecords::default());
        };
        let listed: Vec<_> = request.changes.parts.iter().map(|it| it.key).collect();
        parts.retain(|it| !listed.contains(&it.key) && !request.forgotten.contains(&it.key));
        parts.extend(request.changes.parts);
        self.sessions
            .lock()
            .insert(request.session_id, parts.clone());

        let mut parts = self
            .fetch(Fetch {
                parts,
                ..request.changes
            })
            .await?;
        parts.retain(|it| listed.contains(&it.key) || it.outcome != Ok(Vec::new()));
        Ok(SessionRecords {
            is_kept: true,
            parts,
        })
    }

    async fn list_offsets(self, request: ListOffsets) -> Result<Vec<ListedOffset>, Failure> {
        self.shared.state.lock().lookups += 1;
        let delay = self
            .shared
            .state
            .lock()
            .lookup_delays
            .get(&self.id)
            .copied();
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
        let mut state = self.shared.state.lock();
        let listed = request.parts.into_iter().map(|part| {
            let failure = state.not_led_by(part.key, self.id);
            let outcome = match (failure, state.log(part.key), part.at) {
                (Some(failure), ..) => Err(failure),
                (None, Some(log), OffsetAt::Start) => Ok(Some(log.start)),
                (None, Some(log), OffsetAt::End | OffsetAt::HighWatermark) => Ok(Some(log.next)),
                (None, Some(_), OffsetAt::Timestamp(_)) => Ok(None),
                (None, None, _) => Err(ErrorCode::UnknownTopicOrPartition.into()),
            };
            ListedOffset {
                key: part.key,
                outcome,
            }
        });
        Ok(listed.collect())
    }

    async fn trim(self, request: Trim) -> Result<(), Failure> {
        let mut state = self.shared.state.lock();
        for (key, before) in request.parts {
            if let Some(failure) = state.not_led_by(key, self.id) {
                return Err(failure);
            }
            state.log(key).unwrap().start = before;
        }
        Ok(())
    }

    async fn find_coordinator(self, _: GroupName) -> Result<NodeAddress, Failure> {
        let state = self.shared.state.lock();
        let old = state.old_news.get(&self.id);
        let node = old.map_or(state.coordinator, |(_, coordinator)| *coordinator);
        Ok(NodeAddress {
            node,
            client_addr: state.addrs[&node].clone(),
        })
    }

    async fn join_group(self, request: JoinGroup) -> Result<JoinGroupReply, Failure> {
        let mut state = self.shared.state.lock();
        if state.coordinator != self.id {
            return Err(ErrorCode::NotCoordinator.into());
        }
        Ok(JoinGroupReply {
            heartbeat_interval_ms: 20,
            generation: state.groups.join(&request),
        })
    }

    async fn group_heartbeat(
        self,
        request: GroupHeartbeat,
    ) -> Result<GroupHeartbeatReply, Failure> {
        let mut state = self.shared.state.lock();
        let mut partitions = Vec::new();
        for (name, topic) in &state.topics {
            for index in 0..topic.partitions.len() as u32 {
                let key = floe_client::PartitionKey {
                    topic_id: topic.id,
                    partition: PartitionIndex(index),
                };
                partitions.push((name.clone(), key));
            }
        }
        Ok(state.groups.heartbeat(&request, &partitions)?)
    }

    async fn leave_group(self, request: LeaveGroup) -> Result<(), Failure> {
        self.shared.state.lock().groups.leave(&request.member_id);
        Ok(())
    }

    async fn commit_offsets(self, request: CommitOffsets) -> Result<(), Failure> {
        Ok(self.shared.state.lock().groups.commit(&request)?)
    }

    async fn fetch_offsets(self, request: FetchOffsets) -> Result<Vec<CommittedOffset>, Failure> {
        let delay = self.shared.state.lock().groups.read_delay;
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
        let state = self.shared.state.lock();
        if state.transactions.staged.is_some() {
            return Err(ErrorCode::OffsetNotAvailable.into());
        }
        Ok(state.groups.committed(request.partitions.as_deref()))
    }

    /// One group for each node, named after it.
    async fn list_groups(self) -> Result<Vec<GroupListing>, Failure> {
        Ok(vec![GroupListing {
            group: GroupName::new(format!("on-{}", self.id)).unwrap(),
            phase: GroupPhase::Empty,
            members: 0,
        }])
    }

    async fn describe_group(self, _: GroupName) -> Result<GroupDescription, Failure> {
        Err(ErrorCode::UnknownGroup.into())
    }

    async fn delete_group(self, _: GroupName) -> Result<(), Failure> {
        Err(ErrorCode::UnknownGroup.into())
    }

    async fn node_stats(self) -> Result<NodeStats, Failure> {
        Ok(NodeStats {
            node: self.id,
            ..NodeStats::default()
        })
    }

    async fn upgrade_cluster(self, _: UpgradeCluster) -> Result<ClusterLevel, Failure> {
        self.end_if_older().await;
        Err(ErrorCode::InvalidRequest.into())
    }

    async fn node_states(self) -> Result<Vec<NodeState>, Failure> {
        self.end_if_older().await;
        Err(ErrorCode::InvalidRequest.into())
    }

    async fn order_moves(self, _: OrderMoves) -> Result<MovePlan, Failure> {
        self.end_if_older().await;
        Err(ErrorCode::InvalidRequest.into())
    }

    async fn group_positions(self, _: PositionsRequest) -> Result<PositionsPage, Failure> {
        self.end_if_older().await;
        Ok(PositionsPage {
            groups: Vec::new(),
            has_more: false,
        })
    }

    async fn record_times(self, _: RecordTimes) -> Result<Vec<RecordTime>, Failure> {
        self.end_if_older().await;
        Ok(Vec::new())
    }

    async fn findings(self) -> Result<NodeFindings, Failure> {
        self.end_if_older().await;
        Ok(NodeFindings {
            node: self.id,
            hears_controller: true,
            findings: Vec::new(),
        })
    }
}
