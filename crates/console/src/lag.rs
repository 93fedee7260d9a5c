//! Classifies a consumer group's lag and its trend from successive snapshots. It does no I/O.

use std::collections::VecDeque;
use std::time::Duration;

use floe_admin::health::STUCK_AFTER;
use serde::Serialize;

/// A consumer group counts as keeping up if its oldest unread record is at most this old. The limit allows for
/// members committing only about once per second.
const SOON_MS: i64 = 10_000;
/// A group is stalled if it has unread records and its committed offset has not changed for this long.
pub(crate) const STALLED_AFTER: Duration = STUCK_AFTER;
/// The longest and shortest period over which the trend is computed.
const TREND: Duration = Duration::from_secs(30);
const TREND_MIN: Duration = Duration::from_secs(4);

/// The trend of a group's lag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LagTrend {
    /// The group reads records soon after they are produced.
    KeepsUp,
    /// The lag is shrinking.
    CatchesUp,
    /// The lag is growing.
    FallsBehind,
    /// A partition has unread records, and its committed offset has not changed for a minute.
    StandsStill,
    /// The group lags, and the lag is steady or its trend is not known yet.
    Behind,
    /// A node that is needed to compute the lag is unreachable.
    Unknown,
}

/// The lag of a consumer group.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct GroupLag {
    /// In records.
    pub(crate) lag: Option<i64>,
    /// Age of the oldest unread record.
    pub(crate) lag_ms: Option<i64>,
    /// The trend.
    pub(crate) pace: LagTrend,
    /// The estimated time until the group catches up at its current rate.
    pub(crate) caught_up_in_ms: Option<i64>,
    /// Why a figure is not known.
    pub(crate) unknown: Option<String>,
}

/// A group's lag in one snapshot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Point {
    /// Records behind.
    pub(crate) lag: i64,
    /// The age of the oldest unread record, if known.
    pub(crate) lag_ms: Option<i64>,
}

impl GroupLag {
    /// A lag that is unknown for the reason `why`.
    pub(crate) fn unknown(why: String) -> Self {
        Self {
            lag: None,
            lag_ms: None,
            pace: LagTrend::Unknown,
            caught_up_in_ms: None,
            unknown: Some(why),
        }
    }

    /// Computes the lag and its trend from `points`, which are ordered oldest first.
    pub(crate) fn of(points: &VecDeque<(Duration, Point)>, is_stalled: bool) -> Self {
        let Some(&(at, now)) = points.back() else {
            return Self::unknown("no measurement is available yet".to_owned());
        };
        let (pace, caught_up_in_ms) = match now.lag_ms {
            _ if now.lag == 0 => (LagTrend::KeepsUp, None),
            _ if is_stalled => (LagTrend::StandsStill, None),
            Some(lag_ms) if lag_ms <= SOON_MS => (LagTrend::KeepsUp, None),
            _ => trend(points, at, now.lag),
        };
        Self {
            lag: Some(now.lag),
            lag_ms: match now.lag {
                0 => Some(0),
                _ => now.lag_ms,
            },
            pace,
            caught_up_in_ms,
            unknown: None,
        }
    }

    /// Replaces the figures with a newer measurement, and keeps the trend only if it does not contradict them.
    pub(crate) fn updated(&self, lag: Option<i64>, lag_ms: Option<i64>) -> Self {
        let Some(records) = lag else {
            let why = "an end offset is not available, or a committed offset lies beyond it";
            return Self::unknown(why.to_owned());
        };
        let pace = match (lag_ms, self.pace) {
            _ if records == 0 => LagTrend::KeepsUp,
            (Some(..=SOON_MS), _) => LagTrend::KeepsUp,
            (Some(_), LagTrend::KeepsUp) | (_, LagTrend::Unknown) => LagTrend::Behind,
            (_, pace) => pace,
        };
        Self {
            lag,
            lag_ms,
            pace,
            caught_up_in_ms: self.caught_up_in_ms.filter(|_| pace == self.pace),
            unknown: None,
        }
    }
}

fn trend(points: &VecDeque<(Duration, Point)>, now: Duration, lag: i64) -> (LagTrend, Option<i64>) {
    let age = |(at, _): &&(Duration, Point)| now.saturating_sub(*at);
    let mut before = points.iter().filter(|point| age(point) <= TREND);
    let Some(then) = before.find(|point| age(point) >= TREND_MIN) else {
        return (LagTrend::Behind, None);
    };
    #[expect(clippy::cast_precision_loss, reason = "an estimate for people")]
    let (lag, grown) = (lag as f64, (lag - then.1.lag) as f64);
    let is_steady = grown.abs() < 0.02 * lag;
    match grown {
        _ if is_steady => (LagTrend::Behind, None),
        0.0.. => (LagTrend::FallsBehind, None),
        _ => {
            let left = age(&then).as_secs_f64() * lag / -grown;
            #[expect(clippy::cast_possible_truncation, reason = "casts of floats saturate")]
            (LagTrend::CatchesUp, Some((left * 1e3) as i64))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn points(of: &[(u64, i64, i64)]) -> VecDeque<(Duration, Point)> {
        let point = |&(second, lag, lag_s): &(u64, i64, i64)| {
            let lag_ms = Some(lag_s * 1000);
            (Duration::from_secs(second), Point { lag, lag_ms })
        };
        of.iter().map(point).collect()
    }

    fn pace(of: &[(u64, i64, i64)]) -> LagTrend {
        GroupLag::of(&points(of), false).pace
    }

    #[test]
    fn the_lag_trend_shows_whether_a_group_keeps_up() {
        assert_eq!(pace(&[(0, 900, 3)]), LagTrend::KeepsUp, "read soon");
        assert_eq!(
            pace(&[(0, 900, 60)]),
            LagTrend::Behind,
            "nothing to compare"
        );
        assert_eq!(pace(&[(0, 900, 60), (2, 100, 60)]), LagTrend::Behind);
        assert_eq!(pace(&[(0, 900, 60), (10, 2000, 60)]), LagTrend::FallsBehind);
        assert_eq!(
            pace(&[(0, 900, 60), (10, 901, 70)]),
            LagTrend::Behind,
            "steady"
        );
        let still = GroupLag::of(&points(&[(0, 5, 90)]), true);
        assert_eq!(still.pace, LagTrend::StandsStill);
    }

    #[test]
    fn a_newer_measurement_overrides_a_trend_that_contradicts_it() {
        let stalled = GroupLag::of(&points(&[(0, 5, 90)]), true);
        assert_eq!(stalled.updated(Some(0), Some(0)).pace, LagTrend::KeepsUp);
        assert_eq!(stalled.updated(Some(5), Some(900)).pace, LagTrend::KeepsUp);
        let still = stalled.updated(Some(7), Some(92_000));
        assert_eq!((still.pace, still.lag), (LagTrend::StandsStill, Some(7)));
        assert_eq!(stalled.updated(None, None).pace, LagTrend::Unknown);
        let reset = GroupLag::of(&points(&[(0, 0, 0)]), false).updated(Some(9), Some(60_000));
        assert_eq!(reset.pace, LagTrend::Behind);
    }

    #[test]
    fn the_time_to_catch_up_follows_from_the_lag_trend() {
        let behind = GroupLag::of(&points(&[(0, 3000, 60), (10, 2000, 40)]), false);
        assert_eq!(behind.pace, LagTrend::CatchesUp);
        assert_eq!(behind.caught_up_in_ms, Some(20_000));
    }

    #[test]
    fn a_group_that_has_read_everything_is_not_behind_however_old_the_last_record_is() {
        let behind = GroupLag::of(&points(&[(0, 0, 0), (900, 0, 0)]), true);
        assert_eq!((behind.lag_ms, behind.pace), (Some(0), LagTrend::KeepsUp));
    }
}
