//! Collects the disk usage, replica sizes and traffic of all nodes, for planning reassignments.
//!
//! A node returns its disk usage and its replica sizes in the same response, so that the two are consistent: a
//! replica is counted either in both or in neither.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::State;
use floe_metadata::plan::{Facts, NodeCondition, Sizes};
use floe_model::{Level, NodeId, RaftGroupId};
use floe_rpc::{ClusterReply, ClusterRequest, StoredReplicas};
use futures::future::join_all;

use super::Cluster;
use crate::core::Core;
use crate::core::cluster::node_facts;
use crate::error::Error;

/// A forecast reuses an inventory that is younger than this.
const FRESH: Duration = Duration::from_secs(2);
/// The timeout of a request to one node.
const ANSWER: Duration = Duration::from_secs(2);
/// The maximum number of replicas in one response. A response with this many replicas is about half as large as the
/// message size limit.
const PART: usize = 32_768;

/// The reports of the nodes that responded.
#[derive(Debug)]
pub(crate) struct Inventory {
    reports: BTreeMap<NodeId, Report>,
    has_traffic: bool,
    /// Whether every reachable node responded.
    pub(crate) is_complete: bool,
}

#[derive(Debug)]
struct Report {
    stored: StoredReplicas,
    /// The bytes per second of each busy replica.
    traffic: Vec<(RaftGroupId, u64)>,
}

/// Passes an inventory to a function that plans reassignments. The function runs on a blocking thread, because it
/// visits every partition.
pub(crate) async fn plan<T: Send + 'static>(
    core: &Core,
    state: &Arc<State>,
    inventory: Arc<Inventory>,
    plan: fn(&State, &Facts, &Sizes) -> T,
) -> Result<T, Error> {
    let mut facts = facts(core, state);
    let state = Arc::clone(state);

    let planned = core.env.spawn.blocking(move || {
        let mut sizes = Sizes::new();
        for (&node, report) in &inventory.reports {
            report.add_to(node, &mut facts, &mut sizes);
        }
        plan(&state, &facts, &sizes)
    });
    planned.await.map_err(|_| Error::ShuttingDown)
}

impl Report {
    fn add_to(&self, node: NodeId, facts: &mut Facts, sizes: &mut Sizes) {
        if let Some(condition) = facts.nodes.get_mut(&node) {
            condition.disk_size_bytes = self.stored.disk_size_bytes;
            condition.disk_free_bytes = self.stored.disk_free_bytes;
        }

        for &(group, bytes) in &self.stored.replicas {
            sizes.entry(group).or_default().insert(node, bytes);
        }

        // A replica that lags or has just started has seen only a part of the traffic.
        for &(group, bytes_per_s) in &self.traffic {
            let highest = facts.traffic.entry(group).or_default();
            *highest = bytes_per_s.max(*highest);
        }
    }
}

/// The condition of all nodes according to their latest reports. A node that has not reported yet counts as
/// unavailable.
pub(crate) fn facts(core: &Core, state: &State) -> Facts {
    let (now, timings) = (core.env.clock.now(), core.config.controller);
    let condition = |node: &floe_metadata::NodeRecord| {
        let node_id = node.registration.node_id;
        let is_local = node_id == core.config.node_id;
        let report = match is_local {
            true => Some(node_facts::own(core)),
            false => core
                .cluster
                .peer_facts
                .get(node_id)
                .map(|heard| heard.facts),
        };
        let running_ms = report.as_ref().map_or(0, |report| report.running_ms);
        let condition = NodeCondition {
            is_reachable: report.is_some() && core.is_alive(node_id),
            unreachable_for: match is_local {
                true => Duration::ZERO,
                false => core.cluster.peer_facts.silence(node_id, now),
            },
            running_for: Duration::from_millis(running_ms),
            since_outage: core.cluster.peer_facts.since_outage(node_id, now),
            disk_size_bytes: report.as_ref().map_or(0, |report| report.disk_size_bytes),
            disk_free_bytes: report.as_ref().map_or(0, |report| report.disk_free_bytes),
        };
        (node_id, condition)
    };
    Facts {
        nodes: state.nodes().map(condition).collect(),
        gone_after: timings.gone_after,
        succeeded_after: timings.succeeded_after,
        keeps_rack_spread: core.config.keeps_rack_spread,
        traffic: BTreeMap::new(),
    }
}

/// Only balancing considers traffic, and only once every node measures it.
fn needs_traffic(state: &State) -> bool {
    state.operations().is_balancing && state.level() >= Level::LARGE_CLUSTERS
}

/// Like [`take`], but reuses a recent result if there is one.
pub(crate) async fn recent(cluster: &Cluster, state: &State) -> Arc<Inventory> {
    let last = cluster.last_inventory.lock().clone();
    if let Some((at, inventory)) = last
        && cluster.core.env.clock.now().saturating_sub(at) < FRESH
        && inventory.has_traffic == needs_traffic(state)
    {
        return inventory;
    }

    take(cluster, state).await
}

/// Collects the reports of all reachable nodes.
pub(crate) async fn take(cluster: &Cluster, state: &State) -> Arc<Inventory> {
    let core = &cluster.core;
    let now = core.env.clock.now();
    let has_traffic = needs_traffic(state);

    let nodes = state.nodes().map(|node| node.registration.node_id);
    let alive = nodes.filter(|&node| core.is_alive(node));
    let asked = alive.map(|node| async move { (node, report_of(core, node, has_traffic).await) });

    let mut inventory = Inventory {
        reports: BTreeMap::new(),
        has_traffic,
        is_complete: true,
    };
    for (node, report) in join_all(asked).await {
        if let Some(report) = report {
            inventory.reports.insert(node, report);
        } else {
            inventory.is_complete = false;
        }
    }

    let inventory = Arc::new(inventory);
    *cluster.last_inventory.lock() = Some((now, Arc::clone(&inventory)));
    inventory
}

async fn report_of(core: &Core, node: NodeId, has_traffic: bool) -> Option<Report> {
    let stored = ask(core, node).await?;

    let mut traffic = Vec::new();
    let mut from = has_traffic.then_some(RaftGroupId::METADATA);
    while let Some(first) = from {
        let request = ClusterRequest::ListTraffic { from: first };
        let reply = core.raft.cluster_call(node, request, ANSWER).await;
        let Ok(ClusterReply::Traffic { partitions, next }) = reply else {
            tracing::debug!(%node, "could not list the traffic of a node");
            return None;
        };

        traffic.extend(partitions);
        from = next.filter(|&next| next > first);
    }

    Some(Report { stored, traffic })
}

/// Asks `node` for all replicas that it stores. Returns `None` if the node does not respond.
pub(crate) async fn ask(core: &Core, node: NodeId) -> Option<StoredReplicas> {
    let mut all = StoredReplicas::default();
    let mut from = Some(RaftGroupId::METADATA);
    while let Some(first) = from {
        let request = ClusterRequest::ListReplicas { from: first };
        let part = match core.raft.cluster_call(node, request, ANSWER).await {
            Ok(ClusterReply::Replicas(part)) => part,
            Ok(_) => return None,
            Err(error) => {
                tracing::debug!(%node, %error, "could not list the replicas of a node");
                return None;
            }
        };
        // Each page must start after the previous page, so that a faulty response cannot cause an endless loop.
        from = part.next.filter(|&next| next > first);
        (all.disk_size_bytes, all.disk_free_bytes) = (part.disk_size_bytes, part.disk_free_bytes);
        all.replicas.extend(part.replicas);
    }
    Some(all)
}

/// Returns one page of this node's replicas, starting at the group `from`.
pub(crate) fn local_inventory(core: &Core, from: RaftGroupId) -> StoredReplicas {
    let mut groups = core.journal.groups();
    groups.retain(|&group| group >= from && group != RaftGroupId::METADATA);
    groups.sort();
    let next = groups.get(PART).copied();
    groups.truncate(PART);
    let size = |group| {
        let log = core.journal.group(group)?;
        // Other nodes must not rely on a replica that is being healed.
        (!log.has_suspects()).then(|| (group, log.size_bytes()))
    };
    let disk = node_facts::own(core);
    StoredReplicas {
        disk_size_bytes: disk.disk_size_bytes,
        disk_free_bytes: disk.disk_free_bytes,
        replicas: groups.into_iter().filter_map(size).collect(),
        next,
    }
}

/// Returns one page of the traffic of this node's replicas, starting at the group `from`.
pub(crate) async fn local_traffic(core: &Core, from: RaftGroupId) -> ClusterReply {
    let now_ms = core.clock.wall_ms();
    let mut busy = BTreeMap::new();
    core.partitions
        .for_each(|partition| {
            let bytes_per_s = partition.produced_bytes_per_s(now_ms);
            if bytes_per_s > 0 && partition.group() >= from {
                busy.insert(partition.group(), bytes_per_s);
            }
        })
        .await;

    ClusterReply::Traffic {
        next: busy.keys().nth(PART).copied(),
        partitions: busy.into_iter().take(PART).collect(),
    }
}
