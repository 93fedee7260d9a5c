//! The disk usage and replica sizes of the nodes, as they last reported them.

use std::collections::BTreeMap;

use floe_metadata::plan::Sizes;
use floe_model::NodeId;

/// The reports of the nodes that responded.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    /// Size and free bytes of each disk.
    pub(crate) disks: BTreeMap<NodeId, (u64, u64)>,
    pub(crate) sizes: Sizes,
}
