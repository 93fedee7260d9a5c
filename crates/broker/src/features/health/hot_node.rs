//! Detects that this node leads far more than its share of the produced traffic.
//!
//! Each node sums the traffic of the partitions that it leads, and sends the sum to its peers. Only a node itself knows
//! how its sum divides into partitions, so each one judges only itself.
//!
//! Invariants:
//! - Nothing is reported unless moving partitions would clearly help, and every node that takes load has reported.
//! - This node's traffic is compared with reports that are at least as recent, so a load that starts on all nodes at
//!   once does not make each of them look hot.
//! - The history holds at most [`SAMPLES_MAX`] samples.

use std::collections::VecDeque;
use std::time::Duration;

use floe_metadata::{DesiredNodeState, State};
use floe_model::{Level, NodeId};
use floe_rpc::FindingReport;

use super::{Health, SAMPLE_INTERVAL};
use crate::core::Core;
use crate::partition::Partition;
use crate::report::message::Message;

/// The interval at which a node sums its traffic.
const INTERVAL: Duration = Duration::from_secs(2);
/// How old a peer's sum can be when the peer sends it.
const REPORTED_AGE_MAX: Duration = INTERVAL.saturating_add(SAMPLE_INTERVAL);
/// The history reaches back beyond the oldest report of a healthy peer.
const SAMPLES_MAX: usize = 16;

/// Less traffic than this burdens no node.
const HOT_BYTES_PER_S_MIN: u64 = 128 << 10;
/// A hot node leads more than this percentage of the mean. It is far above the limit of `floe cluster balance`.
const HOT_PERCENT: u64 = 175;
/// Moving partitions helps if this node and their new leaders then have at most this percentage of its present traffic.
const RELIEVED_PERCENT: u64 = 75;

struct Sample {
    at: Duration,
    bytes_per_s: u64,
}

/// The recent sums of the traffic that this node leads, oldest first.
#[derive(Default)]
pub(super) struct LedTraffic(VecDeque<Sample>);

impl LedTraffic {
    pub(super) fn latest_bytes_per_s(&self) -> Option<u64> {
        self.0.back().map(|sample| sample.bytes_per_s)
    }

    fn is_due(&self, now: Duration) -> bool {
        self.0.back().is_none_or(|last| now >= last.at + INTERVAL)
    }

    fn push(&mut self, sample: Sample) {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// The last sum up to `time`, or 0 if there is none.
    fn bytes_per_s_at(&self, time: Duration) -> u64 {
        let sample = self.0.iter().rfind(|sample| sample.at <= time);
        sample.map_or(0, |sample| sample.bytes_per_s)
    }
}

/// Adds the present traffic to the history if a sample is due.
pub(super) async fn sample(health: &Health) {
    let core = &health.core;
    let at = core.env.clock.now();
    if !health.led_traffic.lock().is_due(at) {
        return;
    }

    let now_ms = core.clock.wall_ms();
    let mut bytes_per_s: u64 = 0;
    let summing = core.partitions.for_each(|partition| {
        bytes_per_s = bytes_per_s.saturating_add(led_bytes_per_s(partition, now_ms));
    });
    summing.await;

    health.led_traffic.lock().push(Sample { at, bytes_per_s });
}

fn led_bytes_per_s(partition: &Partition, now_ms: i64) -> u64 {
    let bytes_per_s = partition.produced_bytes_per_s(now_ms);
    if bytes_per_s == 0 || partition.role().serving_epoch().is_none() {
        return 0;
    }
    bytes_per_s
}

/// What the other nodes that take load have reported.
struct Peers {
    bytes_per_s: Vec<u64>,
    /// No report was measured before this time.
    measured_at: Duration,
}

impl Peers {
    /// Returns `None` if one of them is unreachable or does not report its traffic.
    fn of(core: &Core, state: &State) -> Option<Self> {
        let mut bytes_per_s = Vec::new();
        let mut heard_at = core.env.clock.now();

        for node in state.nodes().map(|node| node.registration.node_id) {
            if node == core.config.node_id || !takes_load(state, node) {
                continue;
            }
            if !core.is_alive(node) {
                return None;
            }

            let report = core.cluster.peer_facts.get(node)?;
            bytes_per_s.push(report.facts.led_bytes_per_s?);
            heard_at = heard_at.min(report.heard_at);
        }

        Some(Self {
            bytes_per_s,
            measured_at: heard_at.saturating_sub(REPORTED_AGE_MAX),
        })
    }
}

fn takes_load(state: &State, node: NodeId) -> bool {
    state.desired_state(node) == DesiredNodeState::Stay
}

pub(super) fn check(health: &Health, state: &State) -> Option<FindingReport> {
    let core = &health.core;
    let node = core.config.node_id;
    // Balancing ignores the traffic below this level.
    if state.level() < Level::LARGE_CLUSTERS || !takes_load(state, node) {
        return None;
    }

    let peers = Peers::of(core, state)?;
    let earlier_bytes_per_s = health.led_traffic.lock().bytes_per_s_at(peers.measured_at);
    if !is_hot(earlier_bytes_per_s, &peers.bytes_per_s) {
        return None;
    }

    let now_ms = core.clock.wall_ms();
    let partitions = core.partitions.all();
    let rates = partitions.iter().map(|it| led_bytes_per_s(it, now_ms));
    judge(node, rates.collect(), peers.bytes_per_s)
}

/// Compares the bytes per second of this node's `partitions` with those of the `others` nodes.
fn judge(node: NodeId, partitions: Vec<u64>, others: Vec<u64>) -> Option<FindingReport> {
    let own_bytes_per_s = total(&partitions);
    let ratio = own_bytes_per_s as f64 / mean(own_bytes_per_s, &others) as f64;
    if !is_hot(own_bytes_per_s, &others) || !can_be_relieved(partitions, others) {
        return None;
    }

    let kib_per_s = own_bytes_per_s >> 10;
    let message = Message::new(
        format!("node {node} leads {kib_per_s} KiB/s of the produced traffic, {ratio:.1} times the mean"),
        "if leaders were moved by hand, return them with floe cluster elect; otherwise balance the cluster",
    )
    .command("floe cluster balance --dry-run");
    Some(message.warning("hot_node", Some(node)))
}

fn is_hot(own_bytes_per_s: u64, others: &[u64]) -> bool {
    let limit = mean(own_bytes_per_s, others).saturating_mul(HOT_PERCENT) / 100;
    own_bytes_per_s >= HOT_BYTES_PER_S_MIN && own_bytes_per_s > limit
}

/// Gives the partitions to the least busy nodes, the busiest first, as a balance would.
fn can_be_relieved(mut partitions: Vec<u64>, mut others: Vec<u64>) -> bool {
    let mut kept_bytes_per_s = total(&partitions);
    let limit = kept_bytes_per_s.saturating_mul(RELIEVED_PERCENT) / 100;

    partitions.sort_unstable();
    for bytes_per_s in partitions.into_iter().rev() {
        if let Some(coolest) = others.iter_mut().min()
            && coolest.saturating_add(bytes_per_s) <= limit
        {
            *coolest += bytes_per_s;
            kept_bytes_per_s = kept_bytes_per_s.saturating_sub(bytes_per_s);
        }
    }
    kept_bytes_per_s <= limit
}

fn mean(own_bytes_per_s: u64, others: &[u64]) -> u64 {
    own_bytes_per_s.saturating_add(total(others)) / (others.len() as u64 + 1)
}

fn total(rates: &[u64]) -> u64 {
    rates.iter().copied().fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text of the finding, for rates in KiB/s.
    fn judged(partitions: &[u64], others: &[u64]) -> Option<String> {
        let in_bytes =
            |rates: &[u64]| -> Vec<u64> { rates.iter().map(|rate| rate << 10).collect() };
        let finding = judge(NodeId(1), in_bytes(partitions), in_bytes(others));
        finding.map(|finding| finding.what)
    }

    #[test]
    fn a_node_with_several_busy_partitions_is_hot() {
        assert_eq!(
            judged(&[100; 8], &[25; 8]).unwrap(),
            "node 1 leads 800 KiB/s of the produced traffic, 7.2 times the mean"
        );
        assert!(judged(&[500, 500], &[0]).is_some());
    }

    #[test]
    fn tolerable_tiny_or_indivisible_traffic_makes_no_node_hot() {
        assert_eq!(judged(&[500, 500], &[500, 500]), None, "1.5 times the mean");
        assert_eq!(judged(&[40; 3], &[0, 0]), None, "tiny");
        assert_eq!(judged(&[], &[0, 0]), None, "idle");
        assert_eq!(judged(&[500, 500], &[]), None, "the only node");
        assert_eq!(judged(&[9000, 10, 10], &[20, 20]), None, "one partition");
        assert_eq!(
            judged(&[500, 500], &[500; 9]),
            None,
            "another node would be as hot"
        );
    }

    #[test]
    fn the_history_stops_growing_and_never_returns_a_later_sum() {
        let mut history = LedTraffic::default();
        for second in 0..=100 {
            let at = Duration::from_secs(second);
            if history.is_due(at) {
                history.push(Sample {
                    at,
                    bytes_per_s: second,
                });
            }
        }

        assert_eq!(history.0.len(), SAMPLES_MAX);
        assert_eq!(history.latest_bytes_per_s(), Some(100));
        assert_eq!(history.bytes_per_s_at(Duration::from_secs(95)), 94);
        assert_eq!(history.bytes_per_s_at(Duration::from_secs(60)), 0);
    }
}
