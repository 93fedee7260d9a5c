//! Registers the addresses of this node's named listeners in the metadata, and looks up those of other nodes.
//!
//! Invariants:
//! - A client receives only Kafka and native addresses of the listener that it connected to. A node that lacks that
//!   listener has no address for the client.
//! - A node that never had a named listener proposes nothing.

use std::time::Duration;

use floe_metadata::{ClientListener, Command, State};
use floe_model::{Level, NodeId};

use crate::config::listeners::ListenerId;
use crate::core::Core;
use crate::metadata::METADATA_TIMEOUT;

/// The interval between attempts to register the listeners.
const RETRY: Duration = Duration::from_millis(200);
/// How long after its formation a cluster is expected to reach the feature level that stores named listeners.
const NEW_CLUSTER_MS: u64 = 60_000;

/// Stores the addresses of this node's named listeners in the metadata as soon as the feature level allows it, and
/// removes those that an earlier start of the node left behind.
pub(crate) async fn register(core: &Core) {
    let (me, listeners) = (
        &core.lifecycle.registration,
        core.config.listener_addresses(),
    );
    loop {
        // Once this process is registered, no command of an earlier process can change the listeners any more.
        let registered = core.metadata.wait_for(|view| {
            let recorded = view.state.node(me.node_id);
            recorded.is_some_and(|node| node.registration == *me)
                && (listeners.is_empty() || view.state.level() >= Level::PLATFORM)
        });
        if *registered.await.state.listeners_of(me.node_id) == listeners {
            return;
        }
        let command = Command::RegisterListeners {
            node_id: me.node_id,
            node_uuid: me.node_uuid,
            incarnation: me.incarnation,
            listeners: listeners.clone(),
        };
        match core.controller.propose(&command, METADATA_TIMEOUT).await {
            Ok(_) => return,
            Err(error) => {
                tracing::warn!(%error, "could not register the named listeners; retrying")
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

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
        if state.level() >= Level::PLATFORM {
            return *state.listeners_of(config.node_id) != config.listener_addresses();
        }
        let formed_at_ms = state.formation().map_or(0, |formed| formed.formed_at_ms);
        let is_new = self.env.clock.wall_ms().abs_diff(formed_at_ms) < NEW_CLUSTER_MS;
        is_new && config.level_newest >= Level::PLATFORM && !config.is_upgrade_manual
    }
}
