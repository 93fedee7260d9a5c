//! The bounds of a file's columns, by which engines skip the file.
//!
//! Invariant: a column has bounds only if they enclose all its values.

use parquet::basic::LogicalType;
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::statistics::Statistics;

/// The top-level columns that get statistics, which keeps manifests small.
const COLUMNS_MAX: usize = 32;
const BOUND_BYTES_MAX: usize = 64;

/// What Iceberg stores about a column of a file. Bounds have its binary form.
pub(crate) struct ColumnStatistics {
    pub(crate) id: i32,
    pub(crate) null_count: i64,
    pub(crate) lower: Option<Vec<u8>>,
    pub(crate) upper: Option<Vec<u8>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Bound<'a> {
    Int(i32),
    Long(i64),
    Text(&'a [u8]),
}

impl<'a> Bound<'a> {
    /// The lower and the upper bound of a row group.
    fn both(statistics: &'a Statistics) -> Option<[Self; 2]> {
        Some(match statistics {
            Statistics::Int32(it) => [*it.min_opt()?, *it.max_opt()?].map(Self::Int),
            Statistics::Int64(it) => [*it.min_opt()?, *it.max_opt()?].map(Self::Long),
            Statistics::ByteArray(it) => [it.min_bytes_opt()?, it.max_bytes_opt()?].map(Self::Text),
            _ => return None,
        })
    }

    fn to_bytes(&self) -> Option<Vec<u8>> {
        match self {
            Self::Int(value) => Some(value.to_le_bytes().into()),
            Self::Long(value) => Some(value.to_le_bytes().into()),
            Self::Text(text) => (text.len() <= BOUND_BYTES_MAX).then(|| text.to_vec()),
        }
    }
}

pub(super) fn of(row_groups: &[RowGroupMetaData]) -> Vec<ColumnStatistics> {
    let Some(first) = row_groups.first() else {
        return Vec::new();
    };

    let columns = first.schema_descr().columns().iter().enumerate();
    let top = columns.filter(|(_, column)| {
        // Iceberg spells the bounds of a decimal differently.
        let is_decimal = matches!(column.logical_type_ref(), Some(LogicalType::Decimal(_)));
        column.path().parts().len() == 1 && !is_decimal
    });

    let statistics =
        top.filter_map(|(index, it)| column(row_groups, index, it.get_basic_info().id()));
    statistics.take(COLUMNS_MAX).collect()
}

fn column(row_groups: &[RowGroupMetaData], index: usize, id: i32) -> Option<ColumnStatistics> {
    let mut null_count = 0;
    let mut bounds = Vec::new();

    for row_group in row_groups {
        let statistics = row_group.column(index).statistics()?;
        let nulls = statistics.null_count_opt()? as i64;

        null_count += nulls;
        if nulls < row_group.num_rows() {
            bounds.extend(Bound::both(statistics)?);
        }
    }

    Some(ColumnStatistics {
        id,
        null_count,
        lower: bounds.iter().min().and_then(Bound::to_bytes),
        upper: bounds.iter().max().and_then(Bound::to_bytes),
    })
}
