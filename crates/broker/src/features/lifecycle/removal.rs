//! Stops a running node after it has been removed from the cluster, or its disk has been given up.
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

/// Waits until the metadata shows that this node's disk is retired.
async fn removed_from_metadata(core: &Core) -> NodeFailure {
    let (node_id, node_uuid) = (core.config.node_id, core.process.identity.node_uuid);
    let retired = core
        .metadata
        .wait_for(|view| view.state.is_retired(&node_uuid));
    let state = retired.await.state;

    match state.node(node_id) {
        None => NodeFailure::Removed { node_id, node_uuid },
        Some(now) if now.registration.node_uuid == node_uuid => {
            NodeFailure::GivenUp { node_id, node_uuid }
        }
        Some(now) => NodeFailure::DiskReplaced {
            node_id,
            ours: node_uuid,
            theirs: now.registration.node_uuid,
            since_ms: Some(now.registered_at_ms),
        },
    }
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
