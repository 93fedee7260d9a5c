//! Makes a restarted replica leave the election to a running voter that has a longer log (ADR 10).
//!
//! A disk can lose the end of its log without a trace, and no peer may remember what it had acknowledged. With a lagging
//! replica, it would then elect a leader that lacks committed entries. The longest log of the voters has all of them.
//!
//! Invariants:
//! - A replica waits only for a voter that is reachable, and for at most [`WAIT_MAX`] if that voter's disk is fast,
//!   because it may be unable to win.
//! - A replica that others may be waiting for gives each of its elections the time that its own disk needs.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_model::{LogId, NodeId, RaftGroupId};
use floe_rpc::{LogCondition, LogEnd, LogReport};

use super::slow_disks::patience_with;
use super::{Liveness, RaftGroupView};
use crate::disk;

/// This covers a peer that is still opening thousands of replicas.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The peers' logs that were longer than a local log after a restart.
#[derive(Debug, Default)]
pub(crate) struct LongerLogs {
    ends: Vec<(NodeId, LogEnd)>,
    /// When the replica first refused a shorter log since it last knew a leader.
    waiting_since: Option<Duration>,
    /// Whether a candidate's log has been shorter than this one since the replica last knew a leader.
    pub(super) is_awaited: bool,
    /// When this replica last started an election since it last knew a leader.
    pub(super) campaigned_at: Option<Duration>,
}

impl LongerLogs {
    pub(super) fn note_leader(&mut self) {
        (self.waiting_since, self.campaigned_at) = (None, None);
        self.is_awaited = false;
    }
}

impl Liveness {
    /// Records where the log of `node` ended when that node checked the local one.
    pub(crate) fn note_peer_log(&mut self, node: NodeId, report: &LogReport) {
        let Some(view) = self.groups.get_mut(&report.end.group) else {
            return;
        };
        let is_longer = |own: LogEnd| report.end.last_log_id > own.last_log_id;
        if view.restarted_with.is_some_and(is_longer)
            && report.condition != LogCondition::Incomplete
        {
            view.longer_logs.ends.retain(|(other, _)| *other != node);
            view.longer_logs.ends.push((node, report.end));
        }
    }

    /// Whether the local replica, whose log ends at `end`, starts an election after it has asked the other voters.
    pub(crate) fn may_start_election(
        &mut self,
        group: RaftGroupId,
        agreeing: &BTreeSet<NodeId>,
        is_log_shorter: bool,
        end: Option<LogId>,
        now: Duration,
    ) -> bool {
        // Another candidate may have been faster, and a higher term would depose it.
        if !self.is_leaderless(group, now) {
            return false;
        }

        // The wait begins even without a majority. Otherwise it would only follow that of a restarted voter.
        let has_waited = self.may_elect(group, end, now);
        self.decide_candidacy(group, agreeing, is_log_shorter, now) && has_waited
    }

    /// Whether the local replica may support a candidate whose log ends at `end`. The candidate may be the replica itself.
    pub(crate) fn may_elect(
        &mut self,
        group: RaftGroupId,
        end: Option<LogId>,
        now: Duration,
    ) -> bool {
        let Some(view) = self.groups.get(&group) else {
            return false;
        };

        let is_better = |(node, log): &&(NodeId, LogEnd)| {
            let mut configs = view.facts.configs.iter();
            log.last_log_id > end
                && configs.any(|voters| voters.contains(&log.replica))
                && self.can_check(*node)
        };
        let patience = |(node, _): &(NodeId, LogEnd)| {
            let latency = self.slow_disks.latencies.get(node).copied();
            // A disk that hangs cannot store a vote.
            let hangs_after = self.config.disk_hangs_after;
            let latency = latency.filter(|latency| !disk::is_hanging(*latency, hangs_after));
            patience_with(latency.unwrap_or_default()).max(self.patience_for(view))
        };

        let better_logs = view.longer_logs.ends.iter().filter(is_better);
        let Some(patience) = better_logs.map(patience).max() else {
            return true;
        };

        let wait_max = WAIT_MAX + patience;
        self.groups.get_mut(&group).is_some_and(|view| {
            now >= *view.longer_logs.waiting_since.get_or_insert(now) + wait_max
        })
    }

    /// Until when an election of a replica that others wait for must not be restarted.
    pub(super) fn campaign_ends_at(&self, view: &RaftGroupView) -> Duration {
        let began_at = view
            .longer_logs
            .campaigned_at
            .filter(|_| view.longer_logs.is_awaited);
        began_at.map_or(Duration::ZERO, |at| at + self.patience_for(view))
    }
}
