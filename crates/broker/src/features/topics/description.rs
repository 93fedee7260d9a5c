//! Describes topics and their partitions to clients.

use floe_metadata::{Partition, State, Topic};
use floe_model::{NodeId, TopicId};
use floe_rpc::{PartitionInfo, TopicInfo, Topics, TopicsRequest};

use super::TopicCatalog;
use crate::config::listeners::ListenerId;
use crate::core::Slices;
use crate::core::cluster::availability::Availability;
use crate::core::cluster::leaders::has_been_led;
use crate::error::Error;

/// A request for at most this many topics probably comes from a producer or a consumer, so it waits for no listing.
const URGENT_TOPICS_MAX: usize = 64;

impl TopicCatalog {
    /// The partitions, replicas and leaders of some or all topics.
    ///
    /// # Errors
    /// The node is stopping, or a missing topic could not be created.
    pub(crate) async fn topics(
        &self,
        listener: ListenerId,
        request: TopicsRequest,
    ) -> Result<Topics, Error> {
        self.core.check_serving_metadata()?;
        if let Some(names) = &request.names {
            let creates = self.core.config.auto_create_topics.unwrap_or(false);
            self.find_missing(names, request.auto_create && creates)
                .await?;
        }

        let names = request.names.as_deref();
        let is_listing = names.is_none_or(|names| names.len() > URGENT_TOPICS_MAX);
        let _turn = if is_listing {
            Some(self.core.listing_turn().await)
        } else {
            None
        };

        let state = self.core.metadata.state();
        let mut slices = Slices::default();
        let mut topics = Vec::new();
        if let Some(names) = names {
            // A repeated name would repeat all of the topic's partitions.
            let mut seen = std::collections::BTreeSet::new();
            for name in names {
                let Some(topic) = state.topic_named(name).filter(|_| seen.insert(name)) else {
                    continue;
                };
                if is_listing {
                    slices.visit(topic.partitions.len()).await;
                } else {
                    self.core.request_leaders_of(topic);
                }
                topics.push(self.native_topic_info(&state, topic));
            }
        } else {
            for topic in state.topics_by_name() {
                slices.visit(topic.partitions.len()).await;
                topics.push(self.native_topic_info(&state, topic));
            }
        }

        // Clients read only the addresses here, and ask most often during a failover, when exact counts are expensive.
        let leaders = self.core.reported_leader_counts(&state);
        Ok(Topics {
            metadata_version: state.version(),
            nodes: self.cluster.node_infos_with(listener, &state, &leaders),
            topics,
        })
    }

    /// Waits until every partition of the topic has a leader. The caller bounds the time.
    pub(super) async fn describe_with_leaders(
        &self,
        topic_id: TopicId,
    ) -> Result<TopicInfo, Error> {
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
        describe(state, topic, |partition| {
            let mut info = self.partition_info(state, partition);
            let set = &partition.replica_set;
            if let Some(here) = self.core.partitions.by_group(set.raft_group) {
                info.log_start_offset = Some(here.log_start_offset());
                info.high_watermark = Some(here.log().high_watermark());
            }

            if set.moving.is_some() {
                let current = self.core.current_replicas(set, info.leader);
                info.replicas = current.map(|replica| replica.node_id).collect();
                info.alive_replicas
                    .retain(|node| info.replicas.contains(node));
            }
            info
        })
    }

    /// Describes a topic for Kafka clients, whose metadata has no offsets.
    pub(crate) fn topic_info(&self, state: &State, topic: &Topic) -> TopicInfo {
        describe(state, topic, |it| self.kafka_partition_info(state, it))
    }

    /// Unlike native clients, Kafka clients do not ask a second node, so a node that may be isolated names the leader
    /// that they can try.
    pub(crate) fn kafka_partition_info(
        &self,
        state: &State,
        partition: &Partition,
    ) -> PartitionInfo {
        let mut info = self.partition_info(state, partition);
        let presumed = || self.core.presumed_leader(state, &partition.replica_set);
        info.leader = info.leader.or_else(presumed);
        info
    }

    fn partition_info(&self, state: &State, partition: &Partition) -> PartitionInfo {
        let core = &self.core;
        let set = &partition.replica_set;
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
            log_start_offset: None,
            high_watermark: None,
        }
    }
}

fn describe(
    state: &State,
    topic: &Topic,
    info_of: impl Fn(&Partition) -> PartitionInfo,
) -> TopicInfo {
    TopicInfo {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        metadata_version: state.version(),
        configs: topic.config.for_clients(),
        partitions: topic.partitions.iter().map(|it| info_of(it)).collect(),
    }
}
