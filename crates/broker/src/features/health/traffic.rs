//! Keeps an hour of this node's traffic counters, so that the console's charts also cover the time before it was opened.
//!
//! Invariants:
//! - The history only reads counters that the metrics already maintain, so requests do no work for it.
//! - It holds at most [`SAMPLES_MAX`] samples, and is lost at a restart.

use std::collections::VecDeque;
use std::time::Duration;

use floe_rpc::TrafficSample;

use super::Health;

const INTERVAL_MS: u64 = 10_000;
const SAMPLES_MAX: usize = 361;

/// Adds the current counters to the history if a sample is due.
pub(super) fn sample(health: &Health) {
    let current = current(health);
    push_if_due(&mut health.traffic.lock(), current);
}

fn push_if_due(history: &mut VecDeque<TrafficSample>, sample: TrafficSample) {
    let is_recent = |last: &TrafficSample| sample.at_ms < last.at_ms + INTERVAL_MS;
    if history.back().is_some_and(is_recent) {
        return;
    }
    if history.len() == SAMPLES_MAX {
        history.pop_front();
    }
    history.push_back(sample);
}

fn current(health: &Health) -> TrafficSample {
    let core = &health.core;
    let metrics = &core.metrics;
    let commit_time = Duration::try_from_secs_f64(metrics.append_seconds.sum()).unwrap_or_default();
    TrafficSample {
        at_ms: u64::try_from(core.env.clock.now().as_millis()).unwrap_or(u64::MAX),
        produced_bytes: health.producing.metrics.produce_bytes.get(),
        fetched_bytes: health.fetching.metrics.fetch_bytes.get(),
        commits: metrics.append_seconds.count(),
        commit_us: u64::try_from(commit_time.as_micros()).unwrap_or(u64::MAX),
    }
}

impl Health {
    /// The history of the traffic counters, followed by their current values.
    pub(crate) fn traffic(&self) -> Vec<TrafficSample> {
        let mut samples: Vec<_> = self.traffic.lock().iter().copied().collect();
        samples.push(current(self));
        samples
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_covers_the_last_hour_and_stops_growing() {
        let mut history = VecDeque::new();
        for second in 0..=7200 {
            let sample = TrafficSample {
                at_ms: second * 1000,
                ..TrafficSample::default()
            };
            push_if_due(&mut history, sample);
        }
        assert_eq!(history.len(), SAMPLES_MAX);
        assert_eq!(history[0].at_ms, 3_600_000);
    }
}
