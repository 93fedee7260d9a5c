//! The shared state that describes the other nodes of the cluster.

pub(super) mod inventory;
pub(super) mod peer_facts;
pub(super) mod stop_turn;
