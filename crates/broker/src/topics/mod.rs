//! Topics: make, describe, change, delete; and who leads their partitions.

pub(crate) mod plan;
pub(crate) mod replication_factor;
pub(crate) mod reserved_names;

use std::collections::BTreeMap;
use std::time::Duration;

use floe_metadata::{Command, MetadataEffect, NewTopic, State, Topic, places_alive};
use floe_model::{Level, NodeId, RaftGroupId, RequestId, TopicId, TopicName};
use floe_rpc::{
    AlterTopic, ClusterReply, ClusterRequest, CreateTopic, ElectLeaders, PartitionInfo, TopicInfo,
    Topics, TopicsRequest, WaitTarget,
};

use crate::Broker;
use crate::cluster::lookup::has_been_led;
use crate::core::METADATA_TIMEOUT;
use crate::error::{Error, timed_out};
use crate::topics::reserved_names::{is_reserved, refuse_reserved};

/// Longest wait that a request may ask for.
const TIMEOUT_MAX: Duration = Duration::from_secs(120);
/// How long one node may take to hand its leaders over.
const TRANSFER: Duration = Duration::from_secs(5);

impl Broker {
    /// Layout of some or all topics.
    ///
    /// # Errors
    /// The node is stopping, or a missing topic could not be made.
    pub async fn topics(&self, request: TopicsRequest) -> Result<Topics, Error> {
        self.check_serving()?;
        if let Some(names) = &request.names {
            let creates = self.core.config.auto_create_topics.unwrap_or(false);
            self.find_missing(names, request.auto_create && creates)
                .await?;
        }
        let state = self.core.metadata.state();
        let topics = match &request.names {
            Some(names) => names
                .iter()
                .filter_map(|name| state.topic_named(name))
                .collect(),
            None => state.topics_by_name().collect::<Vec<_>>(),
        };
        Ok(Topics {
            metadata_version: state.version(),
            nodes: self.node_infos(&state),
            topics: topics
                .into_iter()
                .map(|topic| self.native_topic_info(&state, topic))
                .collect(),
        })
    }

    /// Makes a topic that a Kafka client asked for, if it is missing and the node's configuration allows
    /// it.
    ///
    /// # Errors
    /// The node is stopping, or the topic could not be made.
    pub async fn create_for_kafka(&self, name: &TopicName) -> Result<(), Error> {
        self.check_serving()?;
        let creates = self.core.config.creates_topics_for_kafka();
        self.find_missing(std::slice::from_ref(name), creates).await
    }

    /// Makes a topic; answers when each partition has a leader that can be written.
    ///
    /// # Errors
    /// It exists, its layout or settings are refused, or time is up; then it may appear yet.
    pub async fn create_topic(&self, request: CreateTopic) -> Result<TopicInfo, Error> {
        self.check_serving()?;
        refuse_reserved(&request.name)?;
        let limit = Duration::from_millis(request.timeout_ms.into()).min(TIMEOUT_MAX);
        tokio::time::timeout(limit, self.create(request, limit))
            .await
            .unwrap_or_else(|_| Err(timed_out(WaitTarget::Leaders, limit)))
    }

    async fn create(&self, request: CreateTopic, limit: Duration) -> Result<TopicInfo, Error> {
        let chosen = request.topic_id;
        let topic_id = chosen.unwrap_or_else(|| TopicId(self.core.env.rng.bytes16()));
        let name = request.name.clone();
        let command = self.topic_creation(NewTopic {
            topic_id,
            name: request.name,
            partitions: request.partitions,
            replication: request.replication,
            configs: request.configs,
            at_ms: self.core.clock.wall_ms(),
            if_not_exists: request.if_not_exists,
        });
        // One request, one topic: the id serves for both.
        let request_id = RequestId(topic_id.0);
        let controller = &self.core.controller;
        let proposed = controller.propose_request(request_id, &command, limit);
        let topic_id = match proposed.await {
            Ok(MetadataEffect::TopicCreated { topic_id, .. }) => topic_id,
            Ok(_) => return Err(Error::Internal),
            Err(rejected) => {
                tracing::info!(topic = %name, reason = %rejected, "topic not created");
                return Err(rejected.into());
            }
        };
        self.when_led(topic_id).await
    }

    /// The command that makes a topic.
    pub(crate) fn topic_creation(&self, topic: NewTopic) -> Command {
        let state = self.core.metadata.state();
        match self.places_without_dead(&state, topic.partitions, topic.replication) {
            Some(nodes) => Command::CreateTopicAt { topic, nodes },
            None => Command::CreateTopic(topic),
        }
    }

    /// The command that changes settings and the number of partitions of a topic.
    pub(crate) fn topic_alteration(
        &self,
        topic_id: TopicId,
        configs: BTreeMap<String, Option<String>>,
        partitions: Option<u32>,
    ) -> Command {
        let state = self.core.metadata.state();
        let placed = state.topic(&topic_id).zip(partitions);
        let placed = placed.and_then(|(topic, count)| {
            let present = u32::try_from(topic.partitions.len()).ok()?;
            let added = count.checked_sub(present)?;
            let nodes = self.places_without_dead(&state, added, Some(topic.replication))?;
            Some((count, nodes))
        });
        match placed {
            Some((partitions, nodes)) => Command::AlterTopicAt {
                topic_id,
                configs,
                partitions,
                nodes,
            },
            None => Command::AlterTopic {
                topic_id,
                configs,
                partitions,
            },
        }
    }

    /// Places new partitions on live nodes while a node is dead, if there are enough of them. A partition
    /// that starts with a replica missing may be unable to elect a leader.
    fn places_without_dead(
        &self,
        state: &State,
        partitions: u32,
        replication: Option<u32>,
    ) -> Option<Vec<Vec<NodeId>>> {
        let is_alive = |node| self.core.is_alive(node);
        let mut nodes = state.nodes().map(|node| node.registration.node_id);
        if nodes.all(is_alive) {
            return None;
        }
        places_alive(state, partitions, replication, is_alive)
    }

    /// Changes settings or adds partitions; answers when each partition has a leader.
    ///
    /// # Errors
    /// There is no such topic, the change is refused, or time is up.
    pub async fn alter_topic(&self, request: AlterTopic) -> Result<TopicInfo, Error> {
        self.check_serving()?;
        let topic_id = self.current_topic(&request.name).await?;
        let command = self.topic_alteration(topic_id, request.configs, request.partitions);
        let controller = &self.core.controller;
        controller
            .propose_request(request.request_id, &command, METADATA_TIMEOUT)
            .await?;
        let led = tokio::time::timeout(METADATA_TIMEOUT, self.when_led(topic_id)).await;
        led.unwrap_or_else(|_| Err(timed_out(WaitTarget::Leaders, METADATA_TIMEOUT)))
    }

    /// Deletes a topic and its records.
    ///
    /// # Errors
    /// There is no such topic, or the controller did not answer.
    pub async fn delete_topic(&self, topic: TopicName) -> Result<TopicId, Error> {
        self.check_serving()?;
        let topic_id = self.current_topic(&topic).await?;
        self.delete_topic_with_id(topic_id).await?;
        Ok(topic_id)
    }

    /// Moves leadership to the preferred replicas, or to one node. Answers how many moved.
    ///
    /// # Errors
    /// There is no such topic or partition.
    pub async fn elect_leaders(&self, request: ElectLeaders) -> Result<u32, Error> {
        self.check_serving()?;
        let state = self.core.metadata.state();
        let topics: Vec<&Topic> = match &request.topic {
            Some(name) => vec![
                state
                    .topic_named(name)
                    .ok_or(Error::UnknownTopicOrPartition)?,
            ],
            None => state.topics().collect(),
        };
        let mut moves: BTreeMap<NodeId, Vec<(RaftGroupId, NodeId)>> = BTreeMap::new();
        let mut chosen = Vec::new();
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        for partition in partitions {
            if request
                .partition
                .is_some_and(|wanted| wanted != partition.index)
            {
                continue;
            }
            let set = &partition.replica_set;
            // A node that is dead takes over nothing, and its group would wait for it.
            let target = request.to.or_else(|| set.preferred_leader());
            let target = target.filter(|&target| self.core.is_alive(target));
            let Some((target, leader)) = target.zip(self.leader_of(&state, set.raft_group)) else {
                continue;
            };
            if request.to.is_some() && set.replica_on(target).is_some() {
                chosen.push(set.raft_group);
            }
            if target != leader.0 && set.replica_on(target).is_some() {
                moves
                    .entry(leader.0)
                    .or_default()
                    .push((set.raft_group, target));
            }
        }
        if let Some(to) = request.to {
            self.keep_on(to, chosen).await;
        }
        let mut moved = 0;
        for (node, moves) in moves {
            moved += self.transfer_on(node, moves).await;
        }
        Ok(moved)
    }

    /// Tells a node that it was chosen to lead these groups: else it would give them back.
    async fn keep_on(&self, node: NodeId, groups: Vec<RaftGroupId>) {
        let process = self.core.raft.process_at(node);
        if node == self.core.config.node_id {
            self.core.leadership.chosen_groups.lock().extend(groups);
        } else if process.is_some_and(|process| process.levels.newest >= Level::OPERATIONS) {
            let request = ClusterRequest::KeepLeaders { groups };
            if let Err(error) = self.core.raft.cluster_call(node, request, TRANSFER).await {
                tracing::warn!(%node, %error, "leaders may be given back");
            }
        }
    }

    async fn transfer_on(&self, node: NodeId, moves: Vec<(RaftGroupId, NodeId)>) -> u32 {
        if node == self.core.config.node_id {
            return self.core.transfer_leaders(moves).await;
        }
        let request = ClusterRequest::TransferLeaders { moves };
        match self.core.raft.cluster_call(node, request, TRANSFER).await {
            Ok(ClusterReply::Transferred { count }) => count,
            Ok(_) => 0,
            Err(error) => {
                tracing::warn!(%node, %error, "leaders not moved");
                0
            }
        }
    }

    /// Confirms with the controller that topics unknown here do not exist, and creates them if `create` is set.
    async fn find_missing(&self, names: &[TopicName], create: bool) -> Result<(), Error> {
        let state = self.core.metadata.state();
        if names.iter().all(|name| state.topic_named(name).is_some()) {
            return Ok(());
        }
        let state = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        if !create {
            return Ok(());
        }
        for name in names
            .iter()
            .filter(|name| state.topic_named(name).is_none() && !is_reserved(name))
        {
            let made = CreateTopic {
                name: name.clone(),
                partitions: self.core.config.default_partitions,
                replication: None,
                configs: BTreeMap::new(),
                if_not_exists: true,
                timeout_ms: u32::try_from(METADATA_TIMEOUT.as_millis()).unwrap_or(u32::MAX),
                topic_id: None,
            };
            self.create_topic(made).await?;
        }
        Ok(())
    }

    /// Waits until every partition of the topic has a leader. The caller bounds the time.
    async fn when_led(&self, topic_id: TopicId) -> Result<TopicInfo, Error> {
        let led = |topic: &Topic| topic.partitions.iter().all(|one| has_been_led(one));
        let view = self
            .core
            .metadata
            .wait_for(|view| view.state.topic(&topic_id).is_none_or(led));
        let state = view.await.state;
        // Deleted meanwhile.
        let topic = state
            .topic(&topic_id)
            .ok_or(Error::UnknownTopicOrPartition)?;
        Ok(self.native_topic_info(&state, topic))
    }

    /// Describes a topic without the replicas that a reassignment is still adding. Native clients cannot list
    /// reassignments, so they would report such a partition as under-replicated. Kafka's tools subtract these
    /// replicas themselves, and expect them in the metadata.
    fn native_topic_info(&self, state: &State, topic: &Topic) -> TopicInfo {
        let mut info = self.topic_info(state, topic);
        for (partition, info) in topic.partitions.iter().zip(&mut info.partitions) {
            let set = &partition.replica_set;
            if set.moving.is_some() {
                let current = self.core.current_replicas(set, info.leader);
                info.replicas = current.map(|replica| replica.node_id).collect();
                info.alive_replicas
                    .retain(|node| info.replicas.contains(node));
            }
        }
        info
    }

    pub(crate) fn topic_info(&self, state: &State, topic: &Topic) -> TopicInfo {
        TopicInfo {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            metadata_version: state.version(),
            configs: topic.config.overrides().clone(),
            partitions: topic
                .partitions
                .iter()
                .map(|one| self.partition_info(one))
                .collect(),
        }
    }

    fn partition_info(&self, partition: &floe_metadata::Partition) -> PartitionInfo {
        let core = &self.core;
        let set = &partition.replica_set;
        let here = core.partitions.by_group(set.raft_group);
        let (leader, leader_epoch) = core.newest_leader(set);
        let replicas: Vec<NodeId> = set.kept().map(|replica| replica.node_id).collect();
        let alive = set
            .kept()
            .filter(|&replica| core.is_in_sync(set, replica, leader))
            .map(|replica| replica.node_id)
            .collect();
        PartitionInfo {
            partition: partition.index,
            leader,
            leader_epoch,
            replicas,
            alive_replicas: alive,
            log_start_offset: here.as_ref().map(|partition| partition.log_start_offset()),
            high_watermark: here.map(|partition| partition.log().high_watermark()),
        }
    }

    /// Who leads a group and in which epoch, as far as this node knows.
    pub(crate) fn leader_of(
        &self,
        state: &State,
        group: RaftGroupId,
    ) -> Option<(NodeId, floe_model::LeaderEpoch)> {
        let (leader, epoch) = self.core.newest_leader(state.replica_set(group)?);
        leader.map(|leader| (leader, epoch))
    }
}
