//! Reports why this node has not joined a cluster yet.

use floe_model::NodeId;
use floe_rpc::FindingReport;

use super::seeds::AwaitedSeed;
use super::{Lifecycle, seeds};
use crate::report::message::Message;

pub(super) fn check(lifecycle: &Lifecycle) -> Vec<FindingReport> {
    let (node, mut findings) = (lifecycle.core.config.node_id, Vec::new());
    let awaited = seeds::awaited(lifecycle).into_iter();
    findings.extend(awaited.map(|awaited| waiting_for_seed(node, &awaited)));
    findings.extend(seeds::awaits_init(lifecycle).then(|| waiting_for_init(node)));
    findings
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
