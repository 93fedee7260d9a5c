//! What was decided about the cluster as a whole and about its nodes, from level 2 on.

use std::collections::BTreeMap;

use floe_model::{Level, NodeId};
use serde::{Deserialize, Serialize};

/// The cluster's level, who votes on metadata, and what operators want.
///
/// A section of the snapshot: its fields stay as they are, new ones get a section of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operations {
    /// What every node can read.
    pub level: Level,
    /// When that level was reached, ms since 1970.
    pub raised_at_ms: i64,
    /// How many of the metadata replicas vote, from the first on; until somebody says, as many as the
    /// cluster was founded with.
    pub voters: Option<u32>,
    /// What the operator wants of a node. A node without an entry stays.
    pub wishes: BTreeMap<NodeId, NodeWish>,
    /// Whether replicas are to be spread evenly over racks and disks.
    pub is_balancing: bool,
    /// The most that copies may take, by node; `None` is for those that have no entry.
    pub move_rates: BTreeMap<Option<NodeId>, MoveRate>,
}

/// What the operator wants of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NodeWish {
    /// It keeps what it has and takes new replicas.
    #[default]
    Stay,
    /// Its leaders and replicas go elsewhere.
    Drain,
    /// The same; then it is forgotten.
    Remove,
}

/// The most that copies of replicas may take of a node, bytes a second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveRate {
    /// Sent to others.
    pub sent_bytes: Option<u64>,
    /// Taken from others.
    pub received_bytes: Option<u64>,
}
