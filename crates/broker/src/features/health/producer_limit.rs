//! Decides how far producers must slow down so that lagging replicas can catch up on saturated disks (ADR 31).
//!
//! Producers that saturate the majority's disks write as fast as an equal disk can recover, so the lag stays. A leader
//! that sees this asks all nodes, in its health report, to limit every connection to the same rate. It adjusts that rate
//! until its own node appends a third less than before.
//!
//! Invariants:
//! - A limit begins only after a period without any node's limit, so successive limits do not compound.
//! - A replica that recovers less than a quarter of the new records delays no producer.
//! - A limit that has not reduced the lag for [`GAIN_PERIOD`] ends, and the next one waits for [`RETRY_AFTER`].

use std::ops::Range;
use std::time::Duration;

use floe_raft::LagProgress;
use floe_rpc::HealthReport;

use crate::core::Core;

/// The rates of recovery and of producers are compared over this time.
const PERIOD: Duration = Duration::from_secs(5);
/// The ratios of these rates at which a recovery needs help and can profit from it. The range is wide, because leaders
/// get uneven shares of a recovering disk.
const STUCK_RATIO: Range<f64> = 0.25..2.0;
/// The part of its saturated rate at which the node keeps appending.
const APPENDS_SHARE: f64 = 2.0 / 3.0;
/// While the appends exceed their target by this factor, the limit affects hardly any connection yet, and falls quickly.
const LOOSE_FACTOR: f64 = 1.35;
const LOOSE_STEP: f64 = 0.75;
/// A sample corrects this part of the error, because peers apply a new limit up to a sample later.
const CORRECTION: f64 = 1.0 / 3.0;
const EXCESS_MAX: f64 = 6.0;
/// Below this rate, each small request would wait for seconds.
const BYTES_PER_S_MIN: f64 = 256.0;
const GAIN_PERIOD: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(300);
/// A limit is lifted for one period after this time, because the disks may have become faster.
const LIMITED_FOR_MAX: Duration = Duration::from_secs(300);
/// A peer's limit lapses unless its report is this recent.
const REPORT_AGE_MAX: Duration = Duration::from_secs(15);

/// The state of a node at one time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    at: Duration,
    appended_bytes: u64,
    lag: LagProgress,
    is_saturated: bool,
    /// An operator who limits the recovery prefers the producers.
    has_recovery_limit: bool,
    /// Whether any node's limit is in effect.
    is_limited: bool,
}

impl Sample {
    pub(super) fn of(core: &Core) -> Self {
        Self {
            at: core.env.clock.now(),
            appended_bytes: core.journal.appended_bytes(),
            lag: core.raft.lag_progress(),
            is_saturated: core.journal.is_saturated(),
            has_recovery_limit: core.raft.has_recovery_limit(),
            is_limited: lowest_limit(core).is_some(),
        }
    }

    fn appended_bytes_per_s(&self, since: &Self) -> f64 {
        let elapsed = self.at.saturating_sub(since.at);
        (self.appended_bytes - since.appended_bytes) as f64 / elapsed.as_secs_f64().max(1e-3)
    }

    /// The recovered bytes per byte that was produced to lagging partitions, or zero if neither has moved.
    fn recovery_ratio(&self, since: &Self) -> f64 {
        let recovered = self.lag.recovered_bytes - since.lag.recovered_bytes;
        let produced = self.lag.produced_bytes - since.lag.produced_bytes;
        recovered as f64 / produced.max(1) as f64
    }
}

/// The lowest limit, in bytes per second, that this node or a running peer asks for.
pub(super) fn lowest_limit(core: &Core) -> Option<u64> {
    lowest_reported(core, |report| report.producer_bytes_per_s)
}

/// The lowest `value` in the current reports of this node and its running peers.
pub(super) fn lowest_reported(
    core: &Core,
    value: impl Fn(&HealthReport) -> Option<u64>,
) -> Option<u64> {
    let (now, reports) = (core.env.clock.now(), core.health.reports.read());
    let limits = reports.iter().filter_map(|(&node, received)| {
        let limit = value(&received.report)?;
        let is_recent = node == core.config.node_id || now < received.received_at + REPORT_AGE_MAX;
        (is_recent && core.is_alive(node)).then_some(limit)
    });
    limits.min()
}

/// The limit that this node asks for.
#[derive(Default)]
pub(super) struct ProducerLimit {
    previous: Sample,
    period_start: Sample,
    limit: Option<Limit>,
    retry_at: Duration,
}

struct Limit {
    connection_bytes_per_s: f64,
    appended_bytes_per_s: f64,
    /// Whether every sample so far has exceeded the target by [`LOOSE_FACTOR`].
    is_loose: bool,
    gain_start: Sample,
    ends_at: Duration,
}

impl ProducerLimit {
    /// Takes one sample a second, and returns the limit for each connection in bytes per second.
    pub(super) fn sample(&mut self, now: Sample) -> Option<u64> {
        let previous = std::mem::replace(&mut self.previous, now);
        let is_period_over = now.at >= self.period_start.at + PERIOD;
        let ratio = is_period_over.then(|| now.recovery_ratio(&self.period_start));
        // Peers lift a limit up to a sample later, and the rate until then is not that of the disk.
        let is_foreign_or_ending = (now.is_limited || previous.is_limited) && self.limit.is_none();
        let is_restarted = is_period_over || is_foreign_or_ending;
        self.limit = match self.limit.take() {
            _ if now.has_recovery_limit => None,
            Some(limit) => self.continued(limit, &previous, &now, ratio),
            None => self.begun(&now, ratio),
        };
        if is_restarted {
            self.period_start = now;
        }
        let limit = self.limit.as_ref();
        limit.map(|limit| limit.connection_bytes_per_s as u64)
    }

    fn begun(&self, now: &Sample, ratio: Option<f64>) -> Option<Limit> {
        let is_stuck = ratio.is_some_and(|ratio| STUCK_RATIO.contains(&ratio));
        if !is_stuck || !now.is_saturated || now.is_limited || now.at < self.retry_at {
            return None;
        }
        tracing::info!(
            "limiting the producers, because lagging replicas cannot catch up on saturated disks"
        );
        let appended_bytes_per_s = APPENDS_SHARE * now.appended_bytes_per_s(&self.period_start);
        Some(Limit {
            connection_bytes_per_s: appended_bytes_per_s.max(BYTES_PER_S_MIN),
            appended_bytes_per_s: appended_bytes_per_s.max(BYTES_PER_S_MIN),
            is_loose: true,
            gain_start: *now,
            ends_at: now.at + LIMITED_FOR_MAX,
        })
    }

    fn continued(
        &mut self,
        mut limit: Limit,
        previous: &Sample,
        now: &Sample,
        ratio: Option<f64>,
    ) -> Option<Limit> {
        if now.at >= limit.ends_at || ratio.is_some_and(|ratio| ratio < STUCK_RATIO.start) {
            return None;
        }
        if now.at >= limit.gain_start.at + GAIN_PERIOD {
            if now.recovery_ratio(&limit.gain_start) <= 1.0 {
                self.retry_at = now.at + RETRY_AFTER;
                return None;
            }
            limit.gain_start = *now;
        }
        let excess = now.appended_bytes_per_s(previous) / limit.appended_bytes_per_s;
        // A saturated disk appends in bursts. A burst must lower the limit by as much as the pauses around it raise it.
        let step = (CORRECTION * (1.0 - excess.min(EXCESS_MAX))).exp();
        limit.is_loose &= excess > LOOSE_FACTOR;
        let step = if limit.is_loose {
            step.min(LOOSE_STEP)
        } else {
            step
        };
        let next = limit.connection_bytes_per_s * step;
        limit.connection_bytes_per_s = next.clamp(BYTES_PER_S_MIN, limit.appended_bytes_per_s);
        Some(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DISK_BYTES_PER_S: f64 = 20e6;
    const SECOND: Duration = Duration::from_secs(1);

    /// Floods a node from `connections`, which apply each limit a second late. `replica_speed` is the recovery's share of
    /// the disk's rate in each second. Returns the producers' share in each second.
    fn shares(connections: f64, start: Sample, replica_speed: impl Fn(u32) -> f64) -> Vec<f64> {
        let (mut control, mut now) = (ProducerLimit::default(), start);
        let mut limits = [None; 2];
        let second = |nth| {
            let allowed = limits[0].map_or(f64::MAX, |limit| limit as f64 * connections);
            let produced = allowed.min(DISK_BYTES_PER_S);
            now.at += SECOND;
            now.appended_bytes += produced as u64;
            now.lag.produced_bytes += produced as u64;
            now.lag.recovered_bytes += (replica_speed(nth) * DISK_BYTES_PER_S) as u64;
            now.is_limited = start.is_limited || limits[1].is_some();
            limits = [limits[1], control.sample(now)];
            produced / DISK_BYTES_PER_S
        };
        (0..3600).map(second).collect()
    }

    fn saturated() -> Sample {
        Sample {
            is_saturated: true,
            ..Sample::default()
        }
    }

    fn mean(shares: &[f64]) -> f64 {
        shares.iter().sum::<f64>() / shares.len() as f64
    }

    #[test]
    fn producers_yield_a_third_however_many_they_are_and_however_long_it_takes() {
        for connections in [1.0, 12.0, 10_000.0] {
            let shares = shares(connections, saturated(), |_| 1.0);
            assert!((0.65..0.73).contains(&mean(&shares)), "{connections}");
            assert!(shares.iter().all(|&share| share > 0.35), "{connections}");
            assert!(
                shares.chunks(30).all(|part| mean(part) > 0.6),
                "{connections}"
            );
        }
    }

    #[test]
    fn producers_yield_a_third_on_a_disk_that_appends_in_bursts() {
        for burst_s in 2..=4 {
            let (mut control, mut now, mut limit) = (ProducerLimit::default(), saturated(), None);
            let mut produced_bytes = 0;
            for second in 1..=280 {
                let allowed = limit.map_or(f64::MAX, |limit| limit as f64 * 12.0);
                produced_bytes += allowed.min(DISK_BYTES_PER_S) as u64;
                now.at += SECOND;
                now.lag.recovered_bytes += DISK_BYTES_PER_S as u64;
                now.lag.produced_bytes = produced_bytes;
                if second % burst_s == 0 {
                    now.appended_bytes = produced_bytes;
                }
                now.is_limited = limit.is_some();
                limit = control.sample(now);
            }
            let share = produced_bytes as f64 / 280.0 / DISK_BYTES_PER_S;
            assert!((0.33..0.75).contains(&share), "{burst_s}: {share}");
        }
    }

    #[test]
    fn producers_do_not_wait_if_that_is_useless_or_unwanted() {
        let throttled = Sample {
            has_recovery_limit: true,
            ..saturated()
        };
        let limited_by_peer = Sample {
            is_limited: true,
            ..saturated()
        };
        let slow_or_fast = [0.0, 0.2, 2.5].map(|speed| (saturated(), speed));
        let others = [Sample::default(), throttled, limited_by_peer].map(|start| (start, 1.0));
        for (start, speed) in slow_or_fast.into_iter().chain(others) {
            assert!(
                mean(&shares(12.0, start, |_| speed)) > 0.9999,
                "{start:?} {speed}"
            );
        }
    }

    #[test]
    fn a_limit_that_has_not_helped_is_not_repeated_soon() {
        assert!((0.93..0.96).contains(&mean(&shares(12.0, saturated(), |_| 0.4))));
    }

    #[test]
    fn the_limit_ends_when_the_recovery_does() {
        let shares = shares(12.0, saturated(), |nth| if nth < 20 { 1.0 } else { 0.0 });
        assert!(shares[19] < 0.8 && mean(&shares[28..]) > 0.9999);
    }

    #[test]
    fn no_limit_outlasts_a_quiet_week() {
        let (mut control, mut now) = (ProducerLimit::default(), saturated());
        (now.at, now.appended_bytes) = (PERIOD, 1 << 30);
        now.lag = LagProgress {
            recovered_bytes: 1 << 30,
            produced_bytes: 1 << 30,
        };
        assert!(control.sample(now).is_some());
        now.at += 7 * 86_400 * SECOND;
        assert_eq!(control.sample(now), None);
    }
}
