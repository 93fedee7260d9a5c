//! Registers the addresses of this node's named listeners in the metadata.
//!
//! Invariant: a node that never had a named listener proposes nothing.

use std::time::Duration;

use floe_metadata::Command;
use floe_model::Level;

use crate::core::Core;
use crate::metadata::METADATA_TIMEOUT;

/// The interval between attempts to register the listeners.
const RETRY: Duration = Duration::from_millis(200);

/// Stores the addresses of this node's named listeners in the metadata as soon as the feature level allows it, and
/// removes those that an earlier start of the node left behind.
pub(crate) async fn register(core: &Core) {
    let (me, listeners) = (&core.process.registration, core.config.listener_addresses());
    loop {
        // Once this process is registered, no command of an earlier process can change the listeners any more.
        let registered = core.metadata.wait_for(|view| {
            let recorded = view.state.node(me.node_id);
            recorded.is_some_and(|node| node.registration == *me)
                && (listeners.is_empty() || view.state.level() >= Level::LISTENERS)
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
