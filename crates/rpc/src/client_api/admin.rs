//! Messages about the cluster and its topics.

use std::collections::BTreeMap;

use floe_model::{
    ClusterId, LeaderEpoch, NodeId, Offset, PartitionIndex, RequestId, TopicId, TopicName,
};
use serde::{Deserialize, Serialize};

/// A description of the cluster, as seen by one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterInfo {
    /// The unique id of the cluster.
    pub cluster_id: ClusterId,
    /// The configured cluster name.
    pub name: String,
    /// The leader of the metadata group, if one is known and alive.
    pub controller: Option<NodeId>,
    /// The node that produced this description.
    pub answered_by: NodeId,
    /// All registered nodes, sorted by id.
    pub nodes: Vec<NodeInfo>,
    /// A version that increases with every metadata change.
    pub metadata_version: u64,
    /// For each group coordinator, the node on which it was last known to run, or `None` if that is unknown. A
    /// listed node may be down.
    pub coordinators: Vec<Option<NodeId>>,
}

/// The addresses and load of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// The node id.
    pub node: NodeId,
    /// The `host:port` for native clients of the listener that the request arrived on. It is empty if the node does
    /// not have that listener.
    pub client_addr: String,
    /// The address for Kafka clients of the same listener, if the node has one.
    pub kafka_addr: Option<String>,
    /// The address of the HTTP listener, if the node has one.
    pub http_addr: Option<String>,
    /// The rack, if one is configured.
    pub rack: Option<String>,
    /// Whether the node that produced this response receives heartbeats from the node described here.
    pub alive: bool,
    /// The number of partitions that the node leads, according to the metadata.
    pub leaders: u32,
    /// The number of partition replicas on the node.
    pub replicas: u32,
}

/// A request to change the replication factor of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetReplication {
    /// The topic.
    pub topic: TopicName,
    /// The new replication factor.
    pub replication: u32,
}

/// Which topics to describe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicsRequest {
    /// The topics to describe, or `None` for all.
    pub names: Option<Vec<TopicName>>,
    /// Whether to create missing topics, if the node's configuration allows that.
    pub auto_create: bool,
}

/// The partitions and leaders of topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topics {
    /// The metadata version that this response reflects.
    pub metadata_version: u64,
    /// Addresses of all nodes.
    pub nodes: Vec<NodeInfo>,
    /// The topics, sorted by name. Topics that do not exist are omitted.
    pub topics: Vec<TopicInfo>,
}

/// A description of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicInfo {
    /// The topic name.
    pub name: TopicName,
    /// The topic id. A topic that is deleted and recreated gets a new id.
    pub topic_id: TopicId,
    /// The metadata version that this description reflects. A higher version is more recent.
    pub metadata_version: u64,
    /// The topic's own settings, by their Kafka names. Cluster-wide defaults of `cleanup.policy`, `max.message.bytes`,
    /// `retention.bytes` and `retention.ms` are included.
    pub configs: BTreeMap<String, String>,
    /// The partitions, sorted by index.
    pub partitions: Vec<PartitionInfo>,
}

/// A description of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionInfo {
    /// The partition index.
    pub partition: PartitionIndex,
    /// The leader, or `None` if the partition is unavailable.
    pub leader: Option<NodeId>,
    /// The epoch of the newest known leader.
    pub leader_epoch: LeaderEpoch,
    /// Replicas, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas, as far as the responding node knows: those that are on a running node,
    /// undamaged and not lagging.
    pub alive_replicas: Vec<NodeId>,
    /// The first offset in the log, if the responding node has a replica.
    pub log_start_offset: Option<Offset>,
    /// The first uncommitted offset, if the responding node has a replica.
    pub high_watermark: Option<Offset>,
}

/// A request to create a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTopic {
    /// Its name.
    pub name: TopicName,
    /// Number of partitions.
    pub partitions: u32,
    /// The replication factor. `None` means 3, or the number of nodes if that is lower.
    pub replication: Option<u32>,
    /// Settings by Kafka's names.
    pub configs: BTreeMap<String, String>,
    /// Succeed when it exists already.
    pub if_not_exists: bool,
    /// How long to wait for writable leaders, milliseconds.
    pub timeout_ms: u32,
    /// A random id for the new topic, which the caller keeps the same across retries. This ensures that all
    /// attempts create the same topic, and that a delayed attempt cannot recreate the topic after its deletion.
    pub topic_id: Option<TopicId>,
}

/// A change of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterTopic {
    /// Its name.
    pub name: TopicName,
    /// The settings to set (`Some`) or to reset to their default (`None`).
    pub configs: BTreeMap<String, Option<String>>,
    /// New total number of partitions.
    pub partitions: Option<u32>,
    /// Identifies this change. All retries of one call use the same id, so that a delayed attempt cannot undo a
    /// later change.
    pub request_id: RequestId,
}

/// A request to transfer partition leadership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectLeaders {
    /// The topic, or `None` for all topics.
    pub topic: Option<TopicName>,
    /// The partition, or `None` for all partitions of the topic.
    pub partition: Option<PartitionIndex>,
    /// The new leader, or `None` for each partition's preferred leader.
    pub to: Option<NodeId>,
}

/// The counters of one node since it started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeStats {
    /// The node.
    pub node: NodeId,
    /// The CPU time of the process, in microseconds.
    pub cpu_us: u64,
    /// The resident memory, in bytes.
    pub rss_bytes: u64,
    /// The number of synced journal writes.
    pub journal_syncs: u64,
    /// The bytes written to the journal and to partition segments.
    pub bytes_written: u64,
    /// The number of partitions that the node currently leads.
    pub leaders: u32,
    /// The number of replicas that the node currently holds.
    pub replicas: u32,
    /// The state of the node's storage.
    pub store: StoreHealth,
}

/// Whether a node's storage accepts writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreHealth {
    /// The storage accepts writes.
    #[default]
    Healthy,
    /// The disk is full. Produce requests are rejected until space is available again.
    Full,
    /// A write or sync failed. The node serves nothing until it is restarted on a working disk.
    Failed,
}
