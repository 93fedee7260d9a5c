//! Checks whether a restarted peer remembers every one of its starts that this node knows of.
//!
//! This node knows the registrations in its metadata and in the unapplied end of its metadata log, and the start that
//! it checked last.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_journal::StartHistory;
use floe_metadata::{Command, NodeRegistration};
use floe_model::{Incarnation, LogIndex, RaftGroupId};
use floe_record::EntryBody;
use floe_rpc::PeerIdentity;

use crate::core::Core;
use crate::error::Error;
use crate::features::lifecycle::Lifecycle;

/// How long after its own start this node delays checks because it is still loading its metadata. The peer does not vote
/// meanwhile, so a disk that hangs must not delay it forever.
const LOADING_LIMIT: Duration = Duration::from_secs(30);
/// How long one check waits for the metadata.
const LOADING_WAIT: Duration = Duration::from_millis(500);
/// Bytes of entries that are read at once.
const READ_BYTES: usize = 1 << 20;

/// Returns the newest known start of `peer` that is not among those that it remembers.
pub(crate) async fn check(
    lifecycle: &Lifecycle,
    peer: &PeerIdentity,
    remembered: &[(Incarnation, Incarnation)],
) -> Result<Option<Incarnation>, Error> {
    let core = &lifecycle.core;
    let running_for = core.env.clock.now().saturating_sub(core.process.started_at);
    if !is_loaded(lifecycle) && running_for < LOADING_LIMIT {
        let loaded = tokio::time::timeout(LOADING_WAIT, until_loaded(lifecycle)).await;
        loaded.map_err(|_| Error::Timeout)?;
    }
    let registered = registrations(core).await;
    let of_peer = registered
        .iter()
        .filter(|one| one.node_uuid == peer.node_uuid);
    let mut known: BTreeSet<_> = of_peer.map(|one| one.incarnation).collect();
    let state = core.metadata.state();
    let mut witnessed = lifecycle.restore.witnessed.lock();
    let seen = witnessed
        .get(&peer.node_id)
        .filter(|(disk, _)| *disk == peer.node_uuid);
    known.extend(seen.into_iter().flat_map(|(_, starts)| starts));
    let forgotten = known
        .into_iter()
        .rfind(|&start| !StartHistory::covers(remembered, start));
    if forgotten.is_none() {
        witnessed.insert(peer.node_id, (peer.node_uuid, [peer.incarnation].into()));
        witnessed.retain(|&node, _| state.node(node).is_some());
    }
    Ok(forgotten)
}

/// Keeps the registrations that this disk had at startup. A majority that is unaware of a restore can overwrite them
/// before the restored node asks.
pub(crate) async fn note_loaded(lifecycle: &Lifecycle) {
    let registered = registrations(&lifecycle.core).await;
    let mut witnessed = lifecycle.restore.witnessed.lock();
    for one in registered {
        let (disk, starts) = witnessed
            .entry(one.node_id)
            .or_insert((one.node_uuid, BTreeSet::new()));
        if *disk == one.node_uuid {
            starts.insert(one.incarnation);
        }
    }
    lifecycle.restore.has_loaded.send_replace(true);
}

/// Whether the metadata on this disk, if there is any, is loaded.
pub(super) fn is_loaded(lifecycle: &Lifecycle) -> bool {
    *lifecycle.restore.has_loaded.borrow()
        || lifecycle
            .core
            .journal
            .group(RaftGroupId::METADATA)
            .is_none()
}

pub(super) async fn until_loaded(lifecycle: &Lifecycle) {
    let mut has_loaded = lifecycle.restore.has_loaded.subscribe();
    // The channel cannot close, because `core` owns the sender.
    drop(has_loaded.wait_for(|&has_loaded| has_loaded).await);
}

/// The registrations in the metadata, followed by those in its unapplied entries. Even an entry that is never committed
/// proves a start.
async fn registrations(core: &Core) -> Vec<NodeRegistration> {
    let mut unapplied = Vec::new();
    if let Some(log) = core.journal.group(RaftGroupId::METADATA) {
        let applied = log.progress().applied.max(log.log_start());
        let mut next = applied.map_or(LogIndex(0), |id| id.index.next());
        let end = log.last_log_id().map_or(next, |last| last.index.next());
        while next < end {
            // Entries that were truncated or purged meanwhile cannot be read.
            let entries = log
                .read_entries(next..end, READ_BYTES)
                .await
                .unwrap_or_default();
            next = entries.last().map_or(end, |last| last.index.next());
            for entry in entries {
                if let EntryBody::Control(bytes) = &entry.body
                    && let Ok((_, Command::RegisterNode { node, .. })) =
                        floe_metadata::decode(bytes)
                {
                    unapplied.push(node);
                }
            }
        }
    }
    let state = core.metadata.state();
    let applied = state.nodes().map(|node| node.registration.clone());
    applied.chain(unapplied).collect()
}
