//! The values of one Parquet column that wait for their row group.

use bytes::Bytes;
use parquet::basic::Type as PhysicalType;
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::{ByteArray, DataType, FixedLenByteArray};
use parquet::errors::ParquetError;
use parquet::schema::types::ColumnDescriptor;

use super::Cell;

const LEVELS_BYTES: usize = 4;
const NUMBER_BYTES: usize = 8;
/// The memory of a string besides its bytes, most of which is needed while its row group is encoded.
const STRING_BYTES: usize = 24;

/// The place of a value in its row. `layout.rs` explains the levels.
#[derive(Clone, Copy, Default)]
pub(super) struct Levels {
    pub(super) definition: i16,
    pub(super) repetition: i16,
}

impl Levels {
    /// The levels inside a value that is present.
    pub(super) fn inside(self) -> Self {
        Self {
            definition: self.definition + 1,
            ..self
        }
    }
}

pub(super) struct Leaf {
    values: Values,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    definition_max: i16,
    /// The length of a decimal that is stored as bytes.
    fixed_len_bytes: usize,
}

enum Values {
    Boolean(Vec<bool>),
    Int(Vec<i32>),
    Long(Vec<i64>),
    Float(Vec<f32>),
    Double(Vec<f64>),
    Bytes(Strings),
}

/// Byte strings that share one allocation.
#[derive(Default)]
struct Strings {
    joined: Vec<u8>,
    ends: Vec<usize>,
}

impl Strings {
    fn push(&mut self, bytes: &[u8]) -> usize {
        self.joined.extend_from_slice(bytes);
        self.ends.push(self.joined.len());
        STRING_BYTES + bytes.len()
    }

    fn into_arrays(self) -> impl Iterator<Item = ByteArray> {
        let joined = Bytes::from(self.joined);
        let mut start = 0;

        self.ends.into_iter().map(move |end| {
            let bytes = joined.slice(start..end);
            start = end;
            ByteArray::from(bytes)
        })
    }
}

impl Leaf {
    pub(super) fn new(column: &ColumnDescriptor) -> Self {
        let values = match column.physical_type() {
            PhysicalType::BOOLEAN => Values::Boolean(Vec::new()),
            PhysicalType::INT32 => Values::Int(Vec::new()),
            PhysicalType::INT64 => Values::Long(Vec::new()),
            PhysicalType::FLOAT => Values::Float(Vec::new()),
            PhysicalType::DOUBLE => Values::Double(Vec::new()),
            _ => Values::Bytes(Strings::default()),
        };

        Self {
            values,
            definitions: Vec::new(),
            repetitions: Vec::new(),
            definition_max: column.max_def_level(),
            fixed_len_bytes: usize::try_from(column.type_length()).unwrap_or(0),
        }
    }

    /// Appends the levels of an entry, and returns their memory. Without a value, the entry is null.
    pub(super) fn push_levels(&mut self, levels: Levels) -> usize {
        self.definitions.push(levels.definition);
        self.repetitions.push(levels.repetition);
        LEVELS_BYTES
    }

    /// Appends a value, and returns its memory. `levels` describe the enclosing value.
    pub(super) fn push(&mut self, cell: &Cell<'_>, levels: Levels) -> usize {
        let mut size_bytes = NUMBER_BYTES;

        match (&mut self.values, cell) {
            (Values::Boolean(values), Cell::Boolean(value)) => values.push(*value),
            (Values::Int(values), Cell::Int(value)) => values.push(*value),
            (Values::Long(values), Cell::Long(value)) => values.push(*value),
            (Values::Float(values), Cell::Float(value)) => values.push(*value),
            (Values::Double(values), Cell::Double(value)) => values.push(*value),
            (Values::Bytes(values), Cell::Bytes(value)) => size_bytes = values.push(value),
            // The precision of a decimal has chosen a type that holds it.
            (Values::Int(values), Cell::Decimal(digits)) => values.push(*digits as i32),
            (Values::Long(values), Cell::Decimal(digits)) => values.push(*digits as i64),
            (Values::Bytes(values), Cell::Decimal(digits)) => {
                let bytes = digits.to_be_bytes();
                size_bytes = values.push(&bytes[bytes.len() - self.fixed_len_bytes..]);
            }
            _ => unreachable!("a cell is converted for the type of its column"),
        }

        let definition = self.definition_max;
        size_bytes
            + self.push_levels(Levels {
                definition,
                ..levels
            })
    }

    /// Appends a column of a row group that has `row_count` rows, and returns its memory.
    pub(super) fn read(
        &mut self,
        reader: ColumnReader,
        row_count: usize,
    ) -> Result<usize, ParquetError> {
        let mut column = StoredColumn {
            row_count,
            definitions: Vec::new(),
            repetitions: Vec::new(),
        };

        let values_bytes = match (reader, &mut self.values) {
            (ColumnReader::BoolColumnReader(reader), Values::Boolean(values)) => {
                column.read_numbers(reader, values)?
            }
            (ColumnReader::Int32ColumnReader(reader), Values::Int(values)) => {
                column.read_numbers(reader, values)?
            }
            (ColumnReader::Int64ColumnReader(reader), Values::Long(values)) => {
                column.read_numbers(reader, values)?
            }
            (ColumnReader::FloatColumnReader(reader), Values::Float(values)) => {
                column.read_numbers(reader, values)?
            }
            (ColumnReader::DoubleColumnReader(reader), Values::Double(values)) => {
                column.read_numbers(reader, values)?
            }
            (ColumnReader::ByteArrayColumnReader(reader), Values::Bytes(values)) => {
                let read = column.read(reader)?;
                read.iter().map(|it| values.push(it.data())).sum()
            }
            (ColumnReader::FixedLenByteArrayColumnReader(reader), Values::Bytes(values)) => {
                let read = column.read(reader)?;
                read.iter().map(|it| values.push(it.data())).sum()
            }
            _ => return Err(unsupported_type()),
        };

        // A column outside all lists stores no repetition levels.
        let entry_count = column.definitions.len();
        column.repetitions.resize(entry_count, 0);
        self.definitions.append(&mut column.definitions);
        self.repetitions.append(&mut column.repetitions);
        Ok(values_bytes + entry_count * LEVELS_BYTES)
    }

    /// Encodes the values.
    pub(super) fn write(self, writer: &mut ColumnWriter<'_>) -> Result<usize, ParquetError> {
        let definitions = Some(self.definitions.as_slice());
        let repetitions = Some(self.repetitions.as_slice());

        match (writer, self.values) {
            (ColumnWriter::BoolColumnWriter(writer), Values::Boolean(values)) => {
                writer.write_batch(&values, definitions, repetitions)
            }
            (ColumnWriter::Int32ColumnWriter(writer), Values::Int(values)) => {
                writer.write_batch(&values, definitions, repetitions)
            }
            (ColumnWriter::Int64ColumnWriter(writer), Values::Long(values)) => {
                writer.write_batch(&values, definitions, repetitions)
            }
            (ColumnWriter::FloatColumnWriter(writer), Values::Float(values)) => {
                writer.write_batch(&values, definitions, repetitions)
            }
            (ColumnWriter::DoubleColumnWriter(writer), Values::Double(values)) => {
                writer.write_batch(&values, definitions, repetitions)
            }
            (ColumnWriter::ByteArrayColumnWriter(writer), Values::Bytes(values)) => {
                let values = Vec::from_iter(values.into_arrays());
                writer.write_batch(&values, definitions, repetitions)
            }
            (ColumnWriter::FixedLenByteArrayColumnWriter(writer), Values::Bytes(values)) => {
                let values = Vec::from_iter(values.into_arrays().map(FixedLenByteArray::from));
                writer.write_batch(&values, definitions, repetitions)
            }
            _ => Err(unsupported_type()),
        }
    }
}

/// The levels of a column that is read from a file.
struct StoredColumn {
    row_count: usize,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
}

impl StoredColumn {
    fn read<T: DataType>(
        &mut self,
        mut reader: ColumnReaderImpl<T>,
    ) -> Result<Vec<T::T>, ParquetError> {
        let mut values = Vec::new();
        let definitions = Some(&mut self.definitions);
        let repetitions = Some(&mut self.repetitions);

        let (row_count, _, _) =
            reader.read_records(self.row_count, definitions, repetitions, &mut values)?;
        if row_count != self.row_count {
            return Err(ParquetError::General("a column lacks rows".to_owned()));
        }
        Ok(values)
    }

    /// Appends the values to `values`, and returns their memory.
    fn read_numbers<T: DataType>(
        &mut self,
        reader: ColumnReaderImpl<T>,
        values: &mut Vec<T::T>,
    ) -> Result<usize, ParquetError> {
        let read = self.read(reader)?;
        let size_bytes = read.len() * NUMBER_BYTES;

        values.extend(read);
        Ok(size_bytes)
    }
}

fn unsupported_type() -> ParquetError {
    ParquetError::General("a column has a type that Floe does not write".to_owned())
}
