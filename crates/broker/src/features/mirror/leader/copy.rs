//! Copies one partition. The next records are fetched while the previous ones are committed.
//!
//! Invariants:
//! - After any failure, copying resumes at the end of the log, so no position is stored.
//! - Records are fetched only from a source leader that has confirmed the epoch and the records of the last copied batch,
//!   and the outcomes of the transactions that were open there.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::{
    BatchFault, Bound, Copied, EpochRun, Fetched, OpenTransactions, PartitionError,
};
use floe_model::{Backoff, LeaderEpoch, Offset};
use floe_record::StampedBatch;
use tokio::sync::OwnedSemaphorePermit;

use super::MirroredPartition;
use super::fault::Fault;
use super::tail::{self, Verdict};
use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::mirror::link::{Link, PartitionReader, Received};
use crate::partition::MirrorStep;

const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// One response, ready to be appended.
struct Chunk {
    copied: Copied,
    /// The offset at which it was fetched.
    from: Offset,
    /// The source's offsets at that time, without the records.
    source: Fetched,
    at_ms: i64,
    /// See [`PartitionReader::is_stalled`].
    is_stalled: bool,
    _memory: Option<Arc<OwnedSemaphorePermit>>,
}

/// The source's high watermark at one time.
#[derive(Clone, Copy)]
struct SourceEnd {
    offset: Offset,
    at_ms: i64,
}

struct Copier<'a> {
    mirroring: &'a Arc<Mirroring>,
    mirrored: &'a MirroredPartition,
    /// When the partition last had all records, or when its copy began.
    current_at_ms: i64,
    /// An end of the source that has not been reached yet. Reaching it dates the copy even if that always lags.
    goal: Option<SourceEnd>,
    trimmed_at: Option<Duration>,
    backoff: Backoff,
    /// Whether the reported stop still holds while the source fails. A topic can seem deleted because of stale metadata.
    is_stop_certain: bool,
}

/// Runs until the future is dropped.
pub(super) async fn run(mirroring: &Arc<Mirroring>, mirrored: &MirroredPartition) {
    let core = &mirroring.core;
    let written_at_ms = mirrored
        .partition
        .log()
        .segments()
        .iter()
        .rev()
        .find(|segment| segment.next_offset > segment.base_offset)
        .map(|segment| segment.last_appended_at_ms);
    let current_at_ms = written_at_ms.unwrap_or_else(|| core.clock.wall_ms());

    let mut copier = Copier {
        mirroring,
        mirrored,
        current_at_ms,
        goal: None,
        trimmed_at: None,
        backoff: Backoff::new(BACKOFF_MIN, Duration::MAX),
        is_stop_certain: false,
    };

    loop {
        let Err(fault) = copier.copy().await;
        copier.note_fault(&fault);
        if matches!(fault, Fault::Source(_) | Fault::Deleted) {
            mirrored.doubt_layout(mirroring);
        }

        tokio::time::sleep(copier.backoff.next_delay()).await;

        // Retrying a batch that cannot be copied downloads it again.
        let intervals = if fault.is_stop() { 4.0 } else { 0.4 };
        let longest = core.config.mirror.interval.mul_f32(intervals);
        copier.backoff.shorten_to(longest);
    }
}

impl Copier<'_> {
    /// Checks that the source still has the end of the copy, and then copies until something fails.
    async fn copy(&mut self) -> Result<std::convert::Infallible, Fault> {
        let mirroring = self.mirroring;
        let mirrored = self.mirrored;

        let mut end = self.begin().await?;
        let (link, source) = mirrored.locate(mirroring).await?;
        let reader = link.reader(mirroring, source);

        self.check_epoch(&link, &reader, end).await?;
        let open = self.check_tail(&link, &reader, end).await?;

        let mut chunk = fetch(mirroring, mirrored, &link, &reader, end, end, open).await?;
        loop {
            if let Some(fault) = chunk.copied.fault {
                self.append(chunk).await?;
                return Err(match fault {
                    BatchFault::Overlap(offset) => mirrored.diverge(offset).await,
                    _ => fault.into(),
                });
            }

            end = chunk.copied.end;
            let from = end.max(chunk.from);
            let open = std::mem::take(&mut chunk.copied.open);
            let next = fetch(mirroring, mirrored, &link, &reader, end, from, open);

            // A failed fetch must not cancel the append, but a failed append makes the fetch useless.
            let (fetched, ()) =
                tokio::try_join!(biased; async { Ok(next.await) }, self.append(chunk))?;
            chunk = fetched?;
        }
    }

    /// Closes the partition to producers, and returns the end of its log.
    async fn begin(&self) -> Result<Offset, Fault> {
        let mirrored = self.mirrored;
        let partition = &mirrored.partition;
        if partition.mirror_state().generation < mirrored.generation {
            mirrored.commit(MirrorStep::Begin).await?;
        }

        let history = partition.history(mirrored.epoch);
        if partition.mirror_state().history != history {
            mirrored.commit(MirrorStep::History(history)).await?;
        }

        let end = partition.settled_end(mirrored.epoch)?;
        let own = partition.mirror_state();
        let record = mirrored.record(&self.mirroring.core.metadata.state())?;
        if let Some(offset) = own.diverged_at {
            return Err(Fault::Diverged(offset));
        }

        let has_copied = own.source_epoch.is_some();
        if !has_copied && let Some(cutovers) = &record.resume_at {
            self.check_failback(cutovers, end)?;
        }
        Ok(end)
    }

    /// A failback begins only in a log that ends at its cutover offset, and has no open transaction.
    fn check_failback(&self, cutovers: &[Offset], end: Offset) -> Result<(), Fault> {
        let partition = &self.mirrored.partition;
        let index = partition.key.partition.0 as usize;
        let cutover = cutovers.get(index).copied().unwrap_or_default();

        if end > cutover {
            return Err(Fault::Stranded { cutover, end });
        }
        if end < cutover {
            return Err(Fault::Shortened { cutover, end });
        }

        let stable = partition.last_stable_offset();
        if stable < end {
            return Err(Fault::Stranded {
                cutover: stable,
                end,
            });
        }
        Ok(())
    }

    /// Checks that the source still has the copied records, unless it has deleted all of them.
    async fn check_epoch(
        &self,
        link: &Link,
        reader: &PartitionReader,
        end: Offset,
    ) -> Result<(), Fault> {
        let Some(epoch) = self.mirrored.partition.mirror_state().last_epoch(end) else {
            return Ok(());
        };

        // Like the Java consumer, accept a source without epochs. The comparison of the last records remains.
        if reader.partition.leader.epoch.0 < 0 {
            return Ok(());
        }
        let (found, found_end) = match reader.epoch_end(epoch).await {
            Err(PartitionError::Failed(floe_kafka_client::Error::Unsupported(_))) => return Ok(()),
            outcome => outcome?,
        };

        if (found >= epoch && found_end >= end)
            || link.source.bound(&reader.partition, Bound::Start).await? >= end
        {
            return Ok(());
        }

        // A source that knows no later epoch is either behind its own metadata, or was rolled back as a whole.
        if found_end < Offset::ZERO && reader.partition.leader.epoch >= epoch {
            return Err(PartitionError::NoLeader.into());
        }

        let mut lost_from = end;
        if found < epoch
            && let Some(start) = self.start_of(epoch)
        {
            lost_from = start;
        }
        let source_end = if found_end < Offset::ZERO {
            end
        } else {
            found_end
        };
        Err(self.mirrored.diverge(lost_from.min(source_end)).await)
    }

    /// Checks that the source has the same last records, and returns its open transactions.
    async fn check_tail(
        &self,
        link: &Link,
        reader: &PartitionReader,
        end: Offset,
    ) -> Result<OpenTransactions, Fault> {
        let mirrored = self.mirrored;
        match tail::compare(self.mirroring, mirrored, link, reader, end).await? {
            Verdict::Same(open) => Ok(open),
            Verdict::DiffersAt(offset) => Err(mirrored.diverge(offset).await),
            // A new leader's high watermark can lag, so only a refused fetch proves a loss. Any records that the source has
            // gained meanwhile must be compared first.
            Verdict::SourceIsShorter => match reader.fetch(end).await {
                Err(PartitionError::OutOfRange) => {
                    Err(beyond_end(mirrored, link, reader, end).await?)
                }
                Err(error) => Err(error.into()),
                Ok(_) => Err(PartitionError::OutOfRange.into()),
            },
        }
    }

    /// The offset at which the copy of a source epoch begins, if that is the newest one.
    fn start_of(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let (newest, start) = self.mirrored.partition.mirror_state().source_epoch?;
        if newest == epoch { Some(start) } else { None }
    }

    /// Commits a chunk. What it lacks is committed before its batches, so that a new leader knows of that too.
    async fn append(&mut self, chunk: Chunk) -> Result<(), Fault> {
        let Chunk {
            copied,
            from,
            source,
            at_ms,
            is_stalled,
            _memory,
        } = chunk;
        let mirrored = self.mirrored;
        let own = mirrored.partition.mirror_state();
        let start = copied.start();

        // The fetch began after the end of the copy if the source had deleted the offsets in between.
        let mut skipped = None;
        if let Some(start) = start
            && start < from
        {
            skipped = Some(start..from);
            // The offsets before the first copied record were never expected.
            if start > Offset::ZERO || own.has_caught_up {
                mirrored.commit(MirrorStep::Skipped(start..from)).await?;
            }
        }

        let may_lack_tombstones =
            copied.has_holes && start > Some(Offset::ZERO) && self.is_older_than_tombstones(at_ms);
        // No response proves a final gap, so the source is read there again before a promotion.
        if source.is_gap {
            let mut gap_end = mirrored.gap_end.lock().await;
            *gap_end = copied.end;
            mirrored.commit(MirrorStep::NeedsVerification(true)).await?;
        } else if may_lack_tombstones && !own.needs_verification {
            mirrored.commit(MirrorStep::NeedsVerification(true)).await?;
        }

        for run in copied.runs {
            self.append_run(run).await?;
        }
        self.trim(source.start.min(copied.end), skipped).await?;

        let end = copied.end.max(from);
        if end >= source.stable && !own.has_caught_up {
            mirrored.commit(MirrorStep::CaughtUp).await?;
        }

        if is_stalled {
            self.note_fault(&PartitionError::NoRecords(from).into());
        } else if copied.fault.is_none() {
            self.note_progress(end, &source, at_ms);
        }
        Ok(())
    }

    /// Appends the batches of one source epoch, after a command that marks its start if it is new.
    async fn append_run(&self, run: EpochRun) -> Result<(), Fault> {
        let mirrored = self.mirrored;
        if self.start_of(run.epoch).is_none() {
            mirrored.commit(MirrorStep::SourceEpoch(run.epoch)).await?;
        }

        let bytes: usize = run.batches.iter().map(StampedBatch::size_bytes).sum();
        mirrored
            .partition
            .append_copies(mirrored.epoch, run.batches)
            .await?;
        self.mirroring.copied_bytes.inc_by(bytes as u64);
        Ok(())
    }

    fn note_fault(&mut self, fault: &Fault) {
        let now = self.mirroring.core.env.clock.now();
        self.mirrored.failing_since.lock().get_or_insert(now);

        let mut live = self.mirrored.live.lock();
        if live.is_stopped && self.is_stop_certain && matches!(fault, Fault::Source(_)) {
            return;
        }

        self.is_stop_certain = !matches!(fault, Fault::Deleted);
        if fault.is_stop() && !live.is_stopped {
            let partition = &self.mirrored.partition;
            tracing::warn!(topic = %partition.topic, partition = %partition.key.partition, reason = fault.to_string(), "the mirror has stopped copying a partition");
        }
        live.fault = Some(fault.to_string());
        live.is_stopped = fault.is_stop();
        if let Fault::Stranded { cutover, .. } = fault {
            live.source_end = Some(*cutover);
        }
    }

    fn note_progress(&mut self, end: Offset, source: &Fetched, at_ms: i64) {
        *self.mirrored.failing_since.lock() = None;
        self.backoff.reset();
        if end >= source.stable {
            self.current_at_ms = at_ms;
        }

        let mut live = self.mirrored.live.lock();
        live.fault = None;
        live.is_stopped = false;
        live.open_transaction = if (source.stable..source.end).contains(&end) {
            Some(source.stable)
        } else {
            None
        };

        // Committed records can wait behind an open transaction, so only the source's end counts.
        if let Some(reached) = self.goal.take_if(|goal| goal.offset <= end) {
            live.complete_at_ms = Some(reached.at_ms);
        }
        if source.end <= end {
            live.complete_at_ms = Some(at_ms);
        } else if self.goal.is_none() {
            self.goal = Some(SourceEnd {
                offset: source.end,
                at_ms,
            });
        }
    }

    /// Whether the source may have written and removed a tombstone since the partition was last current.
    fn is_older_than_tombstones(&self, now_ms: i64) -> bool {
        let state = self.mirroring.core.metadata.state();
        let config = state
            .topic(&self.mirrored.partition.key.topic_id)
            .map(|topic| &topic.config);

        config.is_some_and(|config| {
            config.requires_keys()
                && now_ms.saturating_sub(self.current_at_ms)
                    > config.compaction().delete_retention_ms
        })
    }

    /// Moves the log start offset toward the source's `start`, as far as a leader may without the controller.
    async fn trim(&mut self, start: Offset, skipped: Option<Range<Offset>>) -> Result<(), Error> {
        let own_start = self.mirrored.partition.log_start_offset();
        if let Some(skipped) = skipped
            && skipped.start <= own_start
        {
            // The log has no record before the skipped offsets, so this deletes nothing.
            self.mirrored.trim_before(skipped.end.min(start)).await?;
        }

        let core = &self.mirroring.core;
        let now = core.env.clock.now();
        let is_due = self
            .trimmed_at
            .is_none_or(|at| now >= at + 2 * core.config.mirror.interval);
        if is_due && start > own_start {
            Box::pin(self.mirrored.trim_expired(self.mirroring, start)).await?;
            self.trimmed_at = Some(now);
        }
        Ok(())
    }
}

/// Fetches at `from` for a log that will end at `end`, or at the source's log start if that is later.
async fn fetch(
    mirroring: &Mirroring,
    mirrored: &MirroredPartition,
    link: &Link,
    reader: &PartitionReader,
    end: Offset,
    mut from: Offset,
    open: OpenTransactions,
) -> Result<Chunk, Fault> {
    let Received { fetched, memory } = loop {
        match reader.fetch(from).await {
            Err(PartitionError::OutOfRange) => {
                let start = link.source.bound(&reader.partition, Bound::Start).await?;
                if start <= from {
                    return Err(beyond_end(mirrored, link, reader, from).await?);
                }
                from = start;
            }
            Err(PartitionError::Failed(floe_kafka_client::Error::TooLarge(_))) => {
                return Err(BatchFault::TooLarge(from).into());
            }
            outcome => break outcome?,
        }
    };

    let at_ms = mirroring.core.clock.wall_ms();
    {
        let mut live = mirrored.live.lock();
        live.source_end = Some(fetched.end);
        live.reached_at_ms = Some(at_ms);
    }

    let source = Fetched {
        start: fetched.start,
        stable: fetched.stable,
        end: fetched.end,
        is_gap: fetched.is_gap,
        ..Fetched::default()
    };

    // An idle partition must not hold the memory of a response that it shares with others.
    let memory = if fetched.records.is_empty() {
        drop(memory);
        None
    } else {
        Some(memory)
    };

    Ok(Chunk {
        copied: mirroring.convert(fetched, end, from, open).await?,
        from,
        source,
        at_ms,
        is_stalled: reader.is_stalled(),
        _memory: memory,
    })
}

/// Explains why the source has refused an offset that is not below its log start.
async fn beyond_end(
    mirrored: &MirroredPartition,
    link: &Link,
    reader: &PartitionReader,
    offset: Offset,
) -> Result<Fault, Fault> {
    let source_end = link.source.bound(&reader.partition, Bound::End).await?;
    if source_end >= offset {
        return Ok(PartitionError::OutOfRange.into());
    }

    Ok(mirrored.diverge(source_end).await)
}
