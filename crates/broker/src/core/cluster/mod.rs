//! This node's view of the cluster: which nodes run, who leads, and the state of their disks.

mod addresses;
pub(crate) mod availability;
pub(crate) mod disks;
pub(crate) mod fitness;
pub(super) mod full_disk;
pub(super) mod inventory;
mod leader_counts;
pub(crate) mod leaders;
mod liveness;
pub(crate) mod log_positions;
pub(crate) mod node_facts;
pub(super) mod peer_facts;
pub(super) mod role_changes;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{Inventory, PeerFacts};
use crate::features::operations::stop_turn::StopTurn;

#[derive(Default)]
pub(crate) struct ClusterState {
    pub(crate) peer_facts: PeerFacts,
    /// The disk usage and replica sizes that the nodes last reported, with the time at which this node requested them.
    pub(crate) last_inventory: Mutex<Option<(Duration, Arc<Inventory>)>>,
    pub(crate) stop_turn: StopTurn,
}
