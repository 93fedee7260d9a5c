//! Keeps a new disk from replacing one that is not lost (ADR 124).
//!
//! Invariants:
//! - A new disk that has found its node id in use never joins. A supervisor would otherwise restart a machine with a
//!   copied configuration until it wins during a restart of the original.
//! - While the controller refuses the replacement, the node keeps running, and asks again.

use std::time::Duration;

use floe_raft::RaftGroupSpec;

use super::Lifecycle;
use super::formation::form_or_join;
use crate::error::NodeFailure;

/// The pause after a refused replacement. Each attempt is an entry in the metadata log.
const RETRY: Duration = Duration::from_secs(1);

/// Like [`form_or_join`], unless this directory has ever met a running node with its id.
pub(super) async fn join_unless_copy(
    lifecycle: &Lifecycle,
) -> Result<Option<RaftGroupSpec>, NodeFailure> {
    let core = &lifecycle.core;
    let node_id = core.config.node_id;
    if let Some(theirs) = core.journal.id_holder().await {
        return Err(NodeFailure::NodeIdTaken { node_id, theirs });
    }

    let joined = form_or_join(lifecycle).await;
    *lifecycle.groups_needing_old_disk.lock() = None;

    if let Err(NodeFailure::NodeIdTaken { theirs, .. }) = &joined {
        core.journal.note_id_holder(*theirs).await?;
    }
    joined
}

/// Reports that the controller has refused this disk for now, and pauses before the next attempt.
pub(super) async fn wait_for_consent(lifecycle: &Lifecycle, groups: u64) {
    let is_news = lifecycle
        .groups_needing_old_disk
        .lock()
        .replace(groups)
        .is_none();
    if is_news {
        tracing::warn!(
            groups,
            "this data directory is new, and some partitions have no majority without the old one; check the mount and \
             storage.data_dir, or run floe cluster recover if the old disk is lost"
        );
    }

    tokio::time::sleep(RETRY).await;
}
