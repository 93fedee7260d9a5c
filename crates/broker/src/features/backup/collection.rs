//! Asks the leaders of Raft groups for their positions and reports.
//!
//! The metadata may not know the current leader, so every running replica is asked, and only the leader responds.
//!
//! Invariant: a Raft group whose leader does not respond is absent from the result.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};
use floe_remote::{Backup, Chunk, GroupBackup};
use futures::future::join_all;
use serde::de::DeserializeOwned;

use super::Backups;
use super::protocol::{Files, GROUPS_MAX, Report, Request, Round, Wanted};

/// The first and the longest pause before leaders are asked again.
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_secs(1);

pub(super) type Reports = BTreeMap<RaftGroupId, Report>;

/// Where partitions begin and end. `kind` is `Request::Status` or `Request::Starts`.
pub(super) async fn positions(
    backups: &Backups,
    groups: &BTreeSet<RaftGroupId>,
    kind: fn(Files) -> Request,
) -> BTreeMap<RaftGroupId, GroupBackup> {
    let request =
        |part: &[RaftGroupId]| kind(part.iter().map(|group| (*group, Vec::new())).collect());
    let entries = ask_replicas::<Option<GroupBackup>>(backups, groups, &request).await;

    entries
        .into_iter()
        .filter_map(|(group, position)| Some((group, position?)))
        .collect()
}

/// The partitions for which a final backup or a save waits, however long the others may take.
#[derive(Clone, Copy)]
pub(super) struct FinalGroups<'a> {
    pub(super) groups: &'a BTreeSet<RaftGroupId>,
    /// When the wait ends, on the monotonic clock.
    pub(super) until: Duration,
    /// Whether they are about to be deleted, so that no later backup can have them.
    pub(super) are_closed: bool,
}

/// Collects the reports for one backup.
#[derive(Clone, Copy)]
pub(super) struct Collector<'a> {
    pub(super) backups: &'a Backups,
    pub(super) round: Round,
    pub(super) previous: &'a Backup,
    /// The Raft groups whose chunks must not be reused.
    pub(super) lost_copies: &'a BTreeSet<RaftGroupId>,
    /// Whether all nodes understand the requests of a consistent cut.
    pub(super) supports_cuts: bool,
    /// How long to wait for elections.
    pub(super) grace: Duration,
    /// How long to wait for open transactions.
    pub(super) transaction_wait: Duration,
    /// `None` unless this is a final backup or a save.
    pub(super) closed: Option<FinalGroups<'a>>,
}

impl Collector<'_> {
    /// Asks until each leader has stored what it can, or until `patience` has passed.
    pub(super) async fn collect(
        &self,
        mut groups: BTreeSet<RaftGroupId>,
        patience: Duration,
    ) -> Reports {
        let core = &self.backups.core;
        let began = core.env.clock.now();
        let mut reports = Reports::new();

        loop {
            let waited = core.env.clock.now().saturating_sub(began);
            let is_in_grace = waited < self.grace;
            let round = Round {
                awaits_transactions: waited < self.transaction_wait,
                ..self.round
            };

            let responses = self.ask(round, &groups, &reports).await;
            let state = core.metadata.state();
            groups.retain(|group| match responses.get(group) {
                response if self.is_awaited(*group) => !response.is_some_and(is_complete),
                _ if waited >= patience => false,
                Some(report) => report.is_in_progress,
                None => is_in_grace && state.replica_set(*group).is_some(),
            });
            reports.extend(responses);

            let now = core.env.clock.now();
            if groups.is_empty() || self.closed.is_some_and(|closed| now >= closed.until) {
                return reports;
            }
            let pause = (waited / 4).clamp(POLL_MIN, POLL_MAX);
            tokio::time::sleep(pause.min(patience / 4)).await;
        }
    }

    pub(super) fn is_closed(&self, group: RaftGroupId) -> bool {
        self.is_awaited(group) && self.closed.is_some_and(|it| it.are_closed)
    }

    fn is_awaited(&self, group: RaftGroupId) -> bool {
        self.closed
            .is_some_and(|closed| closed.groups.contains(&group))
    }

    async fn ask(&self, round: Round, groups: &BTreeSet<RaftGroupId>, known: &Reports) -> Reports {
        if !self.supports_cuts {
            return self.ask_without_cut(groups).await;
        }

        let wanted = |&group: &RaftGroupId| Wanted {
            group,
            previous_file: self.reusable_file(group),
            end: known.get(&group).and_then(|report| report.end),
        };
        let request =
            |part: &[RaftGroupId]| Request::Save(round, part.iter().map(wanted).collect());
        ask_replicas(self.backups, groups, &request).await
    }

    /// Uses the request that nodes below feature level 17 understand.
    async fn ask_without_cut(&self, groups: &BTreeSet<RaftGroupId>) -> Reports {
        let file = |&group: &RaftGroupId| (group, self.reusable_file(group));
        let request = |part: &[RaftGroupId]| Request::Backup(part.iter().map(file).collect());
        let entries = ask_replicas::<Option<GroupBackup>>(self.backups, groups, &request).await;

        let report = |saved: Option<GroupBackup>| Report {
            is_in_progress: saved.is_none(),
            saved,
            ..Report::default()
        };
        entries
            .into_iter()
            .map(|(group, saved)| (group, report(saved)))
            .collect()
    }

    fn reusable_file(&self, group: RaftGroupId) -> Vec<Chunk> {
        match self.previous.group(group) {
            Some(saved) if !self.lost_copies.contains(&group) => saved.file.clone(),
            Some(_) | None => Vec::new(),
        }
    }
}

/// Whether the bucket has the partition up to its end.
fn is_complete(report: &Report) -> bool {
    let both = report.saved.as_ref().zip(report.end);
    both.is_some_and(|(saved, end)| saved.saved_offset >= end)
}

pub(super) async fn ask_replicas<T: DeserializeOwned>(
    backups: &Backups,
    groups: &BTreeSet<RaftGroupId>,
    request: &(dyn Fn(&[RaftGroupId]) -> Request + Sync),
) -> BTreeMap<RaftGroupId, T> {
    let ask = |(node, hosted): (NodeId, Vec<RaftGroupId>)| async move {
        let mut responses = Vec::new();
        for part in hosted.chunks(GROUPS_MAX) {
            let response: Option<Vec<(RaftGroupId, T)>> = backups.call(node, request(part)).await;
            match response {
                Some(response) => responses.extend(response),
                None => break,
            }
        }
        responses
    };

    let responses = join_all(by_running_node(backups, groups).into_iter().map(ask)).await;
    responses.into_iter().flatten().collect()
}

fn by_running_node(
    backups: &Backups,
    groups: &BTreeSet<RaftGroupId>,
) -> BTreeMap<NodeId, Vec<RaftGroupId>> {
    let core = &backups.core;
    let state = core.metadata.state();
    let mut hosted = BTreeMap::<NodeId, Vec<RaftGroupId>>::new();

    for set in groups.iter().filter_map(|group| state.replica_set(*group)) {
        let leaving = set.moving.iter().flat_map(|moving| &moving.leaving);
        for replica in set.replicas.iter().chain(leaving) {
            hosted
                .entry(replica.node_id)
                .or_default()
                .push(set.raft_group);
        }
    }

    hosted.retain(|node, _| *node == core.config.node_id || core.is_alive(*node));
    hosted
}
