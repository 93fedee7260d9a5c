//! Messages that create the cluster, and that raise its feature level, which selects the formats that all nodes must
//! support.

use floe_model::{ClusterId, Level, NodeId};
use serde::{Deserialize, Serialize};

/// The result of asking nodes with `cluster.bootstrap = "manual"` to create their cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum InitOutcome {
    /// This request created the cluster.
    Created {
        /// The new cluster.
        cluster_id: ClusterId,
    },
    /// Nothing was created, because a node already belongs to a cluster.
    Exists {
        /// That node.
        member: NodeId,
    },
    /// Nothing was created, because a seed node did not respond.
    SeedUnavailable {
        /// The seed node.
        seed: NodeId,
        /// Its peer address.
        address: String,
        /// Why it did not respond, as text for people.
        why: String,
    },
}

/// A request to raise the cluster's feature level.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeCluster {
    /// Unreachable nodes that the upgrade should not wait for. After the upgrade, these nodes cannot rejoin the
    /// cluster with an older release.
    pub without: Vec<NodeId>,
    /// Whether this is a dry run, which only reports the feature levels.
    pub is_question: bool,
}

/// The feature level of the cluster, and the levels that its nodes support.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterLevel {
    /// The cluster's current feature level.
    pub level: Level,
    /// The newest feature level that the responding node supports.
    pub newest: Level,
    /// All nodes, sorted by id.
    pub nodes: Vec<NodeLevel>,
}

/// The feature level that one node supports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLevel {
    /// The node.
    pub node: NodeId,
    /// The newest feature level that the node supports, or `None` while the node is unreachable.
    pub newest: Option<Level>,
    /// The release version and Git commit of the node's binary, if the node has reported them.
    pub build: String,
}
