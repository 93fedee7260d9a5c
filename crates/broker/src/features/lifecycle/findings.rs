//! Reports why this node has not joined a cluster yet, and seeds through which no other node could join.

use floe_metadata::State;
use floe_model::NodeId;
use floe_rpc::FindingReport;

use super::seeds::AwaitedSeed;
use super::{Lifecycle, seeds};
use crate::core::Core;
use crate::report::message::Message;
use crate::report::wording::{choose, nodes};

pub(super) fn check(lifecycle: &Lifecycle) -> Vec<FindingReport> {
    let (node, mut findings) = (lifecycle.core.config.node_id, Vec::new());
    let awaited = seeds::awaited(lifecycle).into_iter();
    findings.extend(awaited.map(|awaited| waiting_for_seed(node, &awaited)));
    findings.extend(seeds::awaits_init(lifecycle).then(|| waiting_for_init(node)));
    findings
}

/// Finds the configured seeds that are not members. The finding names no node, so that nodes with the same list agree.
pub(super) fn removed_seeds(core: &Core, state: &State) -> Option<FindingReport> {
    // A node that is still joining may not have applied the registrations of the others.
    state.node(core.config.node_id)?;

    let seeds = core.process.seeds.iter().map(|(node_id, _)| *node_id);
    let removed: Vec<NodeId> = seeds.filter(|&seed| state.node(seed).is_none()).collect();
    if removed.is_empty() {
        return None;
    }

    let what = format!(
        "cluster.seeds names {}, which {} not in the cluster",
        nodes(&removed),
        choose(removed.len(), "is", "are"),
    );
    let advice = "a new or empty node can join only through a running seed; list current members in cluster.seeds on \
                  every node, which takes effect at its next restart; to list the members";
    let message = Message::new(what, advice).command("floe cluster nodes");
    Some(message.warning("seeds_removed", None))
}

fn waiting_for_seed(
    node: NodeId,
    AwaitedSeed { seed, address, why }: &AwaitedSeed,
) -> FindingReport {
    Message::new(
        format!("node {node} is waiting for seed {seed} at {address}: {why}"),
        "creating a new cluster needs every node in cluster.seeds; start that node, or correct its address",
    ).error("waiting_for_seed", Some(node))
}

fn waiting_for_init(node: NodeId) -> FindingReport {
    Message::new(
        format!("node {node} belongs to no cluster, and cluster.bootstrap is manual"),
        "if the cluster already exists, start its other nodes, or run floe restore if all its disks are lost; only if it is new, create it:  floe cluster init",
    ).error("waiting_for_init", Some(node))
}
