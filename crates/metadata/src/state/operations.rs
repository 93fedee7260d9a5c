//! Cluster-wide decisions and the desired state of nodes. They exist from feature level 2 on.

use std::collections::BTreeMap;

use floe_model::{Level, NodeId};
use serde::{Deserialize, Serialize};

/// The cluster's feature level, its metadata voter count, and the operator's desired state.
///
/// This struct is one section of the snapshot, so its fields must not change. New fields need a new
/// section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operations {
    /// The feature level, which every node supports.
    pub level: Level,
    /// When the feature level was last raised, in milliseconds since the Unix epoch.
    pub raised_at_ms: i64,
    /// The number of metadata voters, or `None` for the number with which the cluster was founded.
    pub voters: Option<u32>,
    /// For each node, whether the operator wants it to stay, be drained or be removed. A node without an entry stays in
    /// the cluster.
    pub desired_states: BTreeMap<NodeId, DesiredNodeState>,
    /// Whether replicas are to be spread evenly over racks and disks.
    pub is_balancing: bool,
    /// The rate limits for replica recovery, by node. The key `None` holds the default for all
    /// other nodes.
    pub move_rates: BTreeMap<Option<NodeId>, MoveRate>,
}

/// Whether a node stays, is drained or is decommissioned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DesiredNodeState {
    /// The node keeps its replicas and receives new ones.
    #[default]
    Stay,
    /// The node's leaderships and replicas move to other nodes.
    Drain,
    /// The node is drained and then removed from the cluster.
    Remove,
    /// `Remove`, requested while the node's whole rack was unreachable. The operator does not expect the node back, so its
    /// replicas move even if another rack gets a majority of them. It requires feature level 18.
    RemoveLostRack,
}

impl DesiredNodeState {
    /// Whether the node is removed from the cluster once it is drained.
    #[must_use]
    pub fn is_removal(self) -> bool {
        matches!(self, Self::Remove | Self::RemoveLostRack)
    }
}

/// A node's rate limits for replica recovery, in bytes per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveRate {
    /// Sent to others.
    pub sent_bytes: Option<u64>,
    /// Taken from others.
    pub received_bytes: Option<u64>,
}
