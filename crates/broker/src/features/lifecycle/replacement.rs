//! Keeps a new disk from replacing one that is not lost (ADR 124).
//!
//! Invariants:
//! - A new disk that has found its node id in use never joins. A supervisor would otherwise restart a machine with a
//!   copied configuration until it wins during a restart of the original.
//! - While the cluster refuses the replacement, the node keeps running, and asks again.

use std::time::Duration;

use floe_metadata::{MetadataRefusal, State};
use floe_model::{Level, NodeId};
use floe_raft::RaftGroupSpec;

use super::Lifecycle;
use super::formation::form_or_join;
use crate::core::Core;
use crate::error::NodeFailure;
use crate::features::recovery::old_disk;

/// The pause after a refused replacement. An attempt can be an entry in the metadata log.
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

/// Why this seed does not forward the registration of a new disk for `node`. The metadata makes the same check, but
/// cannot know that other replicas lag or are unreachable, and may turn out to be lost.
pub(super) async fn refusal(core: &Core, state: &State, node: NodeId) -> Option<MetadataRefusal> {
    if state.level() < Level::GUARDED_REPLACEMENTS {
        return None;
    }

    let groups = Box::pin(old_disk::groups_needing(core, state, node)).await as u64;
    (groups > 0).then_some(MetadataRefusal::OldDiskNeeded { groups })
}

/// Reports that the cluster has refused this disk for now, and pauses before the next attempt.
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
