//! The resources that the nodes use during a benchmark, from their counters before and after it.
//!
//! Invariant: a node has figures only if both readings come from the same process. For any other node, the report gives
//! the reason instead, and it has no total.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_client::{Admin, Error, ErrorKind, NodeInfo, NodeStats};
use futures::future::join_all;
use serde::Serialize;

use super::clients::Clients;

/// The timeout for reading one node's counters. The node may have failed during the benchmark.
const STATS_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a node has no figures.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
enum Gap {
    #[error("reading its counters requires the Describe permission on the cluster")]
    Denied,
    #[error("its counters could not be read: {0}")]
    Unread(String),
    #[error("it restarted during the benchmark")]
    Restarted,
    #[error("it joined the cluster during the benchmark")]
    Joined,
}

impl From<Error> for Gap {
    fn from(error: Error) -> Self {
        if error.access().is_some() {
            return Self::Denied;
        }
        Self::Unread(error.to_string())
    }
}

/// The resources that one node used during the benchmark.
#[derive(Debug, PartialEq, Serialize)]
struct NodeCost {
    id: u32,
    cpu_s: f64,
    rss_bytes: u64,
    journal_syncs: u64,
    bytes_written: u64,
}

impl NodeCost {
    /// The increase of the counters, or `None` if one has decreased.
    fn between(then: &NodeStats, now: &NodeStats) -> Option<Self> {
        Some(Self {
            id: now.node.0,
            cpu_s: now.cpu_us.checked_sub(then.cpu_us)? as f64 / 1e6,
            rss_bytes: now.rss_bytes,
            journal_syncs: now.journal_syncs.checked_sub(then.journal_syncs)?,
            bytes_written: now.bytes_written.checked_sub(then.bytes_written)?,
        })
    }
}

#[derive(Debug, Serialize)]
struct MissingNode {
    id: u32,
    reason: String,
}

/// The counters of the nodes at the start of a benchmark.
pub(super) struct Baseline {
    admin: Admin,
    asked_at: Duration,
    nodes: BTreeMap<u32, FirstReading>,
}

struct FirstReading {
    node: NodeInfo,
    stats: Result<NodeStats, Gap>,
}

impl Baseline {
    /// # Errors
    /// No node describes the cluster.
    pub(super) async fn read(clients: &Clients) -> Result<Self, Error> {
        let cluster = clients.connection.admin().cluster().await?;
        let admin = clients.connection.client.admin().timeout(STATS_TIMEOUT);
        let asked_at = clients.env.clock.now();
        let mut nodes = read_first(&admin, cluster.nodes).await;

        // Waiting for a failed node takes a while, and the others' work in that time must not count.
        if nodes.values().any(|first| first.stats.is_err()) {
            let responsive = nodes.values().filter(|first| first.stats.is_ok());
            let responsive = responsive.map(|first| first.node.clone()).collect();
            nodes.extend(read_first(&admin, responsive).await);
        }

        Ok(Self {
            admin,
            asked_at,
            nodes,
        })
    }

    /// Reads the counters again.
    pub(super) async fn costs(&self, clients: &Clients) -> NodeCosts {
        let asked = self.nodes.values().map(|first| self.cost(clients, first));
        let found = join_all(asked).await;
        let mut found: BTreeMap<_, _> = self.nodes.keys().copied().zip(found).collect();

        let cluster = self.admin.cluster().await;
        for node in cluster.map(|cluster| cluster.nodes).unwrap_or_default() {
            found.entry(node.node.0).or_insert(Err(Gap::Joined));
        }

        NodeCosts::new(found)
    }

    async fn cost(&self, clients: &Clients, first: &FirstReading) -> Result<NodeCost, Gap> {
        let then = first.stats.as_ref().map_err(Gap::clone)?;
        let now = self.admin.node_stats(first.node.node).await?;

        // The counters of a restarted node can exceed its earlier ones. Only a process that is older than the first
        // request has certainly answered both.
        let uptime = self.uptime(&first.node).await?;
        let elapsed = clients.env.clock.now().saturating_sub(self.asked_at);
        if uptime.is_some_and(|uptime| uptime < elapsed) {
            return Err(Gap::Restarted);
        }

        NodeCost::between(then, &now).ok_or(Gap::Restarted)
    }

    /// The last sample of a node's traffic has the time on its monotonic clock, which starts with its process.
    /// `None` if the node's release keeps no such samples.
    async fn uptime(&self, node: &NodeInfo) -> Result<Option<Duration>, Error> {
        match self.admin.node_traffic(&node.client_addr).await {
            Ok(samples) => Ok(samples.last().map(|last| Duration::from_millis(last.at_ms))),
            Err(error) if error.kind() == ErrorKind::Incompatible => Ok(None),
            Err(error) => Err(error),
        }
    }
}

async fn read_first(admin: &Admin, nodes: Vec<NodeInfo>) -> BTreeMap<u32, FirstReading> {
    let asked = nodes.into_iter().map(|node| async move {
        let stats = admin.node_stats(node.node).await.map_err(Gap::from);
        (node.node.0, FirstReading { node, stats })
    });
    join_all(asked).await.into_iter().collect()
}

/// The nodes' part of the report.
#[derive(Debug, Default, Serialize)]
pub(super) struct NodeCosts {
    nodes: Vec<NodeCost>,
    missing_nodes: Vec<MissingNode>,
    /// The total, if no node is missing.
    nodes_cpu_s: Option<f64>,
}

impl NodeCosts {
    fn new(found: BTreeMap<u32, Result<NodeCost, Gap>>) -> Self {
        let mut costs = Self::default();
        for (id, cost) in found {
            match cost {
                Ok(cost) => costs.nodes.push(cost),
                Err(gap) => costs.missing_nodes.push(MissingNode {
                    id,
                    reason: gap.to_string(),
                }),
            }
        }

        if costs.missing_nodes.is_empty() {
            costs.nodes_cpu_s = Some(costs.nodes.iter().map(|node| node.cpu_s).sum());
        }
        costs
    }

    /// The lines of the report of a benchmark that transferred `bytes` in `seconds`.
    pub(super) fn lines(&self, seconds: f64, bytes: u64) -> Vec<(&'static str, String)> {
        let mut lines = Vec::new();
        for node in &self.nodes {
            let text = format!(
                "{}: {:.2} CPU s, {} MiB memory, {} journal syncs, {} MiB written",
                node.id,
                node.cpu_s,
                node.rss_bytes >> 20,
                node.journal_syncs,
                node.bytes_written >> 20
            );
            lines.push(("node", text));
        }

        for MissingNode { id, reason } in &self.missing_nodes {
            lines.push(("node", format!("{id}: no figures, because {reason}")));
        }

        if let Some(cpu_s) = self.nodes_cpu_s {
            let mut parts = vec![format!("{cpu_s:.2} CPU s, {:.2} cores", cpu_s / seconds)];
            if bytes > 0 {
                parts.push(format!("{:.1} CPU s/GB", cpu_s * 1e9 / bytes as f64));
            }
            lines.push(("all nodes", parts.join(", ")));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_that_has_decreased_gives_no_figures() {
        let stats = |cpu_us, journal_syncs| NodeStats {
            cpu_us,
            journal_syncs,
            ..NodeStats::default()
        };
        let then = stats(1_000_000, 10);

        let cost = NodeCost::between(&then, &stats(3_000_000, 15)).unwrap();
        assert_eq!((cost.cpu_s, cost.journal_syncs), (2.0, 5));
        assert_eq!(NodeCost::between(&then, &stats(500_000, 15)), None);
        assert_eq!(NodeCost::between(&then, &stats(3_000_000, 4)), None);
    }
}
