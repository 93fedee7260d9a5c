//! Looks for evidence that this disk has forgotten something: asks each peer once, and follows the metadata.

use std::time::Duration;

use floe_metadata::State;
use floe_model::{Incarnation, Level, NodeId};
use floe_rpc::{ClusterReply, ClusterRequest};
use futures::stream::{FuturesUnordered, StreamExt as _};

use crate::core::Core;
use crate::features::lifecycle::Lifecycle;
use crate::features::lifecycle::restore::state::Evidence;

/// The timeout of a peer's check.
const ANSWER: Duration = Duration::from_secs(1);
/// The interval between checks of a peer that is connected, but gave no result.
const ASK_AGAIN: Duration = Duration::from_millis(20);
/// The longest interval at which the links to unchecked peers are examined.
const LINK_POLL: Duration = Duration::from_millis(250);

/// Resolves when there is evidence of a restore that the disk has not recorded yet.
pub(super) async fn find_evidence(lifecycle: &Lifecycle) -> Evidence {
    let core = &lifecycle.core;
    let mut reported = lifecycle.restore.evidence.subscribe();
    let reported = async {
        let found = reported.wait_for(Option::is_some).await;
        found.ok().and_then(|evidence| *evidence)
    };
    tokio::select! {
        biased;
        Some(evidence) = reported => evidence,
        () = metadata_lost(core) => Evidence::MetadataEntries,
        evidence = follow_metadata(core) => evidence,
        evidence = ask_peers(core) => evidence,
    }
}

async fn metadata_lost(core: &Core) {
    loop {
        core.raft.metadata_lost().await;
        // Further peers report the same loss until the replica has stopped.
        let stored = core.raft.stored_spec(floe_model::RaftGroupId::METADATA);
        if stored.is_some_and(|spec| !core.journal.starts().is_outdated(spec.replica_id)) {
            return;
        }
    }
}

/// The start that the metadata has for this disk.
fn registered_start(core: &Core, state: &State) -> Option<Incarnation> {
    let known = &state.node(core.config.node_id)?.registration;
    (known.node_uuid == core.process.identity.node_uuid).then_some(known.incarnation)
}

fn forgotten_start(core: &Core, state: &State) -> Option<Incarnation> {
    registered_start(core, state).filter(|&start| !core.journal.starts().remembers(start))
}

/// Finds a forgotten start in this node's own copy of the metadata. This also works if the peers run an older release.
async fn follow_metadata(core: &Core) -> Evidence {
    loop {
        let view = core
            .metadata
            .wait_for(|view| forgotten_start(core, &view.state).is_some());
        if let Some(start) = forgotten_start(core, &view.await.state) {
            return Evidence::Registration(start);
        }
    }
}

/// Whether the current metadata has a forgotten start, if the controller is too old to check that. A registration would
/// overwrite this evidence, and a node that applies both entries at once would never see it.
pub(in crate::features::lifecycle) async fn is_evident_from_metadata(core: &Core) -> bool {
    let controller = core
        .controller
        .leader()
        .filter(|it| *it != core.config.node_id);
    let is_older = controller
        .and_then(|it| core.raft.process_at(it))
        .is_some_and(|it| it.levels.newest < Level::BUDGETS_AND_REPAIR);
    if !is_older || registered_start(core, &core.metadata.state()).is_none() {
        return false;
    }
    let confirmed = core.confirmer.confirm(ANSWER).await;
    confirmed.is_ok_and(|state| forgotten_start(core, &state).is_some())
}

/// Has every peer check this start, including the peers that appear later.
async fn ask_peers(core: &Core) -> Evidence {
    // A check makes the peer remember this start. Until the rebuild has begun, the operator can still put the original
    // disk back, which does not know this start.
    while core.journal.starts().is_all_outdated() {
        tokio::time::sleep(super::RETRY).await;
    }
    let mut nodes = core.raft.watch_nodes();
    loop {
        nodes.mark_unchanged();
        let mut peers: Vec<_> = core.raft.peer_addresses().into_keys().collect();
        peers.retain(|&peer| core.raft.must_check_start(peer));
        let mut checks: FuturesUnordered<_> = peers.iter().map(|&peer| ask(core, peer)).collect();
        while let Some(found) = checks.next().await {
            if let Some(evidence) = found {
                return evidence;
            }
        }
        drop(checks);
        peers.retain(|&peer| core.raft.must_check_start(peer));
        let is_connected = |&peer: &NodeId| core.raft.process_at(peer).is_some();
        let pause = if core.raft.is_held() || peers.iter().any(is_connected) {
            ASK_AGAIN
        } else {
            LINK_POLL
        };
        tokio::select! {
            Ok(()) = nodes.changed() => {}
            () = tokio::time::sleep(pause), if !peers.is_empty() || core.raft.is_held() => {}
        }
    }
}

async fn ask(core: &Core, witness: NodeId) -> Option<Evidence> {
    if core.raft.process_at(witness)?.levels.newest >= Level::BUDGETS_AND_REPAIR {
        let remembered = core.journal.starts().ranges().to_vec();
        let request = ClusterRequest::CheckStarts { remembered };
        match core.raft.cluster_call(witness, request, ANSWER).await {
            Ok(ClusterReply::ForgottenStart(Some(start))) => {
                return Some(Evidence::Peer { witness, start });
            }
            Ok(ClusterReply::ForgottenStart(None)) => {}
            Ok(_) | Err(_) => return None,
        }
    }
    core.raft.note_start_checked(witness);
    None
}
