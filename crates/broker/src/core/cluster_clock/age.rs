//! How old things are, also behind a jump of the wall clock.
//!
//! The monotonic clock sees all time that passes in the life of the process. What the wall clock gains
//! beyond that may never have passed, so it does not count as age for what was there before.

use std::sync::Arc;
use std::time::Duration;

use floe_env::Clock as _;

use super::{ClusterClock, DeletionTime};
use crate::metadata::MetadataWatch;

/// A smaller jump is a clock correction or a short suspension of the machine.
const JUMP_MIN_MS: i64 = 3_600_000;
/// How long a node waits for the clock of another node before it deletes data by its own clock alone.
const PEER_CLOCK_WAIT: Duration = Duration::from_secs(60);

/// Paces a task that deletes data by age, and gives it a time that is safe to delete by.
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
        // This first reading reveals a jump that happens before the first tick.
        jumps.observe(clock.deletion_time());
        Self {
            started_at: clock.now(),
            clock,
            metadata,
            interval,
            jumps,
        }
    }

    /// Waits for one interval, and longer while this node's clock has not been compared with another.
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

/// Looks for jumps between one reading of the time and the next.
#[derive(Default)]
struct JumpWatch {
    last: Option<DeletionTime>,
    jump: Option<Jump>,
}

/// Time that nobody saw pass.
#[derive(Clone, Copy, Debug)]
struct Jump {
    /// Wall time right before and right after.
    from_ms: i64,
    to_ms: i64,
    /// How much of it is unseen: that of earlier jumps is included.
    by_ms: i64,
}

/// One moment, to judge ages by.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    pub(crate) now_ms: i64,
    jump: Option<Jump>,
}

impl JumpWatch {
    /// Takes in a reading of the time.
    fn observe(&mut self, time: DeletionTime) -> Moment {
        let now_ms = time.wall_ms;
        if let Some(last) = self.last.replace(time) {
            let expected_ms = last.wall_ms.saturating_add(passed_ms(&last, &time));
            let gained_ms = now_ms.saturating_sub(expected_ms);
            // A clock that was behind until enough others were heard has been put right.
            let is_put_right = time.is_of_majority && !last.is_of_majority;
            let unseen_ms = self.jump.map_or(0, |jump| jump.by_ms);
            if gained_ms >= JUMP_MIN_MS && !is_put_right {
                self.jump = Some(Jump {
                    from_ms: expected_ms,
                    to_ms: now_ms,
                    by_ms: unseen_ms.saturating_add(gained_ms),
                });
            } else if gained_ms <= -JUMP_MIN_MS {
                // Back again, wholly or in part.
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
    /// The wall time at which something of `stamp_ms` is `age_ms` old.
    pub(crate) fn expiry_ms(&self, stamp_ms: i64, age_ms: i64) -> i64 {
        let expiry_ms = stamp_ms.saturating_add(age_ms);
        match self.jump {
            Some(jump) if stamp_ms <= jump.from_ms && expiry_ms > jump.from_ms => expiry_ms
                .saturating_add(jump.by_ms)
                .min(jump.to_ms.saturating_add(age_ms)),
            _ => expiry_ms,
        }
    }

    /// All that has an earlier stamp is older than `age_ms`.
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
impl Moment {
    pub(crate) fn at(now_ms: i64) -> Self {
        Self { now_ms, jump: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;
    const DAY_MS: i64 = 24 * HOUR_MS;

    /// A reading after so many hours of the process.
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
