//! Messages about the cluster's feature level, which selects the formats that all nodes must
//! support.

use floe_model::{Level, NodeId};
use serde::{Deserialize, Serialize};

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
