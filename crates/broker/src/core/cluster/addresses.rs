//! Looks up the addresses that nodes advertise to clients.
//!
//! Invariant: a client receives only Kafka and native addresses of the listener that it connected to. A node that lacks
//! that listener has no address for the client.

use floe_metadata::{ClientListener, State};
use floe_model::{Level, NodeId};

use crate::config::listeners::ListenerId;
use crate::core::Core;

impl Core {
    /// The `host:port` at which the clients of `listener` reach the port `kind` of a node. All listeners share the
    /// node's HTTP address.
    pub(crate) fn advertised<'a>(
        &'a self,
        state: &'a State,
        node: NodeId,
        listener: ListenerId,
        kind: ClientListener,
    ) -> Option<&'a str> {
        if listener == ListenerId::Default || kind == ClientListener::Http {
            return state.node(node)?.registration.advertised(kind);
        }
        let own = self.config.named_listener(listener)?;
        // This node's own addresses are known even before the metadata has them.
        let (kafka, client) = if node == self.config.node_id {
            (&own.kafka_advertised, &own.client_advertised)
        } else {
            let stored = state.listeners_of(node).get(&own.name)?;
            (&stored.kafka_addr, &stored.client_addr)
        };
        match kind == ClientListener::Kafka {
            true => kafka.as_deref(),
            false => client.as_deref(),
        }
    }

    /// Whether the addresses of this node's named listeners are about to be registered. An existing cluster may stay
    /// below the required feature level for days, and its nodes must become ready meanwhile.
    pub(crate) fn is_registering_listeners(&self, state: &State) -> bool {
        let config = &self.config;

        !config.named_listeners.is_empty()
            && state.level() >= Level::LISTENERS
            && *state.listeners_of(config.node_id) != config.listener_addresses()
    }
}
