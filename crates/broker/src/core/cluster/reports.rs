//! The latest results of the node's health checks, and the latest health report of every node.
//!
//! Background tasks write here; findings, metrics, readiness and metadata responses read. Each lock is held for
//! one read or one replacement.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{LeaderEpoch, NodeId, RaftGroupId};
use floe_rpc::{DiskSpeed, HealthReport};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

/// A node's report and when it arrived, by this node's monotonic clock.
pub(crate) struct ReceivedReport {
    pub(crate) report: HealthReport,
    pub(crate) received_at: Duration,
}

/// The latest results of the health checks.
#[derive(Default)]
pub(crate) struct HealthReports {
    /// By reporting node, including this one.
    pub(crate) reports: RwLock<BTreeMap<NodeId, ReceivedReport>>,
    /// Notified when this node's own health report changes, so that the new report is sent to the peers at once.
    pub(crate) own_report_changed: Notify,
    /// The latest measurement of this node's disk.
    pub(crate) disk_speed: Mutex<DiskSpeed>,
    /// Disconnected peers whose host name does not resolve.
    pub(crate) unresolved_peers: Mutex<BTreeMap<NodeId, UnresolvedName>>,
}

/// A peer address whose lookup failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnresolvedName {
    pub(crate) address: String,
    pub(crate) cause: String,
}

impl HealthReports {
    pub(crate) fn store(&self, node: NodeId, report: HealthReport, received_at: Duration) {
        let received = ReceivedReport {
            report,
            received_at,
        };
        self.reports.write().insert(node, received);
    }

    /// Whether `from` has reported that it cannot reach the running node `to`.
    pub(crate) fn cannot_reach(&self, from: NodeId, to: NodeId) -> bool {
        self.has_reported(from, |report| report.unreachable.contains(&to))
    }

    /// Whether `node` has reported that it no longer serves as the leader of `group` in `epoch`.
    pub(crate) fn has_resigned(
        &self,
        node: NodeId,
        group: RaftGroupId,
        epoch: LeaderEpoch,
    ) -> bool {
        self.has_reported(node, |report| report.resigned.contains(&(group, epoch)))
    }

    /// Whether `node` has reported that its replica of `group` can neither vote nor lead.
    pub(crate) fn withholds(&self, node: NodeId, group: RaftGroupId) -> bool {
        self.has_reported(node, |report| report.withheld.contains(&group))
    }

    fn has_reported(&self, node: NodeId, check: impl FnOnce(&HealthReport) -> bool) -> bool {
        let reports = self.reports.read();
        reports.get(&node).is_some_and(|one| check(&one.report))
    }

    /// The latest health report of `node`, or an empty report if that node has not sent one.
    pub(crate) fn report_of(&self, node: NodeId) -> HealthReport {
        let reports = self.reports.read();
        let received = reports.get(&node);
        received.map(|one| one.report.clone()).unwrap_or_default()
    }
}
