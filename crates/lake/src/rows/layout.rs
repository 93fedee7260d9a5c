//! The Parquet schema of a table's columns, and the splitting of a row into its leaves.
//!
//! Parquet stores a nested value as its leaves, each with a definition level, which counts the enclosing values that are
//! present, and a repetition level, which names the list that gets a new element.
//!
//! Invariants:
//! - The types, names and field ids are those that Iceberg specifies for Parquet files.
//! - Every row adds at least one entry to every leaf.

use std::ops::Range;
use std::sync::Arc;

use floe_model::schema::ScalarType;
use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as PhysicalType};
use parquet::errors::ParquetError;
use parquet::schema::types::{Type, TypePtr};

use super::Cell;
use super::columns::{Column, ColumnKind, Columns};
use super::leaf::{Leaf, Levels};

/// How the rows of one set of columns are stored.
pub(super) struct Layout {
    pub(super) schema: TypePtr,
    top: Vec<Node>,
}

/// A column, in the order of `Columns`.
struct Node {
    /// The positions of its leaves.
    leaves: Range<usize>,
    children: Vec<Node>,
}

impl Layout {
    pub(super) fn of(columns: &Columns) -> Result<Self, ParquetError> {
        let schema = Type::group_type_builder("table").with_fields(fields(&columns.top)?);

        let mut leaf_count = 0;
        let top = columns.top.iter().map(|it| Node::of(it, &mut leaf_count));
        Ok(Self {
            schema: Arc::new(schema.build()?),
            top: top.collect(),
        })
    }

    /// Appends a row to the leaves, and returns the memory that it takes there.
    pub(super) fn append(&self, row: &[Cell<'_>], leaves: &mut [Leaf]) -> usize {
        append_fields(&self.top, row, Levels::default(), 0, leaves)
    }
}

impl Node {
    fn of(column: &Column, leaf_count: &mut usize) -> Self {
        let first = *leaf_count;
        if matches!(column.kind, ColumnKind::Scalar(_)) {
            *leaf_count += 1;
        }

        let children = column.children().into_iter();
        let children = children.filter(|_| column.is_written());
        let children = children.map(|it| Self::of(it, leaf_count)).collect();
        Self {
            leaves: first..*leaf_count,
            children,
        }
    }

    /// `levels` describe the enclosing value, and `depth` counts the enclosing lists and maps.
    fn append(&self, cell: &Cell<'_>, levels: Levels, depth: i16, leaves: &mut [Leaf]) -> usize {
        match cell {
            _ if self.leaves.is_empty() => 0,
            Cell::Null => self.append_absent(levels, leaves),
            Cell::Struct(cells) => {
                append_fields(&self.children, cells, levels.inside(), depth, leaves)
            }
            Cell::Repeated(cells) if cells.is_empty() => {
                self.append_absent(levels.inside(), leaves)
            }
            Cell::Repeated(cells) => {
                let mut levels = levels.inside().inside();
                let mut size_bytes = 0;
                for entry in cells.chunks(self.children.len()) {
                    size_bytes += append_fields(&self.children, entry, levels, depth + 1, leaves);
                    levels.repetition = depth + 1;
                }
                size_bytes
            }
            scalar => leaves[self.leaves.start].push(scalar, levels),
        }
    }

    fn append_absent(&self, levels: Levels, leaves: &mut [Leaf]) -> usize {
        let own = leaves[self.leaves.clone()].iter_mut();
        own.map(|leaf| leaf.push_levels(levels)).sum()
    }
}

fn append_fields(
    nodes: &[Node],
    cells: &[Cell<'_>],
    levels: Levels,
    depth: i16,
    leaves: &mut [Leaf],
) -> usize {
    let mut size_bytes = 0;
    for (position, node) in nodes.iter().enumerate() {
        size_bytes += match cells.get(position) {
            Some(cell) => node.append(cell, levels, depth, leaves),
            None => node.append_absent(levels, leaves),
        };
    }
    size_bytes
}

fn fields(columns: &[Column]) -> Result<Vec<TypePtr>, ParquetError> {
    let written = columns.iter().filter(|it| it.is_written());
    written.map(|it| field(it, Repetition::OPTIONAL)).collect()
}

fn field(column: &Column, repetition: Repetition) -> Result<TypePtr, ParquetError> {
    let group = Type::group_type_builder(&column.name)
        .with_repetition(repetition)
        .with_id(Some(column.id));

    let group = match &column.kind {
        ColumnKind::Scalar(scalar) => return primitive(column, *scalar, repetition),
        ColumnKind::Struct(columns) => group.with_fields(fields(columns)?),
        ColumnKind::Foreign(_) => group,
        ColumnKind::List(element) => {
            let entry = vec![field(element, Repetition::OPTIONAL)?];
            group
                .with_logical_type(Some(LogicalType::List))
                .with_fields(vec![repeated("list", entry)?])
        }
        ColumnKind::Map { key, value } => {
            let entry = vec![
                field(key, Repetition::REQUIRED)?,
                field(value, Repetition::OPTIONAL)?,
            ];
            group
                .with_logical_type(Some(LogicalType::Map))
                .with_fields(vec![repeated("key_value", entry)?])
        }
    };
    group.build().map(Arc::new)
}

fn repeated(name: &str, entry: Vec<TypePtr>) -> Result<TypePtr, ParquetError> {
    let group = Type::group_type_builder(name).with_repetition(Repetition::REPEATED);
    group.with_fields(entry).build().map(Arc::new)
}

fn primitive(
    column: &Column,
    scalar: ScalarType,
    repetition: Repetition,
) -> Result<TypePtr, ParquetError> {
    let plain = |physical| Type::primitive_type_builder(&column.name, physical);
    let annotated = |physical, logical| plain(physical).with_logical_type(Some(logical));
    let timestamp = |is_utc| LogicalType::timestamp(is_utc, TimeUnit::MICROS);

    let builder = match scalar {
        ScalarType::Boolean => plain(PhysicalType::BOOLEAN),
        ScalarType::Int => plain(PhysicalType::INT32),
        ScalarType::Long => plain(PhysicalType::INT64),
        ScalarType::Float => plain(PhysicalType::FLOAT),
        ScalarType::Double => plain(PhysicalType::DOUBLE),
        ScalarType::Bytes => plain(PhysicalType::BYTE_ARRAY),
        ScalarType::String | ScalarType::Json => {
            annotated(PhysicalType::BYTE_ARRAY, LogicalType::String)
        }
        ScalarType::Date => annotated(PhysicalType::INT32, LogicalType::Date),
        ScalarType::Timestamp => annotated(PhysicalType::INT64, timestamp(true)),
        ScalarType::LocalTimestamp => annotated(PhysicalType::INT64, timestamp(false)),
        ScalarType::Decimal { precision, scale } => {
            let builder = match precision {
                ..=9 => plain(PhysicalType::INT32),
                10..=18 => plain(PhysicalType::INT64),
                _ => plain(PhysicalType::FIXED_LEN_BYTE_ARRAY)
                    .with_length(decimal_len_bytes(precision)),
            };
            builder
                .with_logical_type(Some(LogicalType::decimal(scale.into(), precision.into())))
                .with_precision(precision.into())
                .with_scale(scale.into())
        }
    };

    let builder = builder.with_repetition(repetition).with_id(Some(column.id));
    builder.build().map(Arc::new)
}

/// The fewest bytes that hold so many digits and a sign.
fn decimal_len_bytes(precision: u8) -> i32 {
    let bits = 10_u128.pow(precision.into()).ilog2() + 2;
    bits.div_ceil(8) as i32
}
