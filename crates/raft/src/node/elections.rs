//! Runs elections for leaderless groups, and sends the heartbeats that renew idle leaders' leases.
//!
//! One task processes the election queue. Before a replica starts an election, it asks the group's
//! other voters whether they also consider the group leaderless, like Raft's pre-vote.
//!
//! Invariant: an election starts only if a majority agrees, so a single node with a broken link
//! cannot depose a healthy leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};
use floe_rpc::{AgreeLeaderless, LeaderlessQuestion, LeaderlessVerdict, Route};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::timeout;

use super::core::NodeCore;
use crate::RoleState;
use crate::liveness::{ActionBatch, DueAction, Priority, RunningActions};

/// The timeout for asking a voter whether a group is leaderless. It is short, because the voter answers from memory,
/// and the partition is unavailable meanwhile.
const AGREE_TIMEOUT: Duration = Duration::from_millis(200);
/// The timeout of one heartbeat, leadership confirmation or election. Only a limited number of them run at once, so a
/// stuck one must soon make room.
const WORK_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest sleep while nothing is due. Any long time will do, because new work wakes the task.
const IDLE: Duration = Duration::from_secs(3600);

/// The running actions. Each has a timeout, so that a stuck group does not block the others.
type Actions<'a> = FuturesUnordered<BoxFuture<'a, Step>>;

/// The end of one action, or of the pre-vote of several campaigns.
struct Step {
    priority: Priority,
    /// The number of actions that are over.
    finished: usize,
    /// The groups whose campaigns continue with an election.
    candidates: Vec<RaftGroupId>,
}

/// One voter's answer to whether a group is leaderless.
struct PreVote {
    voter: NodeId,
    group: RaftGroupId,
    verdict: LeaderlessVerdict,
}

/// Performs the actions that liveness has scheduled, until the node stops.
pub(crate) async fn elect_leaders(core: Arc<NodeCore>) {
    let core = &*core;
    let mut running = RunningActions::default();
    let mut work = Actions::new();

    loop {
        // A pre-vote without a reachable voter waits for nothing, so thousands could follow each other.
        tokio::task::consume_budget().await;

        let batch = core.liveness.lock().start_batch(&mut running, core.now());
        if let Some(batch) = batch {
            start_actions(core, batch, &work);
            continue;
        }

        let next = core.liveness.lock().next_start(&running);
        let wait = next.map_or(IDLE, |at| at.saturating_sub(core.now()));
        tokio::select! {
            () = core.stop.cancelled() => return,
            Some(step) = work.next(), if !work.is_empty() => {
                running.finish(step.priority, step.finished);
                for group in step.candidates {
                    work.push(last_step(step.priority, WORK_TIMEOUT, elect(core, group).boxed()));
                }
            }
            () = core.queue_wake.notified() => {}
            () = tokio::time::sleep(wait) => {}
        }
    }
}

/// Adds the actions to `work`. The campaigns among them share one pre-vote.
fn start_actions<'a>(core: &'a NodeCore, batch: ActionBatch, work: &Actions<'a>) {
    let ActionBatch { priority, actions } = batch;
    let start = |limit: Duration, action: BoxFuture<'a, ()>| {
        work.push(last_step(priority, limit, action));
    };

    let mut leaderless = Vec::new();
    for action in actions {
        match action {
            DueAction::Campaign(group) => leaderless.push(group),
            DueAction::Heartbeat(group) => start(WORK_TIMEOUT, heartbeat(core, group).boxed()),
            DueAction::Confirm(group) => {
                // A follower answers only when its earlier entries are durable.
                let limit = WORK_TIMEOUT + core.liveness.lock().disk_patience(group) / 2;
                start(limit, confirm(core, group).boxed());
            }
            DueAction::Notify(group, former) => {
                start(WORK_TIMEOUT, notify(core, group, former).boxed());
            }
        }
    }

    let campaigns = leaderless.len();
    if campaigns > 0 {
        let step = pre_vote(core, leaderless).map(move |candidates| Step {
            priority,
            finished: campaigns - candidates.len(),
            candidates,
        });
        work.push(step.boxed());
    }
}

/// Runs an action for at most `limit`. Its group is still queued, so a timeout needs no handling.
fn last_step(
    priority: Priority,
    limit: Duration,
    action: BoxFuture<'_, ()>,
) -> BoxFuture<'_, Step> {
    let step = timeout(limit, action).map(move |_| Step {
        priority,
        finished: 1,
        candidates: Vec::new(),
    });
    step.boxed()
}

async fn heartbeat(core: &NodeCore, group: RaftGroupId) {
    if let Some(replica) = core.replica(group)
        && let Err(error) = replica.raft.trigger().heartbeat().await
    {
        tracing::debug!(%group, %error, "cannot send a heartbeat");
    }
}

/// Asks a majority whether this node is still the leader of `group`. If so, the fenced leader serves requests again.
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

/// Informs the node `former` that it is no longer the leader of `group`. This reuses the request that asks whether a
/// group is leaderless: the request carries this replica's last log id, which shows `former` the newer epoch.
async fn notify(core: &NodeCore, group: RaftGroupId, former: NodeId) {
    let mut requests = leaderless_requests(core, group).into_iter();
    if let Some((node, request)) = requests.find(|(node, _)| *node == former) {
        tracing::debug!(%group, %former, "notifying a former leader that it was replaced");
        ask(core, node, vec![request]).await;
    }
}

/// Asks the other voters, with one call per node, whether `groups` are leaderless. Returns the
/// groups for which a majority agrees.
async fn pre_vote(core: &NodeCore, mut groups: Vec<RaftGroupId>) -> Vec<RaftGroupId> {
    let mut requests: BTreeMap<NodeId, Vec<LeaderlessQuestion>> = BTreeMap::new();
    for group in &groups {
        for (node, request) in leaderless_requests(core, *group) {
            requests.entry(node).or_default().push(request);
        }
    }
    let asked = requests
        .into_iter()
        .map(|(node, requests)| ask(core, node, requests));

    let mut agreeing: BTreeMap<RaftGroupId, BTreeSet<NodeId>> = BTreeMap::new();
    let mut with_longer_log = BTreeSet::new();
    for vote in join_all(asked).await.into_iter().flatten() {
        match vote.verdict {
            LeaderlessVerdict::Agreed => {
                agreeing.entry(vote.group).or_default().insert(vote.voter);
            }
            LeaderlessVerdict::LongerLog => {
                with_longer_log.insert(vote.group);
            }
            LeaderlessVerdict::HasLeader | LeaderlessVerdict::MayNotVote => {}
        }
    }

    groups.retain(|group| {
        let agreed = agreeing.remove(group).unwrap_or_default();
        let is_behind = with_longer_log.contains(group);
        let end = core
            .replica(*group)
            .and_then(|replica| replica.log.last_log_id());

        let mut liveness = core.liveness.lock();
        liveness.may_start_election(*group, &agreed, is_behind, end, core.now())
    });
    groups
}

/// Starts an election and waits until the group has a leader that is ready to serve.
async fn elect(core: &NodeCore, group: RaftGroupId) {
    let Some(replica) = core.replica(group).filter(|replica| replica.may_campaign()) else {
        return;
    };
    let mut role = replica.role.subscribe();
    let epoch_before = role.borrow_and_update().epoch;

    tracing::debug!(%group, "starting an election");
    let pause = replica.pause_direct_paths().await;
    let triggered = replica.raft.trigger().elect(false).await;
    drop(pause);
    if let Err(error) = triggered {
        tracing::debug!(%group, %error, "cannot start an election");
        return;
    }

    let not_ready = RoleState::Leader { ready: false };
    let elected = role.wait_for(|role| role.epoch > epoch_before && role.state != not_ready);
    // The wait fails if the replica was closed, in which case no leader is needed.
    drop(elected.await);
}

/// Builds the "is this group leaderless?" request for each other voter that is not suspected.
fn leaderless_requests(core: &NodeCore, group: RaftGroupId) -> Vec<(NodeId, LeaderlessQuestion)> {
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

    let mut requests = Vec::new();
    for voter in facts.order(group) {
        if voter.node_id == core.config.node_id || liveness.suspects(voter.node_id) {
            continue;
        }

        let route = Route {
            group,
            from: replica.spec.replica_id,
            to: voter.replica_id,
            to_node_uuid: voter.node_uuid,
        };
        requests.push((voter.node_id, LeaderlessQuestion { route, last_log_id }));
    }
    requests
}

/// Sends `questions` to `voter` in one call. Returns no answers if the call fails.
async fn ask(core: &NodeCore, voter: NodeId, questions: Vec<LeaderlessQuestion>) -> Vec<PreVote> {
    let Some(link) = core.links.get(voter) else {
        return Vec::new();
    };
    let groups: Vec<_> = questions
        .iter()
        .map(|question| question.route.group)
        .collect();

    let request = AgreeLeaderless { questions };
    let call = link.control(AGREE_TIMEOUT, |api, ctx| async move {
        api.agree_leaderless(ctx, request).await
    });
    let verdicts = call.await.map(|reply| reply.verdicts).unwrap_or_default();

    let answers = groups.into_iter().zip(verdicts);
    answers
        .map(|(group, verdict)| PreVote {
            voter,
            group,
            verdict,
        })
        .collect()
}
