//! Moves the position of a table that has stopped, and starts its next generation.
//!
//! Invariants:
//! - A partition that can continue keeps its position, unless all are to move, so that none of its records is repeated.
//! - The rows of a table stay. Within one generation, each offset of a partition has at most one row.

use floe_model::TopicName;
use futures::future::BoxFuture;
use serde::Serialize;

use crate::export::continuity::{self, Continuation};
use crate::{Destination, LakeError, Source};

/// How often the position is computed again because an exporter has committed in between.
const ATTEMPTS: u32 = 5;

/// Where a table is to continue.
#[derive(Debug)]
pub struct Resumption {
    /// The table.
    pub table: String,
    /// The offset of each partition, which is limited to those that the partition has.
    pub offsets: Vec<i64>,
    /// Whether the partitions that could continue move too.
    pub moves_all: bool,
    /// Whether the table stays as it is.
    pub is_dry_run: bool,
}

/// The change of one partition's position.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct PartitionMove {
    /// The partition.
    pub partition: usize,
    /// The next offset before, unless the partition is new.
    pub old_offset: Option<i64>,
    /// The next offset afterwards, unless the topic no longer has the partition.
    pub new_offset: Option<i64>,
    /// The `floe_generation` of the rows that follow.
    pub generation: i32,
}

impl Destination {
    /// The topic that a table copies.
    ///
    /// # Errors
    /// The table does not exist, or cannot be read.
    pub fn topic_of<'a>(&'a self, table: &'a str) -> BoxFuture<'a, Result<TopicName, LakeError>> {
        Box::pin(async move { self.load_existing(table).await?.topic() })
    }

    /// Moves a table's position, and returns the partitions that have moved. Exporters may keep running.
    ///
    /// # Errors
    /// No partition needs to move, or the table or its topic is unavailable.
    pub fn resume<'a>(
        &'a self,
        source: &'a dyn Source,
        resumption: &'a Resumption,
    ) -> BoxFuture<'a, Result<Vec<PartitionMove>, LakeError>> {
        Box::pin(async move {
            for _ in 0..ATTEMPTS {
                if let Some(moves) = self.try_resume(source, resumption).await? {
                    return Ok(moves);
                }
            }
            Err(LakeError::Contended(resumption.table.clone()))
        })
    }

    /// Returns `None` if another writer has come first.
    async fn try_resume(
        &self,
        source: &dyn Source,
        resumption: &Resumption,
    ) -> Result<Option<Vec<PartitionMove>>, LakeError> {
        let table = self.load_existing(&resumption.table).await?;
        let topic = table.topic()?;
        let state = source.describe(&topic).await?;
        let state = state.filter(|it| it.partitions.len() == resumption.offsets.len());
        let state = state.ok_or_else(|| LakeError::Replaced(topic.to_string()))?;

        let Continuation {
            mut position,
            diverged,
        } = continuity::compare(source, &topic, &table, &state).await?;
        let moved = if resumption.moves_all {
            Vec::from_iter(0..state.partitions.len().max(table.position.partitions.len()))
        } else {
            diverged
        };
        if moved.is_empty() {
            return Err(LakeError::NotStopped(table.name));
        }

        position.generation += 1;
        let mut moves = Vec::new();
        for index in moved {
            if let Some(now) = state.partitions.get(index) {
                let own = &mut position.partitions[index];
                own.next_offset = resumption.offsets[index]
                    .max(now.start_offset)
                    .min(now.end_offset);
                own.last = None;
            }

            moves.push(PartitionMove {
                partition: index,
                old_offset: table
                    .position
                    .partitions
                    .get(index)
                    .map(|it| it.next_offset),
                new_offset: position.partitions.get(index).map(|it| it.next_offset),
                generation: position.generation,
            });
        }
        if resumption.is_dry_run {
            return Ok(Some(moves));
        }

        let mut edit = self.begin(&table);
        edit.position = position;
        let committed = self.commit(table, &edit).await?;

        // Only a resumption changes the generation, and an exporter may already have moved on from it.
        let is_resumed = committed.table.position.generation == edit.position.generation;
        Ok(is_resumed.then_some(moves))
    }
}
