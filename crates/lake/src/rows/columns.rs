//! The columns of a table, and how they grow when a schema has new fields.
//!
//! Invariants:
//! - Columns are only appended or widened, so their positions stay valid, and an id is never used twice.
//! - The names of siblings differ even if case is ignored, and contain no dot or control character.

use floe_model::schema::{FieldType, ScalarType, ValueType};
use serde_json::{Map, Value};

/// The columns of a table, including nested ones, beyond which fields get none.
const COLUMNS_MAX: usize = 1000;
const NAME_CHARS_MAX: usize = 128;
/// Fields whose names are longer get no column, because the table stores each name.
const FIELD_NAME_BYTES_MAX: usize = 512;
/// The prefix of Floe's own columns, including future ones.
const RESERVED_PREFIX: &str = "floe_";
/// Engines add these columns to every Iceberg table.
const METADATA_COLUMNS: [&str; 7] = [
    "_file",
    "_pos",
    "_deleted",
    "_spec_id",
    "_partition",
    "_row_id",
    "_last_updated_sequence_number",
];

/// A column, or a part of a nested one.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Column {
    pub(crate) id: i32,
    pub(crate) name: String,
    pub(crate) kind: ColumnKind,
    /// The name of the schema's field that fills the column.
    pub(crate) field: Option<String>,
    /// What other writers have added to the column's definition, such as a comment.
    pub(crate) attributes: Map<String, Value>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ColumnKind {
    Scalar(ScalarType),
    List(Box<Column>),
    Map {
        key: Box<Column>,
        value: Box<Column>,
    },
    Struct(Vec<Column>),
    /// A column that another writer has added, with its type in Iceberg's JSON.
    Foreign(Value),
}

/// All columns of a table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Columns {
    pub(crate) top: Vec<Column>,
    /// The highest id that the table has ever used.
    pub(crate) last_id: i32,
}

impl Column {
    pub(crate) fn new(id: i32, name: &str, kind: ColumnKind) -> Self {
        Self {
            id,
            name: name.to_owned(),
            kind,
            field: None,
            attributes: Map::new(),
        }
    }

    pub(crate) fn children(&self) -> Vec<&Self> {
        match &self.kind {
            ColumnKind::List(element) => vec![element],
            ColumnKind::Map { key, value } => vec![key, value],
            ColumnKind::Struct(fields) => fields.iter().collect(),
            ColumnKind::Scalar(_) | ColumnKind::Foreign(_) => Vec::new(),
        }
    }

    /// Whether Floe's files have the column. Parquet cannot store one that has no values of Floe in it.
    pub(crate) fn is_written(&self) -> bool {
        match &self.kind {
            ColumnKind::Scalar(_) => true,
            ColumnKind::List(inner) | ColumnKind::Map { value: inner, .. } => inner.is_written(),
            ColumnKind::Struct(fields) => fields.iter().any(Self::is_written),
            ColumnKind::Foreign(_) => false,
        }
    }

    /// The number of columns of which this one consists.
    pub(crate) fn size(&self) -> usize {
        1 + self.children().into_iter().map(Self::size).sum::<usize>()
    }

    /// Whether the column stores this field of a schema, perhaps after it has grown.
    pub(crate) fn stores(&self, field: &FieldType) -> bool {
        self.field.as_ref() == Some(&field.name) && self.accepts(&field.value_type)
    }

    fn note_renamed(&self, notes: &mut Vec<String>) {
        if let Some(field) = self.field.as_ref().filter(|it| **it != self.name) {
            let name = &self.name;
            notes.push(format!(
                "the field {field:?} has values in the column {name:?}"
            ));
        }
        for child in self.children() {
            child.note_renamed(notes);
        }
    }

    fn accepts(&self, value_type: &ValueType) -> bool {
        match (&self.kind, value_type) {
            (ColumnKind::Scalar(own), ValueType::Scalar(other)) => wider(*own, *other).is_some(),
            (ColumnKind::List(element), ValueType::List(item)) => element.accepts(item),
            (
                ColumnKind::Map { key, value },
                ValueType::Map {
                    key: key_type,
                    value: value_type,
                },
            ) => key.kind == ColumnKind::Scalar(*key_type) && value.accepts(value_type),
            (ColumnKind::Struct(_), ValueType::Record(_)) => true,
            _ => false,
        }
    }
}

/// The type that holds the values of both, if Iceberg can change a column to it.
fn wider(first: ScalarType, second: ScalarType) -> Option<ScalarType> {
    use ScalarType::{Double, Float, Int, Long};

    match (first, second) {
        _ if first == second => Some(first),
        (Int | Long, Int | Long) => Some(Long),
        (Float | Double, Float | Double) => Some(Double),
        _ => None,
    }
}

impl Columns {
    /// Names the fields whose columns have other names, which a query could miss.
    pub(crate) fn renamed_fields(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for column in &self.top {
            column.note_renamed(&mut notes);
        }
        notes
    }

    /// Adds and widens columns, so that the table stores these top-level fields as far as its limits allow.
    pub(crate) fn grow(&mut self, fields: &[FieldType]) {
        let used: usize = self.top.iter().map(Column::size).sum();
        let mut growth = Growth {
            last_id: self.last_id,
            room: COLUMNS_MAX.saturating_sub(used),
        };

        growth.add_fields(&mut self.top, fields, is_reserved);
        self.last_id = growth.last_id;
    }
}

struct Growth {
    last_id: i32,
    /// The columns that may still be added.
    room: usize,
}

impl Growth {
    fn add_fields(
        &mut self,
        siblings: &mut Vec<Column>,
        fields: &[FieldType],
        is_reserved: fn(&str) -> bool,
    ) {
        for field in fields {
            if let Some(column) = siblings.iter_mut().find(|it| it.stores(field)) {
                self.extend(column, &field.value_type);
                continue;
            }
            if field.name.len() > FIELD_NAME_BYTES_MAX {
                continue;
            }

            let taken = siblings.iter().map(|it| it.name.as_str());
            let name = free_name(&field.name, taken, is_reserved);
            if let Some(mut column) = self.create(&name, &field.value_type) {
                column.field = Some(field.name.clone());
                siblings.push(column);
            }
        }
    }

    /// Grows a column that accepts the type.
    fn extend(&mut self, column: &mut Column, value_type: &ValueType) {
        match (&mut column.kind, value_type) {
            (ColumnKind::Scalar(own), ValueType::Scalar(other)) => {
                *own = wider(*own, *other).unwrap_or(*own);
            }
            (ColumnKind::List(inner), ValueType::List(value))
            | (ColumnKind::Map { value: inner, .. }, ValueType::Map { value, .. }) => {
                self.extend(inner, value);
            }
            (ColumnKind::Struct(siblings), ValueType::Record(fields)) => {
                self.add_fields(siblings, fields, |_| false);
            }
            _ => {}
        }
    }

    /// Returns `None`, and uses no id, if the table has no room.
    fn create(&mut self, name: &str, value_type: &ValueType) -> Option<Column> {
        let before = Self { ..*self };
        self.room = self.room.checked_sub(1)?;
        self.last_id += 1;

        let id = self.last_id;
        let Some(kind) = self.create_kind(value_type) else {
            *self = before;
            return None;
        };
        Some(Column::new(id, name, kind))
    }

    fn create_kind(&mut self, value_type: &ValueType) -> Option<ColumnKind> {
        Some(match value_type {
            ValueType::Scalar(scalar) => ColumnKind::Scalar(*scalar),
            ValueType::List(item) => ColumnKind::List(Box::new(self.create("element", item)?)),
            ValueType::Map { key, value } => ColumnKind::Map {
                key: Box::new(self.create("key", &ValueType::Scalar(*key))?),
                value: Box::new(self.create("value", value)?),
            },
            ValueType::Record(fields) => {
                let mut columns = Vec::new();
                self.add_fields(&mut columns, fields, |_| false);
                if columns.is_empty() {
                    return None;
                }
                ColumnKind::Struct(columns)
            }
        })
    }
}

/// Whether a field must not have this top-level name, which is in lower case.
pub(crate) fn is_reserved(name: &str) -> bool {
    name.starts_with(RESERVED_PREFIX) || METADATA_COLUMNS.contains(&name)
}

/// A column name for a field, with a suffix such as `_2` if the plain name is taken or reserved.
pub(crate) fn free_name<'a>(
    field: &str,
    taken: impl Iterator<Item = &'a str>,
    is_reserved: fn(&str) -> bool,
) -> String {
    let is_unusable = |character: char| character == '.' || character.is_control();
    let shortened: String = field.chars().take(NAME_CHARS_MAX).collect();
    let plain = if shortened.is_empty() {
        "_".to_owned()
    } else {
        shortened.replace(is_unusable, "_")
    };

    let lower = plain.to_lowercase();
    let taken: Vec<String> = taken.map(str::to_lowercase).collect();
    if !is_reserved(&lower) && !taken.contains(&lower) {
        return plain;
    }

    let mut number = 2;
    while taken.contains(&format!("{lower}_{number}")) {
        number += 1;
    }
    format!("{plain}_{number}")
}
