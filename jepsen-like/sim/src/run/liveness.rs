//! The liveness phase: only a majority of the nodes is healed, and the cluster must make progress.
//!
//! Healing every fault hides a cluster that waits for a failed node to return. Here the minority keeps its
//! faults, and in most seeds a node of the majority first has to catch up on a backlog.
//!
//! Invariant: the time limit of a requirement runs only while the healed nodes hold the quorums that it needs.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_broker::Broker;
use floe_jepsen::Action;
use turmoil::Sim;

use super::{Stage, UNTIL_HEALED};
use crate::cluster::Server;
use crate::oracle::required_progress;
use crate::plan::{Backlog, Fault, LivenessPlan, Victim};
use crate::signals::{Phase, Progress};

/// The time in which required progress must be made.
const PROGRESS_LIMIT: Duration = Duration::from_secs(20);
/// The time that writing the backlog may take. The remaining nodes may have no quorum for it.
const BACKLOG_LIMIT: Duration = Duration::from_secs(8);
/// The time in which healed nodes are running again.
const RESTART_LIMIT: Duration = Duration::from_secs(2);
/// Raft groups that are created this soon after the phase began must elect a leader too.
const NEW_GROUPS_PERIOD: Duration = Duration::from_secs(2);
/// The time between two checks of progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Stage {
    /// Heals the majority and reports all progress that is required and not made.
    pub(super) fn check_liveness(
        &mut self,
        sim: &mut Sim<'_>,
        plan: &LivenessPlan,
    ) -> turmoil::Result {
        if let Some(backlog) = plan.backlog {
            self.build_backlog(sim, backlog)?;
        }
        self.nemesis.heal_all_but(sim, plan.minority);
        if !self.nemesis.inflict(sim, plan.lasting, UNTIL_HEALED) {
            // The node is down at the moment, and its supervisor may be about to restart it.
            let victim = Victim::Node(plan.minority);
            self.nemesis
                .inflict(sim, Fault::Isolate { victim }, UNTIL_HEALED);
        }
        self.signals.enter(Phase::Degraded);
        let book = self.book.at(sim.elapsed());
        let phase = Action::Phase("heal-majority".to_owned());
        book.note(book.new_process(), phase);
        self.until(sim, Duration::from_millis(plan.delay_ms), |_, _| false)?;

        self.signals.enter(Phase::Liveness);
        let stalled = self.await_progress(sim, plan.minority)?;
        if !stalled.is_empty() {
            self.log_replicas();
            let stalled: Vec<String> = stalled.iter().map(Progress::to_string).collect();
            self.book.at(sim.elapsed()).trouble(format!(
                "no progress for {} s although all nodes but node-{} are healed: {}",
                PROGRESS_LIMIT.as_secs(),
                plan.minority,
                stalled.join(", "),
            ));
        }
        Ok(())
    }

    /// Heals everything, takes one node away, and lets the others accept the backlog.
    fn build_backlog(&mut self, sim: &mut Sim<'_>, backlog: Backlog) -> turmoil::Result {
        self.nemesis.heal(sim);
        let all_run = |stage: &Self, _| stage.servers.iter().all(Server::works);
        if !self.until(sim, RESTART_LIMIT, all_run)? {
            // A node with a rotten disk stays down, so the outage would leave no quorum.
            return Ok(());
        }
        self.nemesis.inflict(sim, backlog.outage, UNTIL_HEALED);
        self.signals.enter(Phase::Backlog);
        self.until(sim, BACKLOG_LIMIT, |stage, _| {
            stage.signals.backlog_bytes() >= backlog.bytes
        })?;
        tracing::info!(bytes = self.signals.backlog_bytes(), "backlog written");
        Ok(())
    }

    /// Runs until all required progress is made or some is overdue. Returns what is missing then.
    fn await_progress(
        &mut self,
        sim: &mut Sim<'_>,
        minority: u32,
    ) -> Result<Vec<Progress>, Box<dyn std::error::Error>> {
        let mut missing_since: BTreeMap<Progress, Duration> = BTreeMap::new();
        let begun = sim.elapsed();
        loop {
            self.until(sim, CHECK_INTERVAL, |_, _| false)?;
            let now = sim.elapsed();
            let required = required_progress(&self.servers, minority);
            let count = required.len() as u64;
            // Clients keep creating topics, so there is nearly always a new Raft group without a leader.
            let is_watched = |progress: &Progress| {
                !matches!(progress, Progress::Leader(_))
                    || now - begun < NEW_GROUPS_PERIOD
                    || missing_since.contains_key(progress)
            };
            let missing = required.into_iter().filter(is_watched);
            let missing = missing.filter(|progress| !self.is_made(*progress));
            let since = |progress| (progress, *missing_since.get(&progress).unwrap_or(&now));
            missing_since = missing.map(since).collect();
            tracing::debug!(?now, missing = ?missing_since.keys(), "progress");
            let oldest = missing_since.values().min();
            // A node that has just restarted may be about to complete a quorum.
            let is_complete = oldest.is_none() && now - begun >= NEW_GROUPS_PERIOD;
            if is_complete || oldest.is_some_and(|since| now - *since >= PROGRESS_LIMIT) {
                let (book, what) = (self.book.at(now), "required-progress".to_owned());
                book.note(book.new_process(), Action::Seen { what, count });
                // Only a replaced disk can cost the metadata its quorum.
                if count == 0 && self.servers.iter().all(|server| server.wipes() == 0) {
                    let why = "the liveness phase required no progress";
                    self.book.doubt(why.to_owned());
                }
                return Ok(missing_since.into_keys().collect());
            }
        }
    }

    /// Logs the state of every replica, which is where the diagnosis of a stall begins.
    pub(super) fn log_replicas(&self) {
        for server in &self.servers {
            for replica in server.broker().iter().flat_map(Broker::replicas) {
                let (node, group) = (server.node(), replica.id());
                let (role, log) = (replica.role(), replica.log().progress());
                let voters = replica.voter_sets().into_iter();
                let voters: Vec<Vec<u32>> = voters
                    .map(|set| set.iter().map(|voter| voter.node_id.0).collect())
                    .collect();
                tracing::info!(node, %group, ?role, ?voters, ?log, "replica during the stall");
            }
        }
    }

    fn is_made(&self, progress: Progress) -> bool {
        match progress {
            Progress::Leader(group) => self.servers.iter().any(|server| {
                let replica = server.replica(group).filter(|_| server.works());
                replica.is_some_and(|replica| replica.role().serving_epoch().is_some())
            }),
            // The first success may be that of a request from before the phase.
            _ => self.signals.progress_count(progress) >= 2,
        }
    }
}
