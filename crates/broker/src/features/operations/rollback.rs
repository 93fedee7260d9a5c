//! Predicts when `controller/auto_upgrade.rs` raises the feature level, after which no node can be rolled back.
//!
//! Invariant: the predicted time errs on the early side, because an operator relies on a rollback until then.

use std::time::Duration;

use floe_model::{Level, NodeId};
use floe_rpc::{NodeFacts, RollbackEnd, RollbackWindow};

use super::{Operations, upgrade};
use crate::core::Core;
use crate::core::cluster::node_facts;
use crate::error::Error;

/// What is known of one node's part in an upgrade.
#[derive(Clone, Copy, Default)]
struct NodeUpgrade {
    is_reachable: bool,
    supports_higher_level: bool,
    /// Whether its data directory is already marked for a higher level than the cluster's.
    is_marked: bool,
    is_manual: bool,
    running_for: Duration,
    unreachable_for: Duration,
}

impl Operations {
    /// Until when the nodes can be rolled back to their previous release. It needs no controller.
    ///
    /// # Errors
    /// The node belongs to no cluster yet, or is stopping.
    pub(crate) fn rollback_window(&self) -> Result<RollbackWindow, Error> {
        let core = &self.core;
        core.check_serving_metadata()?;

        let state = core.metadata.state();
        let ids = state.nodes().map(|node| node.registration.node_id);
        let nodes: Vec<_> = ids
            .map(|id| NodeUpgrade::of(core, id, state.level()))
            .collect();

        let upgrade_after = core.config.controller.upgrade_after;
        Ok(predict(&nodes, upgrade_after, core.clock.wall_ms()))
    }
}

impl NodeUpgrade {
    fn of(core: &Core, node: NodeId, level: Level) -> Self {
        let now = core.env.clock.now();
        let supported = upgrade::supported_by(core, node);

        let mut facts = NodeFacts::default();
        let mut running_for = Duration::ZERO;
        if node == core.config.node_id {
            facts = node_facts::own(core);
            running_for = Duration::from_millis(facts.running_ms);
        } else if let Some(report) = core.cluster.peer_facts.get(node) {
            running_for = report.since_start(now);
            facts = report.facts;
        }

        Self {
            is_reachable: supported.is_some(),
            supports_higher_level: supported.unwrap_or(facts.level_newest) > level,
            is_marked: facts.level_sealed > level,
            is_manual: facts.is_upgrade_manual,
            running_for,
            unreachable_for: core.cluster.peer_facts.silence(node, now),
        }
    }

    /// For how much of its waiting time the controller has already waited for this node.
    fn waited(&self) -> Duration {
        // An upgraded node that is unreachable may return without having restarted.
        if self.supports_higher_level {
            self.running_for
        } else {
            self.unreachable_for
        }
    }
}

fn predict(nodes: &[NodeUpgrade], upgrade_after: Duration, now_ms: i64) -> RollbackWindow {
    let mut window = RollbackWindow::default();
    window.end = end_of(nodes);

    if window.end == RollbackEnd::Scheduled {
        let waited = nodes.iter().map(NodeUpgrade::waited).min();
        let left = upgrade_after.saturating_sub(waited.unwrap_or_default());
        let left_ms = i64::try_from(left.as_millis()).unwrap_or(i64::MAX);
        window.ends_at_ms = Some(now_ms.saturating_add(left_ms));
    }
    window
}

fn end_of(nodes: &[NodeUpgrade]) -> RollbackEnd {
    let is_pending = nodes.iter().any(|node| node.supports_higher_level);
    if !is_pending || nodes.iter().any(|node| node.is_marked) {
        return RollbackEnd::Passed;
    }
    if nodes.iter().any(|node| node.is_manual) {
        return RollbackEnd::OnRequest;
    }

    let is_old = |node: &NodeUpgrade| node.is_reachable && !node.supports_higher_level;
    if nodes.iter().any(is_old) {
        return RollbackEnd::Unscheduled;
    }
    RollbackEnd::Scheduled
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn upgraded(hours_ago: u64) -> NodeUpgrade {
        NodeUpgrade {
            is_reachable: true,
            supports_higher_level: true,
            running_for: Duration::from_hours(hours_ago),
            ..NodeUpgrade::default()
        }
    }

    /// The window of a node that was upgraded ten hours ago, and of `other`.
    fn beside(other: NodeUpgrade) -> RollbackWindow {
        predict(&[upgraded(10), other], Duration::from_hours(24), 0)
    }

    #[test]
    fn a_rollback_ends_a_day_after_the_last_upgrade_or_the_loss_of_an_old_node() {
        assert_eq!(beside(upgraded(30)).ends_at_ms, Some(14 * HOUR_MS));
        assert_eq!(beside(upgraded(1)).ends_at_ms, Some(23 * HOUR_MS));

        let lost = NodeUpgrade {
            running_for: Duration::from_hours(100),
            unreachable_for: Duration::from_hours(4),
            ..NodeUpgrade::default()
        };
        assert_eq!(beside(lost).ends_at_ms, Some(20 * HOUR_MS));
    }

    #[test]
    fn no_time_is_given_unless_the_level_will_rise_by_itself() {
        let old = NodeUpgrade {
            supports_higher_level: false,
            ..upgraded(30)
        };
        let manual = NodeUpgrade {
            is_manual: true,
            ..upgraded(30)
        };
        let marked = NodeUpgrade {
            is_marked: true,
            ..manual
        };

        for (other, end) in [
            (old, RollbackEnd::Unscheduled),
            (manual, RollbackEnd::OnRequest),
            (marked, RollbackEnd::Passed),
        ] {
            assert_eq!(beside(other).end, end);
            assert_eq!(beside(other).ends_at_ms, None);
        }
        assert_eq!(end_of(&[old, old]), RollbackEnd::Passed);
    }
}
