//! Looks up nodes and topics in the local metadata. The results may be stale, but are available even while the node
//! is starting or stopping.

use std::time::Duration;

use floe_metadata::{ClientListener, NodeRecord, Topic};
use floe_model::{ClusterId, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId, TopicName};
use floe_rpc::{LeaderHint, PartitionInfo, PartitionKey, TopicInfo};

use crate::broker::Broker;
use crate::config::listeners::ListenerId;
use crate::core::Slices;
use crate::core::cluster::leaders::has_been_led;

/// The offset range of a local partition replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnds {
    /// First readable offset.
    pub log_start_offset: Offset,
    /// First uncommitted offset.
    pub high_watermark: Offset,
    /// The first offset of the oldest open transaction, or the high watermark if no transaction is open.
    pub last_stable_offset: Offset,
    /// The leader epoch if this node leads the partition, and `None` otherwise.
    pub serving_epoch: Option<LeaderEpoch>,
}

/// A registered node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownNode {
    /// The node id.
    pub node_id: NodeId,
    /// The `host:port` of the listener that was asked for, if the node has that listener.
    pub advertised: Option<String>,
    /// Its failure domain.
    pub rack: Option<String>,
    /// Whether the local node or one of its peers receives heartbeats from the node described here.
    pub is_alive: bool,
    /// How long the local node has not received the node's heartbeats. It is zero while they arrive.
    pub unreachable_for: Duration,
}

impl Broker {
    /// This node.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.core().config.node_id
    }

    /// Like [`Self::nodes_on`], for the default listener.
    #[must_use]
    pub fn nodes(&self, kind: ClientListener) -> Vec<KnownNode> {
        self.nodes_on(ListenerId::Default, kind)
    }

    /// All registered nodes, ordered by id, with the addresses that they advertise for one port of a listener.
    ///
    /// If this node cannot reach a majority, it reports all nodes as alive. In that case this node is probably isolated
    /// itself, and its clients need other nodes to try.
    #[must_use]
    pub fn nodes_on(&self, listener: ListenerId, kind: ClientListener) -> Vec<KnownNode> {
        let state = self.core().metadata.state();
        let is_cut_off = self.core().is_cut_off();
        let (facts, now) = (&self.core().cluster.peer_facts, self.core().env.clock.now());
        let known = |node: &NodeRecord| KnownNode {
            node_id: node.registration.node_id,
            advertised: self
                .core()
                .advertised(&state, node.registration.node_id, listener, kind)
                .map(str::to_owned),
            rack: node.registration.rack.clone(),
            is_alive: is_cut_off || self.core().is_running(node.registration.node_id),
            unreachable_for: facts.silence(node.registration.node_id, now),
        };
        state.nodes().map(known).collect()
    }

    /// The ids of all registered nodes, ascending.
    #[must_use]
    pub fn node_ids(&self) -> Vec<NodeId> {
        let state = self.core().metadata.state();
        state
            .nodes()
            .map(|node| node.registration.node_id)
            .collect()
    }

    /// The id of this node's cluster, or `None` if the node has not joined a cluster yet.
    #[must_use]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        let state = self.core().metadata.state();
        state.formation().map(|formation| formation.cluster_id)
    }

    /// Like [`Self::cluster_id`], but a restarted node knows it before it has replayed its metadata.
    #[must_use]
    pub fn cluster_id_of_disk(&self) -> Option<ClusterId> {
        self.cluster_id()
            .or_else(|| self.core().journal.identity().cluster_id)
    }

    /// The leader of the metadata group, if one is known and alive.
    #[must_use]
    pub fn controller(&self) -> Option<NodeId> {
        self.core().running_controller()
    }

    /// All topics, by name.
    #[must_use]
    pub fn all_topics(&self) -> Vec<TopicInfo> {
        let state = self.core().metadata.state();
        let topics = state.topics_by_name();
        topics.map(|topic| self.topic_info(&state, topic)).collect()
    }

    /// Waits up to `limit` until every partition of these topics, or of all topics, has elected its first leader.
    /// Clients cannot use a partition before that.
    pub async fn first_leaders(&self, topics: Option<&[TopicId]>, limit: Duration) {
        let is_led = |topic: &Topic| topic.partitions.iter().all(|one| has_been_led(one));
        let led = self.core().metadata.wait_for(|view| match topics {
            Some(ids) => ids.iter().filter_map(|id| view.state.topic(id)).all(is_led),
            None => view.state.have_all_been_led(),
        });
        drop(tokio::time::timeout(limit, led).await);
    }

    /// All topics ordered by name. Partitions that have never had a leader are omitted, because a client that requested
    /// all topics would treat such a partition as a failure of the whole response.
    pub async fn led_topics(&self) -> Vec<TopicInfo> {
        let _turn = self.core().listing_turn().await;
        let state = self.core().metadata.state();

        let mut slices = Slices::default();
        let mut topics = Vec::new();
        for topic in state.topics_by_name() {
            slices.visit(topic.partitions.len()).await;

            // Keep only the partitions before the first one that has never had a leader. The list must have no gaps,
            // because clients use the partition count to assign keys to partitions.
            let partitions = topic.partitions.iter();
            let led = partitions.take_while(|one| has_been_led(one)).count();
            if led > 0 {
                let mut info = self.topic_info(&state, topic);
                info.partitions.truncate(led);
                topics.push(info);
            }
        }
        topics
    }

    /// Describes the topic with this name, which examines each of its partitions.
    #[must_use]
    pub fn topic_named(&self, name: &TopicName) -> Option<TopicInfo> {
        let state = self.core().metadata.state();
        let topic = state.topic_named(name)?;
        self.core().request_leaders_of(topic);
        Some(self.topic_info(&state, topic))
    }

    /// Describes the topic with this id, which examines each of its partitions.
    #[must_use]
    pub fn topic_with_id(&self, topic_id: &TopicId) -> Option<TopicInfo> {
        let state = self.core().metadata.state();
        let topic = state.topic(topic_id)?;
        self.core().request_leaders_of(topic);
        Some(self.topic_info(&state, topic))
    }

    /// The names of all topics, in ascending order.
    #[must_use]
    pub fn topic_names(&self) -> Vec<TopicName> {
        let state = self.core().metadata.state();
        state.topics_by_name().map(|it| it.name.clone()).collect()
    }

    /// The name of the topic with this id.
    #[must_use]
    pub fn topic_name(&self, topic_id: &TopicId) -> Option<TopicName> {
        Some(self.core().metadata.state().topic(topic_id)?.name.clone())
    }

    /// The number of partitions of the topic with this id.
    #[must_use]
    pub fn partition_count(&self, topic_id: &TopicId) -> Option<usize> {
        Some(
            self.core()
                .metadata
                .state()
                .topic(topic_id)?
                .partitions
                .len(),
        )
    }

    /// One partition of the topic with this name.
    #[must_use]
    pub fn partition_of(&self, name: &TopicName, index: PartitionIndex) -> Option<PartitionInfo> {
        let state = self.core().metadata.state();
        let partition = state.topic_named(name)?.partition(index)?;
        Some(self.features.topics.kafka_partition_info(&state, partition))
    }

    /// Whether there is a topic with this id.
    #[must_use]
    pub fn has_topic(&self, topic_id: &TopicId) -> bool {
        self.core().metadata.state().topic(topic_id).is_some()
    }

    /// The offset range of a partition, if this node has a replica of it.
    #[must_use]
    pub fn log_ends(&self, key: PartitionKey) -> Option<LogEnds> {
        let partition = self.core().partitions.get(&key)?;
        let view = partition.stable_view();
        Some(LogEnds {
            log_start_offset: partition.log_start_offset(),
            high_watermark: view.high_watermark,
            last_stable_offset: view.last_stable_offset,
            serving_epoch: partition.role().serving_epoch(),
        })
    }

    /// The leader of a partition, if this node has a replica of it that knows one.
    #[must_use]
    pub fn leader_of_replica(&self, key: PartitionKey) -> Option<LeaderHint> {
        let role = self.core().partitions.get(&key)?.role();
        Some(LeaderHint {
            node: role.leader?,
            epoch: role.epoch,
        })
    }
}
