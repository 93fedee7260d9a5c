//! Turns the traffic counters of the nodes into the charts of throughput and commit latency.
//!
//! Nodes take their samples at different moments, so the counters are interpolated to common points in time before
//! they are added.
//!
//! Invariant: a node that did not report its counters is named in `missing`, because the totals are too low without it.

use std::collections::BTreeMap;

use floe_client::{Admin, NodeId, NodeInfo, TrafficSample};
use floe_model::ordering::CollectMap as _;
use serde::Serialize;

use crate::history::{COARSE_STEP, FINE, HISTORY, STEP};

/// The counters of the nodes that responded to one poll.
pub(crate) struct Traffic {
    /// The time of each node's last sample, in milliseconds since the epoch.
    at_ms: i64,
    nodes: BTreeMap<NodeId, Vec<TrafficSample>>,
}

/// Pairs of epoch milliseconds and a value, oldest first. The last point is the current value.
type Series = Vec<(i64, Option<f64>)>;

/// The charts of one node, or of the sum of several nodes.
#[derive(Debug, Default, Serialize)]
pub(crate) struct TrafficCharts {
    produced_bytes_per_s: Series,
    fetched_bytes_per_s: Series,
    /// The mean. It is `None` for an interval without a commit.
    commit_latency_ms: Series,
    missing: Vec<u32>,
}

impl Traffic {
    pub(crate) async fn ask(admin: &Admin, alive: &[NodeInfo], at_ms: i64) -> Self {
        let mut requests = Vec::with_capacity(alive.len());
        for node in alive {
            requests.push(admin.node_traffic(&node.client_addr));
        }
        let answers = alive.iter().zip(futures::future::join_all(requests).await);
        let nodes = answers.filter_map(|(node, answer)| Some((node.node, answer.ok()?)));
        Self {
            at_ms,
            nodes: nodes.collect_map(),
        }
    }

    /// Returns the charts of the sum of `nodes`.
    pub(crate) fn charts(&self, nodes: impl IntoIterator<Item = NodeId>) -> TrafficCharts {
        let (mut charts, mut reported) = (TrafficCharts::default(), Vec::new());
        for node in nodes {
            match self.nodes.get(&node) {
                Some(samples) => reported.push(samples.as_slice()),
                None => charts.missing.push(node.0),
            }
        }
        let covered = reported.iter().map(|samples| covered_ms(samples));
        let covered_ms = covered.max().unwrap_or(0);
        for (older_ms, newer_ms) in intervals(self.at_ms) {
            let older_ms = older_ms.min(covered_ms);
            if older_ms <= newer_ms {
                continue;
            }
            let increase = |counter: fn(&TrafficSample) -> u64| -> f64 {
                let of_node = reported.iter().map(|samples| {
                    value_at(samples, newer_ms, counter) - value_at(samples, older_ms, counter)
                });
                of_node.sum()
            };
            let seconds = (older_ms - newer_ms) as f64 / 1000.0;
            let at_ms = self.at_ms.saturating_sub_unsigned(newer_ms);
            let per_s = |bytes: f64| (at_ms, Some((bytes / seconds).round()));
            let produced = per_s(increase(|sample| sample.produced_bytes));
            charts.produced_bytes_per_s.push(produced);
            let fetched = per_s(increase(|sample| sample.fetched_bytes));
            charts.fetched_bytes_per_s.push(fetched);
            let commits = increase(|sample| sample.commits);
            let commit_us = increase(|sample| sample.commit_us);
            let latency_ms = (commits > 0.0).then(|| (commit_us / commits).round() / 1000.0);
            charts.commit_latency_ms.push((at_ms, latency_ms));
        }
        charts
    }
}

/// The intervals of a chart's points, oldest first, each as the ages of its two ends in milliseconds. All but the last
/// end at fixed times of day, so that a chart keeps its shape from one poll to the next.
fn intervals(now_ms: i64) -> Vec<(u64, u64)> {
    let [step_ms, coarse_ms, fine_ms, history_ms] =
        [STEP, COARSE_STEP, FINE, HISTORY].map(|period| period.as_secs() * 1000);
    let now_ms = now_ms.unsigned_abs();
    let mut intervals = vec![(step_ms, 0)];
    // A point in the last half step would make the line jump vertically to the current value.
    let mut age_ms = (now_ms + step_ms / 2) % step_ms + step_ms / 2;
    while age_ms < history_ms {
        let is_coarse = age_ms > fine_ms && age_ms % coarse_ms == now_ms % coarse_ms;
        let length_ms = if is_coarse { coarse_ms } else { step_ms };
        intervals.push((age_ms + length_ms, age_ms));
        age_ms += length_ms;
    }
    intervals.reverse();
    intervals
}

fn covered_ms(samples: &[TrafficSample]) -> u64 {
    let ends = samples.first().zip(samples.last());
    ends.map_or(0, |(first, last)| last.at_ms.saturating_sub(first.at_ms))
}

/// The value of a counter `age_ms` before the last sample. Before the first sample, it is the value of that sample.
fn value_at(samples: &[TrafficSample], age_ms: u64, counter: fn(&TrafficSample) -> u64) -> f64 {
    let Some(last) = samples.last() else {
        return 0.0;
    };
    let at_ms = last.at_ms.saturating_sub(age_ms);
    let next = samples.partition_point(|sample| sample.at_ms <= at_ms);
    let before = &samples[next.saturating_sub(1)];
    let Some(after) = samples.get(next).filter(|after| after.at_ms > before.at_ms) else {
        return counter(before) as f64;
    };
    let part = at_ms.saturating_sub(before.at_ms) as f64 / (after.at_ms - before.at_ms) as f64;
    counter(before) as f64 + part * counter(after).saturating_sub(counter(before)) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node that has run for `seconds`. Each second, it receives 1,000 bytes and commits once in `commit_us`.
    fn steady(seconds: u64, commit_us: u64) -> Vec<TrafficSample> {
        let times = (0..seconds).step_by(10).chain([seconds]);
        let samples = times.map(|second| TrafficSample {
            at_ms: 777 + second * 1000,
            produced_bytes: second * 1000,
            fetched_bytes: 0,
            commits: second,
            commit_us: second * commit_us,
        });
        samples.collect()
    }

    fn charts(nodes: Vec<Vec<TrafficSample>>) -> TrafficCharts {
        let traffic = Traffic {
            at_ms: 1_800_000_003_000,
            nodes: (1..).map(NodeId).zip(nodes).collect(),
        };
        traffic.charts([1, 2, 3].map(NodeId))
    }

    #[test]
    fn nodes_that_sample_at_different_moments_add_up_and_a_missing_node_is_named() {
        let charts = charts(vec![steady(3604, 2000), steady(47, 4000)]);
        let produced = &charts.produced_bytes_per_s;
        assert_eq!(produced.last(), Some(&(1_800_000_003_000, Some(2000.0))));
        assert_eq!(produced[0].1, Some(1000.0), "before node 2 started");
        assert!(produced.is_sorted_by(|a, b| a.0 < b.0) && produced.len() < 150);
        assert_eq!(charts.commit_latency_ms.last().unwrap().1, Some(3.0));
        assert_eq!(charts.missing, [3]);
    }

    #[test]
    fn a_chart_starts_with_the_first_sample_and_has_no_latency_without_commits() {
        let idle = |at_ms| TrafficSample {
            at_ms,
            ..TrafficSample::default()
        };
        let young = charts(vec![vec![idle(0), idle(2000)]]);
        assert_eq!(young.fetched_bytes_per_s, [(1_800_000_003_000, Some(0.0))]);
        assert_eq!(young.commit_latency_ms, [(1_800_000_003_000, None)]);
        assert!(charts(Vec::new()).produced_bytes_per_s.is_empty());
    }
}
