//! Shows backups with their age and what they lack, for `floe remote` and `floe restore`.

use floe_admin::cluster::TopicBackupRow;
use floe_client::{BackupState, BackupSummary};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use crate::arguments::OutputForm;
use crate::ui::output::Stdout;

/// A table names this many topics of each backup. The JSON document has all.
const TOPICS_SHOWN_MAX: usize = 3;

/// One backup.
#[derive(Serialize)]
pub(super) struct BackupRow {
    /// The value that selects it in `--at`.
    time: String,
    at_ms: i64,
    state: &'static str,
    offsets_at_ms: Option<i64>,
    /// `None` if the backup cannot be read.
    lacking: Option<Vec<TopicBackupRow>>,
}

impl From<BackupSummary> for BackupRow {
    fn from(backup: BackupSummary) -> Self {
        let state = match backup.state {
            BackupState::Current => "current",
            BackupState::Lagging => "lagging",
            BackupState::Unverified => "unverified",
            BackupState::Incomplete => "incomplete",
            _ => "unreadable",
        };
        let lacking = backup
            .lacking
            .into_iter()
            .map(TopicBackupRow::from)
            .collect();

        Self {
            time: exact_time(backup.at_ms),
            at_ms: backup.at_ms,
            state,
            offsets_at_ms: backup.offsets_at_ms,
            lacking: (backup.state != BackupState::Unreadable).then_some(lacking),
        }
    }
}

/// A time with its milliseconds, because `--at` would select an earlier backup without them.
pub(super) fn exact_time(at_ms: i64) -> String {
    Timestamp::from_millisecond(at_ms)
        .unwrap_or_default()
        .to_string()
}

pub(super) fn age(at_ms: Option<i64>) -> String {
    let now_ms = Timestamp::now().as_millisecond();
    let age =
        at_ms.map(|at_ms| SignedDuration::from_secs(now_ms.saturating_sub(at_ms).max(0) / 1000));

    or_unknown(age.map(|age| format!("{age:#}")))
}

pub(super) fn or_unknown(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "unknown".to_owned(), |value| value.to_string())
}

/// What an operator must know before relying on a backup, unless it is current.
pub(super) fn caveat(backup: &BackupSummary) -> Option<String> {
    Some(match backup.state {
        BackupState::Current => return None,
        BackupState::Lagging => format!(
            "some data could not be stored in time, so the backup keeps committed offsets and trims that are {} old; a restore repeats the work since then, and requires --accept-loss if that input was deleted",
            age(backup.offsets_at_ms)
        ),
        BackupState::Unverified => "the backup's committed offsets were saved below feature level 17, and may be ahead of its records; after a restore, groups and queues may skip work".to_owned(),
        BackupState::Incomplete => "the backup is incomplete, so restoring it requires --accept-loss".to_owned(),
        _ => "the backup cannot be read".to_owned(),
    })
}

fn lacks(topics: &[TopicBackupRow]) -> String {
    if topics.is_empty() {
        return "none".to_owned();
    }

    // A topic without any backup is in every row, so it must not hide the others.
    let mut topics: Vec<_> = topics.iter().collect();
    topics.sort_by_key(|row| row.backup == "none");

    let shown = topics.iter().take(TOPICS_SHOWN_MAX);
    let mut parts: Vec<_> = shown
        .map(|row| format!("{}: {}", row.topic, or_unknown(row.lost_offsets)))
        .collect();
    if topics.len() > TOPICS_SHOWN_MAX {
        parts.push(format!("and {} more", topics.len() - TOPICS_SHOWN_MAX));
    }
    parts.join(", ")
}

/// Only a restore reads a backup's objects, so no other command may suggest that they are intact.
pub(super) fn say_objects_are_unchecked() {
    say(
        "it is unknown whether the objects in the bucket are still readable; to check them:  floe restore --cluster ID --dry-run",
    );
}

pub(super) fn show_backups(
    backups: Vec<BackupSummary>,
    form: OutputForm,
) -> Result<(), CommandError> {
    let rows: Vec<_> = backups.into_iter().map(BackupRow::from).collect();

    let header = ["TIME", "AGE", "STATE", "AGE OF COMMITS", "LOST OFFSETS"];
    let cells = |row: &BackupRow| {
        vec![
            row.time.clone(),
            age(Some(row.at_ms)),
            row.state.to_owned(),
            age(row.offsets_at_ms),
            or_unknown(row.lacking.as_deref().map(lacks)),
        ]
    };
    Stdout::new().rows(form, &rows, &header, cells)?;

    if !rows.is_empty() {
        say_objects_are_unchecked();
    }
    Ok(())
}
