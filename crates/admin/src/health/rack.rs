//! Whether each rack may fail, as `floe doctor` and the console show it.

use floe_client::{Admin, NodeFindings, NodeInfo, RackTolerance};
use serde::Serialize;

/// Whether the cluster tolerates the loss of one rack.
#[derive(Clone, Debug, Serialize)]
pub struct RackRow {
    /// The rack's name.
    pub rack: String,
    /// Whether any of its nodes is running.
    pub alive: bool,
    /// Whether the partitions, coordinators and metadata that it hosts have a majority without it.
    pub may_fail: bool,
    /// The verdict and its reasons, without a final period.
    pub what: String,
}

impl RackRow {
    /// Asks one of the nodes whose findings show that they reach the controller. Returns `None` if none can tell.
    pub(super) async fn ask(
        admin: &Admin,
        nodes: &[NodeInfo],
        told: &[NodeFindings],
    ) -> Option<Vec<Self>> {
        if nodes.iter().all(|node| node.rack.is_none()) {
            return Some(Vec::new());
        }

        let informed = told.iter().find(|findings| findings.hears_controller)?;
        let node = nodes.iter().find(|node| node.node == informed.node)?;
        let racks = admin.rack_tolerance(&node.client_addr).await.ok()?;
        Some(racks.into_iter().map(Self::new).collect())
    }

    fn new(tolerance: RackTolerance) -> Self {
        let RackTolerance {
            rack,
            is_running,
            obstacles,
        } = tolerance;
        let may_fail = obstacles.is_empty();
        let reasons = obstacles.join("; ");

        let what = match (is_running, may_fail) {
            (true, true) => format!("rack '{rack}' may fail"),
            (true, false) => format!("rack '{rack}' must not fail: {reasons}"),
            (false, true) => format!("rack '{rack}' is down, which the cluster tolerates"),
            (false, false) => format!("rack '{rack}' is down and needed: {reasons}"),
        };
        Self {
            rack,
            alive: is_running,
            may_fail,
            what,
        }
    }
}
