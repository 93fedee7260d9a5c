//! Copies one partition. The next records are fetched while the previous ones are committed.
//!
//! Invariants:
//! - After any failure, copying resumes at the end of the log, so no position is stored.
//! - Records are fetched only from a source leader that has confirmed the epoch and the records of the last copied batch.

use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::{BatchFault, Bound, Copied, Fetched, PartitionError};
use floe_model::Offset;
use floe_record::StampedBatch;
use tokio::sync::OwnedSemaphorePermit;

use super::fault::Fault;
use super::{Mirrored, tail};
use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::mirror::link::{Link, Seat};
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
    /// See [`Seat::is_stalled`].
    is_stalled: bool,
    _memory: Option<Arc<OwnedSemaphorePermit>>,
}

struct Copier<'a> {
    mirroring: &'a Arc<Mirroring>,
    mirrored: &'a Mirrored,
    /// When the partition last had all records, or when its copy began.
    current_at_ms: i64,
    /// An end of the source that has not been reached yet, and its time.
    goal: Option<(Offset, i64)>,
    trimmed_at: Option<Duration>,
    backoff: Duration,
    /// Whether the reported stop still holds while the source fails. A topic can seem deleted because of stale metadata.
    is_stop_certain: bool,
}

/// Runs until the future is dropped.
pub(super) async fn run(mirroring: &Arc<Mirroring>, mirrored: &Mirrored) {
    let core = &mirroring.core;
    let written_at_ms = mirrored
        .partition
        .log()
        .segments()
        .iter()
        .rev()
        .find(|it| it.next_offset > it.base_offset)
        .map(|it| it.last_appended_at_ms);
    let current_at_ms = written_at_ms.unwrap_or_else(|| core.clock.wall_ms());
    let mut copier = Copier {
        mirroring,
        mirrored,
        current_at_ms,
        goal: None,
        trimmed_at: None,
        backoff: BACKOFF_MIN,
        is_stop_certain: false,
    };
    loop {
        let Err(fault) = copier.copy().await;
        copier.note_fault(&fault);
        if matches!(fault, Fault::Source(_) | Fault::Deleted) {
            mirrored.doubt_layout(mirroring);
        }

        tokio::time::sleep(copier.backoff).await;
        // Retrying a batch that cannot be copied downloads it again.
        let longest = core
            .config
            .mirror
            .interval
            .mul_f32(if fault.is_stop() { 4.0 } else { 0.4 });
        copier.backoff = longest.min(copier.backoff * 2);
    }
}

impl Copier<'_> {
    async fn copy(&mut self) -> Result<std::convert::Infallible, Fault> {
        let (mirroring, mirrored) = (self.mirroring, self.mirrored);
        let mut end = self.begin().await?;
        let (link, source) = mirrored.locate(mirroring).await?;
        let seat = link.seat(mirroring, source);
        self.check_epoch(&link, &seat, end).await?;
        if let Some(offset) = tail::difference(mirroring, mirrored, &seat, end).await? {
            return Err(mirrored.diverge(offset).await);
        }
        let mut chunk = fetch(mirroring, mirrored, &link, &seat, end, end).await?;
        loop {
            if let Some(fault) = chunk.copied.fault {
                self.append(chunk).await?;
                return Err(match fault {
                    BatchFault::Overlap(offset) => mirrored.diverge(offset).await,
                    _ => fault.into(),
                });
            }
            end = chunk.copied.end;
            let next = fetch(mirroring, mirrored, &link, &seat, end, end.max(chunk.from));
            // A failed fetch must not cancel the append, but a failed append makes the fetch useless.
            chunk = tokio::try_join!(biased; async { Ok(next.await) }, self.append(chunk))?.0?;
        }
    }

    /// Closes the partition to producers, and returns the end of its log.
    async fn begin(&self) -> Result<Offset, Fault> {
        let (mirrored, partition) = (self.mirrored, &self.mirrored.partition);
        if partition.mirror_state().generation < mirrored.generation {
            mirrored.commit(MirrorStep::Begin).await?;
        }
        let history = partition.history(mirrored.epoch);
        if partition.mirror_state().history != history {
            mirrored.commit(MirrorStep::History(history)).await?;
        }
        let (end, own) = (
            partition.settled_end(mirrored.epoch)?,
            partition.mirror_state(),
        );
        let resume_at = mirrored
            .record(&self.mirroring.core.metadata.state())?
            .resume_at;
        let cutover = resume_at.map(|all| {
            all.get(partition.key.partition.0 as usize)
                .copied()
                .unwrap_or_default()
        });
        match (
            own.diverged_at,
            cutover.filter(|_| own.source_epoch.is_none()),
        ) {
            (Some(offset), _) => Err(Fault::Diverged(offset)),
            (None, Some(cutover)) if end > cutover => Err(Fault::Stranded { cutover, end }),
            (None, Some(cutover)) if end < cutover => Err(Fault::Shortened { cutover, end }),
            (None, Some(_)) if partition.last_stable_offset() < end => Err(Fault::Stranded {
                cutover: partition.last_stable_offset(),
                end,
            }),
            (None, _) => Ok(end),
        }
    }

    /// Checks that the source still has the copied records, unless it has deleted all of them.
    async fn check_epoch(&self, link: &Link, seat: &Seat, end: Offset) -> Result<(), Fault> {
        let Some(epoch) = self.mirrored.partition.mirror_state().last_epoch(end) else {
            return Ok(());
        };

        // Like the Java consumer, accept a source without epochs. The comparison of the last records remains.
        if seat.partition.leader.epoch.0 < 0 {
            return Ok(());
        }
        let (found, found_end) = match seat.epoch_end(epoch).await {
            Err(PartitionError::Failed(floe_kafka_client::Error::Unsupported(_))) => return Ok(()),
            outcome => outcome?,
        };

        if (found >= epoch && found_end >= end)
            || link.source.bound(&seat.partition, Bound::Start).await? >= end
        {
            return Ok(());
        }
        // A source that knows no later epoch is either behind its own metadata, or was rolled back as a whole.
        if found_end < Offset::ZERO && seat.partition.leader.epoch >= epoch {
            return Err(PartitionError::NoLeader.into());
        }
        let first = self
            .mirrored
            .partition
            .mirror_state()
            .source_epoch
            .filter(|it| it.0 == epoch && found < epoch);
        let at = first
            .map_or(end, |it| it.1)
            .min(if found_end < Offset::ZERO {
                end
            } else {
                found_end
            });
        Err(self.mirrored.diverge(at).await)
    }

    async fn append(&mut self, chunk: Chunk) -> Result<(), Fault> {
        let (mirrored, partition) = (self.mirrored, &self.mirrored.partition);
        let Chunk {
            copied,
            from,
            source,
            at_ms,
            _memory,
            ..
        } = chunk;
        let (own, start) = (
            partition.mirror_state(),
            copied
                .runs
                .first()
                .and_then(|it| it.1.first())
                .map(StampedBatch::base_offset),
        );
        let skipped = start.filter(|start| *start < from).map(|start| start..from);
        // The offsets before the first copied record were never expected.
        if let Some(skipped) = skipped
            .clone()
            .filter(|it| it.start > Offset::ZERO || own.has_caught_up)
        {
            mirrored.commit(MirrorStep::Skipped(skipped)).await?;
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
        for (epoch, batches) in copied.runs {
            if partition
                .mirror_state()
                .source_epoch
                .is_none_or(|it| it.0 != epoch)
            {
                mirrored.commit(MirrorStep::SourceEpoch(epoch)).await?;
            }
            let bytes: usize = batches.iter().map(StampedBatch::size_bytes).sum();
            partition.append_copies(mirrored.epoch, batches).await?;
            self.mirroring.copied_bytes.inc_by(bytes as u64);
        }
        self.trim(source.start.min(copied.end), skipped).await?;
        let is_complete = copied.end.max(from) >= source.stable;
        if is_complete && !own.has_caught_up {
            mirrored.commit(MirrorStep::CaughtUp).await?;
        }
        if chunk.is_stalled {
            self.note_fault(&PartitionError::NoRecords(from).into());
        } else if copied.fault.is_none() {
            self.note_progress(copied.end.max(from), &source, at_ms);
        }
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
    }

    fn note_progress(&mut self, end: Offset, source: &Fetched, at_ms: i64) {
        (*self.mirrored.failing_since.lock(), self.backoff) = (None, BACKOFF_MIN);
        let mut live = self.mirrored.live.lock();
        (live.fault, live.is_stopped) = (None, false);
        live.open_transaction = (source.stable..source.end)
            .contains(&end)
            .then_some(source.stable);
        if end >= source.stable {
            self.current_at_ms = at_ms;
        }
        // Committed records can wait behind an open transaction, so only the source's end counts.
        let mut goals = [self.goal, Some((source.end, at_ms))].into_iter().flatten();
        let reached = goals.clone().rfind(|it| it.0 <= end);
        live.complete_at_ms = reached.map(|it| it.1).or(live.complete_at_ms);
        self.goal = goals.find(|it| it.0 > end);
    }

    /// Whether the source may have written and removed a tombstone since the partition was last current.
    fn is_older_than_tombstones(&self, now_ms: i64) -> bool {
        let state = self.mirroring.core.metadata.state();
        let config = state
            .topic(&self.mirrored.partition.key.topic_id)
            .map(|it| &it.config);
        config.is_some_and(|it| {
            it.requires_keys()
                && now_ms.saturating_sub(self.current_at_ms) > it.compaction().delete_retention_ms
        })
    }

    async fn trim(
        &mut self,
        start: Offset,
        skipped: Option<std::ops::Range<Offset>>,
    ) -> Result<(), Error> {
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
    mirrored: &Mirrored,
    link: &Link,
    seat: &Seat,
    end: Offset,
    mut from: Offset,
) -> Result<Chunk, Fault> {
    let (fetched, memory) = loop {
        match seat.fetch(from).await {
            Err(PartitionError::OutOfRange) => {
                match link.source.bound(&seat.partition, Bound::Start).await? {
                    start if start > from => from = start,
                    _ => return Err(beyond_end(mirrored, link, seat, from).await?),
                }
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
        (live.source_end, live.reached_at_ms) = (Some(fetched.end), Some(at_ms));
    }
    let source = Fetched {
        start: fetched.start,
        stable: fetched.stable,
        end: fetched.end,
        is_gap: fetched.is_gap,
        ..Fetched::default()
    };
    let memory = (!fetched.records.is_empty()).then_some(memory);
    Ok(Chunk {
        copied: mirroring.convert(fetched, end, from).await?,
        from,
        source,
        at_ms,
        is_stalled: seat.is_stalled(),
        _memory: memory,
    })
}

/// Explains why the source has refused an offset that is not below its log start.
async fn beyond_end(
    mirrored: &Mirrored,
    link: &Link,
    seat: &Seat,
    offset: Offset,
) -> Result<Fault, Fault> {
    let source_end = link.source.bound(&seat.partition, Bound::End).await?;
    if source_end >= offset {
        return Ok(PartitionError::OutOfRange.into());
    }
    Ok(mirrored.diverge(source_end).await)
}
