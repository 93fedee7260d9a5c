//! Notices within one tick that this node's journal writes have become slow.
//!
//! The nodes report their latencies only once a second, which is longer than most timeouts. Until the reports arrive, a
//! node's own disk is the only evidence that all disks may be slow.
//!
//! Invariant: a write that hangs is no such evidence, because the reports have arrived by then.

use std::time::Duration;

use floe_journal::WorkTime;

use crate::disk;

/// How long a slow write is remembered. Until the peers' reports arrive, which they send once a second, it stands in
/// for their latency.
const REMEMBERED_FOR: Duration = Duration::from_secs(2);
/// The time in which every node has reported a write that is still in progress.
const REPORTED_WITHIN: Duration = Duration::from_secs(3);

/// The latency of this node's latest journal writes.
#[derive(Debug, Default)]
pub(super) struct OwnWrites {
    before: WorkTime,
    /// The highest recent latency, and when it was measured.
    peak: Option<(Duration, Duration)>,
}

impl OwnWrites {
    /// Takes a reading of the journal's cumulative counters.
    pub(super) fn sample(&mut self, work: WorkTime, now: Duration) {
        let before = std::mem::replace(&mut self.before, work);
        let count = u32::try_from(work.completed.saturating_sub(before.completed));
        let time = work.completed_time.saturating_sub(before.completed_time);
        let mean = time.checked_div(count.unwrap_or(u32::MAX));
        let latency = mean.unwrap_or_default().max(work.running_for);
        let current = disk::delays_elections(latency).then_some((latency, now));
        let recent = self.peak.filter(|&(_, at)| now < at + REMEMBERED_FOR);
        self.peak = current.max(recent).filter(|_| latency < REPORTED_WITHIN);
    }

    /// The latency, if it is high enough to matter for timeouts.
    pub(super) fn latency(&self) -> Option<Duration> {
        self.peak.map(|(latency, _)| latency)
    }
}
