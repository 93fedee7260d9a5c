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
        let (mut batches, mut aborted) = (Vec::<StampedBatch>::new(), Vec::new());
        let (mut next, mut left_bytes, mut urgency) = (from, max_bytes, Urgency::Needed);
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
            aborted.extend(
                footer
                    .aborted
                    .iter()
                    .filter(|one| one.marker_offset >= next)
                    .copied(),
            );
            batches.extend(read);
            next = batches.last().map_or(next, StampedBatch::next_offset);
            if footer.blocks.get(number).map(|it| it.next_offset) != Some(next) {
                break;
            }
            self.reads
                .release(self.group, footer.object, Part::Block(number));
            (left_bytes, urgency) = (left_bytes.saturating_sub(size_bytes), Urgency::Ahead);
            if left_bytes == 0 || next >= self.manifest.local_start_offset() {
                break;
            }
        }
        // A transaction that spans two blocks is listed for both.
        aborted.sort_unstable_by_key(|one| (one.marker_offset, one.first_offset));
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
        let batches = batches_in(&block, from, max_bytes).ok();
        let batches = batches.filter(|it| !it.is_empty());
        Ok((footer, batches.ok_or_else(NotLoaded::failed)?))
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
            let (mut size_bytes, mut next) = (object.data_bytes, object.next_offset);
            if let Ok(footer) = self.footer_at(from, Urgency::Ahead)
                && let number = footer.block_at(from)
                && let Some(block) = footer.blocks.get(number)
            {
                drop(self.reads.block(&footer, number, Urgency::Ahead));
                (size_bytes, next) = (block.size_bytes, block.next_offset);
            }
            (from, left_bytes) = (next, left_bytes.saturating_sub(size_bytes));
        }
    }

    /// The objects of a row, including any that lie below the log start offset.
    pub(crate) fn objects_of(&self, row: &Row) -> Result<Vec<RemoteObject>, NotLoaded> {
        self.objects_with(row, Urgency::Needed)
    }

    fn objects_with(&self, row: &Row, urgency: Urgency) -> Result<Vec<RemoteObject>, NotLoaded> {
        Ok(match row {
            Row::Object(object) => vec![*object],
            Row::Fold(fold) => {
                fold.members(&self.reads.footer(self.group, fold.newest, urgency)?.1)
            }
        })
    }

    fn footer_at(&self, offset: Offset, urgency: Urgency) -> Result<Arc<Footer>, NotLoaded> {
        match self.reads.object_at(self.group, offset) {
            Some((_, Some(footer))) => Ok(footer),
            _ => Ok(self
                .reads
                .footer(self.group, self.object_at(offset, urgency)?, urgency)?
                .0),
        }
    }

    fn object_at(&self, offset: Offset, urgency: Urgency) -> Result<RemoteObject, NotLoaded> {
        if let Some((object, _)) = self.reads.object_at(self.group, offset) {
            return Ok(object);
        }
        let row = self
            .manifest
            .rows_from(offset)
            .next()
            .ok_or_else(NotLoaded::failed)?;
        let mut objects = self.objects_with(&row, urgency)?.into_iter();
        let object = objects.find(|object| object.next_offset > offset);
        // Serving a later object would skip records.
        object
            .filter(|object| object.base_offset <= offset)
            .ok_or_else(NotLoaded::failed)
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
