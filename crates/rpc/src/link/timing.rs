//! Estimates the round-trip time of a link, and holds the pace of its append calls.
//!
//! The estimate is the shortest recent sample, because longer ones include time in the queues of busy nodes.
//!
//! Invariant: only calls with entries make a new sample due, so measuring costs an idle link nothing.

use std::collections::VecDeque;
use std::time::Duration;

use crate::Pace;

/// A route that has become longer is noticed after this many samples.
const SAMPLES_MAX: usize = 32;
const CALLS_PER_SAMPLE: usize = 8;

#[derive(Default)]
pub(crate) struct LinkTiming {
    pub(crate) pace: Pace,
    samples: VecDeque<Duration>,
    round_trip: Option<Duration>,
    calls_since_sample: usize,
}

impl LinkTiming {
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }

    pub(crate) fn is_sample_due(&self) -> bool {
        self.calls_since_sample >= CALLS_PER_SAMPLE
    }

    pub(crate) fn note_round_trip(&mut self, sample: Duration) {
        self.samples.truncate(SAMPLES_MAX - 1);
        self.samples.push_front(sample);
        self.calls_since_sample = 0;

        let shortest = self.samples.iter().copied().fold(sample, Duration::min);
        self.round_trip = Some(shortest);
        self.pace.set_round_trip(shortest);
    }

    /// Records the latency of a call that carried entries.
    pub(crate) fn note_call(&mut self, latency: Duration) {
        self.calls_since_sample = self.calls_since_sample.saturating_add(1);
        self.pace.note_latency(latency);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEAR: Duration = Duration::from_millis(1);
    const FAR: Duration = Duration::from_millis(20);

    #[test]
    fn the_round_trip_is_the_shortest_recent_sample() {
        let mut timing = LinkTiming::default();
        timing.note_round_trip(NEAR);
        for _ in 0..SAMPLES_MAX {
            assert_eq!(timing.round_trip(), Some(NEAR));
            timing.note_round_trip(FAR);
        }
        assert_eq!(timing.round_trip(), Some(FAR));

        timing.note_round_trip(NEAR);
        assert_eq!(timing.round_trip(), Some(NEAR));
    }

    #[test]
    fn only_traffic_makes_a_sample_due() {
        let mut timing = LinkTiming::default();
        for _ in 0..CALLS_PER_SAMPLE {
            assert!(!timing.is_sample_due());
            timing.note_call(FAR);
        }
        assert!(timing.is_sample_due());

        timing.note_round_trip(FAR);
        assert!(!timing.is_sample_due());
    }
}
