//! The documents for the cluster's status and for its nodes.

use std::time::Duration;

use floe_client::{Admin, ClusterInfo, NodeInfo, NodeStats, Phase, StoreHealth, TopicInfo};
use serde::Serialize;

use crate::health::{Diagnosis, Summary, UncheckedNode};
use crate::topics::PartitionRow;

/// The timeout for reading one node's counters. The node may be unreachable.
const STATS_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster at a glance.
#[derive(Clone, Debug, Serialize)]
pub struct StatusDocument {
    /// Its identity.
    pub cluster_id: String,
    /// Its configured name.
    pub name: String,
    /// The cluster's health in one or two sentences.
    pub summary: String,
    /// Whether every running node was checked and the cluster is not degraded.
    pub healthy: bool,
    /// The controller, which is the leader of the metadata group, if there is one.
    pub controller: Option<u32>,
    /// Number of nodes.
    pub nodes: usize,
    /// Those that are alive.
    pub nodes_alive: usize,
    /// Number of topics.
    pub topics: usize,
    /// Number of partitions.
    pub partitions: usize,
    /// Partitions that cannot be written now.
    pub without_leader: usize,
    /// Partitions with a replica that is unreachable, damaged or lagging.
    pub under_replicated: usize,
    /// Nodes whose disk is full.
    pub stores_full: Vec<u32>,
    /// Nodes whose disk failed.
    pub stores_failed: Vec<u32>,
    /// Grows with every change of the metadata.
    pub metadata_version: u64,
    /// Findings that something does not work.
    pub errors: usize,
    /// The number of warnings: conditions in which the next failure would cause an outage or data loss.
    pub warnings: usize,
    /// Running nodes that could not be checked.
    pub unknown: Vec<UncheckedNode>,
    /// Whether the cluster is known to be degraded.
    #[serde(skip)]
    pub is_degraded: bool,
    /// The cluster's access phase, if it was requested: `open` (every client has full access), `prepared` (a
    /// superuser exists, but ACLs are not enforced) or `closed` (authentication and ACLs are enforced). See
    /// `docs/security.md`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<&'static str>,
}

/// The word that JSON and command output use for an access phase (how far the cluster enforces authentication and
/// ACLs).
#[must_use]
pub fn access_word(phase: Phase) -> &'static str {
    match phase {
        Phase::Open => "open",
        Phase::Prepared => "prepared",
        Phase::Closed => "closed",
    }
}

impl StatusDocument {
    /// Combines the results of the separate requests.
    #[must_use]
    pub fn new(
        cluster: &ClusterInfo,
        topics: &[TopicInfo],
        nodes: &[NodeRow],
        diagnosis: &Diagnosis,
    ) -> Self {
        let partitions = || topics.iter().flat_map(|topic| &topic.partitions);
        let rows = || partitions().map(|info| PartitionRow::new("", info));
        let short = |row: &PartitionRow| row.alive_replicas.len() < row.replicas.len();
        let with_store = |health| {
            let found = nodes.iter().filter(move |node| node.store == Some(health));
            found.map(|node| node.id).collect()
        };
        let mut document = Self {
            cluster_id: cluster.cluster_id.to_string(),
            name: cluster.name.clone(),
            summary: Summary::new(cluster, topics, &[], diagnosis).text,
            healthy: false,
            controller: cluster.controller.map(|node| node.0),
            nodes: cluster.nodes.len(),
            nodes_alive: cluster.nodes.iter().filter(|node| node.alive).count(),
            topics: topics.len(),
            partitions: partitions().count(),
            without_leader: rows().filter(|row| row.leader.is_none()).count(),
            under_replicated: rows().filter(short).count(),
            stores_full: with_store(StoreHealth::Full),
            stores_failed: with_store(StoreHealth::Failed),
            metadata_version: cluster.metadata_version,
            errors: diagnosis.errors,
            warnings: diagnosis.warnings,
            unknown: diagnosis.unknown.clone(),
            is_degraded: false,
            access: None,
        };
        document.is_degraded = !document.is_healthy() || diagnosis.lacks_replicas();
        document.healthy = !document.is_degraded && document.unknown.is_empty();
        document
    }

    /// Whether the cluster is fully functional. A failed node no longer makes the cluster unhealthy once the node's
    /// replicas have been replaced.
    fn is_healthy(&self) -> bool {
        self.errors == 0
            && self.controller.is_some()
            && self.without_leader == 0
            && self.under_replicated == 0
            && self.stores_full.is_empty()
            && self.stores_failed.is_empty()
    }
}

/// A node.
#[derive(Clone, Debug, Serialize)]
pub struct NodeRow {
    /// Its id.
    pub id: u32,
    /// Whether this node's heartbeats reach the node that answered the request, or any peer of the answering node.
    pub alive: bool,
    /// Where native clients connect.
    pub client_addr: String,
    /// Where Kafka clients connect.
    pub kafka_addr: Option<String>,
    /// Where browsers and Prometheus connect.
    pub http_addr: Option<String>,
    /// Rack, when configured.
    pub rack: Option<String>,
    /// Partitions it leads.
    pub leaders: u32,
    /// Replicas it has.
    pub replicas: u32,
    /// The health of the node's storage, if the node reported it.
    pub store: Option<StoreHealth>,
    /// How many times the node has synced its write-ahead log since it started, if the node reported the count.
    pub journal_syncs: Option<u64>,
    /// Bytes written since the node started, if it reported them.
    pub bytes_written: Option<u64>,
    /// Resident memory, if the node reported it.
    pub rss_bytes: Option<u64>,
    /// The CPU time in seconds that the node has used since it started, if the node reported the value.
    pub cpu_s: Option<f64>,
}

impl NodeRow {
    /// Combines the cluster's view of a node with the node's own counters.
    #[must_use]
    pub fn new(node: NodeInfo, stats: Option<&NodeStats>) -> Self {
        Self {
            id: node.node.0,
            alive: node.alive,
            client_addr: node.client_addr,
            kafka_addr: node.kafka_addr,
            http_addr: node.http_addr,
            rack: node.rack,
            leaders: stats.map_or(node.leaders, |stats| stats.leaders),
            replicas: stats.map_or(node.replicas, |stats| stats.replicas),
            store: stats.map(|stats| stats.store),
            journal_syncs: stats.map(|stats| stats.journal_syncs),
            bytes_written: stats.map(|stats| stats.bytes_written),
            rss_bytes: stats.map(|stats| stats.rss_bytes),
            cpu_s: stats.map(|stats| stats.cpu_us as f64 / 1e6),
        }
    }

    /// Fetches the counters of each reachable node.
    pub async fn ask(admin: &Admin, nodes: &[NodeInfo]) -> Vec<Self> {
        let admin = admin.clone().timeout(STATS_TIMEOUT);
        let asked = nodes.iter().cloned().map(|node| {
            let admin = admin.clone();
            async move {
                let stats = match node.alive {
                    true => admin
                        .node_stats(node.node)
                        .await
                        .ok()
                        .filter(|stats| stats.node == node.node),
                    false => None,
                };
                Self::new(node, stats.as_ref())
            }
        });
        futures::future::join_all(asked).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_healthy_while_nothing_is_missing_though_a_node_is_gone() {
        let all_is_there = || StatusDocument {
            cluster_id: String::new(),
            name: String::new(),
            summary: String::new(),
            healthy: false,
            controller: Some(1),
            nodes: 4,
            nodes_alive: 3,
            topics: 1,
            partitions: 3,
            without_leader: 0,
            under_replicated: 0,
            stores_full: Vec::new(),
            stores_failed: Vec::new(),
            metadata_version: 7,
            errors: 0,
            warnings: 1,
            unknown: Vec::new(),
            is_degraded: false,
            access: None,
        };
        assert!(all_is_there().is_healthy());
        let changes: [fn(&mut StatusDocument); 6] = [
            |status| status.controller = None,
            |status| status.without_leader = 1,
            |status| status.under_replicated = 1,
            |status| status.stores_full.push(1),
            |status| status.stores_failed.push(1),
            |status| status.errors = 1,
        ];
        for change in changes {
            let mut status = all_is_there();
            change(&mut status);
            assert!(!status.is_healthy());
        }
    }
}
