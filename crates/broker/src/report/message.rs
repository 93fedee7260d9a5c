//! The text of a finding, which `floe doctor` prints.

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
