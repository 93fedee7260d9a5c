//! Makes a restarted replica leave the election to a running voter that has a longer log (ADR 10).
//!
//! A disk can lose the end of its log without a trace, and no peer may remember what it had acknowledged. With a lagging
//! replica, it would then elect a leader that lacks committed entries. The longest log of the voters has all of them.
//!
//! Invariant: a replica waits only for a voter that is reachable, and for at most [`WAIT_MAX`] on fast disks, because
//! that voter may be unable to win.

use std::time::Duration;

use floe_model::{LogId, NodeId, RaftGroupId};
use floe_rpc::{LogCondition, LogEnd, LogReport};

use super::Liveness;

/// This covers a peer that is still opening thousands of replicas.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The peers' logs that were longer than a local log after a restart.
#[derive(Debug, Default)]
pub(crate) struct LongerLogs {
    ends: Vec<(NodeId, LogEnd)>,
    /// When the replica first refused a shorter log since it last knew a leader.
    waiting_since: Option<Duration>,
}

impl LongerLogs {
    pub(super) fn note_leader(&mut self) {
        self.waiting_since = None;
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
        let is_better = |(node, log): &(NodeId, LogEnd)| {
            let mut configs = view.facts.configs.iter();
            log.last_log_id > end
                && configs.any(|voters| voters.contains(&log.replica))
                && self.can_check(*node)
        };
        if !view.longer_logs.ends.iter().any(is_better) {
            return true;
        }
        let wait_max = WAIT_MAX + self.patience_for(&view.facts);
        self.groups.get_mut(&group).is_some_and(|view| {
            now >= *view.longer_logs.waiting_since.get_or_insert(now) + wait_max
        })
    }
}
