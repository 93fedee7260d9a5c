//! Says whether the removal of records can be undone, before and after it happens. The commands and the console share it.
//!
//! Invariants:
//! - Nothing here fails, because scripts rely on the removal being made.
//! - What could not be asked is unknown, and never counts as saved.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_client::{
    Admin, Error, ErrorKind, PartitionRange, SavedRecords, TopicId, TopicName, UndoOutlook,
};
use futures::StreamExt as _;
use jiff::Timestamp;
use serde::Serialize;

/// The timeout of each question, which delays the removal.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(3);
/// A sentence names this many topics.
const NAMED_MAX: usize = 5;
/// The topics that are saved at the same time share one backup.
const SAVES_AT_ONCE: usize = 64;

/// What removes the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalKind {
    /// The deletion of the topic.
    Deletion,
    /// A trim.
    Trim,
    /// Settings that make the topic delete records sooner.
    Settings,
}

/// Whether a removal can be undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UndoRow {
    /// Whether a backup has or will get all the records, if that is known.
    pub possible: Option<bool>,
    /// The backup is kept at least until this time.
    pub until_ms: Option<i64>,
    /// The same as a sentence, with the command that undoes it.
    pub what: String,
}

/// The cluster's answer about one topic, or about all.
pub struct Undo {
    outlook: Result<UndoOutlook, Error>,
    now_ms: i64,
}

impl UndoRow {
    fn without_backup(possible: Option<bool>, what: String) -> Self {
        Self {
            possible,
            until_ms: None,
            what,
        }
    }

    /// The sentence for a terminal.
    #[must_use]
    pub fn line(&self) -> String {
        match self.possible {
            Some(true) => self.what.clone(),
            Some(false) | None => format!("warning: {}", self.what),
        }
    }
}

impl Undo {
    /// Asks about `topic` and planned `changes` of its settings, or without one, about all topics and the defaults.
    pub async fn ask(
        admin: &Admin,
        topic: Option<&TopicName>,
        changes: &BTreeMap<String, Option<String>>,
        now_ms: i64,
    ) -> Self {
        let admin = admin.clone().timeout(QUESTION_TIMEOUT);
        let outlook = Box::pin(admin.undo_outlook(topic, changes)).await;
        Self { outlook, now_ms }
    }

    /// The topics that backups do not cover. It is empty without a bucket, and `None` if that is unknown.
    #[must_use]
    pub fn uncovered(&self) -> Option<&[TopicName]> {
        Some(&self.outlook.as_ref().ok()?.uncovered)
    }

    /// Names the topics that backups do not cover, if there are any.
    #[must_use]
    pub fn coverage_warning(&self) -> Option<String> {
        let topics = named(self.uncovered()?)?;
        Some(format!(
            "no backup covers {topics}, so a restore would lack those records"
        ))
    }

    /// Names the topics whose backups the planned changes end, if there are any.
    #[must_use]
    pub fn change_warning(&self) -> Option<String> {
        let topics = named(&self.outlook.as_ref().ok()?.uncovered_by_change)?;
        Some(format!(
            "after this change, backups no longer cover {topics}"
        ))
    }

    /// Whether a removal from the topic can be undone, provided that its backup succeeds.
    #[must_use]
    pub fn before(&self, topic: &TopicName, kind: RemovalKind) -> UndoRow {
        let outlook = match &self.outlook {
            Ok(outlook) => outlook,
            Err(error) => {
                let what = format!(
                    "it is unknown whether this can be undone: {}",
                    reason(error)
                );
                return UndoRow::without_backup(None, what);
            }
        };
        if !outlook.has_bucket {
            let what = "this cannot be undone, because the cluster has no bucket for backups";
            return UndoRow::without_backup(Some(false), what.to_owned());
        }
        if outlook.uncovered.contains(topic) {
            let what = format!("this cannot be undone, because no backup covers topic '{topic}'");
            return UndoRow::without_backup(Some(false), what);
        }
        if !outlook.backs_up_first {
            let what = "only the records in a backup can be restored; a backup just before the removal is certain from feature level 19 on";
            return UndoRow::without_backup(None, what.to_owned());
        }

        let until_ms = self.now_ms.saturating_add_unsigned(outlook.delete_delay_ms);
        if outlook.is_bucket_failing {
            let what = "the bucket is failing, so the newest records may be lost for good; floe doctor shows the cause";
            return UndoRow {
                possible: None,
                until_ms: Some(until_ms),
                what: what.to_owned(),
            };
        }

        let until = time_of(until_ms);
        let what = match kind {
            RemovalKind::Deletion => format!(
                "the topic gets a final backup; if that succeeds, this can be undone until {until:.0}:  floe topic restore {topic}"
            ),
            RemovalKind::Trim => format!(
                "the records are backed up first; if that succeeds, they can be copied back until {until:.0}"
            ),
            RemovalKind::Settings => format!(
                "the present records of topic '{topic}' are backed up first; if that succeeds, they can be copied back until {until:.0}"
            ),
        };
        UndoRow {
            possible: Some(true),
            until_ms: Some(until_ms),
            what,
        }
    }
}

impl Undo {
    /// Says for which of the `topics` a stricter default can be undone, with one row for those that share a verdict.
    #[must_use]
    pub fn before_defaults(&self, topics: &[TopicName]) -> Vec<UndoRow> {
        let verdict_of = |topic: &TopicName| self.before(topic, RemovalKind::Settings);
        let (covered, others): (Vec<_>, Vec<_>) = topics
            .iter()
            .cloned()
            .partition(|it| verdict_of(it).possible == Some(true));

        let mut rows = Vec::new();
        if let Some((first, names)) = covered.first().zip(named(&covered)) {
            let mut row = verdict_of(first);
            let until = time_of(row.until_ms.unwrap_or_default());
            row.what = format!(
                "the present records of {names} are backed up first; if that succeeds, they can be copied back until {until:.0}"
            );
            rows.push(row);
        }
        if let Some((first, names)) = others.first().zip(named(&others)) {
            let mut row = verdict_of(first);
            if self.uncovered().is_some_and(|all| all.contains(first)) {
                row.what = format!("this cannot be undone for {names}, which no backup covers");
            }
            rows.push(row);
        }
        rows
    }

    /// Has the records of those `topics` backed up for which that is promised, and returns the rows of those that it failed.
    pub async fn save_all(&self, admin: &Admin, topics: &[TopicName]) -> Vec<UndoRow> {
        let saves = topics.iter().map(|topic| async move {
            self.before(topic, RemovalKind::Settings)
                .save(admin, topic, Vec::new())
                .await
        });

        let saves: Vec<_> = saves.collect();
        let outcomes: Vec<_> = futures::stream::iter(saves)
            .buffered(SAVES_AT_ONCE)
            .collect()
            .await;
        outcomes
            .into_iter()
            .flatten()
            .filter(|row| row.possible != Some(true))
            .collect()
    }
}

impl UndoRow {
    /// Has the records in `ranges` backed up, or all of them if it is empty, and says what can then be undone. The result
    /// is `None` if this row has not promised a backup.
    pub async fn save(
        &self,
        admin: &Admin,
        topic: &TopicName,
        ranges: Vec<PartitionRange>,
    ) -> Option<Self> {
        self.until_ms?;

        Some(match Box::pin(admin.save_records(topic, ranges)).await {
            Ok(saved) => self.after_save(topic, &saved),
            Err(error) => Self::without_backup(
                None,
                format!(
                    "it is unknown whether the records of topic '{topic}' were backed up: {error}"
                ),
            ),
        })
    }

    fn after_save(&self, topic: &TopicName, saved: &SavedRecords) -> Self {
        let mut lacking = Vec::new();
        if saved.unsaved_offsets > 0 {
            lacking.push(format!("up to {} records", saved.unsaved_offsets));
        }
        if saved.unknown_partitions > 0 {
            lacking.push(format!(
                "the newest records of {} partitions without a leader",
                saved.unknown_partitions
            ));
        }

        let command = saved.backup_at_ms.map(|at_ms| {
            format!(
                "floe topic restore {topic} --as NEW_TOPIC --at {}",
                time_of(at_ms)
            )
        });
        let what = match (lacking.join(" and "), command) {
            (none, Some(command)) if none.is_empty() => {
                format!("a backup has the records; to copy them back:  {command}")
            }
            (none, None) if none.is_empty() => format!("topic '{topic}' had no records to back up"),
            (records, Some(command)) => format!(
                "the backup did not complete, so {records} of topic '{topic}' were not saved; to copy the others back:  {command}"
            ),
            (records, None) => format!(
                "the backup did not complete, so {records} of topic '{topic}' were not saved"
            ),
        };

        Self {
            possible: Some(lacking.is_empty()),
            until_ms: self.until_ms,
            what,
        }
    }

    /// Says how the final backup of a deleted topic went, unless it went as this row has promised.
    pub async fn check_final_backup(&self, admin: &Admin, topic_id: TopicId) -> Option<Self> {
        if self.possible == Some(false) {
            return None;
        }

        let admin = admin.clone().timeout(QUESTION_TIMEOUT);
        let deleted = Box::pin(admin.deleted_topics()).await;
        let found = deleted
            .as_ref()
            .map(|all| all.iter().find(|it| it.topic_id == topic_id));

        match found {
            Ok(Some(topic)) if topic.has_final_backup => self.possible.is_none().then(|| Self {
                possible: Some(true),
                until_ms: Some(topic.kept_until_ms),
                what: format!(
                    "the final backup has succeeded, so this can be undone:  floe topic restore {}",
                    topic.name
                ),
            }),
            Ok(Some(topic)) => Some(Self {
                possible: Some(false),
                until_ms: Some(topic.kept_until_ms),
                what: format!(
                    "the final backup has failed, so the newest records are lost; to see what earlier backups have:  floe topic restore {} --dry-run",
                    topic.name
                ),
            }),
            _ if self.possible.is_none() => None,
            Ok(None) | Err(_) => {
                let what = "it is unknown whether the final backup has succeeded; to check that:  floe topic list --deleted";
                Some(Self::without_backup(None, what.to_owned()))
            }
        }
    }
}

fn reason(error: &Error) -> String {
    match error.kind() {
        ErrorKind::Incompatible => "the node runs an older release".to_owned(),
        _ => error.to_string(),
    }
}

fn time_of(at_ms: i64) -> Timestamp {
    Timestamp::from_millisecond(at_ms).unwrap_or_default()
}

/// The first topics and the number of the others, or `None` if there is none.
fn named(topics: &[TopicName]) -> Option<String> {
    let first = Vec::from_iter(
        topics
            .iter()
            .take(NAMED_MAX)
            .map(|name| format!("'{name}'")),
    )
    .join(", ");

    match topics.len() {
        0 => None,
        1 => Some(format!("topic {first}")),
        2..=NAMED_MAX => Some(format!("the topics {first}")),
        count => Some(format!("the topics {first} and {} more", count - NAMED_MAX)),
    }
}
