//! Stops a running node after it has been removed from the cluster.
//!
//! A node learns of its removal from the metadata only if that entry reaches it before the controller stops
//! replicating to it. Otherwise it finds out by trying to register again.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::State;

use super::Lifecycle;
use crate::core::Core;
use crate::error::NodeFailure;
use crate::features::lifecycle::formation::ask_for_replica;
use crate::metadata::METADATA_TIMEOUT;

/// How often a node checks for its removal while it is being decommissioned.
const DECOMMISSIONED_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(crate) async fn watch(lifecycle: Arc<Lifecycle>) {
    let core = &lifecycle.core;
    let failure = tokio::select! {
        failure = removed_from_metadata(core) => failure,
        failure = registration_refused(&lifecycle) => failure,
    };
    core.fail(failure);
}

/// Waits until the metadata shows that this node was removed.
async fn removed_from_metadata(core: &Core) -> NodeFailure {
    let (node_id, node_uuid) = (core.config.node_id, core.process.identity.node_uuid);
    let is_removed = |state: &State| state.node(node_id).is_none() && state.is_retired(&node_uuid);
    let removed = core.metadata.wait_for(|view| is_removed(&view.state));
    drop(removed.await);
    NodeFailure::Removed { node_id, node_uuid }
}

/// Returns once the cluster refuses this node's registration. The node tries to register again whenever it fails to
/// confirm with the controller that its local metadata is current.
async fn registration_refused(lifecycle: &Lifecycle) -> NodeFailure {
    let core = &lifecycle.core;
    let is_leaving = |state: &State| state.desired_state(core.config.node_id).is_removal();
    loop {
        let leaving = core.metadata.wait_for(|view| is_leaving(&view.state));
        let interval = core.config.controller.succeeded_after;
        if tokio::time::timeout(interval, leaving).await.is_ok() {
            tokio::time::sleep(DECOMMISSIONED_INTERVAL).await;
        }
        if core.confirmer.confirm(METADATA_TIMEOUT).await.is_err()
            && let Err(failure) = ask_for_replica(lifecycle).await
        {
            return failure;
        }
    }
}
