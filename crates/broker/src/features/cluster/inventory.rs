//! Collects the disk usage and replica sizes of all nodes, for planning reassignments.
//!
//! A node returns its disk usage and its replica sizes in the same response, so that the two are consistent: a
//! replica is counted either in both or in neither.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::State;
use floe_metadata::plan::{Facts, NodeCondition, Sizes};
use floe_model::{NodeId, RaftGroupId};
use floe_rpc::{ClusterReply, ClusterRequest, StoredReplicas};
use futures::future::join_all;

use super::Cluster;
use crate::core::Core;
use crate::core::cluster::node_facts;
use crate::error::Error;

/// An inventory younger than this is reused.
const FRESH: Duration = Duration::from_secs(2);
/// The timeout of a request to one node.
const ANSWER: Duration = Duration::from_secs(2);
/// The maximum number of replicas in one response. A response with this many replicas is about half as large as the
/// message size limit.
const PART: usize = 32_768;

/// The reports of the nodes that responded.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    /// Size and free bytes of each disk.
    pub(crate) disks: BTreeMap<NodeId, (u64, u64)>,
    pub(crate) sizes: Sizes,
}

/// Collects the current disk usage and replica sizes of all nodes, and passes them to a function that plans
/// reassignments. The function runs on a blocking thread, because planning for a large cluster is slow.
pub(crate) async fn plan<T: Send + 'static>(
    cluster: &Cluster,
    state: &Arc<State>,
    plan: fn(&State, &Facts, &Sizes) -> T,
) -> Result<T, Error> {
    let core = &cluster.core;
    let inventory = take(cluster, state).await;
    let mut facts = facts(core, state);
    for (node, &(size_bytes, free_bytes)) in &inventory.disks {
        if let Some(condition) = facts.nodes.get_mut(node) {
            (condition.disk_size_bytes, condition.disk_free_bytes) = (size_bytes, free_bytes);
        }
    }
    let state = Arc::clone(state);
    let planned = move || plan(&state, &facts, &inventory.sizes);
    let planned = core.env.spawn.blocking(planned).await;
    planned.map_err(|_| Error::ShuttingDown)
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
        let condition = NodeCondition {
            is_reachable: report.is_some() && core.is_alive(node_id),
            unreachable_for: match is_local {
                true => Duration::ZERO,
                false => core.cluster.peer_facts.silence(node_id, now),
            },
            disk_size_bytes: report.as_ref().map_or(0, |report| report.disk_size_bytes),
            disk_free_bytes: report.as_ref().map_or(0, |report| report.disk_free_bytes),
        };
        (node_id, condition)
    };
    Facts {
        nodes: state.nodes().map(condition).collect(),
        gone_after: timings.gone_after,
        succeeded_after: timings.succeeded_after,
    }
}

/// Collects the disk usage and replica sizes of all reachable nodes. A recent result is reused if there is one.
async fn take(cluster: &Cluster, state: &State) -> Arc<Inventory> {
    let core = &cluster.core;
    let now = core.env.clock.now();
    let last = cluster.last_inventory.lock().clone();
    if let Some((at, inventory)) = last
        && now.saturating_sub(at) < FRESH
    {
        return inventory;
    }
    let nodes = state.nodes().map(|node| node.registration.node_id);
    let alive = nodes.filter(|&node| core.is_alive(node));
    let asked = alive.map(|node| async move { (node, ask(core, node).await) });
    let mut inventory = Inventory::default();
    for (node, stored) in join_all(asked).await {
        let Some(stored) = stored else { continue };
        let disk = (stored.disk_size_bytes, stored.disk_free_bytes);
        inventory.disks.insert(node, disk);
        for (group, bytes) in stored.replicas {
            inventory
                .sizes
                .entry(group)
                .or_default()
                .insert(node, bytes);
        }
    }
    let inventory = Arc::new(inventory);
    *cluster.last_inventory.lock() = Some((now, Arc::clone(&inventory)));
    inventory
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
