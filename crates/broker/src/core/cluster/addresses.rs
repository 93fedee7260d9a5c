//! Looks up the addresses that nodes advertise to clients.
//!
//! Invariant: a client receives only Kafka and native addresses of the listener that it connected to. A node that lacks
//! that listener has no address for the client.

use floe_metadata::{ClientListener, State};
use floe_model::{Level, NodeId};

use crate::config::listeners::ListenerId;
use crate::core::Core;

/// How long after its formation a cluster is expected to reach the feature level that stores named listeners.
const NEW_CLUSTER_MS: u64 = 60_000;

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
        if config.named_listeners.is_empty() {
            return false;
        }
        if state.level() >= Level::LISTENERS {
            return *state.listeners_of(config.node_id) != config.listener_addresses();
        }
        let formed_at_ms = state.formation().map_or(0, |formed| formed.formed_at_ms);
        let is_new = self.env.clock.wall_ms().abs_diff(formed_at_ms) < NEW_CLUSTER_MS;
        is_new && config.level_newest >= Level::LISTENERS && !config.is_upgrade_manual
    }
}
