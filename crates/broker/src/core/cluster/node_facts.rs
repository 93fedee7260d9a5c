//! Exchanges each node's *facts* with its peers: supported feature levels, clock, disk usage and fitness to lead.
//!
//! Two nodes exchange their facts and health reports every few seconds, and immediately when a peer reconnects or a
//! health report changes.

use std::sync::Arc;
use std::time::Duration;

use floe_model::{Level, NodeId};
use floe_rpc::{ClusterReply, ClusterRequest, HealthReport, NodeFacts, Payload, PeerGuard};
use futures::future::join_all;

use crate::core::Core;
use crate::core::cluster::fitness::{Fitness, fitness};

/// The interval between exchanges with one peer.
const INTERVAL: Duration = Duration::from_secs(5);
/// The shorter interval between status exchanges that applies while any peer is unreachable. The reports of the other
/// peers then show whether the unreachable peer is still running.
const INTERVAL_DEGRADED: Duration = Duration::from_secs(1);
/// This node skips the status exchange with a peer whose last status is more recent than this, because that peer has
/// started an exchange itself.
const RECENT: Duration = Duration::from_secs(4);
/// The timeout of one exchange.
const ANSWER: Duration = Duration::from_secs(2);

/// Periodically exchanges this node's status (feature levels, clock, disk usage) with all peers. Runs until the future
/// is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let mut healths = core.raft.watch_nodes();
    let mut has_news = false;
    loop {
        let peers: Vec<NodeId> = healths.borrow_and_update().keys().copied().collect();
        let dead = peers.iter().copied().filter(|&peer| !core.is_alive(peer));
        let dead: Vec<NodeId> = dead.collect();
        let now = core.env.clock.now();
        core.cluster.peer_facts.note_silent(&dead, now);
        core.cluster.peer_facts.retain_outages_of(&peers);
        let is_urgent = has_news || !dead.is_empty();
        let recent = |peer: &NodeId| {
            let last = core.cluster.peer_facts.get(*peer);
            last.is_some_and(|last| now.saturating_sub(last.heard_at) < RECENT)
        };
        let due = peers.into_iter().filter(|peer| !dead.contains(peer));
        let due = due.filter(|peer| is_urgent || !recent(peer));
        join_all(due.map(|peer| exchange(&core, peer))).await;
        let interval = match dead.is_empty() {
            true => INTERVAL,
            false => INTERVAL_DEGRADED,
        };
        has_news = tokio::select! {
            biased;
            () = core.health.own_report_changed.notified() => true,
            _ = tokio::time::timeout(interval, healths.changed()) => false,
        };
    }
}

/// Sends this node's status (feature levels, clock, disk usage, fitness to lead) to all peers immediately.
pub(crate) async fn broadcast(core: &Core) {
    let peers: Vec<NodeId> = core.raft.watch_nodes().borrow().keys().copied().collect();
    join_all(peers.into_iter().map(|peer| exchange(core, peer))).await;
}

async fn exchange(core: &Core, peer: NodeId) {
    let process = core.raft.process_at(peer);
    if process.is_none_or(|process| process.levels.newest < Level::REASSIGNMENT) {
        return;
    }
    let facts = encoded(core);
    let request = ClusterRequest::ExchangeFacts { facts };
    match core.raft.cluster_call(peer, request, ANSWER).await {
        Ok(ClusterReply::Facts { facts }) => note(core, peer, &facts),
        Ok(_) => {}
        Err(error) => tracing::debug!(%peer, %error, "could not exchange facts with a peer"),
    }
}

/// Stores the status (feature levels, clock, disk usage) and the health report that a peer sent.
pub(crate) fn note(core: &Core, peer: NodeId, facts: &Payload) {
    let clock = &core.env.clock;
    let report = HealthReport::decode(facts);
    core.health.store(peer, report, clock.now());
    let facts = NodeFacts::decode(facts);
    core.state_budgets.note_peer(peer, facts.partition_state);
    core.cluster
        .peer_facts
        .note(peer, facts, clock.now(), clock.wall_ms());
    core.share_slow_disks();
}

/// Encodes this node's status (feature levels, clock, disk usage) and health report for sending to a peer.
pub(crate) fn encoded(core: &Core) -> Payload {
    core.health_report().append_to(&own(core).encode())
}

/// The current facts of this node.
pub(crate) fn own(core: &Core) -> NodeFacts {
    let (vfs, dir) = (&core.env.vfs, &core.config.data_dir);
    let clock = &core.env.clock;
    let running = clock.now().saturating_sub(core.process.started_at);
    let fitness = fitness(core);
    let mut facts = NodeFacts {
        level_newest: core.config.level_newest,
        level_sealed: core.journal.level(),
        build: core.config.commit.to_owned(),
        wall_ms: clock.wall_ms(),
        // Zero means unknown.
        disk_size_bytes: vfs.size_bytes(dir).unwrap_or(0),
        disk_free_bytes: vfs.available_bytes(dir).unwrap_or(0),
        is_disk_full: core.has_full_disk(core.config.node_id),
        disk_speed: core.disk_speed(core.config.node_id),
        is_fit: fitness == Fitness::Fit,
        is_fallback_controller: fitness.is_fallback_controller(),
        running_ms: u64::try_from(running.as_millis()).unwrap_or(u64::MAX),
        is_upgrade_manual: core.config.is_upgrade_manual,
        peer_guard: PeerGuard::Nothing,
        partition_state: core.state_budgets.usage(),
        console_record: None,
        tokens: None,
        enforced_access_version: 0,
        bucket_worked_ago: None,
        led_bytes_per_s: None,
    };
    for feature in core.hooks.features() {
        feature.facts(&mut facts);
    }
    facts
}
