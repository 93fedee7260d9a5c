//! Messages that report a node's health problems (findings). Findings are sent as text, so that an older client can
//! display kinds of finding that only a newer node knows.

use floe_model::NodeId;
use serde::{Deserialize, Serialize};

/// All problems that one node has detected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFindings {
    /// The reporting node.
    pub node: NodeId,
    /// Whether the reporting node is in contact with the controller. A node without that contact may be isolated,
    /// so the reports of other nodes are more reliable.
    pub hears_controller: bool,
    /// The findings, most severe first.
    pub findings: Vec<FindingReport>,
}

/// Whether the cluster tolerates the loss of one rack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RackTolerance {
    /// The rack's name.
    pub rack: String,
    /// Whether any of its nodes is running.
    pub is_running: bool,
    /// Why something is or may be unavailable without the rack, as sentences without the final period. If there are none,
    /// it may fail.
    pub obstacles: Vec<String>,
}

/// One problem that a node has detected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindingReport {
    /// The severity.
    pub severity: Severity,
    /// A stable, machine-readable name for this kind of finding.
    pub name: String,
    /// The affected node, or `None` if the finding concerns the whole cluster.
    pub node: Option<NodeId>,
    /// A description of the problem, as one sentence without the final period.
    pub what: String,
    /// The recommended action.
    pub advice: String,
    /// A `floe` command that fixes the problem or shows details, without the server address.
    pub command: Option<String>,
}

/// The severity of a finding. The most severe sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Something is unavailable, or data is being lost.
    Error,
    /// Something needs attention, for example because one more failure would cause an outage.
    Warning,
}
