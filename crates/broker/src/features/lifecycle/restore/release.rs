//! Decides how long a restarted node waits for the peers that could know of a restore.
//!
//! The failure detector alone is not enough. It gives up on a peer sooner than a first connection may take, and it does
//! not know the members that joined after the snapshot.

use std::sync::Arc;
use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};
use floe_raft::RaftGroup;
use floe_rpc::LinkState;

use super::{POLL, witness};
use crate::core::Core;
use crate::features::lifecycle::Lifecycle;
use crate::features::lifecycle::formation::{INBOUND_LIMIT, expects_inbound_peers};
use crate::features::lifecycle::restore::state::Evidence;
use crate::features::replicas::reconciler::follow_peers;

/// How long a silent peer is awaited. This covers a slow name lookup, a lost packet, and a first handshake that is
/// refused because the disk has an old feature level.
const FIRST_CONTACT_LIMIT: Duration = Duration::from_secs(3);

/// Makes every member that connects a peer, so that it checks this start. Runs until it is dropped.
pub(super) async fn add_inbound_peers(lifecycle: Arc<Lifecycle>) {
    let mut inbound = lifecycle.core.raft.last_inbound_peer();
    witness::until_loaded(&lifecycle).await;
    while inbound.changed().await.is_ok() {
        follow_peers(&lifecycle.replicas);
    }
}

/// Waits until every peer has checked this start or is unreachable.
pub(super) async fn until_checked(lifecycle: &Lifecycle) {
    let core = &lifecycle.core;
    while !witness::is_loaded(lifecycle) {
        tokio::time::sleep(POLL).await;
    }
    let clock = &core.env.clock;
    let deadline = clock.now() + FIRST_CONTACT_LIMIT;
    loop {
        let group = core.controller.group();
        let is_opening = group.as_ref().is_some_and(is_loading_membership);
        let mut peers = core.raft.peer_addresses().into_keys();
        let awaits_peer =
            clock.now() < deadline && (is_opening || peers.any(|peer| may_still_check(core, peer)));
        let alone = group.filter(|group| is_only_voter(core, group));
        if alone
            .as_ref()
            .is_some_and(|group| is_led_elsewhere(core, group))
        {
            lifecycle.note_restored(Evidence::MetadataEntries);
            return std::future::pending().await;
        }
        // An only voter needs no peer to lead, so nothing else would make it wait for members that it does not know.
        let awaits_inbound_peer =
            alone.is_some() && expects_inbound_peers(core) && clock.now() < inbound_deadline(core);
        if !awaits_peer && !awaits_inbound_peer && core.raft.is_start_checked() {
            return;
        }
        tokio::time::sleep(POLL).await;
    }
}

/// When every running member has had time to connect.
fn inbound_deadline(core: &Core) -> Duration {
    // A member's first attempt is refused if the disk has an old feature level.
    let has_refused = *core.raft.level_met().borrow() > core.process.identity.levels.sealed;
    core.process.started_at + INBOUND_LIMIT * if has_refused { 3 } else { 1 }
}

/// A refused connection proves that the peer is not running.
fn may_still_check(core: &Core, peer: NodeId) -> bool {
    let link = core.raft.link_state(peer);
    core.raft.must_check_start(peer) && !matches!(link, Some(LinkState::Down { refused: true, .. }))
}

/// A replica publishes its stored membership shortly after it is opened.
fn is_loading_membership(group: &RaftGroup) -> bool {
    let log = group.log();
    group.voters().is_empty() && log.last_log_id().or_else(|| log.log_start()).is_some()
}

fn is_only_voter(core: &Core, group: &RaftGroup) -> bool {
    let own = core
        .raft
        .stored_spec(RaftGroupId::METADATA)
        .map(|spec| spec.replica_id);
    matches!(group.voters().as_slice(), [only] if Some(only.replica_id) == own)
}

/// Another node can lead only after the only voter has logged a new membership, so its log must have lost that entry.
fn is_led_elsewhere(core: &Core, group: &RaftGroup) -> bool {
    let claim = core.raft.claimant(RaftGroupId::METADATA);
    claim.is_some_and(|(node, epoch)| node != core.config.node_id && epoch > group.role().epoch)
}
