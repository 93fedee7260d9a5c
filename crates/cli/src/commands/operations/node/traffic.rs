//! The recent traffic of each node, for `floe node list`.
//!
//! Invariant: the traffic of a node that does not respond is unknown, and never zero.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_client::{NodeInfo, TrafficSample};
use futures::future::join_all;
use indicatif::HumanBytes;
use serde::Serialize;

use crate::connect::connection::Connection;

/// The timeout for asking a node about its traffic.
const TRAFFIC_TIMEOUT: Duration = Duration::from_secs(2);
/// The rates cover at least this period, unless the node has started since.
const PERIOD_MS: u64 = 60_000;

/// The bytes that clients have written to and read from one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Traffic {
    produced_bytes_per_s: Option<u64>,
    fetched_bytes_per_s: Option<u64>,
}

/// Asks the running nodes, and returns the traffic of those that respond, by node id.
pub(super) async fn ask(connection: &Connection, nodes: &[NodeInfo]) -> BTreeMap<u32, Traffic> {
    let admin = connection.admin().timeout(TRAFFIC_TIMEOUT);
    let alive: Vec<&NodeInfo> = nodes.iter().filter(|node| node.alive).collect();
    let answers = join_all(alive.iter().map(|it| admin.node_traffic(&it.client_addr))).await;

    let mut by_node = BTreeMap::new();
    for (node, samples) in alive.into_iter().zip(answers) {
        if let Ok(samples) = samples {
            by_node.insert(node.node.0, Traffic::of(&samples));
        }
    }
    by_node
}

impl Traffic {
    /// Derives the rates from a node's counters, which are ordered by time.
    fn of(samples: &[TrafficSample]) -> Self {
        let [oldest, .., last] = samples else {
            return Self::default();
        };

        let age_ms = |sample: &TrafficSample| last.at_ms.saturating_sub(sample.at_ms);
        let first = samples.iter().rfind(|sample| age_ms(sample) >= PERIOD_MS);
        let first = first.unwrap_or(oldest);

        let per_s = |before: u64, after: u64| {
            let bytes = after.saturating_sub(before);
            bytes.saturating_mul(1000).checked_div(age_ms(first))
        };
        Self {
            produced_bytes_per_s: per_s(first.produced_bytes, last.produced_bytes),
            fetched_bytes_per_s: per_s(first.fetched_bytes, last.fetched_bytes),
        }
    }

    pub(super) fn produced_cell(self) -> String {
        cell(self.produced_bytes_per_s)
    }

    pub(super) fn fetched_cell(self) -> String {
        cell(self.fetched_bytes_per_s)
    }
}

fn cell(bytes_per_s: Option<u64>) -> String {
    bytes_per_s.map_or_else(|| "-".to_owned(), |rate| format!("{}/s", HumanBytes(rate)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rates_cover_the_last_minute_or_the_time_since_the_start() {
        // Producers send 2 KiB/s from the 100th second on, and consumers always read 100 B/s.
        let history = |seconds: u64| -> Vec<TrafficSample> {
            let times = (0..=seconds).step_by(10);
            times
                .map(|second| TrafficSample {
                    at_ms: second * 1000,
                    produced_bytes: second.saturating_sub(100) * 2048,
                    fetched_bytes: second * 100,
                    ..TrafficSample::default()
                })
                .collect()
        };

        assert_eq!(Traffic::of(&history(160)).produced_cell(), "2.00 KiB/s");
        assert_eq!(Traffic::of(&history(130)).produced_bytes_per_s, Some(1024));
        assert_eq!(Traffic::of(&history(20)).fetched_bytes_per_s, Some(100));
        assert_eq!(Traffic::of(&history(0)), Traffic::default());
        assert_eq!(Traffic::of(&[]).fetched_cell(), "-");
    }
}
