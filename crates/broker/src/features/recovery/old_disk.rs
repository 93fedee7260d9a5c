//! Decides whether the Raft groups can do without a node's registered disk, so that a new one may replace it.
//!
//! A voter that runs may still lag or have been repaired, and only the old disk and one other would then have the newest records.
//!
//! Invariant: a group does without the disk only if a majority of its voters has just reported the best log among them.

use std::time::Duration;

use floe_metadata::{ReplicaSet, State};
use floe_model::{LogId, NodeId, RaftGroupId};
use floe_rpc::SurveyedReplica;

use super::survey::Survey;
use crate::core::Core;

/// How long the voters get to reach the best log. Those of a busy group are always a little behind their leader.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(1);
/// The pause before they are asked again.
const CATCH_UP_POLL: Duration = Duration::from_millis(200);

/// A group that has a voter on the old disk.
struct ProtectedGroup<'a> {
    set: &'a ReplicaSet,
    /// The end of the best log when a majority first reported. It covers what the old disk has helped to commit.
    best: Option<LogId>,
}

/// How many Raft groups have no majority of running and complete voters without the registered disk of `node`.
pub(crate) async fn groups_needing(core: &Core, state: &State, node: NodeId) -> usize {
    let unreachable = state.groups_needing_disk_of(node, &|it| core.reaches_registered_disk(it));
    if unreachable > 0 {
        return unreachable;
    }

    // The metadata's voters show that they are complete by committing the registration.
    let sets = state
        .hosted_by(node)
        .filter(|set| set.raft_group != RaftGroupId::METADATA);
    let sets = sets.filter(|set| state.needs_disk_of(set, node, &|_| false));
    let mut pending: Vec<_> = sets.map(|set| ProtectedGroup { set, best: None }).collect();
    if pending.is_empty() {
        return 0;
    }

    let deadline = core.env.clock.now() + CATCH_UP_LIMIT;
    loop {
        let survey = Survey::take(core, state, &ids_of(&pending)).await;
        for group in &mut pending {
            group.best = group.best.or_else(|| group.best_in(&survey));
        }

        pending.retain(|group| {
            state.needs_disk_of(group.set, node, &|it| group.is_complete_on(it, &survey))
        });
        if pending.is_empty() || core.env.clock.now() >= deadline {
            return pending.len();
        }

        tokio::time::sleep(CATCH_UP_POLL).await;
    }
}

fn ids_of(groups: &[ProtectedGroup<'_>]) -> Vec<RaftGroupId> {
    groups.iter().map(|group| group.set.raft_group).collect()
}

impl ProtectedGroup<'_> {
    /// The end of the best log, once a majority of the voters has reported.
    fn best_in(&self, survey: &Survey) -> Option<LogId> {
        let voters = self.set.voters();
        let kept = self.set.kept().filter(|it| voters.contains(&it.replica_id));
        let ends: Vec<_> = kept
            .filter_map(|it| self.end_on(it.node_id, survey))
            .collect();

        let is_majority = 2 * ends.len() > voters.len();
        ends.into_iter().max().filter(|_| is_majority)
    }

    fn is_complete_on(&self, node: NodeId, survey: &Survey) -> bool {
        self.best.is_some() && self.end_on(node, survey) >= self.best
    }

    /// Where the log on `node` ends, if that is known and the log has everything that it has acknowledged.
    fn end_on(&self, node: NodeId, survey: &Survey) -> Option<LogId> {
        match survey.replica(self.set.raft_group, self.set.kept_on(node)?)? {
            SurveyedReplica::Stored(log) => (!log.is_rejoining).then_some(log.last_log_id),
            SurveyedReplica::Absent => Some(LogId::default()),
            SurveyedReplica::Unusable => None,
        }
    }
}
