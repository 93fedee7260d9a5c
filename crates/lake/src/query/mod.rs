//! Prepares topics for a query: it converts their records to Parquet files, and writes a DuckDB view for each.
//!
//! Invariant: a view has all records of its range, or there is an error.

mod properties;
mod view;

use std::ops::Range;

use floe_model::{TopicName, TopicPartition};
use futures::future::BoxFuture;

use self::properties::Properties;
use crate::rows::columns::Columns;
use crate::rows::converter::{Converter, FileSink, RowSettings};
use crate::rows::file::EncodedFile;
use crate::source::{CHUNK_BYTES, place_of, record_bytes};
use crate::{LakeError, RecordDecoder, Source, Store, TopicState, table_name};

const BUFFER_BYTES: usize = 128 << 20;
/// How often a partition's end moves because of compaction before the query gives up.
const EXTENSIONS_MAX: u32 = 20;
/// Files are numbered downward from here. Pandas takes a folder's columns from its first file, and the last one has all.
const FIRST_FILE_NUMBER: usize = 999_999;

/// The records of one topic that a query needs.
#[derive(Debug)]
pub struct Selection {
    /// The topic.
    pub topic: TopicName,
    /// The topic's state before its ranges were chosen.
    pub state: TopicState,
    /// The offsets of each partition.
    pub ranges: Vec<Range<i64>>,
    /// The earliest timestamp. The ranges have earlier ones too if a producer's clock was ahead.
    pub from_ms: i64,
    /// The subject whose latest schema describes the values that name none.
    pub plain_subject: Option<String>,
}

/// A converted topic.
#[derive(Debug)]
pub struct View {
    /// The statement that creates the view.
    pub statement: String,
    /// The number of rows.
    pub row_count: u64,
    /// The rows that have an error.
    pub undecoded_count: u64,
    /// What could surprise the reader of an answer, such as a property that is split over two columns.
    pub notes: Vec<String>,
}

/// Converts the topics of one query.
pub struct Extractor<'a> {
    /// The topics.
    pub source: &'a dyn Source,
    /// Decodes their records.
    pub decoder: &'a mut dyn RecordDecoder,
    /// Receives a folder of files for each topic.
    pub store: Store,
    /// The limit for the keys, values and headers of all topics.
    pub limit_bytes: u64,
    /// How much of that limit has been used.
    pub read_bytes: u64,
    /// Is told the number of offsets that each read has advanced.
    pub on_progress: &'a (dyn Fn(u64) + Sync),
}

impl Extractor<'_> {
    /// Converts one topic.
    ///
    /// # Errors
    /// A partition or the registry is unavailable, records were removed before they were read, or the limit is exceeded.
    pub fn extract<'a>(
        &'a mut self,
        selection: &'a Selection,
    ) -> BoxFuture<'a, Result<View, LakeError>> {
        Box::pin(async move {
            let mut converter = self.converter(selection).await?;
            for (index, range) in selection.ranges.iter().enumerate() {
                let place = place_of(&selection.topic, index);
                let part = Part {
                    place: &place,
                    from_ms: selection.from_ms,
                };
                self.read_all(part, range.clone(), &mut converter).await?;
            }

            let now = self.source.describe(&selection.topic).await?;
            if !now.is_some_and(|now| now.continues(&selection.state)) {
                return Err(LakeError::Replaced(selection.topic.to_string()));
            }

            converter.flush().await?;
            if converter.row_count == 0 {
                converter.write_empty().await?;
            }

            let files = &converter.sink;
            let columns = &converter.columns;
            Ok(View {
                statement: view::statement(&files.table, &files.paths, columns, &files.properties),
                row_count: converter.row_count,
                undecoded_count: converter.undecoded_count,
                notes: view::notes(columns, &files.properties),
            })
        })
    }

    async fn converter(&mut self, selection: &Selection) -> Result<Converter<Files>, LakeError> {
        let plain_schema = match &selection.plain_subject {
            Some(subject) => Some(self.decoder.latest(subject).await?),
            None => None,
        };
        let settings = RowSettings {
            generation: 0,
            plain_schema,
            buffer_bytes: BUFFER_BYTES,
        };

        let files = Files {
            store: self.store.clone(),
            table: table_name(selection.topic.as_str()),
            paths: Vec::new(),
            properties: Properties::default(),
        };
        Converter::new(Columns::fixed(), &settings, files)
    }

    /// Reads a range, and on if compaction has meanwhile replaced some of its records with later ones.
    async fn read_all(
        &mut self,
        part: Part<'_>,
        mut range: Range<i64>,
        converter: &mut Converter<Files>,
    ) -> Result<(), LakeError> {
        let place = part.place;

        for _ in 0..EXTENSIONS_MAX {
            let rows_before = converter.row_count;
            self.read(part, range.clone(), converter).await?;

            let row_count = converter.row_count - rows_before;
            if row_count as i64 >= range.end - range.start {
                return Ok(());
            }
            match self.source.end_after_compaction(place, range.end).await? {
                Some(later) => range = range.end..later,
                None => return Ok(()),
            }
        }

        Err(overtaken(place, "compaction"))
    }

    async fn read(
        &mut self,
        Part { place, from_ms }: Part<'_>,
        range: Range<i64>,
        converter: &mut Converter<Files>,
    ) -> Result<(), LakeError> {
        let mut offset = range.start;

        while offset < range.end {
            let chunk = self.source.read(place, offset, CHUNK_BYTES).await?;
            let chunk = chunk.ok_or_else(|| overtaken(place, "retention"))?;
            let mut chunk = chunk.until(place, offset, range.end)?;
            chunk.messages.retain(|it| it.timestamp_ms >= from_ms);

            self.read_bytes += chunk.messages.iter().map(record_bytes).sum::<usize>() as u64;
            if self.read_bytes > self.limit_bytes {
                let limit_bytes = self.limit_bytes;
                return Err(LakeError::TooLarge { limit_bytes });
            }

            converter.add(self.decoder, &chunk.messages).await?;
            (self.on_progress)(chunk.next_offset.abs_diff(offset));
            offset = chunk.next_offset;
        }
        Ok(())
    }
}

/// The records of one partition that a query needs.
#[derive(Clone, Copy)]
struct Part<'a> {
    place: &'a TopicPartition,
    from_ms: i64,
}

fn overtaken(place: &TopicPartition, cause: &'static str) -> LakeError {
    let place = place.clone();
    LakeError::Overtaken { place, cause }
}

/// The files of one topic.
struct Files {
    store: Store,
    table: String,
    paths: Vec<String>,
    properties: Properties,
}

impl FileSink for Files {
    const SPLITS_DAYS: bool = false;

    fn store(
        &mut self,
        file: EncodedFile,
        _: &Columns,
        _: Option<i32>,
    ) -> BoxFuture<'_, Result<(), LakeError>> {
        let number = FIRST_FILE_NUMBER.saturating_sub(self.paths.len());
        let name = format!("{}/{number:06}.parquet", self.table);
        self.paths.push(self.store.location(&name));

        Box::pin(async move { self.store.put(&name, file.bytes).await })
    }

    fn inspect_plain(&mut self, value: &[u8]) -> Option<String> {
        self.properties.note(value).err()
    }
}
