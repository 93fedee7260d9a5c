//! The columns that every table has, and their values.

use std::borrow::Cow;
use std::ops::Range;

use floe_client::{Header, Message};
use floe_model::schema::{ScalarType, SchemaId};

use super::Cell;
use super::columns::{Column, ColumnKind, Columns};
use super::json::Json;

pub(crate) const TIMESTAMP: &str = "floe_timestamp";
const HEADERS: &str = "floe_headers";
pub(crate) const DAY_MS: i64 = 86_400_000;
/// The years 1 to 9999, which all engines can show.
const CALENDAR_MS: Range<i64> = -62_135_596_800_000..253_402_300_800_000;
/// Kafka's value for a record without a timestamp.
const NO_TIMESTAMP_MS: i64 = -1;

/// The names and types, in the order of the values in `Record::fill`. The headers have no scalar type.
const FIXED: [(&str, Option<ScalarType>); 12] = [
    (TIMESTAMP, Some(ScalarType::Timestamp)),
    ("floe_partition", Some(ScalarType::Int)),
    ("floe_offset", Some(ScalarType::Long)),
    ("floe_generation", Some(ScalarType::Int)),
    ("floe_key", Some(ScalarType::String)),
    ("floe_key_bytes", Some(ScalarType::Bytes)),
    (HEADERS, None),
    ("floe_schema_id", Some(ScalarType::Long)),
    ("floe_deleted", Some(ScalarType::Boolean)),
    ("floe_value", Some(ScalarType::String)),
    ("floe_value_bytes", Some(ScalarType::Bytes)),
    ("floe_error", Some(ScalarType::String)),
];

impl Columns {
    /// The columns of a new table.
    pub(crate) fn fixed() -> Self {
        let last_top_id = FIXED.len() as i32;
        let scalar = |id, name, scalar| Column::new(id, name, ColumnKind::Scalar(scalar));

        // A list keeps the order of the headers, and repeated keys.
        let header = ColumnKind::Struct(vec![
            scalar(last_top_id + 2, "key", ScalarType::String),
            scalar(last_top_id + 3, "value", ScalarType::Bytes),
        ]);
        let headers = ColumnKind::List(Box::new(Column::new(last_top_id + 1, "element", header)));

        let top = FIXED.iter().zip(1..).map(|((name, scalar), id)| {
            let kind = scalar.map_or_else(|| headers.clone(), ColumnKind::Scalar);
            Column::new(id, name, kind)
        });
        Self {
            top: top.collect(),
            last_id: last_top_id + 3,
        }
    }

    /// Whether all fixed columns still have their names and types.
    pub(crate) fn has_fixed(&self) -> bool {
        let is_present = |fixed: &Column| self.top.iter().any(|it| has_same_shape(it, fixed));
        Self::fixed().top.iter().all(is_present)
    }

    pub(crate) fn timestamp_id(&self) -> Option<i32> {
        let column = self.top.iter().find(|it| it.name == TIMESTAMP);
        column.map(|it| it.id)
    }
}

/// A catalog may choose other ids.
fn has_same_shape(first: &Column, second: &Column) -> bool {
    let has_same_type = match (&first.kind, &second.kind) {
        (ColumnKind::List(first), ColumnKind::List(second)) => has_same_shape(first, second),
        (ColumnKind::Struct(first), ColumnKind::Struct(second)) => {
            let mut pairs = first.iter().zip(second);
            first.len() == second.len() && pairs.all(|(a, b)| has_same_shape(a, b))
        }
        (first, second) => first == second,
    };
    first.name == second.name && has_same_type
}

/// The position of each fixed column among a table's columns, which other writers can reorder.
pub(super) struct FixedPositions([Option<usize>; FIXED.len()]);

impl FixedPositions {
    pub(super) fn of(columns: &Columns) -> Self {
        Self(FIXED.map(|(name, _)| columns.top.iter().position(|it| it.name == name)))
    }
}

/// The timestamp of a record, unless it has none or one outside the calendar.
fn timestamp_ms(message: &Message) -> Option<i64> {
    Some(message.timestamp_ms).filter(|ms| *ms != NO_TIMESTAMP_MS && CALENDAR_MS.contains(ms))
}

/// The UTC day of a record, counted from 1970.
pub(super) fn day_of(message: &Message) -> Option<i32> {
    timestamp_ms(message).map(|ms| ms.div_euclid(DAY_MS) as i32)
}

/// What the fixed columns say about a record.
pub(super) struct Record<'a> {
    pub(super) message: &'a Message,
    pub(super) generation: i32,
    pub(super) key_json: Option<&'a str>,
    pub(super) schema_id: Option<SchemaId>,
    /// Whether the other columns do not contain the whole value.
    pub(super) keeps_value: bool,
    pub(super) error: Option<String>,
}

/// A key or a value, in the column for text or in the one for bytes.
#[derive(Default)]
struct Part<'a> {
    text: Cell<'a>,
    bytes: Cell<'a>,
}

impl<'a> Part<'a> {
    fn of(part: Option<&'a [u8]>) -> Self {
        let Some(bytes) = part else {
            return Self::default();
        };

        match str::from_utf8(bytes) {
            Ok(text) => Self {
                text: Cell::text(text),
                bytes: Cell::Null,
            },
            Err(_) => Self {
                text: Cell::Null,
                bytes: bytes_cell(part),
            },
        }
    }
}

impl<'a> Record<'a> {
    /// Sets the fixed cells of `row`, which has a cell for each column.
    pub(super) fn fill(self, row: &mut [Cell<'a>], positions: &FixedPositions) {
        let message = self.message;
        let key = self.key();
        let value = Part::of(message.value.as_deref().filter(|_| self.keeps_value));

        let cells = [
            timestamp_ms(message).map_or(Cell::Null, |ms| Cell::Long(ms * 1000)),
            Cell::Int(message.partition.0 as i32),
            Cell::Long(message.offset.0),
            Cell::Int(self.generation),
            key.text,
            key.bytes,
            Cell::Repeated(message.headers.iter().map(header_cell).collect()),
            self.schema_id
                .map_or(Cell::Null, |id| Cell::Long(id.0.into())),
            Cell::Boolean(message.value.is_none()),
            value.text,
            value.bytes,
            self.error.map_or(Cell::Null, Cell::text),
        ];
        for (cell, position) in cells.into_iter().zip(positions.0) {
            if let Some(position) = position {
                row[position] = cell;
            }
        }
    }

    fn key(&self) -> Part<'a> {
        let original = self.message.key.as_deref();
        let Some(json) = self.key_json else {
            return Part::of(original);
        };

        // The bytes stay, because an integer key can look like a schema's prefix by chance.
        Part {
            text: Cell::text(Json::trusted(json).string().unwrap_or(json.into())),
            bytes: bytes_cell(original),
        }
    }
}

fn header_cell(header: &Header) -> Cell<'_> {
    let key = Cell::text(String::from_utf8_lossy(&header.key));
    Cell::Struct(vec![key, bytes_cell(header.value.as_deref())])
}

fn bytes_cell(bytes: Option<&[u8]>) -> Cell<'_> {
    bytes.map_or(Cell::Null, |bytes| Cell::Bytes(Cow::Borrowed(bytes)))
}
