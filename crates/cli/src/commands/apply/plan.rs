//! The difference between a file and a cluster, with the requests that remove it.
//!
//! Invariant: a step's work is a future that only [`Plan::carry_out`] polls, so a dry run shows exactly what would be done.

use std::fmt;

use floe_client::Error;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use serde::Serialize;

use super::entry::Origin;
use super::export::with_unit;
use crate::commands::topic::counted;
use crate::connect::connection::Connection;

/// How many resources are read or validated concurrently.
pub(super) const REQUESTS_AT_ONCE: usize = 16;
/// Other teams' ACLs must not bury the difference.
const KEPT_SHOWN_MAX: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    Create,
    Alter,
    Remove,
}

/// The change of one resource.
#[derive(Serialize)]
pub(super) struct Change {
    action: Action,
    kind: &'static str,
    name: String,
    pub(super) fields: Vec<Field>,
    /// Which records the change can lose.
    pub(super) loses: Option<String>,
    applied: bool,
}

/// The change of one value. `None` stands for a value that is not set.
#[derive(Serialize)]
pub(super) struct Field {
    pub(super) name: String,
    from: Option<String>,
    pub(super) to: Option<String>,
}

impl Change {
    pub(super) fn new(action: Action, kind: &'static str, name: impl Into<String>) -> Self {
        Self {
            action,
            kind,
            name: name.into(),
            fields: Vec::new(),
            loses: None,
            applied: false,
        }
    }

    pub(super) fn add_loss(&mut self, records: &str) {
        self.loses = match &self.loses {
            Some(others) => Some(format!("{others}; {records}")),
            None => Some(records.to_owned()),
        };
    }

    /// Adds a field if the values differ, and returns whether they do.
    pub(super) fn compare<T: PartialEq + fmt::Display>(
        &mut self,
        name: &str,
        from: Option<T>,
        to: Option<T>,
    ) -> bool {
        let differs = from != to;
        if differs {
            self.fields.push(Field {
                name: name.to_owned(),
                from: from.map(|value| value.to_string()),
                to: to.map(|value| value.to_string()),
            });
        }
        differs
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self.action {
            Action::Create => '+',
            Action::Alter => '~',
            Action::Remove => '-',
        };
        let resource = self.name.replace(char::is_control, " ");
        write!(f, "{sign} {} {resource}", self.kind)?;

        for Field { name, from, to } in &self.fields {
            let shown = |value: &Option<String>| match value.as_deref() {
                None => "(not set)".to_owned(),
                Some("") => "(empty)".to_owned(),
                Some(value) => with_unit(name, value),
            };
            match self.action {
                Action::Create => write!(f, "\n    {name}: {}", shown(to))?,
                Action::Alter | Action::Remove => {
                    write!(f, "\n    {name}: {} -> {}", shown(from), shown(to))?
                }
            }
        }
        Ok(())
    }
}

/// Changes that are made together.
pub(super) struct Step<'a> {
    origin: Option<&'a Origin>,
    changes: Vec<Change>,
    work: LocalBoxFuture<'a, Result<(), CommandError>>,
}

impl<'a> Step<'a> {
    pub(super) fn new(
        origin: Option<&'a Origin>,
        changes: Vec<Change>,
        work: impl Future<Output = Result<(), CommandError>> + 'a,
    ) -> Self {
        debug_assert!(!changes.is_empty());
        Self {
            origin,
            changes,
            work: work.boxed_local(),
        }
    }
}

pub(super) struct Plan<'a> {
    pub(super) connection: &'a Connection,
    pub(super) steps: Vec<Step<'a>>,
    /// The differences that remain, as sentences.
    pub(super) kept: Vec<String>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(connection: &'a Connection) -> Self {
        Self {
            connection,
            steps: Vec::new(),
            kept: Vec::new(),
        }
    }

    pub(super) fn changes(&self) -> impl Iterator<Item = &Change> {
        self.steps.iter().flat_map(|step| &step.changes)
    }

    pub(super) fn changes_topic(&self, name: &str) -> bool {
        self.changes()
            .any(|change| change.kind == "topic" && change.name == name)
    }

    pub(super) fn is_destructive(&self) -> bool {
        self.changes()
            .any(|change| change.action == Action::Remove || change.loses.is_some())
    }

    /// A sentence for each change that can lose records.
    pub(super) fn losses(&self) -> Vec<String> {
        let mut losses = Vec::new();
        for step in &self.steps {
            for change in &step.changes {
                if let Some(origin) = step.origin
                    && let Some(records) = &change.loses
                {
                    losses.push(format!(
                        "{}: {} '{}' can lose {records}",
                        origin.place(""),
                        change.kind,
                        change.name
                    ));
                }
            }
        }
        losses
    }

    pub(super) fn warn_of_kept(&self) {
        for sentence in self.kept.iter().take(KEPT_SHOWN_MAX) {
            say(format_args!(
                "warning: {}",
                sentence.replace(char::is_control, " ")
            ));
        }

        if self.kept.len() > KEPT_SHOWN_MAX {
            say(format_args!(
                "warning: {} differences remain in all; -o json lists them",
                self.kept.len()
            ));
        }
    }

    /// Makes the changes in order, and stops at the first failure. It is called at most once.
    pub(super) async fn carry_out(&mut self) -> Result<(), CommandError> {
        let total = counted(self.changes().count(), "change");
        let mut made = 0;

        for step in &mut self.steps {
            if let Err(mut error) = step.work.as_mut().await {
                if let Some(origin) = step.origin {
                    error = origin.blame(error);
                }
                let progress = format!("made {made} of {total}; apply the file again to continue");
                return Err(error.unknown_if(made > 0).also(&progress));
            }

            for change in &mut step.changes {
                change.applied = true;
                made += 1;
            }
        }

        say(format_args!("made {total}"));
        Ok(())
    }
}

/// The outcome of a step whose request has returned `result`.
pub(super) fn outcome<T>(
    connection: &Connection,
    result: Result<T, Error>,
) -> Result<(), CommandError> {
    result.map(drop).map_err(|error| {
        connection
            .explain(&error)
            .unknown_if(error.is_outcome_unknown())
    })
}
