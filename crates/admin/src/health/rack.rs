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
    /// Whether the verdict is known. It is not if only a node without a rack keeps `may_fail` false.
    pub known: bool,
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

        // An older node does not notice the mixture, and some callers pass only the running nodes.
        let is_noticed = informed.findings.iter().any(|it| it.name == "rack_missing");
        let is_mixed = is_noticed || nodes.iter().any(|node| node.rack.is_none());

        // A node that notices it adds one obstacle. Any other one holds wherever the nodes without a rack are.
        let judge = |rack: RackTolerance| {
            if is_mixed && rack.obstacles.len() <= usize::from(is_noticed) {
                Self::unknown(rack)
            } else {
                Self::new(rack)
            }
        };
        Some(racks.into_iter().map(judge).collect())
    }

    /// The verdict while some node has no rack, and so could be in this one.
    fn unknown(tolerance: RackTolerance) -> Self {
        let mut reasons = tolerance.obstacles.join("; ");
        if reasons.is_empty() {
            reasons.push_str("some nodes have no rack");
        }

        let rack = tolerance.rack;
        let what = if tolerance.is_running {
            format!("the effect of losing rack '{rack}' is unknown: {reasons}")
        } else {
            format!("rack '{rack}' is down, and the effect is unknown: {reasons}")
        };
        Self {
            rack,
            alive: tolerance.is_running,
            may_fail: false,
            known: false,
            what,
        }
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
            known: true,
            what,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_nodes_permission_to_fail_is_not_passed_on_while_a_node_has_no_rack() {
        let row = RackRow::unknown(RackTolerance {
            rack: "a".to_owned(),
            is_running: true,
            obstacles: Vec::new(),
        });

        assert!(!row.may_fail && !row.known);
        assert_eq!(
            row.what,
            "the effect of losing rack 'a' is unknown: some nodes have no rack"
        );
    }
}
