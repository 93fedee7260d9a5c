//! Computes the age of data in a way that is safe against jumps of the wall clock.
//!
//! If the wall clock jumped forward by a month, retention would delete a month of records at once. The
//! monotonic clock measures how much time really passed while the process ran.
//!
//! Invariant: time that the wall clock gains over the monotonic clock does not add to the age of data written
//! before the jump.

use std::sync::Arc;
use std::time::Duration;

use floe_env::Clock as _;

use super::{ClusterClock, DeletionTime};
use crate::metadata::MetadataWatch;

/// The smallest forward change of the wall clock that counts as a jump. A smaller change is treated as a clock
/// correction or a short suspension of the machine.
const JUMP_MIN_MS: i64 = 3_600_000;
/// How long a node waits to learn the time of at least one peer. After this wait, the node deletes expired data based
/// on its own clock alone.
const PEER_CLOCK_WAIT: Duration = Duration::from_secs(60);

/// A periodic timer for a task that deletes data by age. Each tick returns the current time, corrected for clock jumps
/// so that data is not deleted too early.
pub(crate) struct ExpiryTimer {
    clock: Arc<ClusterClock>,
    metadata: MetadataWatch,
    interval: Duration,
    started_at: Duration,
    jumps: JumpWatch,
}

impl ExpiryTimer {
    pub(crate) fn new(
        clock: Arc<ClusterClock>,
        metadata: MetadataWatch,
        interval: Duration,
    ) -> Self {
        let mut jumps = JumpWatch::default();
        // Read the clock once now, so that a clock jump before the timer's first tick is detected too.
        jumps.observe(clock.deletion_time());
        Self {
            started_at: clock.now(),
            clock,
            metadata,
            interval,
            jumps,
        }
    }

    /// Waits for the next tick and returns the current time. In a cluster of several nodes, ticks are skipped until a
    /// peer's clock is known or `PEER_CLOCK_WAIT` has passed.
    pub(crate) async fn tick(&mut self) -> Moment {
        loop {
            tokio::time::sleep(self.interval).await;
            let is_alone = self.metadata.state().nodes().count() <= 1;
            let has_waited = self.clock.now().saturating_sub(self.started_at) >= PEER_CLOCK_WAIT;
            if is_alone || has_waited || self.clock.knows_others() {
                return self.jumps.observe(self.clock.deletion_time());
            }
        }
    }
}

/// Detects jumps of the wall clock between consecutive readings.
#[derive(Default)]
struct JumpWatch {
    last: Option<DeletionTime>,
    jump: Option<Jump>,
}

/// A forward jump of the wall clock that the monotonic clock did not make.
#[derive(Clone, Copy, Debug)]
struct Jump {
    /// The wall time just before the jump; `to_ms` is the time just after it.
    from_ms: i64,
    to_ms: i64,
    /// The total time that this jump and all earlier ones skipped.
    by_ms: i64,
}

/// The current time, with the clock jump that must be left out when ages are computed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    pub(crate) now_ms: i64,
    jump: Option<Jump>,
}

impl JumpWatch {
    /// Compares a reading of the wall clock with the previous reading to detect a jump. Returns the current time
    /// together with any jump detected so far.
    fn observe(&mut self, time: DeletionTime) -> Moment {
        let now_ms = time.wall_ms;
        if let Some(last) = self.last.replace(time) {
            let expected_ms = last.wall_ms.saturating_add(passed_ms(&last, &time));
            let gained_ms = now_ms.saturating_sub(expected_ms);
            // The change does not count as a jump if this node's clock was behind and has just been corrected by the
            // clocks of a majority of the nodes.
            let is_put_right = time.is_of_majority && !last.is_of_majority;
            let unseen_ms = self.jump.map_or(0, |jump| jump.by_ms);
            if gained_ms >= JUMP_MIN_MS && !is_put_right {
                self.jump = Some(Jump {
                    from_ms: expected_ms,
                    to_ms: now_ms,
                    by_ms: unseen_ms.saturating_add(gained_ms),
                });
            } else if gained_ms <= -JUMP_MIN_MS {
                // The clock jumped back, which undoes some or all of the earlier jump.
                let by_ms = unseen_ms.saturating_add(gained_ms);
                let left = self.jump.filter(|_| by_ms >= JUMP_MIN_MS);
                self.jump = left.map(|jump| Jump {
                    from_ms: jump.from_ms.min(now_ms),
                    to_ms: now_ms,
                    by_ms,
                });
            }
        }
        Moment {
            now_ms,
            jump: self.jump,
        }
    }
}

impl Moment {
    /// A moment that knows of no jump of the clock, so nothing may be deleted by it.
    pub(crate) fn at(now_ms: i64) -> Self {
        Self { now_ms, jump: None }
    }

    /// The same moment, unless the wall clock shows a slightly later time. Only a timer's tick may pass a jump.
    pub(crate) fn later_at(self, wall_ms: i64) -> Self {
        match (0..JUMP_MIN_MS).contains(&wall_ms.saturating_sub(self.now_ms)) {
            true => Self {
                now_ms: wall_ms,
                ..self
            },
            false => self,
        }
    }

    /// The wall time at which data with the timestamp `stamp_ms` reaches the age `age_ms`.
    pub(crate) fn expiry_ms(&self, stamp_ms: i64, age_ms: i64) -> i64 {
        let expiry_ms = stamp_ms.saturating_add(age_ms);
        match self.jump {
            Some(jump) if stamp_ms <= jump.from_ms && expiry_ms > jump.from_ms => expiry_ms
                .saturating_add(jump.by_ms)
                .min(jump.to_ms.saturating_add(age_ms)),
            _ => expiry_ms,
        }
    }

    /// The timestamp before which all data is older than `age_ms`.
    pub(crate) fn older_than_ms(&self, age_ms: i64) -> i64 {
        let before_ms = self.now_ms.saturating_sub(age_ms);
        match self.jump {
            Some(jump) if before_ms < jump.to_ms => before_ms.saturating_sub(jump.by_ms),
            _ => before_ms,
        }
    }
}

fn passed_ms(last: &DeletionTime, time: &DeletionTime) -> i64 {
    let passed: Duration = time.read_at.saturating_sub(last.read_at);
    i64::try_from(passed.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;
    const DAY_MS: i64 = 24 * HOUR_MS;

    /// A reading of the clock after the process has run for `hours`.
    fn at(hours: i64, wall_ms: i64) -> DeletionTime {
        DeletionTime {
            read_at: Duration::from_millis((hours * HOUR_MS).unsigned_abs()),
            wall_ms,
            is_of_majority: false,
        }
    }

    #[test]
    fn a_jump_ages_only_what_comes_behind_it() {
        let mut watch = JumpWatch::default();
        let start_ms = 1000 * DAY_MS;
        watch.observe(at(0, start_ms));
        let now_ms = start_ms + 3 * DAY_MS + HOUR_MS;
        let moment = watch.observe(at(1, now_ms));
        let age_ms = |stamp_ms| moment.expiry_ms(stamp_ms, DAY_MS) - now_ms;
        assert_eq!(age_ms(start_ms), 23 * HOUR_MS, "an hour old");
        assert_eq!(age_ms(start_ms - 22 * HOUR_MS), HOUR_MS);
        assert!(age_ms(start_ms - DAY_MS) < 0, "old enough before the jump");
        assert_eq!(age_ms(now_ms), DAY_MS);
        let before_ms = moment.older_than_ms(DAY_MS);
        assert_eq!(before_ms, start_ms + HOUR_MS - DAY_MS);
        // A day later everything from before is old, whatever its stamp.
        let later = watch.observe(at(26, now_ms + 25 * HOUR_MS));
        assert!(later.expiry_ms(start_ms + HOUR_MS, DAY_MS) <= later.now_ms);
        assert_eq!(later.older_than_ms(DAY_MS), now_ms + HOUR_MS);
    }

    #[test]
    fn a_jump_that_is_taken_back_leaves_nothing() {
        let mut watch = JumpWatch::default();
        watch.observe(at(0, 0));
        watch.observe(at(1, 3650 * DAY_MS));
        let moment = watch.observe(at(2, 2 * HOUR_MS + 5));
        assert_eq!(moment.expiry_ms(0, DAY_MS), DAY_MS);
        assert_eq!(moment.older_than_ms(HOUR_MS), HOUR_MS + 5);
    }

    #[test]
    fn hours_that_the_process_lived_through_count() {
        let mut watch = JumpWatch::default();
        watch.observe(at(0, 0));
        let moment = watch.observe(at(48, 48 * HOUR_MS + HOUR_MS - 1));
        assert_eq!(moment.expiry_ms(0, DAY_MS), DAY_MS);
    }

    #[test]
    fn a_clock_that_the_majority_puts_right_did_not_jump() {
        let mut watch = JumpWatch::default();
        watch.observe(at(0, 0));
        let right = DeletionTime {
            is_of_majority: true,
            ..at(0, 30 * DAY_MS)
        };
        let moment = watch.observe(right);
        assert_eq!(
            moment.expiry_ms(29 * DAY_MS, HOUR_MS),
            29 * DAY_MS + HOUR_MS
        );
        assert_eq!(moment.older_than_ms(DAY_MS), 29 * DAY_MS);
        // Most clocks jump together.
        let moment = watch.observe(DeletionTime {
            is_of_majority: true,
            ..at(0, 60 * DAY_MS)
        });
        assert_eq!(moment.older_than_ms(DAY_MS), 29 * DAY_MS);
    }
}
