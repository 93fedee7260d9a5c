//! Starts the partition reassignments that the desired state requires, and removes decommissioned nodes.
//!
//! The plan is recomputed in every step from the metadata and the nodes' reports, so a new controller continues
//! where the previous one stopped. Each node measures for itself how long a peer has been unreachable, so a
//! controller that has just started does not consider any node lost.

use std::sync::Arc;

use floe_metadata::plan::{self, Move};
use floe_metadata::{Command, DesiredNodeState, MetadataRefusal, State};
use floe_model::Level;

use super::{Controller, STEP_MAX};
use crate::core::Core;
use crate::features::cluster::inventory;
use crate::metadata::{METADATA_TIMEOUT, ProposalError};

/// Starts the reassignments and node removals that are possible now.
pub(crate) async fn step(controller: &Controller) {
    let core = &controller.core;
    let state = core.metadata.state();
    if state.level() < Level::REASSIGNMENT {
        return;
    }

    if plan::has_cause(&state, &inventory::facts(core, &state)) {
        move_replicas(controller, &state).await;
    }
    remove_nodes(core).await;
}

/// Starts the next reassignments of the plan, and ends a rebalance that has none left.
async fn move_replicas(controller: &Controller, state: &Arc<State>) {
    let core = &controller.core;
    let Ok(moves) = inventory::plan(&controller.cluster, state, plan::next).await else {
        return;
    };
    let is_finished = moves.is_empty() && !plan::is_moving(state, &inventory::facts(core, state));

    // Spread the reassignments over the controller's step interval (`STEP_MAX`), so that only a few reassignments delay
    // producers at the same time.
    let pause = STEP_MAX / u32::try_from(moves.len().max(1)).unwrap_or(u32::MAX);
    for planned in moves {
        if !start_reassignment(core, planned).await {
            break;
        }
        tokio::time::sleep(pause).await;
    }

    if is_finished && state.operations().is_balancing {
        tracing::info!("the cluster is balanced");
        let command = Command::SetBalancing { is_on: false };
        if let Err(error) = core.controller.propose(&command, METADATA_TIMEOUT).await {
            tracing::info!(%error, "could not record the end of the rebalance; retrying");
        }
    }
}

/// Starts one reassignment. Returns false if the outcome is unknown, in which case the rest of the plan is skipped.
async fn start_reassignment(core: &Core, planned: Move) -> bool {
    let Move {
        raft_group,
        from,
        to,
        bytes,
        cause,
    } = planned;
    tracing::info!(%raft_group, ?from, ?to, bytes, ?cause, "reassigning replicas");

    let command = Command::MoveGroup {
        raft_group,
        from,
        to,
    };
    match core.controller.propose(&command, METADATA_TIMEOUT).await {
        // `ReplicasElsewhere` counts as success: an earlier attempt or another request has already moved the replicas.
        Ok(_) | Err(ProposalError::Refused(MetadataRefusal::ReplicasElsewhere { .. })) => true,
        Err(error) => {
            tracing::info!(%raft_group, %error, "could not start the reassignment; retrying");
            matches!(error, ProposalError::Refused(_))
        }
    }
}

/// Removes decommissioned nodes from the metadata once they host no replicas and are no longer voters in the metadata
/// quorum.
async fn remove_nodes(core: &Core) {
    let state = core.metadata.state();

    for node in state.nodes() {
        let node_id = node.registration.node_id;
        if state.desired_state(node_id) != DesiredNodeState::Remove || state.is_in_use(node_id) {
            continue;
        }

        let command = Command::RemoveNode {
            node_id,
            node_uuid: node.registration.node_uuid,
            at_ms: core.env.clock.wall_ms(),
        };
        match core.controller.propose(&command, METADATA_TIMEOUT).await {
            Ok(_) => tracing::info!(%node_id, "node removed"),
            Err(error) => tracing::info!(%node_id, %error, "could not remove the node; retrying"),
        }
    }
}
