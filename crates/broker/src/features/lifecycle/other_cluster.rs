//! Notices nodes that run at this cluster's addresses, but belong to another cluster.
//!
//! This happens if old disks return after `floe restore`, or if several nodes are restored.
//!
//! Invariant: a restored node that no other node has joined stops once a majority of its seeds belongs to another cluster,
//! as it would refuse to start. Two clusters therefore do not keep accepting records at the same bootstrap addresses.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::State;
use floe_model::RaftGroupId;
use floe_rpc::{FindingReport, LinkState, Refusal};

use super::{Lifecycle, seeds};
use crate::core::Core;
use crate::error::NodeFailure;
use crate::report::message::Message;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until another node has joined the restored cluster.
pub(super) async fn watch(lifecycle: Arc<Lifecycle>) {
    let core = &lifecycle.core;
    while is_restored_alone(&core.metadata.state()) && core.process.seeds.len() > 1 {
        if let Some(failure @ NodeFailure::WrongCluster { .. }) = seeds::check(&lifecycle).await {
            return core.fail(failure);
        }
        // A single foreign seed does not make this node unready.
        lifecycle.objections.forget();
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn is_restored_alone(state: &State) -> bool {
    let metadata = state.replica_set(RaftGroupId::METADATA);
    let membership = metadata.and_then(|set| set.membership.as_ref());
    !state.ancestors().is_empty() && membership.is_some_and(|it| it.voters.len() == 1)
}

pub(super) fn findings(core: &Core, state: &State) -> Vec<FindingReport> {
    let own = core.journal.identity().cluster_id;
    let check = |node| {
        let LinkState::Down { refusal, .. } = core.raft.link_state(node)? else {
            return None;
        };
        let Refusal::WrongCluster { ours, theirs } = refusal? else {
            return None;
        };
        let other = if Some(ours) == own { theirs } else { ours };
        let origin = match state.ancestors().contains(&other) {
            true => ", from whose backup this cluster was restored",
            false => "",
        };
        let message = Message::new(
            format!("node {node} runs, but belongs to the cluster {other}{origin}"),
            "decide which cluster continues; stop the nodes of the other one, and start them with empty data directories",
        );
        Some(message.error("node_in_other_cluster", Some(node)))
    };
    let nodes = state.nodes().map(|node| node.registration.node_id);
    nodes.filter_map(check).collect()
}
