//! One round of one table: it reads the records after the table's position, writes their files, and commits both.
//!
//! Invariants:
//! - A round starts from the table alone, so it may be abandoned at any point.
//! - A round is limited, so that a table with a backlog commits regularly and lets the others have their turn.

use std::collections::VecDeque;
use std::time::Duration;

use floe_env::Env;
use floe_model::TopicName;
use futures::future::BoxFuture;

use super::continuity;
use crate::rows::columns::Columns;
use crate::rows::converter::{Converter, FileSink, RowSettings};
use crate::rows::file::EncodedFile;
use crate::source::{CHUNK_BYTES, place_of};
use crate::table::catalog::Table;
use crate::table::destination::{Destination, Edit};
use crate::table::file_name;
use crate::table::manifest::DataFile;
use crate::table::position::{LastRecord, Position};
use crate::{LakeError, RecordDecoder, Source, Store, TopicState, table_name};

/// The time after which a round commits what it has read.
const ROUND_TIME: Duration = Duration::from_secs(60);
/// The number of files after which it does so.
const ROUND_FILES: usize = 256;

pub(super) struct Round<'a> {
    pub(super) source: &'a dyn Source,
    pub(super) decoder: &'a mut dyn RecordDecoder,
    pub(super) destination: &'a Destination,
    pub(super) topic: &'a TopicName,
    pub(super) plain_subject: Option<&'a str>,
    pub(super) buffer_bytes: usize,
}

/// The result of a round.
pub(super) struct Progress {
    pub(super) table: Table,
    /// The topic at the start of the round.
    pub(super) state: TopicState,
    /// The rows that this round has committed, if it has committed.
    pub(super) committed_rows: Option<u64>,
}

impl Round<'_> {
    pub(super) async fn run(mut self) -> Result<Progress, LakeError> {
        // The table is loaded first, so that another exporter cannot move it beyond the ends that are described.
        let table = self.open_table().await?;
        let state = self.describe().await?;

        let mut edit = self.destination.begin(&table);
        edit.position = continuity::verify(self.source, self.topic, &table, &state).await?;
        if let Some(subject) = self.plain_subject {
            edit.position.plain_subject = Some(subject.to_owned());
        }

        let mut row_count = 0;
        if edit.position.lag(&state) > 0 {
            row_count = self.copy(&table, &state, &mut edit).await?;
        }

        if edit.position == table.position && table.metadata.current_snapshot().is_some() {
            return Ok(Progress {
                table,
                state,
                committed_rows: None,
            });
        }
        if !self.describe().await?.continues(&state) {
            return Err(LakeError::Replaced(self.topic.to_string()));
        }

        let committed = self.destination.commit(table, &edit).await?;
        Ok(Progress {
            table: committed.table,
            state,
            committed_rows: committed.is_applied.then_some(row_count),
        })
    }

    async fn describe(&mut self) -> Result<TopicState, LakeError> {
        let state = self.source.describe(self.topic).await?;
        state.ok_or_else(|| LakeError::Replaced(self.topic.to_string()))
    }

    async fn open_table(&mut self) -> Result<Table, LakeError> {
        let name = table_name(self.topic.as_str());
        if let Some(table) = self.destination.load(&name).await? {
            return Ok(table);
        }

        let state = self.describe().await?;
        let now_ms = self.destination.env.clock.wall_ms();
        let position = Position::start(self.topic.as_str(), &state, now_ms);
        self.destination.create(&name, &position).await
    }

    /// Writes the files of the edit, moves its position past their records, and returns the number of their rows.
    async fn copy(
        &mut self,
        table: &Table,
        state: &TopicState,
        edit: &mut Edit,
    ) -> Result<u64, LakeError> {
        let mut converter = self.converter(table, &edit.position).await?;
        let Env { clock, rng, .. } = &self.destination.env;
        let deadline = clock.now() + ROUND_TIME;

        // The partitions take turns, from a random one on, so that all advance even if every round reaches its limit.
        let mut unfinished = VecDeque::from_iter(0..state.partitions.len());
        unfinished.rotate_left(rng.below(state.partitions.len() as u64) as usize);

        while let Some(index) = unfinished.pop_front() {
            let end_offset = state.partitions[index].end_offset;
            if edit.position.partitions[index].next_offset >= end_offset {
                continue;
            }

            self.copy_chunk(index, end_offset, &mut edit.position, &mut converter)
                .await?;
            unfinished.push_back(index);

            let file_count = converter.sink.files.len() + converter.open_count();
            if clock.now() >= deadline || file_count >= ROUND_FILES {
                break;
            }
        }
        converter.flush().await?;

        let known = table.columns.renamed_fields();
        for note in converter.columns.renamed_fields() {
            if !known.contains(&note) {
                tracing::warn!(table = table.name, "{note}");
            }
        }

        edit.position.undecoded_rows += converter.undecoded_count;
        edit.columns = converter.columns;
        edit.added = converter.sink.files;
        Ok(converter.row_count)
    }

    async fn converter(
        &mut self,
        table: &Table,
        position: &Position,
    ) -> Result<Converter<DataFiles>, LakeError> {
        let plain_schema = match &position.plain_subject {
            Some(subject) => Some(self.decoder.latest(subject).await?),
            None => None,
        };
        let settings = RowSettings {
            generation: position.generation,
            plain_schema,
            buffer_bytes: self.buffer_bytes,
        };

        let files = DataFiles {
            env: self.destination.env.clone(),
            store: self.destination.store.clone(),
            table_folder: table.folder.clone(),
            files: Vec::new(),
        };
        Converter::new(table.columns.clone(), &settings, files)
    }

    async fn copy_chunk(
        &mut self,
        index: usize,
        end_offset: i64,
        position: &mut Position,
        converter: &mut Converter<DataFiles>,
    ) -> Result<(), LakeError> {
        let place = place_of(self.topic, index);
        let offset = position.partitions[index].next_offset;

        let Some(chunk) = self.source.read(&place, offset, CHUNK_BYTES).await? else {
            let now = self.describe().await?;
            let start_offset = now.partitions.get(index).map_or(0, |it| it.start_offset);
            if start_offset <= offset {
                return Err(LakeError::Stalled { place, offset });
            }

            tracing::warn!(
                topic = %self.topic, partition = index, from = offset, to = start_offset,
                "retention has removed records before they were copied"
            );
            position.skip(index, start_offset);
            return Ok(());
        };

        let chunk = chunk.until(&place, offset, end_offset)?;
        converter.add(self.decoder, &chunk.messages).await?;

        let own = &mut position.partitions[index];
        own.next_offset = chunk.next_offset;
        if let Some(message) = chunk.messages.last() {
            own.last = Some(LastRecord::of(message));
        }
        Ok(())
    }
}

/// The files of a round.
struct DataFiles {
    env: Env,
    store: Store,
    table_folder: String,
    files: Vec<DataFile>,
}

impl FileSink for DataFiles {
    const SPLITS_DAYS: bool = true;

    fn store(
        &mut self,
        file: EncodedFile,
        columns: &Columns,
        day: Option<i32>,
    ) -> BoxFuture<'_, Result<(), LakeError>> {
        let name = file_name::of_data(&self.env, &self.table_folder, &columns.fingerprint());
        let location = self.store.location(&name);
        self.files.push(DataFile::new(&location, day, &file));

        Box::pin(async move { self.store.put(&name, file.bytes).await })
    }
}
