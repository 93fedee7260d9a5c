//! Sends beats, the periodic liveness messages, to the peers and drives the failure detector.
//!
//! One task per peer sends a beat every interval over the control connection. The beat lists the
//! groups that this node leads, and the reply proves that the peer is reachable. While nothing
//! changes, only the node with the lower id sends beats; each beat also proves that the previous
//! reply arrived. After a restart, the same task asks the peer to check the local log ends. Beats also measure the
//! round-trip time, so a link that carries entries gets them in both directions.
//!
//! Wake-ups are nearly the whole CPU cost of an idle node. A single timer per node therefore drives
//! the failure detector, the groups with timers and the per-peer tasks.

use std::sync::Arc;
use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};
use floe_rpc::{BeatReply, Claim, LastLogIds, LinkState, PeerLink};
use futures::FutureExt as _;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::core::NodeCore;
use super::rejoin::reports_of;
use crate::RoleState;
use crate::liveness::PeerKnowledge;
use crate::replica::Replica;

/// The timeout for a peer's reply to a beat. The next beat to that peer waits for the reply, and after this time the
/// peer counts as unreachable by default.
const BEAT_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for asking a peer to check that this node's logs lost no acknowledged data in a restart. It is longer
/// than that of a beat, because one call covers many logs.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum time between beats that are sent ahead of the regular interval. Replicas that open together thus share a
/// beat.
const EARLY_PACE: Duration = Duration::from_millis(10);
/// The number of logs that one call checks, which keeps it below the size limit of a control frame.
const CHECK_MAX: usize = 1000;

/// Runs the node's periodic timer until the node stops. Each tick drives the failure detector and triggers the beats
/// to the peers.
pub(crate) async fn run_ticks(core: Arc<NodeCore>) {
    let period = core.config.beat_interval;
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut heartbeat_at = Duration::ZERO;

    loop {
        tokio::select! {
            () = core.stop.cancelled() => return,
            _ = ticks.tick() => {}
        }

        let now = core.now();
        let effects = core.liveness.lock().tick(now);
        core.carry_out(&effects);

        let writing_for = core.journal.writing_for();
        let effects = core.liveness.lock().set_writing_for(writing_for, now);
        core.carry_out(&effects);

        let writes = core.journal.disk_work().journal;
        if core.liveness.lock().sample_writes(writes, now) {
            core.queue_wake.notify_one();
        }

        core.beat_turn.send_replace(());
        // Send the heartbeats half a tick early rather than a whole tick late.
        if now + period / 2 >= heartbeat_at {
            heartbeat_at = now + core.config.heartbeat_interval();
            tick_timed_groups(&core);
        }
    }
}

/// Drives the Raft groups that use election timers. If this node leads such a group, sends a heartbeat.
fn tick_timed_groups(core: &NodeCore) {
    for replica in core.timed() {
        set_election_timer(core, &replica);
        let leads = is_leading(&replica);
        // Do not wait for a group whose queue is full. The next call sends another heartbeat.
        if leads && let Some(Err(error)) = replica.raft.trigger().heartbeat().now_or_never() {
            tracing::debug!(group = %replica.spec.group, %error, "cannot send a heartbeat");
        }
    }
}

fn is_leading(replica: &Replica) -> bool {
    matches!(
        replica.role.borrow().state,
        RoleState::Leader { .. } | RoleState::Fenced
    )
}

/// Lets openraft's election timer run only if no message from the leader has arrived since the previous call. The timer
/// thus resumes within two heartbeat intervals of the leader's last message, before the leader's lease ends.
///
/// An only voter needs no vote request, so only this function keeps it from electing itself while it must not.
pub(super) fn set_election_timer(core: &NodeCore, replica: &Replica) {
    let is_leaderless = !replica.signals.take_leader_append() && !is_leading(replica);
    let is_wanted = is_leaderless && replica.may_campaign();
    // The lock is held until the end, so that a concurrent call cannot undo the effect of holding the node.
    let liveness = core.liveness.lock();
    // The timer would restart an election that waits for a slow disk. The election queue is patient enough.
    let is_prompt = liveness.disk_patience(replica.spec.group).is_zero();
    let is_enabled = is_wanted && is_prompt && !liveness.is_held();
    let switches = replica.raft.runtime_config();
    if switches.is_elect_enabled() != is_enabled {
        switches.elect(is_enabled);
    }
}

/// Sends beats to one peer until the link to that peer is replaced or this node stops.
pub(crate) async fn beat_to(core: Arc<NodeCore>, node: NodeId, link: PeerLink) {
    let mut turns = core.beat_turn.subscribe();
    let mut state = link.state();
    let mut early = core.beat_early.subscribe();
    let mut told = PeerKnowledge::default();

    loop {
        tokio::select! {
            () = core.stop.cancelled() => return,
            () = link.closed() => return,
            changed = state.changed() => {
                if changed.is_err() {
                    return;
                }
                // On a new connection, send a liveness message at once, because the peer counts as reachable only after
                // it has answered such a message.
                told = PeerKnowledge::default();
                link.forget_round_trips();
                note_link(&core, node, &state);
            }
            _ = turns.changed() => {
                // An interrupted upgrade can leave the peer at a higher feature level, which this node must record
                // before it may open another connection.
                for refusal in link.lazy_refusals() {
                    core.links.note_refusal(&refusal);
                }
                let must_beat = core.liveness.lock().must_beat(node, told, core.now());
                if !must_beat && !link.needs_round_trip() {
                    continue;
                }
            }
            // A local replica was opened. Contact the peer early, because the peer may append to that replica's log
            // only after checking that the log has lost no data.
            _ = early.changed() => {
                early.borrow_and_update();
                tokio::time::sleep(EARLY_PACE).await;
            }
        }

        if matches!(*state.borrow(), LinkState::Down { .. }) {
            continue;
        }
        tokio::select! {
            () = core.stop.cancelled() => return,
            next = beat(&core, node, &link, told) => told = next,
        }
    }
}

/// Reports a change of the link to the failure detector. A handshake proves that the peer is alive,
/// and a refused connection proves that its process has ended.
fn note_link(core: &NodeCore, node: NodeId, state: &watch::Receiver<LinkState>) {
    let now = core.now();
    let effects = match &*state.borrow() {
        LinkState::Up { identity } => core.liveness.lock().met(identity, now),
        LinkState::Down { refused: true, .. } => core.liveness.lock().refused(node, now),
        LinkState::Down { refusal, .. } => {
            if let Some(refusal) = refusal {
                core.links.note_refusal(refusal);
            }
            return;
        }
    };
    core.carry_out(&effects);
}

async fn beat(
    core: &NodeCore,
    node: NodeId,
    link: &PeerLink,
    told: PeerKnowledge,
) -> PeerKnowledge {
    let (frame, next) = core.liveness.lock().frame(told);
    let sent = core.now();
    let call = link.control(BEAT_TIMEOUT, |api, ctx| async move {
        api.beat(ctx, frame).await
    });
    let successors = match call.await {
        Ok(BeatReply::Heard) => Vec::new(),
        Ok(BeatReply::Succeeded(successors)) => successors,
        Ok(BeatReply::Restart) | Err(_) => return PeerKnowledge::default(),
    };

    let now = core.now();
    link.note_round_trip(now.saturating_sub(sent));
    let effects = core.liveness.lock().reached(node, sent, now);
    core.carry_out(&effects);

    for Claim { group, epoch } in successors {
        let mut liveness = core.liveness.lock();
        let effects = liveness.note_unaware_voter(group, Some(epoch), now);
        drop(liveness);
        core.carry_out(&effects);
        core.queue_wake.notify_one();
    }

    check_logs(core, node, link).await;
    next
}

/// Asks `node` to check that the local logs from before this process started still contain everything that this node
/// had acknowledged to `node`, and learns where the logs of `node` end.
async fn check_logs(core: &NodeCore, node: NodeId, link: &PeerLink) {
    let open = core.liveness.lock().logs_to_check(node, CHECK_MAX);
    if open.is_empty() {
        return;
    }
    let request = LastLogIds { logs: open.clone() };
    let call = link.control(CHECK_TIMEOUT, |api, ctx| async move {
        api.last_log_ids(ctx, request).await
    });
    let reports = reports_of(core, node, open.iter().map(|end| end.group).collect());
    let (Ok(reply), Some(reports)) = futures::join!(call, reports) else {
        return;
    };
    let answered = core.liveness.lock().still_unchecked(node, &open);
    let is_lost = |group| reply.damaged.contains(group) && answered.contains(group);
    if core.config.checks_start && is_lost(&RaftGroupId::METADATA) {
        // All logs stay unchecked until the owner has stopped their replicas.
        core.metadata_lost.notify_one();
        return;
    }
    for group in reply
        .damaged
        .iter()
        .filter(|group| answered.contains(group))
    {
        if let Some(replica) = core.replica(*group) {
            tracing::error!(%group, %node, "the local log has lost acknowledged entries; marking the replica as damaged");
            replica.log.mark_damaged();
            replica.signals.mark_damaged();
        }
    }
    let mut liveness = core.liveness.lock();
    for report in reports.iter().flatten() {
        liveness.note_peer_log(node, report);
    }
    liveness.checked(node, answered.into_iter());
    drop(liveness);
    core.queue_wake.notify_one();

    // The remaining replicas cannot vote either until they are checked.
    if open.len() == CHECK_MAX {
        core.beat_early.send_replace(());
    }
}
