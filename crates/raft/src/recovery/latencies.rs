//! A histogram of commit latencies, from which the recovery throttle reads percentiles.

use std::time::Duration;

/// With `GROWTH` and `FIRST_S`, the buckets reach from 20 µs to over a minute.
const BUCKETS: usize = 160;
/// The factor by which each bucket of the histogram is wider than the previous bucket. A percentile is thus accurate to
/// 10%.
const GROWTH: f64 = 1.1;
/// The upper bound of the first bucket.
const FIRST_S: f64 = 20e-6;

/// A histogram of latencies, with buckets that grow exponentially.
pub(super) struct Latencies {
    counts: [u32; BUCKETS],
    total: u32,
}

impl Default for Latencies {
    fn default() -> Self {
        Self {
            counts: [0; BUCKETS],
            total: 0,
        }
    }
}

impl Latencies {
    pub(super) fn add(&mut self, latency: Duration) {
        let steps = (latency.as_secs_f64() / FIRST_S).max(1.0).ln() / GROWTH.ln();
        self.counts[(steps as usize).min(BUCKETS - 1)] += 1;
        self.total += 1;
    }

    pub(super) fn count(&self) -> u32 {
        self.total
    }

    /// The 98th percentile in seconds. The 99th percentile is not used because rare stalls of the machine would raise
    /// it, and the throttle would then slow down a replica recovery that did not cause those stalls.
    pub(super) fn p98_s(&self) -> f64 {
        let mut above = self.total / 50;
        let found = self.counts.iter().rposition(|&count| {
            let is_here = count > above;
            above = above.saturating_sub(count);
            is_here
        });
        FIRST_S * GROWTH.powi(found.unwrap_or(0) as i32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rare_stall_does_not_count_and_frequent_ones_do() {
        let ms = Duration::from_millis;
        let mut latencies = Latencies::default();
        (0..970).for_each(|_| latencies.add(ms(1)));
        (0..15).for_each(|_| latencies.add(ms(100)));
        assert!(latencies.p98_s() < 0.0012);
        (0..15).for_each(|_| latencies.add(ms(100)));
        assert!((0.08..0.12).contains(&latencies.p98_s()));
    }
}
