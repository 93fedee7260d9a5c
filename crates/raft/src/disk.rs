//! Classifies a disk as busy, slow or hanging, from the latency of its journal writes (ADR 65).
//!
//! Raft and the broker react to the same disk in steps, and each step assumes that the milder ones came first. All
//! thresholds are therefore here. The callers measure, and decide how long a condition must hold.
//!
//! | Latency | Condition | Effect |
//! |---|---|---|
//! | 50 ms | [`delays_elections`] | Elections, commits and a follower's appends get more time. |
//! | 100 ms | [`is_saturated`] | Preferred leader election is deferred. |
//! | 250 ms | [`has_slow_writes`] | The node gives up its leaderships if its disk [`is_much_slower`] than a peer's. |
//! | 1 s | [`has_very_slow_writes`] | Preferred leader election stops, and leaders wait longer for this follower. |
//! | 2 s | [`outlasts_append_timeout`] | The follower extends its own timeout with the latency. |
//! | 5 s | [`is_about_to_hang`] | The node transfers its leaderships. |
//! | 7 s | [`is_hanging`] | The remaining leaders stop serving. |
//!
//! The journal paces its own writes by separate thresholds, which do not affect leadership.
//!
//! Invariant: the thresholds ascend in the order of this table, which is asserted at compile time.

use std::time::Duration;

use floe_rpc::{DiskSpeed, LinkLimits};

/// An election awaits up to six writes. At this latency they take 300 ms, after which an election is retried by
/// default.
const ELECTION_DELAYING_WRITE: Duration = Duration::from_millis(50);
const SATURATED_WRITE: Duration = Duration::from_millis(100);
/// A write has at most 4 MiB, so load alone does not make it this slow.
const SLOW_WRITE: Duration = Duration::from_millis(250);
const VERY_SLOW_WRITE: Duration = Duration::from_secs(1);
const APPEND_OUTLASTING_WRITE: Duration = Duration::from_secs(2);
const ALMOST_HANGING_WRITE: Duration = Duration::from_secs(5);
/// The default of [`RaftConfig::disk_hangs_after`](crate::RaftConfig::disk_hangs_after).
pub const HANGING_WRITE: Duration = Duration::from_secs(7);

/// How many times slower than another disk a disk must be for the other one to replace it. Disks that are merely under
/// different loads must not reach this factor.
const MUCH_SLOWER_FACTOR: u32 = 8;
/// A journal that writes at least this much is under load. This tells a busy disk from one that is slow without any
/// work.
const LOADED_BYTES_PER_S: u128 = 2 << 20;

/// How much earlier than its leader a follower gives up an append, so that its reply still arrives.
const REPLY_MARGIN: Duration = Duration::from_millis(500);
/// How long a follower with a fast disk waits for an append to become durable. It is far below the leader's timeout,
/// because one stuck group delays all replies of its call.
const APPEND_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest wait that the leader's usual timeout allows.
const APPEND_TIMEOUT_SLOW_DISK: Duration = LinkLimits::APPEND_TIMEOUT.saturating_sub(REPLY_MARGIN);
/// The range of the wait while the leader uses its extended timeout.
const APPEND_TIMEOUT_EXTENDED_MIN: Duration = LinkLimits::APPEND_TIMEOUT
    .saturating_mul(2)
    .saturating_sub(REPLY_MARGIN);
const APPEND_TIMEOUT_EXTENDED_MAX: Duration = LinkLimits::APPEND_TIMEOUT
    .saturating_mul(LinkLimits::EXTENDED_TIMEOUT_FACTOR)
    .saturating_sub(REPLY_MARGIN);

const _: () = {
    assert!(ELECTION_DELAYING_WRITE.as_millis() < SATURATED_WRITE.as_millis());
    assert!(SATURATED_WRITE.as_millis() < SLOW_WRITE.as_millis());
    assert!(SLOW_WRITE.as_millis() < VERY_SLOW_WRITE.as_millis());
    // A leader learns of the latency late, and must extend its timeout before the follower does.
    assert!(2 * VERY_SLOW_WRITE.as_millis() <= APPEND_OUTLASTING_WRITE.as_millis());
    assert!(APPEND_OUTLASTING_WRITE.as_millis() < ALMOST_HANGING_WRITE.as_millis());
    // A transfer interrupts clients less than fencing, so it is tried first.
    assert!(ALMOST_HANGING_WRITE.as_millis() < HANGING_WRITE.as_millis());

    assert!(APPEND_TIMEOUT.as_millis() < APPEND_TIMEOUT_SLOW_DISK.as_millis());
    assert!(APPEND_TIMEOUT_EXTENDED_MIN.as_millis() <= APPEND_TIMEOUT_EXTENDED_MAX.as_millis());
    // An append waits for up to two writes.
    assert!(2 * APPEND_OUTLASTING_WRITE.as_millis() < APPEND_TIMEOUT_SLOW_DISK.as_millis());
    assert!(2 * HANGING_WRITE.as_millis() < APPEND_TIMEOUT_EXTENDED_MAX.as_millis());
};

// -- busy

/// Whether a journal that wrote `written_bytes` within `interval` is under load.
pub(crate) fn is_loaded(written_bytes: u64, interval: Duration) -> bool {
    u128::from(written_bytes) * 1000 >= LOADED_BYTES_PER_S * interval.as_millis()
}

/// Whether load may explain the latency: the journal wrote much within `interval`, and the disk still keeps up.
#[must_use]
pub fn is_busy(speed: &DiskSpeed, written_bytes: u64, interval: Duration) -> bool {
    is_loaded(written_bytes, interval) && !has_very_slow_writes(speed) && !speed.is_behind
}

/// Whether the disk has no capacity to spare. A lower latency suffices if its segment writes are behind.
#[must_use]
pub fn is_saturated(speed: &DiskSpeed) -> bool {
    speed.write_latency.is_some_and(|latency| {
        latency >= SATURATED_WRITE || (speed.is_behind && delays_elections(latency))
    })
}

// -- slow

/// Whether the writes of an election take longer than the pause before the next candidate starts one.
#[must_use]
pub fn delays_elections(latency: Duration) -> bool {
    latency >= ELECTION_DELAYING_WRITE
}

/// Whether a write is slow, whatever the speed of the other nodes' disks.
#[must_use]
pub fn is_slow_write(latency: Duration) -> bool {
    latency >= SLOW_WRITE
}

/// Whether the disk has been measured, and its writes are [slow](is_slow_write).
#[must_use]
pub fn has_slow_writes(speed: &DiskSpeed) -> bool {
    speed.write_latency.is_some_and(is_slow_write)
}

pub(crate) fn is_very_slow_write(latency: Duration) -> bool {
    latency >= VERY_SLOW_WRITE
}

/// Whether a leadership transfer that needs this disk would interrupt its group for many seconds.
#[must_use]
pub fn has_very_slow_writes(speed: &DiskSpeed) -> bool {
    speed.write_latency.is_some_and(is_very_slow_write)
}

/// Whether `own` is much slower than one of `others`, or `None` if the measurements do not show that.
///
/// The limits are halved for a disk that `was_slow`, so that a disk near them does not change its state all the time.
#[must_use]
pub fn is_much_slower(own: &DiskSpeed, others: &[DiskSpeed], was_slow: bool) -> Option<bool> {
    let divisor = if was_slow { 2 } else { 1 };
    let factor = MUCH_SLOWER_FACTOR / divisor;

    // Segment writes are compared per byte, so a node that merely has more work is not slow.
    let segment_times = others.iter().filter_map(|other| other.segment_time_per_mib);
    if own.is_behind
        && let Some(own_time) = own.segment_time_per_mib
        && let Some(best_time) = segment_times.min()
        && own_time >= best_time * factor
    {
        return Some(true);
    }

    let latency = own.write_latency?;
    if latency < SLOW_WRITE / divisor {
        return Some(false);
    }

    let best_latency = others
        .iter()
        .filter_map(|other| other.write_latency)
        .min()?;
    Some(latency >= best_latency * factor)
}

/// Whether an append, which waits for up to two writes, comes close to the leader's usual timeout.
#[must_use]
pub fn outlasts_append_timeout(latency: Duration) -> bool {
    latency >= APPEND_OUTLASTING_WRITE
}

/// How long a follower waits for an append to become durable. `latency` is given if it [`delays_elections`].
///
/// With too short a timeout, the leader would never learn that an append has succeeded, and would keep sending it.
pub(crate) fn follower_append_timeout(latency: Option<Duration>) -> Duration {
    match latency {
        Some(latency) if outlasts_append_timeout(latency) => latency
            // An append waits for up to two writes, and the third is a margin.
            .saturating_mul(3)
            .clamp(APPEND_TIMEOUT_EXTENDED_MIN, APPEND_TIMEOUT_EXTENDED_MAX),
        Some(_) => APPEND_TIMEOUT_SLOW_DISK,
        None => APPEND_TIMEOUT,
    }
}

// -- hanging

/// Whether a write has been pending for so long that the node should transfer its leaderships while it still serves.
#[must_use]
pub fn is_about_to_hang(writing_for: Duration) -> bool {
    writing_for >= ALMOST_HANGING_WRITE
}

/// Whether a write hangs. `hangs_after` is the node's [setting](crate::RaftConfig::disk_hangs_after).
#[must_use]
pub fn is_hanging(writing_for: Duration, hangs_after: Duration) -> bool {
    writing_for >= hangs_after
}

/// Whether a peer's disk is too slow to replace the local one, if the local write that is in progress hangs.
pub(crate) fn is_stalled(
    peer_latency: Duration,
    writing_for: Duration,
    hangs_after: Duration,
) -> bool {
    peer_latency > writing_for.max(hangs_after) / MUCH_SLOWER_FACTOR
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_follower_waits_longer_on_a_slower_disk() {
        assert_eq!(follower_append_timeout(None), 1_000 * MS);
        assert_eq!(follower_append_timeout(Some(1_999 * MS)), 4_500 * MS);
        assert_eq!(follower_append_timeout(Some(2_000 * MS)), 9_500 * MS);
        assert_eq!(follower_append_timeout(Some(4_000 * MS)), 12_000 * MS);
        assert_eq!(follower_append_timeout(Some(Duration::MAX)), 19_500 * MS);
    }

    #[test]
    fn load_is_a_rate() {
        assert!(is_loaded(1 << 20, 500 * MS));
        assert!(!is_loaded((1 << 20) - 1, 500 * MS));
        assert!(!is_loaded(1 << 20, 1_000 * MS));
    }
}
