//! Creates, describes, alters and deletes topics, and handles requests to elect partition leaders.

mod defaults;
pub(crate) mod plan;
pub(crate) mod replication_factor;
pub(crate) mod reserved_names;
mod settings;

use std::collections::BTreeMap;
use std::time::Duration;

use floe_metadata::{
    Command, MetadataEffect, NewTopic, State, Topic, place_on_live_nodes, setting,
};
use floe_model::{Level, NodeId, RaftGroupId, RequestId, TopicId, TopicName};
use floe_rpc::{
    AlterTopic, ClusterReply, ClusterRequest, CreateTopic, ElectLeaders, PartitionInfo, TopicInfo,
    Topics, TopicsRequest, WaitTarget,
};

use crate::Broker;
use crate::cluster::availability::Availability;
use crate::cluster::lookup::has_been_led;
use crate::core::METADATA_TIMEOUT;
use crate::error::{Error, timed_out};
use crate::topics::reserved_names::{OFFSETS_VIEW_ID, is_reserved, refuse_reserved};

/// The upper limit on the timeout of a request.
const TIMEOUT_MAX: Duration = Duration::from_secs(120);
/// The timeout for one node to transfer its leaderships.
const TRANSFER: Duration = Duration::from_secs(5);

impl Broker {
    /// The partitions, replicas and leaders of some or all topics.
    ///
    /// # Errors
    /// The node is stopping, or a missing topic could not be created.
    pub async fn topics(&self, request: TopicsRequest) -> Result<Topics, Error> {
        self.check_serving_metadata()?;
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

    /// Creates a missing topic that a Kafka client requested, if automatic topic creation is enabled.
    ///
    /// # Errors
    /// The node is stopping, or the topic could not be created.
    pub async fn create_for_kafka(&self, name: &TopicName) -> Result<(), Error> {
        self.check_serving_metadata()?;
        let creates = self.core.config.creates_topics_for_kafka();
        self.find_missing(std::slice::from_ref(name), creates).await
    }

    /// Creates a topic, and returns once every partition has a leader.
    ///
    /// # Errors
    /// The topic exists, its layout or settings are invalid, or the request timed out. After a timeout the topic
    /// may still be created.
    pub async fn create_topic(&self, request: CreateTopic) -> Result<TopicInfo, Error> {
        self.check_serving_metadata()?;
        refuse_reserved(&request.name)?;
        if request.topic_id == Some(OFFSETS_VIEW_ID) {
            return Err(Error::invalid_request("the topic id is reserved"));
        }
        let limit = Duration::from_millis(request.timeout_ms.into()).min(TIMEOUT_MAX);
        tokio::time::timeout(limit, self.create(request, limit))
            .await
            .unwrap_or_else(|_| Err(timed_out(WaitTarget::Leaders, limit)))
    }

    async fn create(&self, request: CreateTopic, limit: Duration) -> Result<TopicInfo, Error> {
        let chosen = request.topic_id;
        let topic_id = chosen.unwrap_or_else(|| TopicId(self.core.env.rng.bytes16()));
        let name = request.name.clone();
        self.await_level_of(&request.configs).await;
        let command = self.topic_creation(NewTopic {
            topic_id,
            name: request.name,
            partitions: request.partitions,
            replication: request.replication,
            configs: request.configs,
            at_ms: self.core.clock.wall_ms(),
            if_not_exists: request.if_not_exists,
        });
        // The topic id is unique to this request, so it also serves as the request id.
        let request_id = RequestId(topic_id.0);
        let controller = &self.core.controller;
        let proposed = controller.propose_request(request_id, &command, limit);
        let topic_id = match proposed.await {
            Ok(MetadataEffect::TopicCreated { topic_id, .. }) => topic_id,
            Ok(_) => return Err(Error::Internal),
            Err(rejected) => {
                tracing::info!(topic = %name, reason = %rejected, "could not create the topic");
                return Err(rejected.into());
            }
        };
        self.when_led(topic_id).await
    }

    /// Lets a new cluster reach the feature level that these topic settings need, so that they are not refused.
    async fn await_level_of<V: Sync>(&self, settings: &BTreeMap<String, V>) {
        let config = &self.core.config;
        let known = settings.keys().filter_map(|key| setting(key));
        let levels = known.map(|row| match row.key {
            // The range of this setting depends on the level.
            "max.message.bytes" => Level::COMPATIBILITY.min(config.level_newest),
            _ => row.since,
        });
        let needed = levels.max().unwrap_or(Level::FIRST);
        if needed <= config.level_newest && !config.is_upgrade_manual {
            self.await_level(needed).await;
        }
    }

    /// The metadata command that creates a topic.
    pub(crate) fn topic_creation(&self, topic: NewTopic) -> Command {
        let state = self.core.metadata.state();
        match self.assign_to_reachable_nodes(&state, topic.partitions, topic.replication) {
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
            let nodes = self.assign_to_reachable_nodes(&state, added, Some(topic.replication))?;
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

    /// Assigns the replicas of new partitions to reachable nodes only. This applies when some node is unreachable and
    /// enough reachable nodes remain. A partition that starts with a replica on an unreachable node may be unable to
    /// elect a leader.
    fn assign_to_reachable_nodes(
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
        place_on_live_nodes(state, partitions, replication, is_alive)
    }

    /// Changes settings or adds partitions, and returns once every partition has a leader.
    ///
    /// # Errors
    /// The topic does not exist, the change is invalid, or the request timed out.
    pub async fn alter_topic(&self, request: AlterTopic) -> Result<TopicInfo, Error> {
        self.check_serving_metadata()?;
        self.await_level_of(&request.configs).await;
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
    /// The topic does not exist, or the controller did not respond.
    pub async fn delete_topic(&self, topic: TopicName) -> Result<TopicId, Error> {
        self.check_serving_metadata()?;
        let topic_id = self.current_topic(&topic).await?;
        self.delete_topic_with_id(topic_id).await?;
        Ok(topic_id)
    }

    /// Transfers leadership to the preferred replicas or to a given node. Returns the number of transfers.
    ///
    /// # Errors
    /// The topic or partition does not exist.
    pub async fn elect_leaders(&self, request: ElectLeaders) -> Result<u32, Error> {
        self.check_serving_metadata()?;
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
            // Skip the partition if the intended leader is unreachable, because the partition would be unavailable
            // while it waited for the transfer. A node with a slow disk would only give the leadership up again.
            let target = request.to.or_else(|| set.preferred_leader());
            let target = target
                .filter(|&target| self.core.is_alive(target) && !self.core.has_slow_disk(target));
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

    /// Tells `node` that an operator chose it to lead these Raft groups. Otherwise `node` would transfer the
    /// leaderships back to the preferred leaders.
    async fn keep_on(&self, node: NodeId, groups: Vec<RaftGroupId>) {
        let process = self.core.raft.process_at(node);
        if node == self.core.config.node_id {
            self.core.leadership.chosen_groups.lock().extend(groups);
        } else if process.is_some_and(|process| process.levels.newest >= Level::OPERATIONS) {
            let request = ClusterRequest::KeepLeaders { groups };
            if let Err(error) = self.core.raft.cluster_call(node, request, TRANSFER).await {
                tracing::warn!(%node, %error, "could not pin the chosen leader; leadership may return to the preferred replicas");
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
                tracing::warn!(%node, %error, "leadership transfer failed");
                0
            }
        }
    }

    /// Asks the controller whether the topics that are missing from the local metadata really do not exist. If `create`
    /// is set, creates those topics.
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
                partitions: self.default_partitions(),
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
        // The topic may have been deleted in the meantime.
        let topic = state
            .topic(&topic_id)
            .ok_or(Error::UnknownTopicOrPartition)?;
        Ok(self.native_topic_info(&state, topic))
    }

    /// Describes a topic for clients of Floe's own protocol, omitting the replicas that a reassignment is still adding.
    /// Those clients cannot list reassignments, so they would otherwise report the partition as under-replicated.
    ///
    /// Kafka clients do receive the added replicas, because Kafka's tools expect them in the metadata and subtract
    /// them.
    fn native_topic_info(&self, state: &State, topic: &Topic) -> TopicInfo {
        let mut info = self.available_topic_info(state, topic);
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

    /// Describes a topic for Kafka clients. Unlike native clients, they do not ask a second node, so a node that may be
    /// isolated names the leaders that they can try.
    pub(crate) fn topic_info(&self, state: &State, topic: &Topic) -> TopicInfo {
        let mut info = self.available_topic_info(state, topic);
        for (partition, info) in topic.partitions.iter().zip(&mut info.partitions) {
            let presumed = || self.core.presumed_leader(state, &partition.replica_set);
            info.leader = info.leader.or_else(presumed);
        }
        info
    }

    fn available_topic_info(&self, state: &State, topic: &Topic) -> TopicInfo {
        TopicInfo {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            metadata_version: state.version(),
            configs: topic.config.for_clients(),
            partitions: topic
                .partitions
                .iter()
                .map(|one| self.partition_info(state, one))
                .collect(),
        }
    }

    fn partition_info(&self, state: &State, partition: &floe_metadata::Partition) -> PartitionInfo {
        let core = &self.core;
        let set = &partition.replica_set;
        let here = core.partitions.by_group(set.raft_group);
        let Availability {
            leader,
            elected,
            epoch: leader_epoch,
        } = core.availability(state, set);
        let replicas: Vec<NodeId> = set.kept().map(|replica| replica.node_id).collect();
        let alive = set
            .kept()
            .filter(|&replica| {
                leader == Some(replica.node_id) || core.is_in_sync(set, replica, elected)
            })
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

    /// The node to which requests for a Raft group are sent, and its epoch. The group may be unavailable.
    pub(crate) fn leader_of(
        &self,
        state: &State,
        group: RaftGroupId,
    ) -> Option<(NodeId, floe_model::LeaderEpoch)> {
        let (leader, epoch) = self.core.newest_leader(state.replica_set(group)?);
        leader.map(|leader| (leader, epoch))
    }
}
