//! Builds one Parquet file in memory.
//!
//! Invariant: a floating-point column has no statistics. Engines disagree on how NaN compares with bounds, and would skip
//! rows that match.

use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{Compression, Type as PhysicalType, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::reader::RowGroupReader;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::{SchemaDescriptor, TypePtr};

use super::Cell;
use super::layout::Layout;
use super::leaf::Leaf;
use super::statistics::{self, ColumnStatistics};

/// The memory of the values at which a row group ends.
const ROW_GROUP_BYTES: usize = 16 << 20;
/// The size at which a file ends.
const FILE_BYTES: usize = 64 << 20;
/// The memory of a column without values, and of its metadata in each row group.
const COLUMN_BYTES: usize = 768;
/// The memory of the writer itself, which has a buffer.
const WRITER_BYTES: usize = 16 << 10;

/// A file that still accepts rows.
pub(crate) struct OpenFile {
    writer: SerializedFileWriter<Vec<u8>>,
    leaves: Vec<Leaf>,
    /// The memory of the values in `leaves`.
    buffered_bytes: usize,
}

/// A complete file.
pub(crate) struct EncodedFile {
    pub(crate) bytes: Bytes,
    pub(crate) row_count: i64,
    pub(crate) statistics: Vec<ColumnStatistics>,
}

impl OpenFile {
    pub(crate) fn new(schema: &TypePtr) -> Result<Self, ParquetError> {
        let descriptor = SchemaDescriptor::new(Arc::clone(schema));

        let mut properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_offset_index_disabled(true);
        for column in descriptor.columns() {
            if let PhysicalType::FLOAT | PhysicalType::DOUBLE = column.physical_type() {
                let path = column.path().clone();
                properties =
                    properties.set_column_statistics_enabled(path, EnabledStatistics::None);
            }
        }

        let properties = Arc::new(properties.build());
        Ok(Self {
            writer: SerializedFileWriter::new(Vec::new(), Arc::clone(schema), properties)?,
            leaves: empty_leaves(&descriptor),
            buffered_bytes: 0,
        })
    }

    pub(super) fn append(&mut self, layout: &Layout, row: &[Cell<'_>]) -> Result<(), ParquetError> {
        self.buffered_bytes += layout.append(row, &mut self.leaves);
        self.end_row_group_if_full()
    }

    /// Appends a row group of a file that has the same schema.
    pub(crate) fn append_row_group(
        &mut self,
        row_group: &dyn RowGroupReader,
    ) -> Result<(), ParquetError> {
        let row_count = usize::try_from(row_group.metadata().num_rows())?;

        for (index, leaf) in self.leaves.iter_mut().enumerate() {
            self.buffered_bytes += leaf.read(row_group.get_column_reader(index)?, row_count)?;
        }
        self.end_row_group_if_full()
    }

    /// The size of the row groups that have ended.
    pub(crate) fn written_bytes(&self) -> usize {
        self.writer.bytes_written()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let row_groups = 1 + self.writer.flushed_row_groups().len();
        let metadata_bytes = WRITER_BYTES + row_groups * self.leaves.len() * COLUMN_BYTES;

        self.buffered_bytes + self.writer.bytes_written() + metadata_bytes
    }

    pub(crate) fn is_full(&self) -> bool {
        self.writer.bytes_written() >= FILE_BYTES
    }

    pub(crate) fn finish(mut self) -> Result<EncodedFile, ParquetError> {
        if self.buffered_bytes > 0 {
            self.end_row_group()?;
        }

        let row_groups = self.writer.flushed_row_groups();
        Ok(EncodedFile {
            row_count: row_groups.iter().map(|it| it.num_rows()).sum(),
            statistics: statistics::of(row_groups),
            bytes: self.writer.into_inner()?.into(),
        })
    }

    fn end_row_group_if_full(&mut self) -> Result<(), ParquetError> {
        if self.buffered_bytes < ROW_GROUP_BYTES {
            return Ok(());
        }
        self.end_row_group()
    }

    fn end_row_group(&mut self) -> Result<(), ParquetError> {
        let empty = empty_leaves(self.writer.schema_descr());
        let leaves = std::mem::replace(&mut self.leaves, empty);
        self.buffered_bytes = 0;

        let mut row_group = self.writer.next_row_group()?;
        for leaf in leaves {
            if let Some(mut column) = row_group.next_column()? {
                leaf.write(column.untyped())?;
                column.close()?;
            }
        }
        row_group.close().map(drop)
    }
}

fn empty_leaves(schema: &SchemaDescriptor) -> Vec<Leaf> {
    schema.columns().iter().map(|it| Leaf::new(it)).collect()
}
