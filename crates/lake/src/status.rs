//! Describes the tables of a destination, from their metadata and their topics. It needs no running exporter.
//!
//! Invariant: a table that cannot be examined is listed with the reason, and never counts as current.

use floe_model::TopicName;
use futures::future::BoxFuture;
use serde::Serialize;

use crate::export::continuity;
use crate::source::place_of;
use crate::table::catalog::Table;
use crate::table::manifest::Manifest;
use crate::table::position::Position;
use crate::{Destination, LakeError, SkippedRange, Source, TopicState};

/// Whether a table has its topic's records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TableState {
    /// It has reached the end of every partition.
    Current,
    /// It can continue, and has records left to copy.
    Behind,
    /// It needs an operator.
    Stopped,
    /// Its topic does not exist.
    NoTopic,
    /// The table or its topic cannot be read.
    #[default]
    Unknown,
}

/// One table. What could not be found out is absent.
#[derive(Debug, Default, Serialize)]
pub struct TableStatus {
    /// The table's name.
    pub table: String,
    /// Its topic.
    pub topic: Option<String>,
    /// Its state.
    pub state: TableState,
    /// Why it has stopped, or why its state is unknown.
    pub reason: Option<String>,
    /// The rows of its data files.
    pub rows: Option<i64>,
    /// The offsets that are left to copy.
    pub lag_offsets: Option<u64>,
    /// The age of the oldest record with which a partition continues.
    pub behind_ms: Option<u64>,
    /// The rows that were ever written with an error.
    pub undecoded_rows: Option<u64>,
    /// The offsets that retention has ever removed before they were copied.
    pub skipped_offsets: Option<u64>,
    /// The latest ranges of those.
    pub skipped_ranges: Vec<SkippedRange>,
    /// The `floe_generation` of new rows.
    pub generation: Option<i32>,
    /// The manifests of the current snapshot.
    pub manifests: Option<usize>,
}

impl Destination {
    /// Describes each table that Floe has created.
    ///
    /// # Errors
    /// The tables cannot be listed.
    pub fn status<'a>(
        &'a self,
        source: &'a dyn Source,
    ) -> BoxFuture<'a, Result<Vec<TableStatus>, LakeError>> {
        Box::pin(async move {
            let mut names = self.list().await?;
            names.sort();

            let mut statuses = Vec::new();
            for name in names {
                let Some(loaded) = self.load_own(&name).await.transpose() else {
                    continue;
                };

                let mut status = TableStatus {
                    table: name,
                    ..TableStatus::default()
                };
                let examined = match loaded {
                    Ok(table) => self.examine(source, &table, &mut status).await,
                    Err(error) => Err(error),
                };
                if let Err(error) = examined {
                    status.note(error);
                }
                statuses.push(status);
            }
            Ok(statuses)
        })
    }

    async fn examine(
        &self,
        source: &dyn Source,
        table: &Table,
        status: &mut TableStatus,
    ) -> Result<(), LakeError> {
        let stored = &table.position;
        status.topic = Some(stored.topic.clone());
        status.undecoded_rows = Some(stored.undecoded_rows);
        status.skipped_offsets = Some(stored.skipped_offsets);
        status.skipped_ranges.clone_from(&stored.skipped_ranges);
        status.generation = Some(stored.generation);

        let manifests = self.current_manifests(table).await?;
        status.rows = Some(manifests.iter().map(Manifest::row_count).sum());
        status.manifests = Some(manifests.len());

        let topic = table.topic()?;
        let Some(state) = source.describe(&topic).await? else {
            status.state = TableState::NoTopic;
            return Ok(());
        };
        let position = continuity::verify(source, &topic, table, &state).await?;
        let oldest_ms = oldest_uncopied_ms(source, &topic, &position, &state).await?;

        let now_ms = self.env.clock.wall_ms();
        let age_ms = now_ms.saturating_sub(oldest_ms.unwrap_or(now_ms));
        let lag_offsets = position.lag(&state);
        status.behind_ms = Some(age_ms.max(0).unsigned_abs());
        status.lag_offsets = Some(lag_offsets);
        status.state = match lag_offsets {
            0 => TableState::Current,
            _ => TableState::Behind,
        };
        Ok(())
    }
}

impl TableStatus {
    fn note(&mut self, error: LakeError) {
        if let LakeError::Stopped { why, .. } = error {
            self.state = TableState::Stopped;
            self.reason = Some(why);
        } else {
            self.reason = Some(error.to_string());
        }
    }
}

async fn oldest_uncopied_ms(
    source: &dyn Source,
    topic: &TopicName,
    position: &Position,
    state: &TopicState,
) -> Result<Option<i64>, LakeError> {
    let mut timestamps_ms = Vec::new();

    for (index, now) in state.partitions.iter().enumerate() {
        let offset = position.partitions[index].next_offset.max(now.start_offset);
        if offset >= now.end_offset {
            continue;
        }

        let chunk = source.read(&place_of(topic, index), offset, 1).await?;
        let first = chunk.as_ref().and_then(|it| it.messages.first());
        timestamps_ms.extend(first.map(|it| it.timestamp_ms).filter(|it| *it >= 0));
    }
    Ok(timestamps_ms.into_iter().min())
}
