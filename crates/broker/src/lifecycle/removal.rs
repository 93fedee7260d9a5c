//! Stops a running node after it has been removed from the cluster.
//!
//! A node normally learns of its removal from the metadata. A node that was disconnected at that time receives no
//! more metadata, so it finds out by trying to register again.

use std::sync::Arc;

use floe_metadata::State;

use crate::NodeFailure;
use crate::core::{Core, METADATA_TIMEOUT};
use crate::lifecycle::formation::ask_for_replica;

/// Runs until it is dropped.
pub(crate) async fn watch(core: Arc<Core>) {
    let failure = tokio::select! {
        failure = removed_from_metadata(&core) => failure,
        failure = registration_refused(&core) => failure,
    };
    core.fail(failure);
}

/// Waits until the metadata shows that this node was removed.
async fn removed_from_metadata(core: &Core) -> NodeFailure {
    let (node_id, node_uuid) = (core.config.node_id, core.lifecycle.identity.node_uuid);
    let is_removed = |state: &State| state.node(node_id).is_none() && state.is_retired(&node_uuid);
    let removed = core.metadata.wait_for(|view| is_removed(&view.state));
    drop(removed.await);
    NodeFailure::Removed { node_id, node_uuid }
}

/// Returns once the cluster refuses this node's registration. The node tries to register again whenever it fails to
/// confirm with the controller that its local metadata is current.
async fn registration_refused(core: &Core) -> NodeFailure {
    loop {
        tokio::time::sleep(core.config.controller.succeeded_after).await;
        if core.confirmer.confirm(METADATA_TIMEOUT).await.is_err()
            && let Err(failure) = ask_for_replica(core).await
        {
            return failure;
        }
    }
}
