//! What this node says of itself: levels, clock, disk, fitness to lead.
//!
//! Two nodes tell each other when one of them is heard anew, and every few seconds.

use std::sync::Arc;
use std::time::Duration;

use floe_model::{Level, NodeId};
use floe_rpc::{ClusterReply, ClusterRequest, NodeFacts, Payload};
use futures::future::join_all;

use crate::core::Core;
use crate::fitness;

/// Between two exchanges with one node.
const INTERVAL: Duration = Duration::from_secs(5);
/// A node that said something so recently is not asked again: the other side did.
const RECENT: Duration = Duration::from_secs(4);
/// How long one node may take to answer.
const ANSWER: Duration = Duration::from_secs(2);

/// Exchanges facts with all peers. Runs until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let mut healths = core.raft.watch_nodes();
    loop {
        let peers: Vec<NodeId> = healths.borrow_and_update().keys().copied().collect();
        let dead = peers.iter().copied().filter(|&peer| !core.is_alive(peer));
        let now = core.env.clock.now();
        core.peer_facts.note_silent(&dead.collect::<Vec<_>>(), now);
        let recent = |peer: &NodeId| {
            let last = core.peer_facts.get(*peer);
            last.is_some_and(|last| now.saturating_sub(last.heard_at) < RECENT)
        };
        let due = peers.into_iter().filter(|peer| !recent(peer));
        join_all(due.map(|peer| exchange(&core, peer))).await;
        // Running out is the ordinary case.
        drop(tokio::time::timeout(INTERVAL, healths.changed()).await);
    }
}

/// Tells all peers at once what has changed here.
pub(crate) async fn tell(core: &Core) {
    let peers: Vec<NodeId> = core.raft.watch_nodes().borrow().keys().copied().collect();
    join_all(peers.into_iter().map(|peer| exchange(core, peer))).await;
}

async fn exchange(core: &Core, peer: NodeId) {
    let process = core.raft.process_at(peer);
    if process.is_none_or(|process| process.levels.newest < Level::OPERATIONS) {
        return;
    }
    let facts = own(core).encode();
    let request = ClusterRequest::ExchangeFacts { facts };
    match core.raft.cluster_call(peer, request, ANSWER).await {
        Ok(ClusterReply::Facts { facts }) => note(core, peer, &facts),
        Ok(_) => {}
        Err(error) => tracing::debug!(%peer, %error, "no facts"),
    }
}

/// Takes in what a node says of itself.
pub(crate) fn note(core: &Core, peer: NodeId, facts: &Payload) {
    let clock = &core.env.clock;
    let facts = NodeFacts::decode(facts);
    core.peer_facts
        .note(peer, facts, clock.now(), clock.wall_ms());
}

/// What this node says of itself.
pub(crate) fn own(core: &Core) -> NodeFacts {
    let (vfs, dir) = (&core.env.vfs, &core.config.data_dir);
    let clock = &core.env.clock;
    let running = clock.now().saturating_sub(core.started_at);
    NodeFacts {
        level_newest: core.config.level_newest,
        level_sealed: core.journal.level(),
        build: core.config.commit.to_owned(),
        wall_ms: clock.wall_ms(),
        // Zero is told as unknown.
        disk_size_bytes: vfs.size_bytes(dir).unwrap_or(0),
        disk_free_bytes: vfs.available_bytes(dir).unwrap_or(0),
        is_fit: fitness::is_fit(core),
        running_ms: u64::try_from(running.as_millis()).unwrap_or(u64::MAX),
        is_upgrade_manual: core.config.is_upgrade_manual,
        peer_guard: core.peer_guard(),
        console_record: core.logins.console.get().map(|(_, record)| record.clone()),
    }
}
