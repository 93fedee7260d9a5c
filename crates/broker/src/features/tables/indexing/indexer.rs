//! Keeps the key index of one replica up to date by reading its log, as a consumer would.
//!
//! The indexer runs on leaders and followers alike, so a new leader's index is almost current. It is not part of the
//! produce path, and a slow or failed indexer delays only reads of the index.
//!
//! Invariants:
//! - Only records below the last stable offset are indexed, and none of an aborted transaction.
//! - Records enter the index before the requests that wait for them are woken.
//! - File operations are never abandoned, so none is in progress once the task has ended.

use std::io;
use std::ops::{ControlFlow, Range};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use floe_journal::ReadError;
use floe_key_index::{IndexError, KeyIndex, Position};
use floe_model::{Backoff, Offset};
use floe_record::{BatchError, StampedBatch};
use tokio::sync::{Notify, SemaphorePermit};
use tokio_util::sync::CancellationToken;

use super::merger;
use crate::features::tables::Tables;
use crate::features::tables::decoding::{KeyedRecord, inline_limit_bytes, visit_keyed};
use crate::features::tables::replica::IndexedReplica;
use crate::partition::produce_policy::DECOMPRESSED_BYTES_MAX;
use crate::partition::{Partition, read_failure};

const READ_BYTES: usize = 1 << 20;
/// A read up to this size is indexed in the async task. A larger one would delay other tasks.
const INLINE_BYTES_MAX: usize = 32 << 10;
/// An index that lags by more records than this shares a limited number of reads with the other lagging indexes.
const REBUILDING_RECORDS: i64 = 10_000;
/// The key map is flushed at this size, or at the index's share of the node's limit.
const MAP_BYTES_MAX: usize = 8 << 20;
/// The key map is checked against its limit at the latest after growing by this much.
const MAP_GROWTH_BYTES_MAX: usize = 4 * READ_BYTES;
/// A batch with more records is indexed in several steps.
const STEP_RECORDS: usize = 1 << 14;
/// The key map is flushed after this much of the log, or after the index's share of [`NODE_LOG_BYTES_MAX`]. The two
/// limits determine how much a restarted node has to read again.
const LOG_BYTES_MAX: usize = 32 << 20;
const NODE_LOG_BYTES_MAX: usize = 256 << 20;
/// The key map of a partition that receives no records is flushed after this time. Key files that retention has
/// made obsolete are removed at least this often.
const IDLE_AFTER: Duration = Duration::from_secs(60);
/// The delay after a failure. It doubles with each further failure, up to [`RETRY_LONGEST`].
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_LONGEST: Duration = Duration::from_secs(5);

/// Why the index could not advance.
#[derive(Debug, thiserror::Error)]
pub(super) enum IndexerError {
    #[error(transparent)]
    Index(#[from] IndexError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("a stored batch cannot be decoded: {0}")]
    Batch(#[from] BatchError),
    #[error("the log returned no batch at offset {0}")]
    NoBatch(Offset),
    #[error("the node is stopping: {0}")]
    Stopping(#[from] io::Error),
}

/// Opens the index in `dir` and maintains it until `stop` is cancelled.
pub(super) async fn run(
    tables: Arc<Tables>,
    partition: Arc<Partition>,
    dir: PathBuf,
    stop: CancellationToken,
) {
    let mut retry = Retry::new(&partition, &stop);
    let index = loop {
        match open(&tables, &partition, dir.clone()).await {
            Ok(index) => break index,
            Err(_) if stop.is_cancelled() => return,
            Err(error) => retry.pause(&error).await,
        }
    };
    let replica = Arc::new(IndexedReplica::new(
        Arc::clone(&partition),
        index,
        stop.clone(),
    ));
    tables.indexes.insert(Arc::clone(&replica));
    let flushed = Notify::new();
    let mut indexer = Indexer {
        tables: &tables,
        replica: &replica,
        flushed: &flushed,
        unflushed_log_bytes: 0,
        has_read: false,
    };
    let following = async {
        while !stop.is_cancelled() {
            match indexer.step().await {
                Ok(()) => retry.reset(),
                Err(error) => retry.pause(&error).await,
            }
        }
    };
    futures::join!(following, merger::run(&tables, &replica, &flushed));
    tables.indexes.remove(partition.group());
}

async fn open(
    tables: &Tables,
    partition: &Partition,
    dir: PathBuf,
) -> Result<KeyIndex, IndexerError> {
    let core = &tables.core;
    let log = partition.log_start_offset()..partition.log().next_offset();
    let vfs = Arc::clone(&core.env.vfs);
    let memory = tables.indexes.summary_memory.clone();
    let opening = move || KeyIndex::open(vfs, dir, &log, memory);
    Ok(core.env.spawn.blocking(opening).await??)
}

/// Logs failures and pauses after them.
pub(super) struct Retry<'a> {
    partition: &'a Partition,
    stop: &'a CancellationToken,
    backoff: Backoff,
}

impl<'a> Retry<'a> {
    pub(super) fn new(partition: &'a Partition, stop: &'a CancellationToken) -> Self {
        Self {
            partition,
            stop,
            backoff: Backoff::new(RETRY_FIRST, RETRY_LONGEST),
        }
    }

    pub(super) fn reset(&mut self) {
        self.backoff.reset();
    }

    pub(super) async fn pause(&mut self, error: &IndexerError) {
        // The first failure is often only a replica that is being closed.
        if self.backoff.delay() > RETRY_FIRST {
            let (topic, partition) = (&self.partition.topic, self.partition.key.partition);
            tracing::warn!(%topic, %partition, %error, "could not update the key index; retrying");
        }
        drop(tokio::time::timeout(self.backoff.delay(), self.stop.cancelled()).await);
        self.backoff.grow();
    }
}

struct Indexer<'a> {
    tables: &'a Tables,
    replica: &'a Arc<IndexedReplica>,
    /// Wakes the merger.
    flushed: &'a Notify,
    unflushed_log_bytes: usize,
    /// The first read after a restart can be slow, because it may have to scan the active segment.
    has_read: bool,
}

impl Indexer<'_> {
    /// Does the most urgent piece of work, or waits for work.
    async fn step(&mut self) -> Result<(), IndexerError> {
        let IndexedReplica {
            partition, index, ..
        } = &**self.replica;
        let log_start = partition.log_start_offset();
        if let Ok(mut tail) = self.replica.tail.try_lock() {
            tail.forget_before(partition.last_stable_offset());
        }
        if index.is_damaged() {
            self.discard_damaged().await
        } else if index.has_expired(log_start) {
            self.blocking(move |replica| replica.index.drop_expired(log_start))
                .await
        } else if self.is_map_full() && !self.must_defer_flush() {
            self.flush().await
        } else if index.end() < partition.last_stable_offset() {
            self.read_log().await
        } else {
            self.wait().await
        }
    }

    /// Whether the key map keeps growing instead of being flushed. Reads then work although the disk is full.
    fn must_defer_flush(&self) -> bool {
        self.tables
            .core
            .has_full_disk(self.tables.core.config.node_id)
            && self.replica.index.map_bytes() < 2 * self.map_bytes_max()
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&IndexedReplica) -> T + Send + 'static,
    ) -> Result<T, IndexerError> {
        let replica = Arc::clone(self.replica);
        Ok(self
            .tables
            .core
            .env
            .spawn
            .blocking(move || work(&replica))
            .await?)
    }

    async fn wait(&mut self) -> Result<(), IndexerError> {
        let replica = self.replica;
        let end = replica.index.end();
        let mut high_watermark = replica.partition.log().watch_high_watermark();
        let seen = end.max(*high_watermark.borrow());
        if replica.partition.last_stable_offset() > end {
            return Ok(());
        }
        let is_idle = tokio::select! {
            biased;
            () = replica.closed.cancelled() => false,
            () = replica.damaged.notified() => false,
            _ = high_watermark.wait_for(|offset| *offset > seen) => false,
            // A trim or a snapshot can advance the last stable offset without moving the high watermark.
            () = replica.awaited.notified(), if seen > end => false,
            () = tokio::time::sleep(IDLE_AFTER) => true,
        };
        if is_idle && self.unflushed_log_bytes > 0 && !self.must_defer_flush() {
            replica.waiters.clear_cache();
            self.flush().await?;
        }
        Ok(())
    }

    fn map_bytes_max(&self) -> usize {
        let indexes = self.tables.indexes.count().max(1);
        MAP_BYTES_MAX.min(self.tables.core.config.key_map_bytes_max / indexes)
    }

    fn is_map_full(&self) -> bool {
        let indexes = self.tables.indexes.count().max(1);
        self.replica.index.map_bytes() > self.map_bytes_max()
            || self.unflushed_log_bytes > LOG_BYTES_MAX.min(NODE_LOG_BYTES_MAX / indexes)
    }

    async fn flush(&mut self) -> Result<(), IndexerError> {
        self.blocking(|replica| replica.index.flush()).await??;
        self.unflushed_log_bytes = 0;
        self.flushed.notify_one();
        Ok(())
    }

    async fn discard_damaged(&mut self) -> Result<(), IndexerError> {
        self.blocking(|replica| replica.index.discard_damaged())
            .await?;
        let (partition, from) = (&self.replica.partition, self.replica.index.end());
        let (topic, partition) = (&partition.topic, partition.key.partition);
        tracing::warn!(%topic, %partition, %from, "a key file is damaged; rebuilding the key index from the log");
        self.tables.indexes.rebuilds.inc();
        self.unflushed_log_bytes = 0;
        self.replica
            .progress
            .send_modify(|progress| progress.end = from);
        Ok(())
    }

    /// Indexes the next batches of the log.
    async fn read_log(&mut self) -> Result<(), IndexerError> {
        let replica = self.replica;
        let (partition, from) = (&replica.partition, replica.index.end());
        let log = partition.log();
        let first = log.first_offset().max(partition.log_start_offset());
        if from < first {
            // Retention or a snapshot has removed these records.
            note_gap(replica);
            advance(replica, &[], first);
            return Ok(());
        }
        let upto = partition.last_stable_offset();
        let (tables, is_slow) = (
            self.tables,
            upto - from > REBUILDING_RECORDS || !self.has_read,
        );
        let reading = async {
            let turn = match is_slow {
                true => rebuilding_turn(tables, replica).await,
                false => None,
            };
            (turn, partition.read_committed(from, READ_BYTES, upto).await)
        };
        let Some((_turn, read)) = replica.closed.run_until_cancelled(reading).await else {
            return Ok(());
        };
        let batches = read.inspect_err(|error| {
            if matches!(error, ReadError::Damaged(_)) {
                read_failure(partition, error);
            }
        })?;
        if batches.is_empty() {
            return Err(IndexerError::NoBatch(from));
        }
        if !self.tables.core.config.indexing_delay.is_zero() {
            tokio::time::sleep(self.tables.core.config.indexing_delay).await;
        }
        let size_bytes: usize = batches.iter().map(StampedBatch::size_bytes).sum();
        self.unflushed_log_bytes += size_bytes;
        self.has_read = true;
        let is_small = size_bytes <= INLINE_BYTES_MAX;
        if is_small && index_within(replica, &batches, inline_limit_bytes).is_ok() {
            floe_env::yield_to_ready_tasks().await;
        } else {
            let replica = Arc::clone(replica);
            let indexing = move || index_batches(&replica, &batches);
            self.tables.core.decoders.blocking(indexing).await??;
        }
        Ok(())
    }
}

/// Waits for a permit to read old records. An index that a request waits for overtakes the others.
async fn rebuilding_turn<'a>(
    tables: &'a Tables,
    replica: &IndexedReplica,
) -> Option<SemaphorePermit<'a>> {
    let awaited = async {
        while replica.progress.receiver_count() == 0 {
            replica.awaited.notified().await;
        }
        tables.indexes.rebuilding_awaited.acquire().await
    };
    tokio::select! {
        biased;
        turn = tables.indexes.rebuilding.acquire() => turn.ok(),
        turn = awaited => turn.ok(),
    }
}

/// Adds batches of any size to the index. The topic's limits may have been higher when they were produced.
fn index_batches(replica: &IndexedReplica, batches: &[StampedBatch]) -> Result<(), BatchError> {
    index_within(replica, batches, |_| DECOMPRESSED_BYTES_MAX)
}

/// Adds the batches that are not indexed yet, one at a time. Fails at one whose payload exceeds its limit. Stops early
/// once the key map has grown by [`MAP_GROWTH_BYTES_MAX`], because compressed batches can hold any amount of keys.
fn index_within(
    replica: &IndexedReplica,
    batches: &[StampedBatch],
    limit_bytes: fn(&StampedBatch) -> usize,
) -> Result<(), BatchError> {
    let map_bytes_max = replica.index.map_bytes() + MAP_GROWTH_BYTES_MAX;
    for batch in batches {
        let offsets = replica.index.end()..batch.next_offset();
        if offsets.is_empty() {
            continue;
        }
        let present = match batch.header().is_control() {
            true => i64::from(batch.offset_count()),
            false => i64::from(batch.header().record_count),
        };
        if offsets.end - offsets.start != present {
            note_gap(replica);
        }

        index_batch(replica, batch, &offsets, limit_bytes(batch), map_bytes_max)?;
        if replica.index.end() < offsets.end || replica.index.map_bytes() > map_bytes_max {
            break;
        }
    }
    Ok(())
}

/// Adds the records in `offsets`. Stops inside the batch only once the key map exceeds `map_bytes_max`.
fn index_batch(
    replica: &IndexedReplica,
    batch: &StampedBatch,
    offsets: &Range<Offset>,
    limit_bytes: usize,
    map_bytes_max: usize,
) -> Result<(), BatchError> {
    let mut step = Vec::new();
    let mut end = offsets.end;

    let add = |record: KeyedRecord| {
        if step.len() == STEP_RECORDS {
            advance(replica, &step, record.offset);
            step.clear();

            if replica.index.map_bytes() > map_bytes_max {
                end = record.offset;
                return ControlFlow::Break(());
            }
        }
        step.push(record);
        ControlFlow::Continue(())
    };
    visit_keyed(batch, offsets, limit_bytes, |_, _| true, add)?;

    advance(replica, &step, end);
    Ok(())
}

/// Records that the log lacks records that were not indexed. One of them may have deleted a cached record's key.
fn note_gap(replica: &IndexedReplica) {
    let stable_end = replica.partition.last_stable_offset();
    replica.waiters.clear_cache();
    let progress = &replica.progress;
    progress.send_modify(|progress| progress.complete_at = stable_end);
}

fn advance(replica: &IndexedReplica, records: &[KeyedRecord], end: Offset) {
    let entries = records.iter().map(|record| {
        let position = Position {
            offset: record.offset,
            is_tombstone: record.is_tombstone(),
        };
        (&record.key[..], position)
    });
    replica.index.append(entries, end);
    replica.progress.send_modify(|progress| progress.end = end);
    replica.waiters.wake(records);
}
