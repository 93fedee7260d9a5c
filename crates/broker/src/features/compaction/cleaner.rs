//! Runs the passes of the log cleaners, which share one memory budget, one rate limit and the free disk space.
//!
//! The memory for key maps has one *share* for each cleaner. A pass begins with one share, and takes free ones as its map
//! fills. If none is free, it returns to the front of the queue and waits for twice as many, which wastes only reads.
//!
//! Invariants:
//! - A map is cut short only at the whole budget, so more cleaners never cause more passes.
//! - A pass never waits for memory while it holds some.
//! - Only one pass at a time goes on working in the disk reserve.
//! - A failed pass affects only its own partition, and is tried again after a pause.
//! - The rate limit is lifted before a cleaner reports that it is behind the producers of a partition, whether
//!   that partition is being cleaned or waits for its turn.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_journal::{CleanerPass, CleanerRequest, CleanerStep, CompactionError, ReadError};
use floe_model::{Offset, RaftGroupId};
use floe_rpc::CleanerState;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::Compaction;
use super::checks::{compacted_segment_bytes_max, retry_pause};
use super::queue::{CleanerQueue, Job};
use crate::partition::Partition;

/// A byte that is read counts this many times less against the rate limit than a byte that is written and synced.
const READS_PER_WRITE: u64 = 4;
/// The cleaner keeps up if it reads this many bytes for each byte that producers add. At the default dirty ratio, a
/// pass reads three to four times the live records, so the partition grows by at most half of them in the meantime.
const READS_PER_NEW_BYTE: u64 = 8;
/// How many bytes producers may add beyond their share before the cleaner is behind.
const BURST_BYTES: u64 = 16 << 20;
/// The free space that each of several passes needs, in compacted segments: the one that it writes, and the previous one,
/// whose source may not be deleted yet.
const SEGMENTS_PER_PASS: u64 = 2;

/// What the passes of a node share.
struct Cleaners<'a> {
    compaction: &'a Compaction,
    queue: &'a CleanerQueue,
    share_count: u32,
    free_shares: Semaphore,
    /// The time by which the rate limit has paid for all steps so far.
    paid_at: Mutex<Duration>,
    /// The partitions whose last pass has failed, and when they are tried again.
    retry_at: Mutex<BTreeMap<RaftGroupId, Duration>>,
}

/// A pass that may run, with its memory.
struct Turn<'a> {
    partition: Arc<Partition>,
    job: Job,
    shares: SemaphorePermit<'a>,
}

enum Outcome {
    Finished,
    /// The pass has left the memory or the disk space to other passes, and must begin again.
    Yielded,
}

/// Runs until the future is dropped, which abandons all passes.
pub(super) async fn run(compaction: &Compaction, queue: &CleanerQueue) {
    let share_count = compaction.core.config.compaction_cleaners.max(1);
    let cleaners = Cleaners {
        compaction,
        queue,
        share_count: u32::try_from(share_count).unwrap_or(u32::MAX),
        free_shares: Semaphore::new(share_count),
        paid_at: Mutex::default(),
        retry_at: Mutex::default(),
    };

    let mut passes = FuturesUnordered::new();
    loop {
        while let Some(turn) = cleaners.next_turn() {
            passes.push(cleaners.take_turn(turn));
        }

        tokio::select! {
            biased;
            Some(()) = passes.next() => {}
            () = queue.pushed.notified() => {}
        }
    }
}

impl Cleaners<'_> {
    /// Takes the next pass from the queue, if there is memory and disk space for it. No later pass overtakes it.
    fn next_turn(&self) -> Option<Turn<'_>> {
        let compaction = self.compaction;
        loop {
            let (group, job) = self.queue.first(compaction)?;
            let shares = self.free_shares.try_acquire_many(job.shares).ok()?;
            let running = compaction.cleaner.running_count() as u64;
            if running > 0 && !self.has_spare_segments((running + 1) * SEGMENTS_PER_PASS) {
                return None;
            }

            // The scheduler queues a partition again for as long as it needs cleaning.
            self.queue.remove(compaction, group);
            if !self.waits_for_retry(group)
                && let Some(partition) = compaction.core.partitions.by_group(group)
                && partition.log().needs_cleaning(&job.request)
            {
                compaction.cleaner.report(group, CleanerState::KeepingUp);
                return Some(Turn {
                    partition,
                    job,
                    shares,
                });
            }
        }
    }

    fn waits_for_retry(&self, group: RaftGroupId) -> bool {
        let now = self.compaction.core.env.clock.now();
        let mut retry_at = self.retry_at.lock();
        retry_at.retain(|_, at| *at > now);
        retry_at.contains_key(&group)
    }

    /// Whether this many compacted segments fit on the disk without its reserve.
    fn has_spare_segments(&self, count: u64) -> bool {
        let core = &self.compaction.core;
        let needed_bytes =
            core.config.journal.disk_reserve_bytes + count * compacted_segment_bytes_max(core);
        !core.has_full_disk(core.config.node_id) && core.disk_use().free_bytes >= needed_bytes
    }

    async fn take_turn<'a>(&'a self, mut turn: Turn<'a>) {
        let compaction = self.compaction;
        let outcome = self.clean(&mut turn).await;
        let log = turn.partition.log();
        let group = log.id();

        match outcome {
            Ok(Outcome::Yielded) => self.queue.put_back(compaction, log, turn.job),
            Ok(Outcome::Finished) => {
                compaction.shortage.note_pass(group, None);
                if !self.queue.has_work_for(log) {
                    self.queue.remove(compaction, group);
                }
            }
            Err(error) => {
                compaction.shortage.note_pass(group, Some(&error));
                self.queue.remove(compaction, group);
                self.retry_later(&turn.partition, &error);
            }
        }
        compaction.cleaner.report(group, CleanerState::Idle);
    }

    fn retry_later(&self, partition: &Partition, error: &CompactionError) {
        let core = &self.compaction.core;
        let at = core.env.clock.now() + retry_pause(core);
        self.retry_at.lock().insert(partition.group(), at);

        // Retention or a snapshot has removed what the pass was about to read or replace.
        let is_overtaken = matches!(
            error,
            CompactionError::Superseded | CompactionError::Read(ReadError::OffsetOutOfRange { .. })
        );
        if !is_overtaken {
            let (topic, index) = (&partition.topic, partition.key.partition);
            tracing::warn!(%topic, partition = %index, %error, "compaction failed and will be retried");
            self.compaction.metrics.compaction_errors.inc();
        }
    }

    async fn clean<'a>(&'a self, turn: &mut Turn<'a>) -> Result<Outcome, CompactionError> {
        let compaction = self.compaction;
        let core = &compaction.core;
        let log = turn.partition.log().clone();
        let mut pass = begin_pass(&turn.partition, turn.job.request);
        pass.allow_key_map(self.key_map_bytes(turn));

        let mut progress = Progress::default();
        let mut has_checkpoint = false;
        while let Some(step) = Box::pin(pass.step(core.clock.wall_ms())).await? {
            let metrics = &compaction.metrics;
            metrics.compaction_read_bytes.inc_by(step.read_bytes);
            metrics.compaction_written_bytes.inc_by(step.written_bytes);
            if step.has_committed {
                compaction.request_check(log.id());
            }

            progress.read_bytes += step.read_bytes;
            progress.grown_bytes = log.applied_bytes().saturating_sub(turn.job.applied_bytes);
            progress.waiting_percent = compaction.cleaner.waiting_percent_max();
            compaction.cleaner.report(log.id(), progress.state());
            pass.set_urgent(progress.is_urgent());
            if progress.is_urgent() && !std::mem::replace(&mut has_checkpoint, true) {
                // Only synced segments can be purged. Sync them now, so that each commit frees space at once.
                log.request_checkpoint();
            }

            // While the disk is full, producers are waiting for the space that the pass frees.
            if !progress.is_unthrottled() && !core.has_full_disk(core.config.node_id) {
                self.pay_for(step).await;
            }

            if compaction.cleaner.running_count() > 1 && !self.has_spare_segments(0) {
                return Ok(Outcome::Yielded);
            }
            if pass.needs_memory() {
                let Ok(share) = self.free_shares.try_acquire() else {
                    let wanted = u32::try_from(2 * turn.shares.num_permits());
                    turn.job.shares = wanted.unwrap_or(u32::MAX).min(self.share_count);
                    return Ok(Outcome::Yielded);
                };
                turn.shares.merge(share);
                pass.allow_key_map(self.key_map_bytes(turn));
            }
        }
        Ok(Outcome::Finished)
    }

    /// The part of the budget that the shares of `turn` stand for.
    fn key_map_bytes(&self, turn: &Turn<'_>) -> usize {
        turn.job.request.key_map_bytes * turn.shares.num_permits() / self.share_count as usize
    }

    /// Waits until the rate limit has covered `step`, and the earlier steps of all passes.
    async fn pay_for(&self, step: CleanerStep) {
        let core = &self.compaction.core;
        let now = core.env.clock.now();
        let pause = {
            let mut paid_at = self.paid_at.lock();
            *paid_at = now.max(*paid_at) + pause_after(step, core.config.compaction_bytes_per_s);
            paid_at.saturating_sub(now)
        };
        tokio::time::sleep(pause).await;
    }
}

fn begin_pass(partition: &Partition, mut request: CleanerRequest) -> CleanerPass {
    // The replica may have been reopened since the job was queued. While it catches up, it knows the outcomes of
    // transactions only below its own mark. The mark is read first, so that the list has all of those outcomes.
    request.before = request.before.min(partition.compaction_marks().before);
    let aborted = partition.stable_view().aborted;
    // The list lacks the transactions below the current log start offset, so the pass must not keep their records.
    request.log_start_offset = partition.log_start_offset();

    let log = partition.log();
    let mut pass = log.clean(request);
    pass.keep_last(Offset(log.high_watermark().0 - 1));
    let aborted = aborted.overlapping(Offset::ZERO..request.before);
    pass.set_aborted(move |batch| aborted.has_records_of(batch));
    pass
}

/// The pause after `step` that keeps the cleaner at its rate limit.
fn pause_after(step: CleanerStep, bytes_per_s: u64) -> Duration {
    let cost_bytes = step.written_bytes + step.read_bytes / READS_PER_WRITE;
    Duration::from_secs_f64(cost_bytes as f64 / bytes_per_s.max(1) as f64)
}

/// Compares the work of a pass with what producers have added to the partition since the pass became due.
#[derive(Clone, Copy, Default)]
struct Progress {
    read_bytes: u64,
    grown_bytes: u64,
    /// The largest part of its allowance that another partition has used while it waits for this pass.
    waiting_percent: u64,
}

impl Progress {
    /// How much producers may have added by now.
    fn share_bytes(self) -> u64 {
        self.read_bytes / READS_PER_NEW_BYTE
    }

    /// Whether producers have used much of their share, which lifts the rate limit.
    fn is_unthrottled(self) -> bool {
        self.grown_bytes > self.share_bytes() / 2 || self.waiting_percent >= 25
    }

    /// Whether the speed of the pass matters more than the latency of producers.
    fn is_urgent(self) -> bool {
        self.grown_bytes > self.share_bytes() / 2 + BURST_BYTES / 4 || self.waiting_percent >= 50
    }

    fn state(self) -> CleanerState {
        match self.grown_bytes > self.share_bytes() + BURST_BYTES {
            true => CleanerState::Behind,
            false => CleanerState::KeepingUp,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_counts_a_quarter_against_the_rate_limit() {
        let step = CleanerStep {
            read_bytes: 2000,
            written_bytes: 500,
            has_committed: false,
        };
        assert_eq!(pause_after(step, 1000), Duration::from_secs(1));
    }

    #[test]
    fn the_cleaner_speeds_up_before_it_asks_producers_to_slow_down() {
        let after = |grown_mib: u64| {
            let progress = Progress {
                read_bytes: 160 << 20,
                grown_bytes: grown_mib << 20,
                waiting_percent: 0,
            };
            (
                progress.is_unthrottled(),
                progress.is_urgent(),
                progress.state(),
            )
        };
        assert_eq!(after(10), (false, false, CleanerState::KeepingUp));
        assert_eq!(after(11), (true, false, CleanerState::KeepingUp));
        assert_eq!(after(36), (true, true, CleanerState::KeepingUp));
        assert_eq!(after(37), (true, true, CleanerState::Behind));
    }
}
