//! Messages that create the cluster, and that raise its feature level, which selects the formats that all nodes must
//! support.

use floe_model::{ClusterId, Level, NodeId};
use serde::{Deserialize, Serialize};

use crate::tagged::declaration::{tagged_enum, tagged_message};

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

tagged_message! {
    /// How long the nodes can still return to a release that supports only the cluster's current feature level.
    #[non_exhaustive]
    pub struct RollbackWindow {
        /// What ends it.
        1 optional end: RollbackEnd,
        /// The earliest time of a scheduled end, in milliseconds since the Unix epoch. A restart can postpone it.
        2 optional ends_at_ms: Option<i64>,
    }
}

tagged_enum! {
    /// What raises the feature level, and so ends the possibility of a rollback.
    #[non_exhaustive]
    pub enum RollbackEnd {
        /// Nothing is left to end: no node supports a higher level, or data directories are already marked for one.
        1 Passed,
        /// The controller will raise the level.
        2 Scheduled,
        /// Only an operator's request raises the level.
        3 OnRequest,
        /// Some nodes still run a release that lacks the next level.
        4 Unscheduled,
    }
}

#[cfg(test)]
mod tests {
    use floe_model::to_hex;

    use super::*;
    use crate::tagged::Tagged;
    use crate::wire;

    #[test]
    fn golden_bytes() {
        let window = RollbackWindow {
            end: RollbackEnd::Scheduled,
            ends_at_ms: Some(7),
        };

        let encoded = wire::encode(&Tagged::new(&window)).unwrap();
        assert_eq!(to_hex(&encoded), "01070201020402010e");
        assert_eq!(Tagged::new(&window).read().unwrap(), window);
    }
}
