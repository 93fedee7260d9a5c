//! Reads the records that only the bucket has (ADR 75).
//!
//! Invariants:
//! - A read never awaits the bucket. It starts a load, which outlives the read, and returns what to wait for.
//! - Records and their aborted transactions come from the same objects.
//! - A failure of the bucket is never reported as a removed offset or as damage of the replica.

mod cache;
mod loads;
pub(crate) mod restore;
pub(crate) mod retry;
mod search;
pub(crate) mod store;

use std::sync::Arc;
use std::time::Duration;

use floe_model::{Offset, RaftGroupId};
use floe_record::StampedBatch;
use floe_remote::{Footer, Manifest, RemoteObject, Row, batches_in};

pub(crate) use self::cache::{Load, NotLoaded};
use self::cache::{Part, Urgency};
pub(crate) use self::loads::{FailedLoad, RemoteReads, request_timeout};
use super::Core;
use crate::error::Error;
use crate::partition::{AbortedList, Partition, read_failure};

/// How much is loaded for a consumer, including the block that it reads. This is five full blocks.
const BYTES_AHEAD: u32 = 9 << 20;
/// The limit on the blocks and footers among that.
const PARTS_AHEAD: usize = 16;
/// How long a request that cannot be resumed, such as a search by timestamp, waits for one load.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Batches, and at least the aborted transactions among them.
pub(crate) struct StoredRecords {
    pub(crate) batches: Vec<StampedBatch>,
    pub(crate) aborted: AbortedList,
}

/// The objects of one partition at one moment.
#[derive(Clone, Copy)]
pub(crate) struct RemoteLog<'a> {
    reads: &'a Arc<RemoteReads>,
    group: RaftGroupId,
    manifest: &'a Manifest,
}

impl<'a> RemoteLog<'a> {
    pub(crate) fn new(core: &'a Core, group: RaftGroupId, manifest: &'a Manifest) -> Self {
        Self {
            reads: &core.remote,
            group,
            manifest,
        }
    }

    /// Reads from the batch that contains `from`, up to `max_bytes` or the first block that is not loaded.
    pub(crate) fn read(&self, from: Offset, max_bytes: usize) -> Result<StoredRecords, NotLoaded> {
        let mut batches = Vec::<StampedBatch>::new();
        let mut aborted = Vec::new();
        let mut next = from;
        let mut left_bytes = max_bytes;
        let mut urgency = Urgency::Needed;

        loop {
            let (footer, read) = match self.read_block(next, left_bytes, urgency) {
                Err(not_loaded) if batches.is_empty() => return Err(not_loaded),
                Err(_) => break,
                Ok(found) => found,
            };

            let size_bytes: usize = read.iter().map(StampedBatch::size_bytes).sum();
            // The gap of a repair can begin within the previous object.
            let overlaps = read.first().is_some_and(|first| first.base_offset() < next);
            if (size_bytes > left_bytes || overlaps) && !batches.is_empty() {
                break;
            }

            let number = footer.block_at(next);
            let overlapping = footer
                .aborted
                .iter()
                .filter(|transaction| transaction.marker_offset >= next);
            aborted.extend(overlapping.copied());
            batches.extend(read);
            next = batches.last().map_or(next, StampedBatch::next_offset);

            let block_end = footer.blocks.get(number).map(|block| block.next_offset);
            if block_end != Some(next) {
                break;
            }

            // The block is consumed. The response does not wait for further ones.
            self.reads
                .release(self.group, footer.object, Part::Block(number));
            urgency = Urgency::Ahead;
            left_bytes = left_bytes.saturating_sub(size_bytes);
            if left_bytes == 0 || next >= self.manifest.local_start_offset() {
                break;
            }
        }

        // A transaction that spans two blocks is listed for both.
        aborted.sort_unstable_by_key(|transaction| {
            (transaction.marker_offset, transaction.first_offset)
        });
        aborted.dedup();
        let aborted = AbortedList::of_object(aborted.iter());
        Ok(StoredRecords { batches, aborted })
    }

    /// Reads at least one batch from the block that contains `from`.
    fn read_block(
        &self,
        from: Offset,
        max_bytes: usize,
        urgency: Urgency,
    ) -> Result<(Arc<Footer>, Vec<StampedBatch>), NotLoaded> {
        let footer = self.footer_at(from, urgency)?;
        let block = self.reads.block(&footer, footer.block_at(from), urgency)?;

        match batches_in(&block, from, max_bytes) {
            Ok(batches) if !batches.is_empty() => Ok((footer, batches)),
            Ok(_) | Err(_) => Err(NotLoaded::failed()),
        }
    }

    /// Starts loading what follows `from`, as far as memory is free. Small objects are loaded several at a time.
    pub(crate) fn read_ahead(&self, mut from: Offset) {
        let mut left_bytes = BYTES_AHEAD;

        for _ in 0..PARTS_AHEAD {
            if left_bytes == 0 || from >= self.manifest.local_start_offset() {
                return;
            }
            let Ok(object) = self.object_at(from, Urgency::Ahead) else {
                return;
            };

            if let Ok(footer) = self.footer_at(from, Urgency::Ahead)
                && let number = footer.block_at(from)
                && let Some(block) = footer.blocks.get(number)
            {
                drop(self.reads.block(&footer, number, Urgency::Ahead));
                from = block.next_offset;
                left_bytes = left_bytes.saturating_sub(block.size_bytes);
            } else {
                // The object's blocks are unknown until its footer has arrived.
                from = object.next_offset;
                left_bytes = left_bytes.saturating_sub(object.data_bytes);
            }
        }
    }

    /// The objects of a row, including any that lie below the log start offset.
    pub(crate) fn objects_of(&self, row: &Row) -> Result<Vec<RemoteObject>, NotLoaded> {
        self.objects_with(row, Urgency::Needed)
    }

    fn objects_with(&self, row: &Row, urgency: Urgency) -> Result<Vec<RemoteObject>, NotLoaded> {
        match row {
            Row::Object(object) => Ok(vec![*object]),
            Row::Fold(fold) => {
                let newest = self.reads.footer(self.group, fold.newest, urgency)?;
                Ok(fold.members(&newest.manifest))
            }
        }
    }

    fn footer_at(&self, offset: Offset, urgency: Urgency) -> Result<Arc<Footer>, NotLoaded> {
        if let Some(cached) = self.reads.object_at(self.group, offset)
            && let Some(footer) = cached.footer
        {
            return Ok(footer);
        }

        let object = self.object_at(offset, urgency)?;
        Ok(self.reads.footer(self.group, object, urgency)?.footer)
    }

    fn object_at(&self, offset: Offset, urgency: Urgency) -> Result<RemoteObject, NotLoaded> {
        if let Some(cached) = self.reads.object_at(self.group, offset) {
            return Ok(cached.object);
        }

        let row = self
            .manifest
            .rows_from(offset)
            .next()
            .ok_or_else(NotLoaded::failed)?;
        let mut objects = self.objects_with(&row, urgency)?.into_iter();

        match objects.find(|object| object.next_offset > offset) {
            Some(object) if object.base_offset <= offset => Ok(object),
            // Serving a later object would skip records.
            Some(_) | None => Err(NotLoaded::failed()),
        }
    }
}

/// Repeats `attempt` until what it needs is loaded.
pub(crate) async fn when_loaded<T>(
    mut attempt: impl FnMut() -> Result<T, NotLoaded>,
) -> Result<T, Error> {
    let loaded = async {
        loop {
            match attempt() {
                Ok(found) => return Ok(found),
                Err(NotLoaded {
                    load: Some(load),
                    has_failed: false,
                }) => load.ended().await,
                Err(_) => return Err(Error::StorageFailed),
            }
        }
    };

    let outcome = tokio::time::timeout(WAIT_MAX, loaded).await;
    outcome.unwrap_or(Err(Error::StorageFailed))
}

impl Core {
    /// Reads committed batches from whichever tier has `from`, and waits for the bucket if it must.
    pub(crate) async fn read_any_tier(
        &self,
        partition: &Partition,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Vec<StampedBatch>, Error> {
        let view = partition.stable_view();
        match view.remote_at(from) {
            Some(manifest) => {
                let log = RemoteLog::new(self, partition.group(), manifest);
                Ok(when_loaded(|| log.read(from, max_bytes)).await?.batches)
            }
            None => {
                let read = partition.read(from, max_bytes, view.high_watermark).await;
                read.map_err(|error| read_failure(partition, &error))
            }
        }
    }
}
