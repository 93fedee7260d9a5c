//! Reads the records that only the bucket has (ADR 75).
//!
//! Invariants:
//! - A read never awaits the bucket. It starts a load, which outlives the read, and returns what to wait for.
//! - Records and their aborted transactions come from the same object.
//! - A failure of the bucket is never reported as a removed offset or as damage of the replica.

mod cache;
mod loads;
mod search;
pub(crate) mod store;

use std::sync::Arc;
use std::time::Duration;

use floe_model::{Offset, RaftGroupId};
use floe_record::StampedBatch;
use floe_remote::{Footer, Manifest, RemoteObject, Row, batches_in};

pub(crate) use self::cache::{Load, NotLoaded};
use self::cache::{Part, Urgency};
pub(crate) use self::loads::{RemoteReads, request_timeout};
use super::Core;
use crate::error::Error;
use crate::partition::{AbortedList, Partition, read_failure};

/// How many blocks are loaded ahead of a consumer.
const BLOCKS_AHEAD: usize = 4;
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

    /// Reads from the batch that contains `from`, up to `max_bytes` or the end of its block.
    pub(crate) fn read(&self, from: Offset, max_bytes: usize) -> Result<StoredRecords, NotLoaded> {
        let footer = self.footer_at(from, Urgency::Needed)?;
        let number = footer.block_at(from);
        let block = self.reads.block(&footer, number, Urgency::Needed)?;
        let batches = batches_in(&block, from, max_bytes).ok();
        let batches = batches
            .filter(|it| !it.is_empty())
            .ok_or_else(NotLoaded::failed)?;
        if batches.last().map(StampedBatch::next_offset)
            == footer.blocks.get(number).map(|it| it.next_offset)
        {
            self.reads
                .release(self.group, footer.object, Part::Block(number));
        }
        let overlapping = footer
            .aborted
            .iter()
            .filter(|one| one.marker_offset >= from);
        let aborted = AbortedList::of_object(overlapping);
        Ok(StoredRecords { batches, aborted })
    }

    /// Starts loading the blocks after the one that contains `from`, as far as memory is free.
    pub(crate) fn read_ahead(&self, mut from: Offset) {
        for _ in 0..=BLOCKS_AHEAD {
            if from >= self.manifest.local_start_offset() {
                return;
            }
            let Ok(footer) = self.footer_at(from, Urgency::Ahead) else {
                return;
            };
            let number = footer.block_at(from);
            drop(self.reads.block(&footer, number, Urgency::Ahead));
            from = footer
                .blocks
                .get(number)
                .map_or(footer.object.next_offset, |it| it.next_offset);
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
                fold.members(&*self.reads.footer(self.group, fold.newest, urgency)?)
            }
        })
    }

    fn footer_at(&self, offset: Offset, urgency: Urgency) -> Result<Arc<Footer>, NotLoaded> {
        let row = self
            .manifest
            .rows_from(offset)
            .next()
            .ok_or_else(NotLoaded::failed)?;
        let mut objects = self.objects_with(&row, urgency)?.into_iter();
        let object = objects.find(|object| object.next_offset > offset);
        // Serving a later object would skip records.
        let object = object
            .filter(|object| object.base_offset <= offset)
            .ok_or_else(NotLoaded::failed)?;
        self.reads.footer(self.group, object, urgency)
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
