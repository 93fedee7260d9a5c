//! Decodes the records of one topic, and writes their rows to files.
//!
//! Invariants:
//! - Each record becomes one row. If its columns do not hold all of its value, the row has the original too.
//! - The rows of a file share their columns, and their day if the sink asks for that.
//! - The open files stay within their memory, because the largest one is written when they reach it.
//! - After an error, the converter and its files must be discarded.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use floe_client::Message;
use floe_model::schema::{SchemaId, ValueType};
use futures::future::BoxFuture;

use super::Cell;
use super::binding::{Binding, ConvertedValue, fields_of};
use super::columns::Columns;
use super::decoder::{DecodedParts, RecordDecoder, ValueSchema};
use super::file::{EncodedFile, OpenFile};
use super::fixed::{FixedPositions, Record, day_of};
use super::json::Json;
use super::layout::Layout;
use crate::LakeError;
use crate::source::record_bytes;

/// The records that are decoded together.
const GROUP_RECORDS: usize = 4096;
const GROUP_BYTES: usize = 512 << 10;
/// The schemas at which all are forgotten.
const SCHEMAS_MAX: usize = 256;

/// Receives the files of a converter.
pub(crate) trait FileSink: Send {
    /// Whether each UTC day needs its own files.
    const SPLITS_DAYS: bool;

    /// Stores a file, whose rows have these columns, and this day if days are split.
    fn store(
        &mut self,
        file: EncodedFile,
        columns: &Columns,
        day: Option<i32>,
    ) -> BoxFuture<'_, Result<(), LakeError>>;

    /// Sees a value for which no schema is known, and may return an error for its row.
    fn inspect_plain(&mut self, _value: &[u8]) -> Option<String> {
        None
    }
}

/// How records become rows.
pub(crate) struct RowSettings {
    pub(crate) generation: i32,
    /// The schema of the values that name none, which must then be JSON.
    pub(crate) plain_schema: Option<SchemaId>,
    /// The memory of the open files.
    pub(crate) buffer_bytes: usize,
}

struct BoundType {
    value_type: ValueType,
    binding: Binding,
}

pub(crate) struct Converter<Sink> {
    pub(crate) sink: Sink,
    pub(crate) columns: Columns,
    pub(crate) row_count: u64,
    /// The rows that have an error.
    pub(crate) undecoded_count: u64,
    generation: i32,
    plain_schema: Option<ValueSchema>,
    buffer_bytes: usize,
    layout: Layout,
    fixed: FixedPositions,
    /// The type of each schema, or the reason why it has none.
    types: BTreeMap<ValueSchema, Result<BoundType, String>>,
    /// The open files, by day.
    open: BTreeMap<Option<i32>, OpenFile>,
    open_bytes: usize,
}

impl<Sink: FileSink> Converter<Sink> {
    pub(crate) fn new(
        columns: Columns,
        settings: &RowSettings,
        sink: Sink,
    ) -> Result<Self, LakeError> {
        let plain_schema = settings.plain_schema.map(|id| ValueSchema {
            id,
            message_indexes: Vec::new(),
        });

        Ok(Self {
            sink,
            layout: Layout::of(&columns)?,
            fixed: FixedPositions::of(&columns),
            columns,
            row_count: 0,
            undecoded_count: 0,
            generation: settings.generation,
            plain_schema,
            buffer_bytes: settings.buffer_bytes,
            types: BTreeMap::new(),
            open: BTreeMap::new(),
            open_bytes: 0,
        })
    }

    pub(crate) async fn add(
        &mut self,
        decoder: &mut dyn RecordDecoder,
        mut messages: &[Message],
    ) -> Result<(), LakeError> {
        while !messages.is_empty() {
            let mut group_bytes = 0;
            let fitting = messages.iter().take(GROUP_RECORDS).take_while(|message| {
                group_bytes += record_bytes(message);
                group_bytes <= GROUP_BYTES
            });

            let (group, later) = messages.split_at(fitting.count().max(1));
            self.add_group(decoder, group).await?;
            messages = later;
        }
        Ok(())
    }

    pub(crate) fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Writes all open files.
    pub(crate) async fn flush(&mut self) -> Result<(), LakeError> {
        while let Some(&day) = self.open.keys().next() {
            self.write(day).await?;
        }
        Ok(())
    }

    /// Writes a file that has the columns, but no rows.
    pub(crate) async fn write_empty(&mut self) -> Result<(), LakeError> {
        let file = OpenFile::new(&self.layout.schema)?.finish()?;
        self.sink.store(file, &self.columns, None).await
    }

    async fn add_group(
        &mut self,
        decoder: &mut dyn RecordDecoder,
        messages: &[Message],
    ) -> Result<(), LakeError> {
        let decoded = decoder.decode(messages).await?;
        if decoded.len() != messages.len() {
            let cause = "the decoder returned the wrong number of records";
            return Err(LakeError::Registry(cause.to_owned()));
        }
        self.learn_types(decoder, &decoded).await?;

        for (message, parts) in messages.iter().zip(&decoded) {
            let day = day_of(message).filter(|_| Sink::SPLITS_DAYS);
            let row = self.row(message, parts);

            if self.append(day, &row)? {
                self.write(day).await?;
            }
            while self.open_bytes > self.buffer_bytes {
                self.write_largest().await?;
            }
        }
        Ok(())
    }

    /// Grows the columns for the schemas that are new, and starts new files if that changes them.
    async fn learn_types(
        &mut self,
        decoder: &mut dyn RecordDecoder,
        decoded: &[DecodedParts],
    ) -> Result<(), LakeError> {
        if self.types.len() > SCHEMAS_MAX {
            self.types.clear();
        }

        let mut unknown: Vec<ValueSchema> = Vec::new();
        let values = decoded.iter().filter_map(|parts| parts.value.as_ref());
        let named = values.filter_map(|value| value.schema.as_ref().filter(|_| value.json.is_ok()));
        for schema in self.plain_schema.iter().chain(named) {
            if !self.types.contains_key(schema) && !unknown.contains(schema) {
                unknown.push(schema.clone());
            }
        }
        if unknown.is_empty() {
            return Ok(());
        }

        let mut grown = self.columns.clone();
        for schema in unknown {
            let bound = decoder.value_type(&schema).await?.map(|value_type| {
                grown.grow(&fields_of(&value_type));
                let binding = Binding::new(&value_type, &grown);
                BoundType {
                    value_type,
                    binding,
                }
            });
            self.types.insert(schema, bound);
        }
        if grown == self.columns {
            return Ok(());
        }

        self.flush().await?;
        self.columns = grown;
        self.layout = Layout::of(&self.columns)?;
        for bound in self.types.values_mut().flatten() {
            bound.binding = Binding::new(&bound.value_type, &self.columns);
        }
        Ok(())
    }

    fn row<'a>(&mut self, message: &'a Message, parts: &'a DecodedParts) -> Vec<Cell<'a>> {
        let unconverted = |error| ConvertedValue {
            cells: Vec::new(),
            is_partial: true,
            error,
        };

        let converted = match (&parts.value, message.value.as_deref(), &self.plain_schema) {
            (Some(value), _, _) => match &value.json {
                Ok(json) => self.convert(value.schema.as_ref(), Json::trusted(json)),
                Err(why) => Err(why.clone()),
            },
            (None, Some(bytes), Some(schema)) => {
                Json::parse(bytes).and_then(|json| self.convert(Some(schema), json))
            }
            (None, Some(bytes), None) => Ok(unconverted(self.sink.inspect_plain(bytes))),
            (None, None, _) => Ok(unconverted(None)),
        };
        let value = converted.unwrap_or_else(|why| unconverted(Some(why)));

        self.row_count += 1;
        self.undecoded_count += u64::from(value.error.is_some());

        let schema = parts.value.as_ref().and_then(|it| it.schema.as_ref());
        let record = Record {
            message,
            generation: self.generation,
            key_json: parts.key_json.as_deref(),
            schema_id: schema.map(|it| it.id),
            keeps_value: value.is_partial,
            error: value.error,
        };

        let mut row = value.cells;
        row.resize(self.columns.top.len(), Cell::Null);
        record.fill(&mut row, &self.fixed);
        row
    }

    fn convert<'a>(
        &self,
        schema: Option<&ValueSchema>,
        json: Json<'a>,
    ) -> Result<ConvertedValue<'a>, String> {
        match schema.and_then(|schema| self.types.get(schema)) {
            Some(Ok(bound)) => Ok(bound.binding.convert(json)),
            Some(Err(why)) => Err(why.clone()),
            None => Err("the registry has no id for the value's schema".to_owned()),
        }
    }

    /// Returns whether the day's file is full.
    fn append(&mut self, day: Option<i32>, row: &[Cell<'_>]) -> Result<bool, LakeError> {
        let file = match self.open.entry(day) {
            Entry::Vacant(entry) => entry.insert(OpenFile::new(&self.layout.schema)?),
            Entry::Occupied(entry) => {
                self.open_bytes -= entry.get().memory_bytes();
                entry.into_mut()
            }
        };

        file.append(&self.layout, row)?;
        self.open_bytes += file.memory_bytes();
        Ok(file.is_full())
    }

    async fn write_largest(&mut self) -> Result<(), LakeError> {
        let largest = self.open.iter().max_by_key(|(_, file)| file.memory_bytes());
        let day = largest.and_then(|(day, _)| *day);
        self.write(day).await
    }

    async fn write(&mut self, day: Option<i32>) -> Result<(), LakeError> {
        let Some(file) = self.open.remove(&day) else {
            return Ok(());
        };

        self.open_bytes -= file.memory_bytes();
        self.sink.store(file.finish()?, &self.columns, day).await
    }
}
