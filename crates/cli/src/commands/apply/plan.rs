//! The difference between a file and a cluster, with the requests that remove it.
//!
//! Invariant: a step's work is a future that only [`Plan::carry_out`] polls, so a dry run shows exactly what would be done.

use std::collections::BTreeMap;
use std::fmt;

use floe_admin::queues::{DroppedJobs, Removal};
use floe_admin::topics::UndoRow;
use floe_client::{AccessFault, Error};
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
/// The remaining differences must not bury the changes. Those of the files' own resources get about a screen.
const OWN_KEPT_SHOWN_MAX: usize = 50;
const OTHER_KEPT_SHOWN_MAX: usize = 10;
/// A rewritten schema must not bury the other changes either.
const SCHEMA_LINES_SHOWN_MAX: usize = 100;

/// How closely a remaining difference concerns the files, most closely first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Relevance {
    /// An entry differs from its resource.
    Entry,
    /// An ACL or a quota of one of the files' resources, or within the prefix.
    OwnResource,
    /// A wildcard, prefixed or cluster ACL that also applies to those.
    Wider,
    /// Another ACL of a user whom the files name.
    SameUser,
    Unrelated,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ConsequenceKind {
    AccessRemains,
    LocksOut,
    DeliversRecords,
    DropsJobs,
    EndsBackups,
    GrantsAccess,
}

/// An effect of a change that its fields do not show.
#[derive(Serialize)]
pub(super) struct Consequence {
    pub(super) kind: ConsequenceKind,
    pub(super) message: String,
    /// The number of records concerned, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) records: Option<u64>,
}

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
    pub(super) action: Action,
    pub(super) kind: &'static str,
    pub(super) name: String,
    pub(super) fields: Vec<Field>,
    /// Which records the change can lose.
    pub(super) loses: Option<String>,
    /// Which of a topic's present records the change can lose.
    #[serde(skip)]
    pub(super) removal: Option<Removal>,
    /// Whether a stricter retention or compaction can be undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) undo: Option<UndoRow>,
    pub(super) consequences: Vec<Consequence>,
    /// The lines in which a schema differs from the previous version.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) schema_diff: Vec<String>,
    /// Why the change could not be validated.
    pub(super) unchecked: Option<String>,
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
            removal: None,
            undo: None,
            consequences: Vec::new(),
            schema_diff: Vec::new(),
            unchecked: None,
            applied: false,
        }
    }

    pub(super) fn add_loss(&mut self, records: &str) {
        self.loses = match &self.loses {
            Some(others) => Some(format!("{others}; {records}")),
            None => Some(records.to_owned()),
        };
    }

    pub(super) fn add_consequence(&mut self, kind: ConsequenceKind, message: String) {
        self.consequences.push(Consequence {
            kind,
            message,
            records: None,
        });
    }

    pub(super) fn add_dropped_jobs(&mut self, dropped: &DroppedJobs) {
        self.consequences.push(Consequence {
            kind: ConsequenceKind::DropsJobs,
            message: dropped.describe("will"),
            records: dropped.jobs,
        });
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
        write!(f, "{sign} {} {}", self.kind, printable(&self.name))?;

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

        for line in self.schema_diff.iter().take(SCHEMA_LINES_SHOWN_MAX) {
            write!(f, "\n      {}", printable(line))?;
        }
        if self.schema_diff.len() > SCHEMA_LINES_SHOWN_MAX {
            let count = self.schema_diff.len();
            write!(f, "\n      -o json lists all {count} lines")?;
        }

        for consequence in &self.consequences {
            write!(f, "\n    ! {}", printable(&consequence.message))?;
        }
        if let Some(reason) = &self.unchecked {
            write!(f, "\n    ? unchecked: {}", printable(reason))?;
        }
        Ok(())
    }
}

fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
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
    pub(super) is_dry_run: bool,
    pub(super) steps: Vec<Step<'a>>,
    /// The differences that remain, as sentences.
    kept: BTreeMap<Relevance, Vec<String>>,
    /// The problems that do not keep the files from being applied.
    pub(super) warnings: Vec<String>,
    /// The jobs that queues lose through all changes.
    pub(super) dropped_jobs: Vec<DroppedJobs>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(connection: &'a Connection, is_dry_run: bool) -> Self {
        Self {
            connection,
            is_dry_run,
            steps: Vec::new(),
            kept: BTreeMap::new(),
            warnings: Vec::new(),
            dropped_jobs: Vec::new(),
        }
    }

    /// Whether the planning continues although a validation has failed. A dry run needs only read permissions.
    pub(super) fn may_skip_validation(&self, error: &Error) -> bool {
        self.is_dry_run && is_denial(error)
    }

    pub(super) fn keep(&mut self, relevance: Relevance, sentence: String) {
        self.kept.entry(relevance).or_default().push(sentence);
    }

    pub(super) fn kept(&self) -> impl Iterator<Item = &String> {
        self.kept.values().flatten()
    }

    pub(super) fn changes(&self) -> impl Iterator<Item = &Change> {
        self.steps.iter().flat_map(|step| &step.changes)
    }

    pub(super) fn changes_mut(&mut self) -> impl Iterator<Item = &mut Change> {
        self.steps.iter_mut().flat_map(|step| &mut step.changes)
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
        let mut is_shortened = false;
        for (&relevance, sentences) in &self.kept {
            let shown_max = if relevance <= Relevance::OwnResource {
                OWN_KEPT_SHOWN_MAX
            } else {
                OTHER_KEPT_SHOWN_MAX
            };
            for sentence in sentences.iter().take(shown_max) {
                say(format_args!("warning: {}", printable(sentence)));
            }
            is_shortened |= sentences.len() > shown_max;
        }

        if is_shortened {
            say(format_args!(
                "warning: {} differences remain in all; -o json lists them",
                self.kept().count()
            ));
        }
    }

    pub(super) fn warn_of_problems(&self) {
        for warning in &self.warnings {
            say(format_args!("warning: {}", printable(warning)));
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

pub(super) fn is_denial(error: &Error) -> bool {
    error.access() == Some(AccessFault::Denied)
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
