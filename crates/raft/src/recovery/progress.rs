//! Decides when the entries that a leader sends to a new or lagging replica must bypass the recovery throttle.
//!
//! The leader sends these entries in chunks, one per append. A chunk bypasses the throttle if it only makes up for
//! new writes to the log ([`LogGrowth`]), or if the leader is unable to commit entries ([`CommitStall`]).

use std::time::Duration;

use floe_model::LogId;

use super::CHUNK_BYTES;

/// If an entry stays uncommitted for this long, the leader assumes that it cannot commit without the lagging replica.
/// That is far above the latency of a healthy commit, and far below the time after which a leader counts as stuck.
const STALLED_AFTER: Duration = Duration::from_millis(300);

/// Tracks how much the leader's log grows while a replica catches up. For each byte of growth, one byte may be sent to
/// the replica without throttling. Otherwise, the replica would never catch up if producers wrote faster than the
/// throttle's rate.
#[derive(Default)]
pub(crate) struct LogGrowth {
    log_bytes: Option<u64>,
    /// The number of bytes that may still be sent to the lagging replica without throttling. Each byte by which the
    /// leader's log grows adds one, and each byte sent in return subtracts one. The value is negative if the last chunk
    /// of entries was larger than the remaining amount.
    credit_bytes: i64,
}

impl LogGrowth {
    /// Returns whether the next chunk of entries may bypass the recovery throttle because it only makes up for new
    /// writes. `log_bytes` is the log's current size. The log's growth since the previous call is added to
    /// `credit_bytes`, the number of bytes that may be sent without throttling.
    pub(crate) fn covers_chunk(&mut self, log_bytes: u64) -> bool {
        let before = self.log_bytes.replace(log_bytes).unwrap_or(log_bytes);
        let grown_bytes = log_bytes.saturating_sub(before);
        self.credit_bytes = self.credit_bytes.saturating_add_unsigned(grown_bytes);
        self.credit_bytes >= CHUNK_BYTES as i64
    }

    /// Subtracts a sent chunk of `size_bytes` from `credit_bytes`, the number of bytes that may bypass the recovery
    /// throttle. If `credit_bytes` was too small for a chunk, it is left unchanged, because the chunk then bypassed the
    /// throttle for another reason, such as stalled commits.
    pub(crate) fn spend(&mut self, size_bytes: u64) {
        if self.credit_bytes >= CHUNK_BYTES as i64 {
            self.credit_bytes = self.credit_bytes.saturating_sub_unsigned(size_bytes);
        }
    }
}

/// Detects that a leader's entries are not being committed, for example because the follower that is in sync has
/// a full or stuck disk.
#[derive(Default)]
pub(crate) struct CommitStall {
    /// The uncommitted entry that is being watched, and the time at which the watch began.
    waiting: Option<(LogId, Duration)>,
}

impl CommitStall {
    pub(crate) fn is_stalled(
        &mut self,
        applied: Option<LogId>,
        last: Option<LogId>,
        now: Duration,
    ) -> bool {
        self.waiting = self.waiting.filter(|(entry, _)| Some(*entry) > applied);
        let newest = last.filter(|_| last > applied).map(|last| (last, now));
        self.waiting = self.waiting.or(newest);
        self.waiting
            .is_some_and(|(_, since)| now >= since + STALLED_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::binding::sim_log::id;

    #[test]
    fn the_growth_of_a_partition_bypasses_the_throttle() {
        let chunk = CHUNK_BYTES as u64;
        let mut growth = LogGrowth::default();
        assert!(!growth.covers_chunk(100 * chunk));
        assert!(!growth.covers_chunk(100 * chunk + 1));
        for _ in 0..3 {
            assert!(growth.covers_chunk(103 * chunk));
            growth.spend(chunk);
        }
        assert!(!growth.covers_chunk(103 * chunk));
        // Retention has removed a segment.
        assert!(!growth.covers_chunk(50 * chunk));
        assert!(growth.covers_chunk(51 * chunk));
        growth.spend(4 * chunk);
        assert!(!growth.covers_chunk(54 * chunk));
        assert!(growth.covers_chunk(55 * chunk));
    }

    #[test]
    fn a_log_is_stalled_while_one_entry_stays_uncommitted() {
        let mut stall = CommitStall::default();
        let mut is_stalled = |applied, last, at_s| {
            stall.is_stalled(Some(id(applied)), Some(id(last)), Duration::from_secs(at_s))
        };
        assert!(!is_stalled(5, 5, 0) && !is_stalled(5, 5, 10), "idle");
        assert!(!is_stalled(5, 7, 11) && !is_stalled(7, 9, 12), "committing");
        assert!(is_stalled(8, 11, 13));
        assert!(!is_stalled(11, 11, 14));
    }
}
