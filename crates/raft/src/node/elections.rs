//! Makes leaders for leaderless groups: asks for agreement, stands, renews leases.
//!
//! One task works off the detector's queue. Before a replica stands it asks the group's other
//! voters: only when a majority holds the group to be leaderless may a leader be deposed, so
//! that one node with a broken view disturbs nobody.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};
use floe_rpc::{AgreeLeaderless, LeaderlessQuestion, LeaderlessVerdict, Route};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Timeout, timeout};

use super::core::NodeCore;
use crate::liveness::DueAction;
use crate::{RoleState, Voter};

/// Groups taken up together: one question to each node is for all of them.
const WAVE: usize = 16;
/// Groups at work at once: enough to keep the journals busy. Thousands of elections side by side
/// would all end with the last of them.
const AT_ONCE: usize = 128;
/// Time for a voter to say whether it agrees.
const AGREE_TIMEOUT: Duration = Duration::from_millis(200);
/// Time for one group to take what it is told, and for an election to end.
const WORK_TIMEOUT: Duration = Duration::from_millis(500);
/// Longest sleep without anything due.
const IDLE: Duration = Duration::from_secs(3600);

pub(crate) async fn elect_leaders(core: Arc<NodeCore>) {
    let core = &*core;
    let mut waves = FuturesUnordered::new();
    // A group whose core is stuck must not hold up the others.
    let mut work: FuturesUnordered<Timeout<BoxFuture<'_, ()>>> = FuturesUnordered::new();
    loop {
        let has_room = loop {
            if (waves.len() + 1) * WAVE + work.len() > AT_ONCE {
                break false;
            }
            let due = core.liveness.lock().due(core.now(), WAVE);
            if due.is_empty() {
                break true;
            }
            let mut leaderless = Vec::new();
            for due in due {
                let errand = match due {
                    DueAction::Stand(group) => {
                        leaderless.push(group);
                        continue;
                    }
                    DueAction::Heartbeat(group) => heartbeat(core, group).boxed(),
                    DueAction::Confirm(group) => confirm(core, group).boxed(),
                    DueAction::Notify(group, former) => notify(core, group, former).boxed(),
                };
                work.push(timeout(WORK_TIMEOUT, errand));
            }
            if !leaderless.is_empty() {
                waves.push(candidates(core, leaderless));
            }
        };
        let next = core.liveness.lock().next_due();
        let wait = next.map_or(IDLE, |at| at.saturating_sub(core.now()));
        tokio::select! {
            () = core.stop.cancelled() => return,
            Some(candidates) = waves.next(), if !waves.is_empty() => {
                let elect = |group| timeout(WORK_TIMEOUT, elect(core, group).boxed());
                work.extend(candidates.into_iter().map(elect));
            }
            Some(_) = work.next(), if !work.is_empty() => {}
            () = core.queue_wake.notified(), if has_room => {}
            () = tokio::time::sleep(wait), if has_room => {}
        }
    }
}

async fn heartbeat(core: &NodeCore, group: RaftGroupId) {
    if let Some(replica) = core.replica(group)
        && let Err(error) = replica.raft.trigger().heartbeat().await
    {
        tracing::debug!(%group, %error, "no heartbeat");
    }
}

/// Asks a majority whether this node still leads; then the fence of the group comes down.
async fn confirm(core: &NodeCore, group: RaftGroupId) {
    let Some(replica) = core.replica(group) else {
        return;
    };
    let epoch = replica.role.borrow().epoch;
    let confirmed = replica.confirm_leadership(epoch.term()).await;
    if confirmed.is_ok() && core.liveness.lock().confirmed(group, epoch) {
        replica.signals.wake.notify_one();
        core.beat_early.send_replace(());
    }
}

/// Asks a former leader whether its group is leaderless: the question shows how this replica's
/// log ends, and so that there is a successor.
async fn notify(core: &NodeCore, group: RaftGroupId, former: NodeId) {
    let mut questions = questions_of(core, group).into_iter();
    if let Some((node, question)) = questions.find(|(node, _)| *node == former) {
        tracing::debug!(%group, %former, "has a successor and does not know");
        ask(core, node, vec![question]).await;
    }
}

/// Asks the other voters of all `groups`, one call per node, and returns those where a majority
/// agrees.
async fn candidates(core: &NodeCore, mut groups: Vec<RaftGroupId>) -> Vec<RaftGroupId> {
    let mut questions: BTreeMap<NodeId, Vec<LeaderlessQuestion>> = BTreeMap::new();
    for group in &groups {
        for (node, question) in questions_of(core, *group) {
            questions.entry(node).or_default().push(question);
        }
    }
    let asked = questions
        .into_iter()
        .map(|(node, questions)| ask(core, node, questions));
    let mut agreeing: BTreeMap<RaftGroupId, BTreeSet<NodeId>> = BTreeMap::new();
    let mut shorter = BTreeSet::new();
    for (node, verdicts) in join_all(asked).await {
        for (group, verdict) in verdicts {
            match verdict {
                LeaderlessVerdict::Agreed => {
                    agreeing.entry(group).or_default().insert(node);
                }
                LeaderlessVerdict::LongerLog => {
                    shorter.insert(group);
                }
                LeaderlessVerdict::HasLeader | LeaderlessVerdict::MayNotVote => {}
            }
        }
    }
    groups.retain(|group| {
        let agreed = agreeing.remove(group).unwrap_or_default();
        let mut liveness = core.liveness.lock();
        let may_stand = liveness.is_majority(*group, &agreed);
        if shorter.contains(group) && !may_stand {
            liveness.yield_turn(*group, core.now());
        } else if !may_stand {
            liveness.ask_again(*group, core.now());
        }
        may_stand
    });
    groups
}

/// Stands for leader and waits until the group has one that may serve.
async fn elect(core: &NodeCore, group: RaftGroupId) {
    let Some(replica) = core.replica(group) else {
        return;
    };
    let mut role = replica.role.subscribe();
    let before = role.borrow_and_update().epoch;
    tracing::debug!(%group, "stands for leader");
    if let Err(error) = replica.raft.trigger().elect(false).await {
        tracing::debug!(%group, %error, "cannot stand");
        return;
    }
    let not_ready = RoleState::Leader { ready: false };
    let led = role.wait_for(|role| role.epoch > before && role.state != not_ready);
    // A replica that was closed needs no leader.
    drop(led.await);
}

/// What to ask the other voters of a group, as far as they may be alive.
fn questions_of(core: &NodeCore, group: RaftGroupId) -> Vec<(NodeId, LeaderlessQuestion)> {
    let Some(replica) = core.replica(group) else {
        return Vec::new();
    };
    let last_log_id = replica
        .log
        .last_log_id()
        .or_else(|| replica.log.log_start());
    let liveness = core.liveness.lock();
    let Some(facts) = liveness.facts(group) else {
        return Vec::new();
    };
    let others = facts
        .order(group)
        .into_iter()
        .filter(|voter| voter.node_id != core.config.node_id && !liveness.suspects(voter.node_id));
    let ask = |voter: Voter| {
        let route = Route {
            group,
            from: replica.spec.replica_id,
            to: voter.replica_id,
            to_node_uuid: voter.node_uuid,
        };
        (voter.node_id, LeaderlessQuestion { route, last_log_id })
    };
    others.map(ask).collect()
}

async fn ask(
    core: &NodeCore,
    node: NodeId,
    questions: Vec<LeaderlessQuestion>,
) -> (NodeId, Vec<(RaftGroupId, LeaderlessVerdict)>) {
    let groups: Vec<_> = questions
        .iter()
        .map(|question| question.route.group)
        .collect();
    let Some(link) = core.links.get(node) else {
        return (node, Vec::new());
    };
    let question = AgreeLeaderless { questions };
    let call = link.control(AGREE_TIMEOUT, |api, ctx| async move {
        api.agree_leaderless(ctx, question).await
    });
    let verdicts = call.await.map(|reply| reply.verdicts).unwrap_or_default();
    (node, groups.into_iter().zip(verdicts).collect())
}
