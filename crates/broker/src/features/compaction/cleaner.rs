//! Runs the passes of the log cleaner, one partition at a time and at a limited rate.
//!
//! Invariants:
//! - A partition is queued at most once, and partitions take turns pass by pass.
//! - A failed pass affects only its own partition, and is tried again after a pause.
//! - The rate limit is lifted before the cleaner reports that it is behind the producers of a partition, whether
//!   that partition is being cleaned or waits for its turn.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use floe_journal::{CleanerRequest, CleanerStep, CompactionError, RaftGroupLog, ReadError};
use floe_model::{Offset, RaftGroupId};
use floe_rpc::CleanerState;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Compaction;
use super::checks::retry_pause;
use crate::features::compaction::activity::WaitingPass;
use crate::partition::Partition;

/// A byte that is read counts this many times less against the rate limit than a byte that is written and synced.
const READS_PER_WRITE: u64 = 4;
/// The cleaner keeps up if it reads this many bytes for each byte that producers add. At the default dirty ratio, a
/// pass reads three to four times the live records, so the partition grows by at most half of them in the meantime.
const READS_PER_NEW_BYTE: u64 = 8;
/// How many bytes producers may add beyond their share before the cleaner is behind.
const BURST_BYTES: u64 = 16 << 20;

/// The partitions that wait for the cleaner.
#[derive(Default)]
pub(super) struct CleanerQueue {
    waiting: Mutex<Waiting>,
    pushed: Notify,
}

#[derive(Default)]
struct Waiting {
    order: VecDeque<RaftGroupId>,
    jobs: BTreeMap<RaftGroupId, Job>,
}

#[derive(Clone, Copy)]
struct Job {
    request: CleanerRequest,
    /// The log's counter of applied bytes when the pass became due.
    applied_bytes: u64,
}

impl CleanerQueue {
    /// Queues a pass. If the partition is queued already, it keeps its place and gets the new request.
    /// Producers may add `allowance_bytes` while the pass waits, however often its request is extended.
    pub(super) fn push(
        &self,
        compaction: &Compaction,
        log: &RaftGroupLog,
        request: CleanerRequest,
        allowance_bytes: u64,
    ) {
        let (group, now_bytes) = (log.id(), log.applied_bytes());
        let mut waiting = self.waiting.lock();
        let same = waiting.jobs.get(&group).filter(|job| {
            job.request.before == request.before || !compaction.cleaner.is_cleaning(group)
        });
        let job = Job {
            request,
            applied_bytes: same.map_or(now_bytes, |job| job.applied_bytes),
        };
        compaction.cleaner.begin_waiting(WaitingPass {
            log: log.clone(),
            applied_bytes: job.applied_bytes,
            allowance_bytes,
        });
        if waiting.jobs.insert(group, job).is_none() {
            waiting.order.push_back(group);
        }
        self.pushed.notify_one();
    }

    fn pop(&self) -> Option<(RaftGroupId, Job)> {
        let mut waiting = self.waiting.lock();
        let group = waiting.order.pop_front()?;
        waiting.jobs.remove_entry(&group)
    }

    fn remove(&self, group: RaftGroupId) {
        let mut waiting = self.waiting.lock();
        if waiting.jobs.remove(&group).is_some() {
            waiting.order.retain(|queued| *queued != group);
        }
    }

    /// Whether the partition is queued for more than its last pass has done. It is also queued during that pass.
    fn has_work_for(&self, log: &RaftGroupLog) -> bool {
        let job = self.waiting.lock().jobs.get(&log.id()).copied();
        job.is_some_and(|job| log.needs_cleaning(&job.request))
    }
}

/// Runs until the future is dropped.
pub(super) async fn run(compaction: &Compaction, queue: &CleanerQueue) {
    let core = &compaction.core;
    let mut retry_at = BTreeMap::new();
    loop {
        let Some((group, job)) = queue.pop() else {
            queue.pushed.notified().await;
            continue;
        };
        compaction.cleaner.end_waiting(group);
        retry_at.retain(|_, at| *at > core.env.clock.now());
        // The scheduler queues a partition again for as long as it needs cleaning.
        let partition = core.partitions.by_group(group);
        let Some(partition) = partition
            .filter(|one| !retry_at.contains_key(&group) && one.log().needs_cleaning(&job.request))
        else {
            continue;
        };
        compaction.cleaner.report(group, CleanerState::KeepingUp);
        let cleaned = clean(compaction, &partition, job).await;
        compaction.shortage.note_pass(group, cleaned.as_ref().err());
        if cleaned.is_err() || !queue.has_work_for(partition.log()) {
            queue.remove(group);
            compaction.cleaner.end_waiting(group);
        }
        compaction.cleaner.report(group, CleanerState::Idle);
        let Err(error) = cleaned else { continue };
        retry_at.insert(group, core.env.clock.now() + retry_pause(core));
        // Retention or a snapshot has removed what the pass was about to read or replace.
        let is_overtaken = matches!(
            error,
            CompactionError::Superseded | CompactionError::Read(ReadError::OffsetOutOfRange { .. })
        );
        if !is_overtaken {
            let (topic, index) = (&partition.topic, partition.key.partition);
            tracing::warn!(%topic, partition = %index, %error, "compaction failed and will be retried");
            compaction.metrics.compaction_errors.inc();
        }
    }
}

async fn clean(
    compaction: &Compaction,
    partition: &Partition,
    mut job: Job,
) -> Result<(), CompactionError> {
    let core = &compaction.core;
    // The replica may have been reopened since the job was queued. While it catches up, it knows the outcomes of
    // transactions only below its own mark. The mark is read first, so that the list has all of those outcomes.
    job.request.before = job.request.before.min(partition.compaction_marks().before);
    let (log, aborted) = (partition.log(), partition.stable_view().aborted);
    // The list lacks the transactions below the current log start offset, so the pass must not keep their records.
    job.request.log_start_offset = partition.log_start_offset();
    let mut pass = log.clean(job.request);
    pass.keep_last(Offset(log.high_watermark().0 - 1));
    let aborted = aborted.overlapping(Offset::ZERO..job.request.before);
    pass.set_aborted(move |batch| aborted.has_records_of(batch));
    let (mut progress, mut has_checkpoint) = (Progress::default(), false);
    while let Some(step) = Box::pin(pass.step(core.clock.wall_ms())).await? {
        compaction
            .metrics
            .compaction_read_bytes
            .inc_by(step.read_bytes);
        compaction
            .metrics
            .compaction_written_bytes
            .inc_by(step.written_bytes);
        if step.has_committed {
            compaction.request_check(log.id());
        }
        progress.read_bytes += step.read_bytes;
        progress.grown_bytes = log.applied_bytes().saturating_sub(job.applied_bytes);
        progress.waiting_percent = compaction.cleaner.waiting_percent_max();
        compaction.cleaner.report(log.id(), progress.state());
        pass.set_urgent(progress.is_urgent());
        if progress.is_urgent() && !std::mem::replace(&mut has_checkpoint, true) {
            // Only synced segments can be purged. Sync them now, so that each commit frees space at once.
            log.request_checkpoint();
        }
        // While the disk is full, producers are waiting for the space that the pass frees.
        if !progress.is_unthrottled() && !core.has_full_disk(core.config.node_id) {
            tokio::time::sleep(pause_after(step, core.config.compaction_bytes_per_s)).await;
        }
    }
    Ok(())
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
