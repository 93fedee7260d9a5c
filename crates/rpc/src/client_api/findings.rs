//! What a node finds wrong, in its own words: it may be of a newer build than the client.

use floe_model::NodeId;
use serde::{Deserialize, Serialize};

/// All that one node finds wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFindings {
    /// The node that looked.
    pub node: NodeId,
    /// Whether it hears the controller. One that does not may be the only one that is away: others
    /// know better how the cluster is.
    pub hears_controller: bool,
    /// Worst first.
    pub findings: Vec<FindingReport>,
}

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindingReport {
    /// How bad it is.
    pub severity: Severity,
    /// What kind it is, as a name for programs that never changes.
    pub name: String,
    /// The node that has it; `None` where it is the cluster's.
    pub node: Option<NodeId>,
    /// What is wrong, in a sentence without its full stop.
    pub what: String,
    /// What helps, as words.
    pub advice: String,
    /// The command of `floe` that helps or shows more, without the address of a server.
    pub command: Option<String>,
}

/// How bad a finding is. The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Something does not work, or is being lost.
    Error,
    /// The next failure would do that.
    Warning,
}
