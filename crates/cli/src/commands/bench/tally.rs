//! Counts records and keeps a histogram of their latencies.

use std::time::Duration;

use floe_client::Error;
use hdrhistogram::Histogram;
use indicatif::ProgressBar;

/// Longer latencies are recorded as this value.
const TIME_MAX_US: u64 = 3_600_000_000;

/// The threads share the progress bar, so they would slow each other down if they advanced it for every record.
const PROGRESS_STEP: u64 = 64;

/// The counts and latencies of one or more producers.
pub(super) struct Tally {
    times_us: Histogram<u64>,
    /// Records acknowledged or read.
    pub(super) records: u64,
    /// Bytes of their values.
    pub(super) bytes: u64,
    /// Records that failed.
    pub(super) errors: u64,
    /// The error of the first failed record.
    pub(super) cause: Option<Error>,
}

impl Tally {
    /// Nothing yet.
    pub(super) fn new() -> Self {
        Self {
            times_us: Histogram::new_with_bounds(1, TIME_MAX_US, 3).expect("the bounds are legal"),
            records: 0,
            bytes: 0,
            errors: 0,
            cause: None,
        }
    }

    /// A record of `bytes` that took `time`.
    pub(super) fn add(&mut self, bytes: u64, time: Duration) {
        self.records += 1;
        self.bytes += bytes;
        let time_us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.times_us.saturating_record(time_us);
    }

    /// Advances `bar`. Call it after each [`Self::add`].
    pub(super) fn show_progress(&self, bar: &ProgressBar) {
        if self.records.is_multiple_of(PROGRESS_STEP) {
            bar.inc(PROGRESS_STEP);
        }
    }

    /// A record that failed.
    pub(super) fn fail(&mut self, cause: Error) {
        self.errors += 1;
        self.cause.get_or_insert(cause);
    }

    /// The sum of several.
    pub(super) fn total(parts: Vec<Self>) -> Self {
        let mut all = Self::new();
        for part in parts {
            all.merge(part);
        }
        all
    }

    /// Adds another one.
    fn merge(&mut self, other: Self) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.errors += other.errors;
        self.cause = self.cause.take().or(other.cause);
        let added = self.times_us.add(other.times_us);
        added.expect("histograms of equal bounds can be added");
    }

    /// The latency in milliseconds at the quantile `part`, which is between 0 and 1.
    pub(super) fn quantile_ms(&self, part: f64) -> f64 {
        self.times_us.value_at_quantile(part) as f64 / 1000.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_in_milliseconds_over_all_producers() {
        let (mut all, mut other) = (Tally::new(), Tally::new());
        for ms in 1..=99 {
            all.add(10, Duration::from_millis(ms));
        }
        other.add(10, Duration::from_secs(5));
        other.errors = 2;
        all.merge(other);
        assert_eq!((all.records, all.bytes, all.errors), (100, 1000, 2));
        assert!((all.quantile_ms(0.5) - 50.0).abs() < 0.1);
        assert!((all.quantile_ms(1.0) - 5000.0).abs() < 10.0);
    }
}
