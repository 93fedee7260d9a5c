//! What was on the nodes when they were last asked.

use std::collections::BTreeMap;

use floe_metadata::plan::Sizes;
use floe_model::NodeId;

/// Of the nodes that answered.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    /// Size and free bytes of each disk.
    pub(crate) disks: BTreeMap<NodeId, (u64, u64)>,
    pub(crate) sizes: Sizes,
}
