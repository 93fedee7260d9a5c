//! Adapts elections and timeouts to slow disks.
//!
//! Votes and commits wait for the disks of a majority. If that majority includes a slow disk, the usual timeouts would
//! depose a working leader, and restart every election before it could finish.
//!
//! Invariants:
//! - A group whose running voters have a majority of fast disks keeps the usual timeouts, except on a node whose
//!   own disk is slow, and either not known to be slower than the others or needed for its longer log.
//! - A replica on a slow disk is the last to start an election, but is never barred, because it may have the longest
//!   log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_journal::WorkTime;
use floe_model::{NodeId, RaftGroupId};

use super::{Liveness, RaftGroupFacts, RaftGroupView, SPREAD};

/// An election takes three consecutive writes, and each of them may wait for another one that is in progress.
const WRITES_AWAITED: u32 = 6;
/// The limit for extending a timeout. Without it, one very slow write would postpone failovers for minutes.
const PATIENCE_MAX: Duration = Duration::from_secs(20);

/// What a node knows about the slow disks in its cluster, including its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlowDisks {
    /// The latency of a journal write, for each node on which it [delays elections](crate::disk::delays_elections).
    pub latencies: BTreeMap<NodeId, Duration>,
    /// The nodes that should not lead, because their disks are much slower than those of other nodes.
    pub avoided: BTreeSet<NodeId>,
    /// The nodes whose appends wait for a checkpoint or for segment writes, which their latencies do not show.
    pub behind: BTreeSet<NodeId>,
}

/// How much longer an election or a commit may take if it needs a disk with this write latency.
pub(super) fn patience_with(latency: Duration) -> Duration {
    latency.saturating_mul(WRITES_AWAITED).min(PATIENCE_MAX)
}

impl Liveness {
    /// Returns whether elections may have become due earlier.
    pub(crate) fn set_slow_disks(&mut self, disks: SlowDisks, now: Duration) -> bool {
        let mut before = self.slow_disks.latencies.keys();
        let has_recovered = before.any(|node| !disks.latencies.contains_key(node));
        self.slow_disks = disks;
        if has_recovered {
            self.advance_elections(now);
        }
        has_recovered
    }

    /// Takes a reading of this node's journal. Returns whether elections may have become due earlier.
    pub(crate) fn sample_writes(&mut self, work: WorkTime, now: Duration) -> bool {
        let was_slow = self.own_writes.latency().is_some();
        self.own_writes.sample(work, now);
        let has_recovered = was_slow && self.write_latency().is_none();
        if has_recovered {
            self.advance_elections(now);
        }
        has_recovered
    }

    /// Reschedules the elections that were postponed for a disk that is no longer slow.
    fn advance_elections(&mut self, now: Duration) {
        for (at, group) in self.queue.due_from(now + self.config.election_retry) {
            let turn = self.groups.get(&group).map(|view| self.turn(group, view));
            let turn = turn.unwrap_or_default() + self.config.election_retry;
            let due = now + self.rng.jitter(turn, SPREAD);
            if let Some(view) = self.groups.get_mut(&group)
                && !view.awaits_leader
            {
                self.queue.schedule(group, view, at.min(due), now);
            }
        }
    }

    /// Gives a leader that has withdrawn its claim the time to be confirmed again, which is much quicker than an
    /// election.
    pub(super) fn await_confirmation(&mut self, group: RaftGroupId, now: Duration) {
        let patience = self.disk_patience(group);
        if let Some(view) = self.groups.get_mut(&group) {
            // Half the patience is three writes (ADR 65).
            view.since = view.since.max(now.saturating_sub(patience / 2));
        }
    }

    pub(crate) fn is_avoided(&self, node: NodeId) -> bool {
        self.slow_disks.avoided.contains(&node)
    }

    /// The latency of this node's journal writes if they are slow, whatever the speed of the other nodes' disks.
    pub(crate) fn write_latency(&self) -> Option<Duration> {
        let reported = self.slow_disks.latencies.get(&self.me).copied();
        reported.max(self.own_writes.latency())
    }

    /// Whether this node's disk is slow, and the other voters of `group` can elect a leader without it.
    pub(crate) fn may_abstain(&self, group: RaftGroupId) -> bool {
        let is_fast = |node| !self.is_avoided(node) && !self.suspects(node);
        self.is_avoided(self.me) && self.facts(group).is_some_and(|it| it.is_majority(is_fast))
    }

    /// How much longer than usual a vote or a commit of `group` may take.
    pub(crate) fn disk_patience(&self, group: RaftGroupId) -> Duration {
        let view = self.groups.get(&group);
        view.map_or(Duration::ZERO, |view| self.patience_for(view))
    }

    /// Derives the patience from the slowest disk of the fastest running majority. Reports arrive late, so that disk
    /// is assumed to be as slow as the local one, unless the local one is known to be much slower and no other
    /// replica may be waiting for its log.
    pub(super) fn patience_for(&self, view: &RaftGroupView) -> Duration {
        let latencies = &self.slow_disks.latencies;
        let assumed = match view.longer_logs.is_awaited {
            true => self.write_latency(),
            false => self
                .own_writes
                .latency()
                .filter(|_| !self.is_avoided(self.me)),
        };
        if latencies.is_empty() && assumed.is_none() {
            return Duration::ZERO;
        }
        let reported = self.majority_latency(&view.facts);
        let latency = reported.map_or(Duration::ZERO, |it| it.max(assumed.unwrap_or_default()));
        patience_with(latency)
    }

    /// Whether the nodes' reports explain why `group` has committed nothing for `waited`. This has no upper limit,
    /// because another leader would wait for the same disks.
    pub(crate) fn is_waiting_for_disks(&self, group: RaftGroupId, waited: Duration) -> bool {
        let disks = &self.slow_disks;
        let is_running = |node| !self.suspects(node);
        let could_have_stored = |node| {
            let latency = disks.latencies.get(&node).copied().unwrap_or_default();
            let is_prompt = latency.saturating_mul(WRITES_AWAITED) <= waited;
            is_running(node) && is_prompt && !disks.behind.contains(&node)
        };

        self.facts(group).is_some_and(|facts| {
            facts.is_majority(is_running) && !facts.is_majority(could_have_stored)
        })
    }

    /// The reported latency of the slowest disk in the fastest running majority, if a majority is running.
    fn majority_latency(&self, facts: &RaftGroupFacts) -> Option<Duration> {
        let latencies = &self.slow_disks.latencies;
        let suffices = |&limit: &Duration| {
            facts.is_majority(|node| {
                !self.suspects(node) && latencies.get(&node).is_none_or(|&own| own <= limit)
            })
        };
        let limits = latencies.values().copied().chain([Duration::ZERO]);
        limits.filter(suffices).min()
    }
}
