//! Reads the records of a page from the log, by the offsets that the index has returned.
//!
//! Invariant: a record is returned only if the log has it at that offset with that key. The index alone never
//! proves that a record exists, because compaction and retention remove records without updating the index.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use floe_journal::ReadError;
use floe_model::Offset;
use floe_record::{BatchError, Compression, StampedBatch};
use floe_rpc::{KeySelection, Latest, LatestRecord, OversizedRecord};

use super::changes;
use super::changes::Found;
use crate::core::Core;
use crate::error::Error;
use crate::features::tables::decoding::{
    INLINE_DECOMPRESSED_BYTES_MAX, KeyedRecord, inline_limit_bytes, visit_keyed,
};
use crate::features::tables::replica::IndexedReplica;
use crate::partition::produce_policy::DECOMPRESSED_BYTES_MAX;
use crate::partition::read_failure;

/// The size limit of the records that are kept for later keys of the page, because they were in the same batch.
const READ_AHEAD_BYTES_MAX: usize = Latest::BYTES_MAX;
/// A batch with more records is searched on a decoder thread.
const INLINE_RECORDS_MAX: i32 = 8192;

/// A record for a page, or the reason why no page can hold it.
pub(super) type CopiedRecord = Result<LatestRecord, OversizedRecord>;

/// Passes the records in `offsets` that `is_wanted` accepts to `add` until it breaks, on a decoder thread if that may take
/// long. `add` must copy what it keeps in `state`, so that the decompressed batch is freed on that thread.
pub(super) async fn fold<S: Send + 'static>(
    core: &Core,
    batch: StampedBatch,
    offsets: Range<Offset>,
    is_wanted: impl Fn(Offset, &[u8]) -> bool + Send + 'static,
    mut state: S,
    add: fn(&mut S, &KeyedRecord) -> ControlFlow<()>,
) -> Result<S, Error> {
    let header = batch.header();
    let may_be_quick = header.record_count <= INLINE_RECORDS_MAX
        && (matches!(header.compression(), Ok(Compression::None))
            || batch.size_bytes() <= INLINE_DECOMPRESSED_BYTES_MAX / 4);
    let inline_bytes = inline_limit_bytes(&batch);

    let decode = move |state: &mut S, limit_bytes| {
        let visit = |record| add(state, &record);
        visit_keyed(&batch, &offsets, limit_bytes, &is_wanted, visit)
    };
    let undecodable = |error: BatchError| {
        tracing::error!(%error, "a stored batch cannot be decoded");
        Error::Internal
    };

    if may_be_quick {
        match decode(&mut state, inline_bytes) {
            Ok(()) => return Ok(state),
            // No record has been added yet.
            Err(BatchError::DecompressedTooLarge { .. }) => {}
            Err(error) => return Err(undecodable(error)),
        }
    }

    let decoding = move || decode(&mut state, DECOMPRESSED_BYTES_MAX).map(|()| state);
    let decoded = core.decoders.blocking(decoding).await;
    decoded
        .map_err(|_| Error::ShuttingDown)?
        .map_err(undecodable)
}

/// What a read takes from one batch.
struct BatchRead {
    key: Bytes,
    offset: Offset,
    found: Option<CopiedRecord>,
    /// The page's other records, and the size of all that were read ahead for the page.
    read_ahead: Vec<LatestRecord>,
    read_ahead_bytes: usize,
}

impl BatchRead {
    fn add(&mut self, record: &KeyedRecord) -> ControlFlow<()> {
        if record.offset == self.offset {
            self.found = (record.key == self.key).then(|| record.copy());
        } else if self.read_ahead_bytes < READ_AHEAD_BYTES_MAX
            && let Ok(copy) = record.copy()
        {
            self.read_ahead_bytes += copy.size_bytes();
            self.read_ahead.push(copy);
        }
        ControlFlow::Continue(())
    }
}

/// Reads the records of one page.
pub(super) struct RecordReader<'a> {
    core: &'a Core,
    replica: &'a Arc<IndexedReplica>,
    request: &'a Latest,
    /// The offsets of the page that are not read yet.
    wanted: BTreeSet<Offset>,
    read_ahead: BTreeMap<Offset, LatestRecord>,
    read_ahead_bytes: usize,
}

impl<'a> RecordReader<'a> {
    pub(super) fn new(
        core: &'a Core,
        replica: &'a Arc<IndexedReplica>,
        request: &'a Latest,
        found: &mut Found,
    ) -> Self {
        Self {
            core,
            replica,
            request,
            wanted: found.keys.iter().map(|(_, offset)| *offset).collect(),
            read_ahead: std::mem::take(&mut found.records),
            read_ahead_bytes: 0,
        }
    }

    /// Returns the record of `key` at `offset`. If that record has been removed, returns the newer record that
    /// replaced it, or `None` if the key no longer exists.
    pub(super) async fn newest(
        &mut self,
        key: &Bytes,
        mut offset: Offset,
    ) -> Result<Option<CopiedRecord>, Error> {
        loop {
            if let Some(record) = self.read(key, offset).await? {
                return Ok(Some(record));
            }

            let again = Latest::new(
                self.request.key,
                KeySelection::Keys(vec![key.clone().into()]),
            );
            let found = Box::pin(changes::find(self.core, self.replica, &again)).await?;
            match found.keys.first() {
                Some((_, newer)) if *newer > offset => offset = *newer,
                Some(_) | None => return Ok(None),
            }
        }
    }

    /// Reads the record of `key` at `offset` if the log still has it, and keeps the page's other records from the same batch.
    async fn read(&mut self, key: &Bytes, offset: Offset) -> Result<Option<CopiedRecord>, Error> {
        self.wanted.remove(&offset);
        let known = self.read_ahead.remove(&offset);
        if let Some(record) = known.or_else(|| self.replica.waiters.cached(offset)) {
            return Ok((record.key.0 == *key).then_some(Ok(record)));
        }

        let partition = &self.replica.partition;
        let batch = match Box::pin(partition.log().batch_at(offset)).await {
            Ok(batch) => batch,
            Err(ReadError::OffsetOutOfRange { first, .. }) if offset < first => return Ok(None),
            Err(error) => return Err(read_failure(partition, &error)),
        };
        let batch = batch.ok_or(Error::OffsetNotAvailable)?;

        let others = self.wanted.range(batch.base_offset()..batch.next_offset());
        let selected: BTreeSet<_> = others.copied().chain([offset]).collect();
        let last = selected.last().copied().unwrap_or(offset);
        let offsets = batch.base_offset()..last + 1;
        let is_selected = move |offset, _: &[u8]| selected.contains(&offset);

        let read = BatchRead {
            key: key.clone(),
            offset,
            found: None,
            read_ahead: Vec::new(),
            read_ahead_bytes: self.read_ahead_bytes,
        };
        let read = fold(self.core, batch, offsets, is_selected, read, BatchRead::add).await?;

        self.read_ahead_bytes = read.read_ahead_bytes;
        for record in read.read_ahead {
            self.wanted.remove(&record.offset);
            self.read_ahead.insert(record.offset, record);
        }
        Ok(read.found)
    }
}
