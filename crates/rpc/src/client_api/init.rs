//! The reply to a request that creates the cluster.

use floe_model::{ClusterId, NodeId};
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
