//! Slows the producers of partitions whose lagging replicas could otherwise never catch up (ADR 31).
//!
//! Producers that saturate the majority's disks write as fast as an equal disk can recover, so the lag stays. The leader
//! then limits those partitions to a part of the rate that the recovery has achieved.
//!
//! Invariants:
//! - A limit begins only on a saturated disk, and leaves producers at least a third of their rate.
//! - A replica that recovers less than a quarter of the new records delays no producer.
//! - A limit lasts at most [`LIMITED_FOR_MAX`]. If it has not reduced the lag, the next one waits for [`RETRY_AFTER`].

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_model::RaftGroupId;
use parking_lot::Mutex;

/// The rates of recovery and of producers are compared over this time.
const PERIOD: Duration = Duration::from_secs(5);
/// The ratios of these rates at which a recovery needs help and can profit from it. The range is wide, because leaders
/// get uneven shares of a recovering disk, and each would use what another leaves of the healthy ones.
const STUCK_RATIO: Range<f64> = 0.25..2.0;
/// Producers get this part less than the recovery has achieved in the last period.
const GAIN_SHARE: f64 = 1.0 / 3.0;
/// The recovery throttle always allows this gain. A higher one could make the two rates pull each other down.
const GAIN_BYTES_PER_S_MAX: f64 = 32e6;
/// The part of their original rate that producers keep in any case.
const PRODUCERS_SHARE_MIN: f64 = 1.0 / 3.0;
/// A limit is lifted for one period after this time, because the load or the disks may have changed.
const LIMITED_FOR_MAX: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(300);
/// The longest wait of one entry, which stays well below the timeouts of clients.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The partitions that a node leads and that have a lagging replica.
#[derive(Default)]
pub(crate) struct CatchUp {
    /// Spares proposals the lock while no replica lags.
    has_lagging: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    partitions: BTreeMap<RaftGroupId, Partition>,
    period: Option<Period>,
    limit: Option<Limit>,
    retry_at: Duration,
}

#[derive(Default)]
struct Partition {
    lagging_replicas: u64,
    resume_at: Duration,
}

struct Period {
    began_at: Duration,
    recovered_bytes: u64,
    produced_bytes: u64,
}

struct Limit {
    bytes_per_s: f64,
    bytes_per_s_min: f64,
    ends_at: Duration,
    /// By how much the lag has fallen under this limit.
    gained_bytes: f64,
    /// The time by which the limit has paid for all entries so far.
    free_at: Duration,
}

/// Counts one replica as lagging until it is dropped.
pub(crate) struct LaggingReplica {
    catch_up: Arc<CatchUp>,
    group: RaftGroupId,
}

impl CatchUp {
    pub(crate) fn lagging(self: &Arc<Self>, group: RaftGroupId) -> LaggingReplica {
        let mut state = self.state.lock();
        state.partitions.entry(group).or_default().lagging_replicas += 1;
        self.has_lagging.store(true, Ordering::Relaxed);
        LaggingReplica {
            catch_up: Arc::clone(self),
            group,
        }
    }

    pub(crate) fn has_lagging(&self) -> bool {
        self.has_lagging.load(Ordering::Relaxed)
    }

    /// How long the next entry of records in `group` must wait.
    pub(crate) fn wait(&self, group: RaftGroupId, now: Duration) -> Duration {
        let state = self.state.lock();
        let resume_at = state.partitions.get(&group).map(|it| it.resume_at);
        resume_at.unwrap_or_default().saturating_sub(now)
    }

    /// Counts a proposed entry of records. `may_limit` says whether a limit may begin now.
    pub(crate) fn produced(
        &self,
        group: RaftGroupId,
        size_bytes: u64,
        now: Duration,
        may_limit: impl FnOnce() -> bool,
    ) {
        let state = &mut *self.state.lock();
        state.end_period_if_due(now, may_limit);
        let Some(partition) = state.partitions.get_mut(&group) else {
            return;
        };
        // Each lagging replica has to recover the entry.
        let size_bytes = size_bytes * partition.lagging_replicas;
        state.period.get_or_insert(Period::new(now)).produced_bytes += size_bytes;
        if let Some(limit) = &mut state.limit {
            let cost_s = (size_bytes as f64 / limit.bytes_per_s).min(WAIT_MAX.as_secs_f64());
            let free_at = limit.free_at.max(now) + Duration::from_secs_f64(cost_s);
            limit.free_at = free_at.min(now + WAIT_MAX);
            partition.resume_at = limit.free_at;
        }
    }
}

impl State {
    fn end_period_if_due(&mut self, now: Duration, may_limit: impl FnOnce() -> bool) {
        let Some(period) = self.period.take_if(|it| now >= it.began_at + PERIOD) else {
            return;
        };
        let (limit, elapsed) = (self.limit.take(), now - period.began_at);
        // The producers or the lag have paused, so the rates say nothing.
        if elapsed > 2 * PERIOD {
            return;
        }
        let (recovered, produced) = (period.recovered_bytes as f64, period.produced_bytes as f64);
        let recovered_per_s = recovered / elapsed.as_secs_f64();
        let allowed = recovered_per_s - (recovered_per_s * GAIN_SHARE).min(GAIN_BYTES_PER_S_MAX);
        if let Some(mut limit) = limit {
            limit.gained_bytes += recovered - produced;
            limit.bytes_per_s = allowed.max(limit.bytes_per_s_min);
            if now < limit.ends_at {
                self.limit = (recovered / produced >= STUCK_RATIO.start).then_some(limit);
            } else if limit.gained_bytes <= 0.0 {
                self.retry_at = now + RETRY_AFTER;
            }
        } else if now >= self.retry_at
            && STUCK_RATIO.contains(&(recovered / produced))
            && may_limit()
        {
            tracing::info!(
                "limiting the producers of partitions whose lagging replicas cannot catch up on saturated disks"
            );
            let bytes_per_s_min = produced / elapsed.as_secs_f64() * PRODUCERS_SHARE_MIN;
            self.limit = Some(Limit {
                bytes_per_s: allowed.max(bytes_per_s_min),
                bytes_per_s_min,
                ends_at: now + LIMITED_FOR_MAX,
                gained_bytes: 0.0,
                free_at: now,
            });
        }
    }
}

impl Period {
    fn new(began_at: Duration) -> Self {
        Self {
            began_at,
            recovered_bytes: 0,
            produced_bytes: 0,
        }
    }
}

impl LaggingReplica {
    /// Counts entries that are sent to the replica.
    pub(crate) fn recovered(&self, size_bytes: u64) {
        if let Some(period) = &mut self.catch_up.state.lock().period {
            period.recovered_bytes += size_bytes;
        }
    }
}

impl Drop for LaggingReplica {
    fn drop(&mut self) {
        let mut state = self.catch_up.state.lock();
        if let Some(partition) = state.partitions.get_mut(&self.group) {
            partition.lagging_replicas -= 1;
            if partition.lagging_replicas == 0 {
                state.partitions.remove(&self.group);
            }
        }
        if state.partitions.is_empty() {
            // The limit stays, because a replica's streams also end when it is briefly too busy.
            self.catch_up.has_lagging.store(false, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: RaftGroupId = RaftGroupId(1000);
    const TICK: Duration = Duration::from_millis(10);
    /// What the leader's disk writes in a tick, which makes 20 MB/s.
    const DISK_BYTES: u64 = 200_000;

    /// Floods a partition for five minutes. Returns the produced and the recovered shares of the leader's disk.
    fn shares(is_saturated: bool, replica_speed: impl Fn(Duration) -> f64) -> (f64, f64) {
        let catch_up = Arc::new(CatchUp::default());
        let replica = catch_up.lagging(GROUP);
        let (ticks, mut produced, mut recovered) = (30_000, 0.0, 0.0);
        for now in (0..ticks).map(|tick| TICK * tick) {
            if catch_up.wait(GROUP, now) < TICK {
                catch_up.produced(GROUP, DISK_BYTES, now, || is_saturated);
                produced += 1.0;
            }
            replica.recovered((replica_speed(now) * DISK_BYTES as f64) as u64);
            recovered += replica_speed(now);
        }
        (produced / f64::from(ticks), recovered / f64::from(ticks))
    }

    #[test]
    fn a_replica_with_an_equal_disk_gains_on_producers_that_saturate_the_leader() {
        for speed in [0.6, 1.0, 1.1] {
            let (produced, recovered) = shares(true, |_| speed);
            assert!(
                (0.6 * recovered..0.8 * recovered).contains(&produced),
                "{produced}"
            );
        }
    }

    #[test]
    fn producers_do_not_wait_if_that_would_not_help_or_if_the_disk_has_room() {
        for (is_saturated, speed) in [(true, 0.0), (true, 0.2), (true, 2.5), (false, 1.0)] {
            assert!(shares(is_saturated, |_| speed).0 > 0.999, "{speed}");
        }
    }

    #[test]
    fn the_limit_follows_the_leaders_share_of_the_recovering_disk() {
        let (produced, recovered) = shares(true, |now| if now < PERIOD { 1.9 } else { 0.6 });
        assert!(produced < 0.8 * recovered, "{produced} {recovered}");
    }

    #[test]
    fn a_limit_that_has_not_helped_is_not_repeated_soon() {
        assert!((0.85..0.9).contains(&shares(true, |_| 0.3).0));
    }

    #[test]
    fn successive_limits_do_not_compound() {
        let catch_up = Arc::new(CatchUp::default());
        let replica = catch_up.lagging(GROUP);
        for minute in 0..60 {
            let mut produced = 0;
            for now in (0..6000).map(|tick| TICK * (6000 * minute + tick)) {
                if catch_up.wait(GROUP, now) < TICK {
                    catch_up.produced(GROUP, DISK_BYTES, now, || true);
                    produced += 1;
                    // The recovery only ever keeps pace, so every limit falls to its floor.
                    replica.recovered(DISK_BYTES);
                }
            }
            assert!(produced >= 6000 / 3, "{produced} in minute {minute}");
        }
    }

    #[test]
    fn the_limit_ends_when_the_replica_hangs() {
        let speed = |now| if now < 2 * PERIOD { 1.0 } else { 0.0 };
        assert!(shares(true, speed).0 > 0.97);
    }

    #[test]
    fn only_lagging_partitions_wait_and_no_limit_outlasts_a_quiet_week() {
        let catch_up = Arc::new(CatchUp::default());
        let (replica, other) = (catch_up.lagging(GROUP), RaftGroupId(1001));
        let produce = |group, now| {
            catch_up.produced(group, 1 << 30, now, || true);
            catch_up.wait(group, now)
        };
        produce(GROUP, Duration::ZERO);
        replica.recovered(1 << 30);
        assert_eq!(produce(GROUP, PERIOD), WAIT_MAX);
        assert_eq!(produce(other, PERIOD), Duration::ZERO);
        let week = Duration::from_secs(7 * 86_400);
        assert_eq!(produce(GROUP, week), Duration::ZERO);
        drop(replica);
        assert!(!catch_up.has_lagging());
    }
}
