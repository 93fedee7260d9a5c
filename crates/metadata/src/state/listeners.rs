//! The advertised addresses of the nodes' named listeners. They exist from feature level 9 on.
//!
//! The addresses of a node's default listener are part of its registration, whose format cannot change.
//!
//! Invariant: only nodes of the cluster that have at least one named listener have an entry.

use std::collections::BTreeMap;

use floe_model::NodeId;
use serde::{Deserialize, Serialize};

use crate::State;

/// The addresses that one named listener of a node advertises.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerAddresses {
    /// The `host:port` for Kafka clients, if the listener has a Kafka port.
    pub kafka_addr: Option<String>,
    /// The `host:port` for native clients, if the listener has a native port.
    pub client_addr: Option<String>,
}

/// The named listeners of one node, by name.
pub type NodeListeners = BTreeMap<String, ListenerAddresses>;

static NO_LISTENERS: NodeListeners = BTreeMap::new();

impl State {
    /// The named listeners that a node registered last. The result is empty for an unknown node.
    #[must_use]
    pub fn listeners_of(&self, node_id: NodeId) -> &NodeListeners {
        self.listeners.get(&node_id).unwrap_or(&NO_LISTENERS)
    }
}
