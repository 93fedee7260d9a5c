//! The shared state that describes the other nodes of the cluster.

pub(super) mod inventory;
pub(super) mod peer_facts;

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
