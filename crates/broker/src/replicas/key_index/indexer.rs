//! Keeps the key index of one replica up to date by reading its log, as a consumer would.
//!
//! The indexer runs on leaders and followers alike, so a new leader's index is almost current. It is not part of the
//! produce path, and a slow or failed indexer delays only reads of the index.
//!
//! Invariants:
//! - Only records below the high watermark are indexed.
//! - Records enter the index before the requests that wait for them are woken.
//! - File operations are never abandoned, so none is in progress once the task has ended.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use floe_journal::ReadError;
use floe_key_index::{IndexError, KeyIndex, Position};
use floe_model::Offset;
use floe_record::{BatchError, StampedBatch};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::merger;
use crate::core::Core;
use crate::core::key_indexes::IndexedReplica;
use crate::core::key_indexes::decoding::{KeyedRecord, is_slow_to_decode, keyed_records};
use crate::fetch::read_failure;
use crate::partition::Partition;

const READ_BYTES: usize = 1 << 20;
/// An index that lags by more records than this shares a limited number of reads with the other lagging indexes.
const REBUILDING_RECORDS: i64 = 100_000;
/// The key map is flushed at this size, or at the index's share of the node's limit.
const MAP_BYTES_MAX: usize = 8 << 20;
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
    core: Arc<Core>,
    partition: Arc<Partition>,
    dir: PathBuf,
    stop: CancellationToken,
) {
    let mut retry = Retry::new(&partition, &stop);
    let index = loop {
        match open(&core, &partition, dir.clone()).await {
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
    core.key_indexes.insert(Arc::clone(&replica));
    let flushed = Notify::new();
    let mut indexer = Indexer {
        core: &core,
        replica: &replica,
        flushed: &flushed,
        unflushed_log_bytes: 0,
    };
    let following = async {
        while !stop.is_cancelled() {
            match indexer.step().await {
                Ok(()) => retry.reset(),
                Err(error) => retry.pause(&error).await,
            }
        }
    };
    futures::join!(following, merger::run(&core, &replica, &flushed));
    core.key_indexes.remove(partition.group());
}

async fn open(core: &Core, partition: &Partition, dir: PathBuf) -> Result<KeyIndex, IndexerError> {
    let log = partition.log_start_offset()..partition.log().next_offset();
    let vfs = Arc::clone(&core.env.vfs);
    let opening = move || KeyIndex::open(vfs, dir, &log);
    Ok(core.env.spawn.blocking(opening).await??)
}

/// Logs failures and pauses after them.
pub(super) struct Retry<'a> {
    partition: &'a Partition,
    stop: &'a CancellationToken,
    delay: Duration,
}

impl<'a> Retry<'a> {
    pub(super) fn new(partition: &'a Partition, stop: &'a CancellationToken) -> Self {
        Self {
            partition,
            stop,
            delay: RETRY_FIRST,
        }
    }

    pub(super) fn reset(&mut self) {
        self.delay = RETRY_FIRST;
    }

    pub(super) async fn pause(&mut self, error: &IndexerError) {
        // The first failure is often only a replica that is being closed.
        if self.delay > RETRY_FIRST {
            let (topic, partition) = (&self.partition.topic, self.partition.key.partition);
            tracing::warn!(%topic, %partition, %error, "could not update the key index; retrying");
        }
        drop(tokio::time::timeout(self.delay, self.stop.cancelled()).await);
        self.delay = (self.delay * 2).min(RETRY_LONGEST);
    }
}

struct Indexer<'a> {
    core: &'a Core,
    replica: &'a Arc<IndexedReplica>,
    /// Wakes the merger.
    flushed: &'a Notify,
    unflushed_log_bytes: usize,
}

impl Indexer<'_> {
    /// Does the most urgent piece of work, or waits for work.
    async fn step(&mut self) -> Result<(), IndexerError> {
        let IndexedReplica {
            partition, index, ..
        } = &**self.replica;
        let log_start = partition.log_start_offset();
        if index.is_damaged() {
            self.discard_damaged().await
        } else if index.has_expired(log_start) {
            self.blocking(move |replica| replica.index.drop_expired(log_start))
                .await
        } else if self.is_map_full() {
            self.flush().await
        } else if index.end() < partition.log().high_watermark() {
            self.read_log().await
        } else {
            self.wait().await
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&IndexedReplica) -> T + Send + 'static,
    ) -> Result<T, IndexerError> {
        let replica = Arc::clone(self.replica);
        Ok(self.core.env.spawn.blocking(move || work(&replica)).await?)
    }

    async fn wait(&mut self) -> Result<(), IndexerError> {
        let replica = self.replica;
        let end = replica.index.end();
        let mut high_watermark = replica.partition.log().watch_high_watermark();
        let is_idle = tokio::select! {
            biased;
            () = replica.closed.cancelled() => false,
            () = replica.damaged.notified() => false,
            _ = high_watermark.wait_for(|offset| *offset > end) => false,
            () = tokio::time::sleep(IDLE_AFTER) => true,
        };
        if is_idle && self.unflushed_log_bytes > 0 {
            replica.waiters.clear_cache();
            self.flush().await?;
        }
        Ok(())
    }

    fn is_map_full(&self) -> bool {
        let indexes = self.core.key_indexes.count().max(1);
        let map_bytes_max = MAP_BYTES_MAX.min(self.core.config.key_map_bytes_max / indexes);
        self.replica.index.usage().map_bytes > map_bytes_max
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
        self.core.key_indexes.rebuilds.inc();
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
        let upto = log.high_watermark();
        let reading = async {
            let turn = match upto - from > REBUILDING_RECORDS {
                true => self.core.key_indexes.rebuilding.acquire().await.ok(),
                false => None,
            };
            (turn, log.fetch(from, READ_BYTES, upto).await)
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
        if !self.core.config.indexing_delay.is_zero() {
            tokio::time::sleep(self.core.config.indexing_delay).await;
        }
        self.unflushed_log_bytes += batches.iter().map(StampedBatch::size_bytes).sum::<usize>();
        if is_slow_to_decode(&batches) {
            self.blocking(move |replica| index_batches(replica, &batches))
                .await??;
        } else {
            index_batches(replica, &batches)?;
            floe_env::yield_to_ready_tasks().await;
        }
        Ok(())
    }
}

/// Adds batches to the index, one at a time, because a decompressed batch can be large.
fn index_batches(replica: &IndexedReplica, batches: &[StampedBatch]) -> Result<(), BatchError> {
    for batch in batches {
        let from = replica.index.end();
        if batch.next_offset() - from != i64::from(batch.header().record_count) {
            note_gap(replica);
        }
        let mut records = keyed_records(batch)?;
        records.retain(|record| record.offset >= from);
        advance(replica, &records, batch.next_offset());
    }
    Ok(())
}

/// Records that the log lacks records that were not indexed. One of them may have deleted a cached record's key.
fn note_gap(replica: &IndexedReplica) {
    let high_watermark = replica.partition.log().high_watermark();
    replica.waiters.clear_cache();
    let progress = &replica.progress;
    progress.send_modify(|progress| progress.complete_at = high_watermark);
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
