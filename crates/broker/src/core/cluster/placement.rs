//! Places new partitions while nodes are unreachable or have a full disk, which the metadata's state machine cannot know.

use floe_metadata::{State, place_on_live_nodes};
use floe_model::NodeId;

use crate::core::Core;

impl Core {
    /// The nodes of new partitions. Returns `None` if the usual placement on all nodes applies, because none is impaired
    /// or too few are reachable.
    pub(crate) fn place_around_faults(
        &self,
        state: &State,
        partitions: u32,
        replication: Option<u32>,
    ) -> Option<Vec<Vec<NodeId>>> {
        let is_reachable = |node: NodeId| self.can_host_new_partitions(node);
        let is_healthy = |node: NodeId| is_reachable(node) && !self.has_full_disk(node);

        let nodes = || state.nodes().map(|node| node.registration.node_id);
        if nodes().all(is_healthy) {
            return None;
        }

        let keeps_spread = self.config.keeps_rack_spread;
        let placed = place_on_live_nodes(state, partitions, replication, keeps_spread, is_healthy);
        if placed.is_some() || nodes().all(is_reachable) {
            return placed;
        }

        // A full disk is the lesser fault, because its node can still vote.
        place_on_live_nodes(state, partitions, replication, keeps_spread, is_reachable)
    }
}
