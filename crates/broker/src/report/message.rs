//! The text of a finding, which `floe doctor` prints.

use floe_model::NodeId;
use floe_rpc::{FindingReport, Severity};

/// The text of a finding.
pub(crate) struct Message {
    /// What is wrong.
    pub(crate) what: String,
    /// The advice to the operator. If the message has a suggested command, the command is printed after this text and a
    /// colon.
    pub(crate) advice: String,
    /// The command that helps or shows more.
    pub(crate) command: Option<String>,
}

impl Message {
    /// A finding that means that something is unavailable or that data is being lost. Scripts rely on its `name`.
    pub(crate) fn error(self, name: &str, node: Option<NodeId>) -> FindingReport {
        self.finding(name, node, Severity::Error)
    }

    /// A finding that means that one more failure could cause an error.
    pub(crate) fn warning(self, name: &str, node: Option<NodeId>) -> FindingReport {
        self.finding(name, node, Severity::Warning)
    }

    /// A finding about one node, or about the cluster if `node` is `None`.
    pub(crate) fn finding(
        self,
        name: &str,
        node: Option<NodeId>,
        severity: Severity,
    ) -> FindingReport {
        FindingReport {
            severity,
            name: name.to_owned(),
            node,
            what: self.what,
            advice: self.advice,
            command: self.command,
        }
    }

    pub(crate) fn new(what: String, advice: impl Into<String>) -> Self {
        Self {
            what,
            advice: advice.into(),
            command: None,
        }
    }

    pub(crate) fn command(self, command: impl Into<String>) -> Self {
        Self {
            command: Some(command.into()),
            ..self
        }
    }
}
