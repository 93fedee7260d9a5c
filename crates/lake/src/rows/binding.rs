//! Matches the type of a value with a table's columns, and converts the value's JSON to their cells.
//!
//! Invariant: a conversion reports whatever its cells do not contain, so that the row can keep the original value.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::schema::{FieldType, ScalarType, ValueType};

use super::Cell;
use super::columns::{Column, ColumnKind, Columns};
use super::json::{Json, JsonKind};
use super::scalar::{self, Converted};

/// The column of a value that is not a record.
const WHOLE_VALUE: &str = "value";
/// The cells of one row. Each element of a list takes one for each of its columns, even if it is null.
const CELLS_MAX: usize = 1 << 19;

/// The top-level fields of a value.
pub(super) fn fields_of(value_type: &ValueType) -> Vec<FieldType> {
    match value_type {
        ValueType::Record(fields) => fields.clone(),
        other => vec![FieldType {
            name: WHOLE_VALUE.to_owned(),
            value_type: other.clone(),
        }],
    }
}

/// Where the parts of a value go. It is valid until the columns change.
pub(super) struct Binding {
    fields: Fields,
    is_record: bool,
}

/// The columns of a record's fields.
struct Fields {
    by_name: BTreeMap<String, BoundField>,
    column_count: usize,
}

struct BoundField {
    position: usize,
    target: Target,
}

enum Target {
    Scalar {
        declared: ScalarType,
        column: ScalarType,
    },
    List {
        element: Box<Target>,
        /// The columns of which the list consists.
        size: usize,
    },
    Map {
        key: ScalarType,
        value: Box<Target>,
        size: usize,
    },
    Struct(Fields),
}

impl Fields {
    fn bind(fields: &[FieldType], columns: &[Column]) -> Self {
        let mut by_name = BTreeMap::new();
        for field in fields {
            if let Some(position) = columns.iter().position(|it| it.stores(field))
                && let Some(target) = Target::bind(&field.value_type, &columns[position])
            {
                by_name.insert(field.name.clone(), BoundField { position, target });
            }
        }

        Self {
            by_name,
            column_count: columns.len(),
        }
    }
}

impl Target {
    fn bind(value_type: &ValueType, column: &Column) -> Option<Self> {
        Some(match (value_type, &column.kind) {
            (ValueType::Scalar(declared), ColumnKind::Scalar(column)) => Self::Scalar {
                declared: *declared,
                column: *column,
            },
            (ValueType::List(item), ColumnKind::List(element)) => Self::List {
                element: Box::new(Self::bind(item, element)?),
                size: column.size(),
            },
            (ValueType::Map { key, value }, ColumnKind::Map { value: inner, .. }) => Self::Map {
                key: *key,
                value: Box::new(Self::bind(value, inner)?),
                size: column.size(),
            },
            (ValueType::Record(fields), ColumnKind::Struct(columns)) => {
                Self::Struct(Fields::bind(fields, columns))
            }
            _ => return None,
        })
    }
}

/// The top-level cells of a value.
pub(super) struct ConvertedValue<'a> {
    pub(super) cells: Vec<Cell<'a>>,
    /// Whether the cells lack a part of the value.
    pub(super) is_partial: bool,
    /// The first part that does not match its type.
    pub(super) error: Option<String>,
}

impl Binding {
    /// The columns must have grown to store the type.
    pub(super) fn new(value_type: &ValueType, columns: &Columns) -> Self {
        Self {
            fields: Fields::bind(&fields_of(value_type), &columns.top),
            is_record: matches!(value_type, ValueType::Record(_)),
        }
    }

    pub(super) fn convert<'a>(&self, json: Json<'a>) -> ConvertedValue<'a> {
        let mut conversion = Conversion::default();
        let mut cells = vec![Cell::Null; self.fields.column_count];

        if !self.is_record {
            conversion.field(&self.fields, WHOLE_VALUE, json, &mut cells);
        } else if json.kind() == JsonKind::Object {
            conversion.record(&self.fields, json, &mut cells);
        } else if json.kind() == JsonKind::Null {
            conversion.is_partial = true;
        } else {
            conversion.fail(|| "the value is not an object".to_owned());
        }

        ConvertedValue {
            cells,
            is_partial: conversion.is_partial,
            error: conversion.error,
        }
    }
}

#[derive(Default)]
struct Conversion {
    is_partial: bool,
    error: Option<String>,
    cell_count: usize,
}

impl Conversion {
    fn fail(&mut self, reason: impl FnOnce() -> String) {
        self.is_partial = true;
        self.error.get_or_insert_with(reason);
    }

    fn record<'a>(&mut self, fields: &Fields, json: Json<'a>, cells: &mut [Cell<'a>]) {
        for member in json.members() {
            let name = member.name.string().unwrap_or_default();
            self.field(fields, &name, member.value, cells);
        }
    }

    fn field<'a>(&mut self, fields: &Fields, name: &str, json: Json<'a>, cells: &mut [Cell<'a>]) {
        let Some(field) = fields.by_name.get(name) else {
            self.is_partial = true;
            return;
        };

        // A repeated property replaces the earlier one.
        self.is_partial |= !matches!(cells[field.position], Cell::Null);
        cells[field.position] = self.value(&field.target, json, name);
    }

    /// Converts the value of the field `name`, or a part of it.
    fn value<'a>(&mut self, target: &Target, json: Json<'a>, name: &str) -> Cell<'a> {
        let cell = match (target, json.kind()) {
            (_, JsonKind::Null) => Some(Cell::Null),
            (Target::Scalar { declared, column }, _) => self.scalar(json, *declared, *column),
            (Target::List { element, size }, JsonKind::Array) => {
                Some(self.list(element, *size, json, name))
            }
            (Target::Map { key, value, size }, JsonKind::Object) => {
                self.map(*key, value, *size, json, name)
            }
            (Target::Struct(fields), JsonKind::Object) => {
                let mut cells = vec![Cell::Null; fields.column_count];
                self.record(fields, json, &mut cells);
                Some(Cell::Struct(cells))
            }
            _ => None,
        };

        cell.unwrap_or_else(|| {
            self.fail(|| format!("the field {name:?} does not have the type of its schema"));
            Cell::Null
        })
    }

    fn scalar<'a>(
        &mut self,
        json: Json<'a>,
        declared: ScalarType,
        column: ScalarType,
    ) -> Option<Cell<'a>> {
        match scalar::convert(json, declared, column) {
            Converted::Exact(cell) => Some(cell),
            Converted::Partial(cell) => {
                self.is_partial = true;
                Some(cell)
            }
            Converted::Mismatch => None,
        }
    }

    /// Counts the cells of one element, and returns whether the row may have them.
    fn has_room(&mut self, size: usize, name: &str) -> bool {
        self.cell_count += size;
        if self.cell_count > CELLS_MAX {
            self.fail(|| format!("the field {name:?} has too many elements for a row"));
        }
        self.cell_count <= CELLS_MAX
    }

    fn list<'a>(&mut self, element: &Target, size: usize, json: Json<'a>, name: &str) -> Cell<'a> {
        let mut cells = Vec::new();
        for item in json.parts() {
            if !self.has_room(size, name) {
                return Cell::Null;
            }
            cells.push(self.value(element, item, name));
        }
        Cell::Repeated(cells)
    }

    fn map<'a>(
        &mut self,
        key: ScalarType,
        value: &Target,
        size: usize,
        json: Json<'a>,
        name: &str,
    ) -> Option<Cell<'a>> {
        let mut cells = Vec::new();
        let mut keys = BTreeSet::new();

        for member in json.members() {
            if !self.has_room(size, name) {
                return Some(Cell::Null);
            }

            let key = self.scalar(member.name, key, key)?;
            let identity = match &key {
                Cell::Bytes(bytes) => bytes.clone(),
                number => format!("{number:?}").into_bytes().into(),
            };
            // Engines refuse a whole file if one of its maps repeats a key.
            if !keys.insert(identity) {
                self.is_partial = true;
                continue;
            }

            cells.push(key);
            cells.push(self.value(value, member.value, name));
        }
        Some(Cell::Repeated(cells))
    }
}
