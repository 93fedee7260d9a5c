//! Ends a node that its operator removed from the cluster while it ran.
//!
//! The node normally learns of its removal from metadata. A node that was cut off at the time gets no more
//! metadata, so it asks.

use std::sync::Arc;

use floe_metadata::State;

use crate::NodeFailure;
use crate::core::{Core, METADATA_TIMEOUT};
use crate::lifecycle::formation::ask_for_replica;

/// Runs until it is dropped.
pub(crate) async fn watch(core: Arc<Core>) {
    let failure = tokio::select! {
        failure = told(&core) => failure,
        failure = refused(&core) => failure,
    };
    core.fail(failure);
}

/// Waits for metadata without this node.
async fn told(core: &Core) -> NodeFailure {
    let (node_id, node_uuid) = (core.config.node_id, core.lifecycle.identity.node_uuid);
    let is_removed = |state: &State| state.node(node_id).is_none() && state.is_retired(&node_uuid);
    let removed = core.metadata.wait_for(|view| is_removed(&view.state));
    drop(removed.await);
    NodeFailure::Removed { node_id, node_uuid }
}

/// Registers again whenever the metadata here cannot be brought up to date, until that is refused.
async fn refused(core: &Core) -> NodeFailure {
    loop {
        tokio::time::sleep(core.config.steward.succeeded_after).await;
        if core.confirmer.confirm(METADATA_TIMEOUT).await.is_err()
            && let Err(failure) = ask_for_replica(core).await
        {
            return failure;
        }
    }
}
