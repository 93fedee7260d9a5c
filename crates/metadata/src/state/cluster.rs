//! The records of the cluster and its nodes.
//!
//! The operator configures a node id, whereas a node uuid identifies a disk. A node that returns
//! with a new disk keeps its id but loses its replicas, which are marked as dead and never return.

use floe_model::{ClusterId, Incarnation, NodeId, NodeUuid, RaftGroupId, ReplicaId};
use serde::{Deserialize, Serialize};

/// How and when the cluster was formed. Never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Formation {
    /// The cluster.
    pub cluster_id: ClusterId,
    /// Its configured name.
    pub name: String,
    /// The seed nodes, sorted by node id. The i-th seed node, counting from 1, had replica id i in the metadata group.
    pub seeds: Vec<(NodeId, NodeUuid)>,
    /// The initial number of voters in the metadata group (1, 3 or 5). The voters were the first nodes in `seeds`.
    pub voters: u32,
    /// Time of the proposal.
    pub formed_at_ms: i64,
}

/// The identity and addresses that a node registers when it starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRegistration {
    /// The configured node id.
    pub node_id: NodeId,
    /// The disk.
    pub node_uuid: NodeUuid,
    /// A counter that increases with each process start on this disk.
    pub incarnation: Incarnation,
    /// `host:port` for native clients.
    pub client_addr: String,
    /// `host:port` for other nodes.
    pub peer_addr: String,
    /// The `host:port` for Kafka clients, if the node has a Kafka listener.
    pub kafka_addr: Option<String>,
    /// The `host:port` of the HTTP endpoints for metrics and health checks, if the node serves them.
    pub http_addr: Option<String>,
    /// Failure domain for placement.
    pub rack: Option<String>,
}

/// A listener whose address a node advertises to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientListener {
    /// The native client protocol.
    Native,
    /// The Kafka protocol.
    Kafka,
    /// The console, metrics and health checks.
    Http,
}

impl NodeRegistration {
    /// The `host:port` that clients of `listener` connect to, if the node has that listener.
    #[must_use]
    pub fn advertised(&self, listener: ClientListener) -> Option<&str> {
        match listener {
            ClientListener::Native => Some(&self.client_addr),
            ClientListener::Kafka => self.kafka_addr.as_deref(),
            ClientListener::Http => self.http_addr.as_deref(),
        }
    }
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Its latest registration.
    pub registration: NodeRegistration,
    /// The id of the node's metadata replica on its current disk.
    pub metadata_replica: ReplicaId,
    /// When it joined with this disk.
    pub registered_at_ms: i64,
}

/// A replica whose disk is lost but which is still listed in its group's Raft membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadReplica {
    /// The Raft group to remove it from.
    pub raft_group: RaftGroupId,
    /// Where it was.
    pub node_id: NodeId,
    /// The disk it was on.
    pub node_uuid: NodeUuid,
}
