//! Runs the passes of the log cleaner, one partition at a time and at a limited rate.
//!
//! Invariants:
//! - A partition is queued at most once, and partitions take turns pass by pass.
//! - A failed pass affects only its own partition, and is tried again after a pause.
//! - The rate limit never lets the cleaner fall behind the producers of the partition that it is cleaning.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use floe_journal::{CleanerRequest, CleanerStep, CompactionError, RaftGroupLog};
use floe_model::RaftGroupId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::retry_pause;
use crate::core::Core;

/// A byte that is read counts this many times less against the rate limit than a byte that is written and synced.
const READS_PER_WRITE: u64 = 4;
/// For each byte that producers add to the partition during a pass, the cleaner may do this much unthrottled work.
const CREDIT_PER_NEW_BYTE: u64 = 8;

/// The partitions that wait for the cleaner.
#[derive(Default)]
pub(super) struct CleanerQueue {
    waiting: Mutex<Waiting>,
    pushed: Notify,
}

#[derive(Default)]
struct Waiting {
    order: VecDeque<RaftGroupId>,
    requests: BTreeMap<RaftGroupId, CleanerRequest>,
}

impl CleanerQueue {
    /// Queues a pass. If the partition is queued already, it keeps its place and gets the new request.
    pub(super) fn push(&self, group: RaftGroupId, request: CleanerRequest) {
        let mut waiting = self.waiting.lock();
        if waiting.requests.insert(group, request).is_none() {
            waiting.order.push_back(group);
        }
        self.pushed.notify_one();
    }

    fn pop(&self) -> Option<(RaftGroupId, CleanerRequest)> {
        let mut waiting = self.waiting.lock();
        let group = waiting.order.pop_front()?;
        waiting.requests.remove_entry(&group)
    }
}

/// Runs until the future is dropped.
pub(super) async fn run(core: &Core, queue: &CleanerQueue) {
    let mut retry_at = BTreeMap::new();
    loop {
        let Some((group, request)) = queue.pop() else {
            queue.pushed.notified().await;
            continue;
        };
        retry_at.retain(|_, at| *at > core.env.clock.now());
        // The scheduler queues a partition again for as long as it needs cleaning.
        let partition = core.partitions.by_group(group);
        let Some(partition) = partition.filter(|_| !retry_at.contains_key(&group)) else {
            continue;
        };
        match clean(core, partition.log(), request).await {
            Ok(()) => {}
            Err(CompactionError::Superseded) => {
                retry_at.insert(group, core.env.clock.now() + retry_pause(core));
            }
            Err(error) => {
                let (topic, index) = (&partition.topic, partition.key.partition);
                tracing::warn!(%topic, partition = %index, %error, "compaction failed and will be retried");
                core.metrics.compaction_errors.inc();
                retry_at.insert(group, core.env.clock.now() + retry_pause(core));
            }
        }
    }
}

async fn clean(
    core: &Core,
    log: &RaftGroupLog,
    request: CleanerRequest,
) -> Result<(), CompactionError> {
    let mut pass = log.clean(request);
    let mut throttle = Throttle::new(core.config.compaction_bytes_per_s, log.size_bytes());
    loop {
        let Some(step) = Box::pin(pass.step(core.clock.wall_ms())).await? else {
            return Ok(());
        };
        core.metrics.compaction_read_bytes.inc_by(step.read_bytes);
        core.metrics
            .compaction_written_bytes
            .inc_by(step.written_bytes);
        if step.has_committed {
            core.due.watch_compaction(log.id());
        }
        let pause = throttle.pause_after(step, log.size_bytes());
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
}

/// Computes the pauses between the steps of one pass.
struct Throttle {
    bytes_per_s: u64,
    log_bytes: u64,
    /// The work that may be done without a pause, because the log has grown.
    credit_bytes: u64,
}

impl Throttle {
    fn new(bytes_per_s: u64, log_bytes: u64) -> Self {
        Self {
            bytes_per_s: bytes_per_s.max(1),
            log_bytes,
            credit_bytes: 0,
        }
    }

    /// The pause after `step`. `log_bytes` is the current size of the partition.
    fn pause_after(&mut self, step: CleanerStep, log_bytes: u64) -> Duration {
        let grown_bytes =
            log_bytes.saturating_sub(std::mem::replace(&mut self.log_bytes, log_bytes));
        // A commit changes the size of the partition without any help from producers.
        if !step.has_committed {
            self.credit_bytes += CREDIT_PER_NEW_BYTE * grown_bytes;
        }
        let cost_bytes = step.written_bytes + step.read_bytes / READS_PER_WRITE;
        let unpaid_bytes = cost_bytes.saturating_sub(self.credit_bytes);
        self.credit_bytes = self.credit_bytes.saturating_sub(cost_bytes);
        Duration::from_secs_f64(unpaid_bytes as f64 / self.bytes_per_s as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cleaner_keeps_its_rate_unless_producers_are_faster() {
        let step = CleanerStep {
            read_bytes: 2000,
            written_bytes: 500,
            has_committed: false,
        };
        let mut throttle = Throttle::new(1000, 0);
        assert_eq!(throttle.pause_after(step, 0), Duration::from_secs(1));
        assert_eq!(throttle.pause_after(step, 250), Duration::ZERO);
        assert_eq!(throttle.pause_after(step, 250), Duration::ZERO);
        let commit = CleanerStep {
            has_committed: true,
            ..step
        };
        assert_eq!(throttle.pause_after(commit, 9000), Duration::from_secs(1));
    }
}
