//! Holds back the readiness of a restarted node until its replicas have caught up.
//!
//! An orchestrator stops the next node as soon as this one is ready. If this node still lacked records then, commits
//! would have to wait for its recovery.
//!
//! Invariants:
//! - Each replica's target is the first commit index that it learns after the restart. The target never moves, so a
//!   node becomes ready under any write load.
//! - A partition without a leader does not count, so a restart of all nodes becomes ready.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::State;
use floe_model::{Level, LogId, NodeId, RaftGroupId};
use floe_rpc::{ClusterReply, ClusterRequest};
use futures::future::join_all;

use super::Health;
use crate::core::cluster::log_positions;
use crate::core::{Core, Slices};

/// The interval between checks while the node is not ready.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between checks when the only replicas that still have to catch up belong to partitions without a
/// leader.
const LEADERLESS_INTERVAL: Duration = Duration::from_secs(1);
/// The least pause for each replica that the next check visits. A visit costs this node and its peers some microseconds,
/// so most of their time remains for the elections and the recovery that the check waits for.
const PAUSE_PER_REPLICA: Duration = Duration::from_micros(50);

/// The replicas that have not caught up.
#[derive(Default)]
struct Recovery {
    /// The local replicas that do not know yet how far they must catch up, because their leader has not returned its
    /// commit index.
    without_target: BTreeSet<RaftGroupId>,
    targets: BTreeMap<RaftGroupId, LogId>,
}

/// Runs until every replica has caught up.
pub(super) async fn run(health: Arc<Health>) {
    let core = &health.core;
    let publish = |remaining| *health.recovering_replicas.lock() = Some(remaining);
    // A node with a new disk has nothing to catch up on. Each of its replicas is either an initial member of a new Raft
    // group or a learner, and a learner becomes a voter only after catching up.
    if core.process.identity.cluster_id.is_none() {
        publish(0);
        return;
    }
    let mut recovery = Recovery::begin(&health).await;
    let mut was_ready = false;
    loop {
        let state = core.metadata.state();
        recovery.forget_recovered(core, &state).await;
        // Count the lagging replicas before asking the leaders for more commit indexes. If a partition elects its
        // leader after this node became ready, the local replica thus has one check interval to catch up before the
        // node reports itself as not ready again.
        let overdue = recovery.replicas_with_target_and_leader(core, &state).await;
        let unanswered = recovery.learn_targets(core, &state).await;
        recovery.forget_recovered(core, &state).await;
        let remaining = match was_ready {
            true => overdue,
            false => unanswered + recovery.replicas_with_target_and_leader(core, &state).await,
        };
        publish(remaining);
        was_ready |= remaining == 0;
        if recovery.without_target.is_empty() && recovery.targets.is_empty() {
            publish(0);
            return;
        }
        tokio::time::sleep(recovery.pause(was_ready)).await;
    }
}

impl Recovery {
    /// Waits until the metadata is current and the replicas are open.
    async fn begin(health: &Health) -> Self {
        let core = &health.core;
        let me = core.config.node_id;
        let is_registered = |state: &State| {
            let recorded = state.node(me);
            recorded.is_some_and(|node| node.registration == core.process.registration)
        };
        let registered = core.metadata.wait_for(|view| is_registered(&view.state));
        registered.await;
        let mut unopened = health.replicas.unopened.subscribe();
        // The sender lives in the core.
        drop(unopened.wait_for(|count| *count == Some(0)).await);
        let state = core.metadata.state();
        // Skip replicas that a reassignment is still adding to this node, because their Raft groups do not depend on
        // them yet.
        let sets = state.hosted_by(me).filter(|set| !set.is_adding(me));
        Self {
            without_target: sets.map(|set| set.raft_group).collect(),
            ..Self::default()
        }
    }

    /// The time until the next check.
    fn pause(&self, was_ready: bool) -> Duration {
        let interval = if was_ready {
            LEADERLESS_INTERVAL
        } else {
            CHECK_INTERVAL
        };

        let replicas = self.without_target.len() + self.targets.len();
        interval.max(PAUSE_PER_REPLICA * u32::try_from(replicas).unwrap_or(u32::MAX))
    }

    /// Stops tracking each replica that has caught up, has become the leader of its Raft group, or was removed from
    /// this node.
    async fn forget_recovered(&mut self, core: &Core, state: &State) {
        let mut slices = Slices::default();
        for group in std::mem::take(&mut self.without_target) {
            slices.visit(1).await;
            if follows(core, state, group) {
                self.without_target.insert(group);
            }
        }

        for (group, target) in std::mem::take(&mut self.targets) {
            slices.visit(1).await;
            let progress = core.raft.group(group).map(|raft| raft.log().progress());
            let reached = progress.and_then(|at| at.durable.max(at.start).max(at.applied));
            if reached < Some(target) && follows(core, state, group) {
                self.targets.insert(group, target);
            }
        }
    }

    /// The number of local replicas that know the commit index they must reach, and have a leader to replicate from.
    async fn replicas_with_target_and_leader(&self, core: &Core, state: &State) -> usize {
        let mut slices = Slices::default();
        let mut count = 0;
        for &group in self.targets.keys() {
            slices.visit(1).await;
            count += usize::from(reachable_leader(core, state, group).is_some());
        }
        count
    }

    /// Asks the peers for the commit index that each local replica must reach, for the replicas that do not know that
    /// index yet. Returns the number of replicas whose leader did not respond.
    async fn learn_targets(&mut self, core: &Core, state: &State) -> usize {
        // Every peer with a replica is asked, because the leader may have changed a moment ago.
        let mut by_peer: BTreeMap<NodeId, Vec<RaftGroupId>> = BTreeMap::new();
        let mut slices = Slices::default();
        for &group in &self.without_target {
            slices.visit(1).await;
            let Some(set) = state.replica_set(group) else {
                continue;
            };
            for replica in set.kept() {
                let groups = by_peer.entry(replica.node_id).or_default();
                groups.push(set.raft_group);
            }
        }

        by_peer.retain(|&peer, _| peer != core.config.node_id && core.is_alive(peer));
        let asked = by_peer.iter().map(|(&peer, groups)| async move {
            (peer, ask_for_targets(core, state, peer, groups).await)
        });
        let mut unanswered = BTreeSet::new();
        for (peer, targets) in join_all(asked).await {
            if targets.is_none() {
                unanswered.insert(peer);
            }
            for (group, commit) in targets.into_iter().flatten() {
                self.without_target.remove(&group);
                self.targets.extend(commit.map(|commit| (group, commit)));
            }
        }
        if unanswered.is_empty() {
            return 0;
        }

        let mut count = 0;
        for &group in &self.without_target {
            slices.visit(1).await;
            let leader = reachable_leader(core, state, group);
            count += usize::from(leader.is_some_and(|leader| unanswered.contains(&leader)));
        }
        count
    }
}

/// Whether this node has a replica of the group, and does not lead it.
fn follows(core: &Core, state: &State, group: RaftGroupId) -> bool {
    let set = state.replica_set(group);
    let leads = |raft: floe_raft::RaftGroup| raft.role().serving_epoch().is_some();
    set.is_some_and(|set| set.replica_on(core.config.node_id).is_some())
        && !core.raft.group(group).is_some_and(leads)
}

fn reachable_leader(core: &Core, state: &State, group: RaftGroupId) -> Option<NodeId> {
    let leader = core.live_leader(state.replica_set(group)?);
    leader.filter(|&leader| core.is_alive(leader))
}

/// Asks `peer` for the commit indexes of the Raft groups that it leads, which the local replicas must reach to count as
/// caught up. Returns `None` if the indexes are not known yet.
async fn ask_for_targets(
    core: &Core,
    state: &State,
    peer: NodeId,
    groups: &[RaftGroupId],
) -> Option<Vec<(RaftGroupId, Option<LogId>)>> {
    if log_positions::is_supported_by(core, peer) {
        let positions = log_positions::ask(core, peer, groups).await?.into_iter();
        return Some(positions.map(|one| (one.group, one.commit)).collect());
    }
    // Older versions of Floe cannot return commit indexes. Such a peer reports only whether any replica on this node
    // lags, and a peer that runs the first release reports nothing.
    if core.raft.process_at(peer)?.levels.newest >= Level::REASSIGNMENT {
        let request = ClusterRequest::NodesBehind;
        let reply = core.raft.cluster_call(peer, request, log_positions::ANSWER);
        let Ok(ClusterReply::NodesBehind { nodes }) = reply.await else {
            return None;
        };
        if nodes.contains(&core.config.node_id) {
            return None;
        }
    }
    let is_led = |group: &&RaftGroupId| reachable_leader(core, state, **group) == Some(peer);
    let led = groups.iter().filter(is_led);
    Some(led.map(|&group| (group, None)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_visits_per_second_do_not_grow_with_the_replicas() {
        let visits_per_s = |replicas: u64| {
            let recovery = Recovery {
                without_target: (0..replicas).map(RaftGroupId).collect(),
                ..Recovery::default()
            };
            u128::from(replicas) * 1000 / recovery.pause(false).as_millis()
        };

        assert_eq!(visits_per_s(30_000), visits_per_s(1000));
    }
}
