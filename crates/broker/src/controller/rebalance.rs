//! Moves replicas to where they should be, and forgets nodes that were to be removed.
//!
//! What to do is computed anew each time, from the metadata and what the nodes say. So nothing is lost
//! with a controller, and the next one goes on. It counts by itself how long a node is silent: one that
//! just began takes nobody for gone.

use std::sync::Arc;

use floe_metadata::plan::{self, Move};
use floe_metadata::{Command, NodeRecord, NodeWish, Refusal, State};
use floe_model::Level;

use super::STEP_MAX;
use crate::cluster::inventory;
use crate::core::{Core, METADATA_TIMEOUT};
use crate::metadata::ProposalError;

/// Begins what can be begun now.
pub(crate) async fn step(core: &Core) {
    let state = core.metadata.state();
    if state.level() < Level::OPERATIONS {
        return;
    }
    if plan::has_cause(&state, &inventory::facts(core, &state)) {
        move_replicas(core, &state).await;
    }
    remove_nodes(core).await;
}

async fn move_replicas(core: &Core, state: &Arc<State>) {
    let Ok(moves) = inventory::plan(core, state, plan::next).await else {
        return;
    };
    let is_over = moves.is_empty() && !plan::is_moving(state, &inventory::facts(core, state));
    // Spread over the time until the next look: producers wait for few of them at once.
    let pause = STEP_MAX / u32::try_from(moves.len().max(1)).unwrap_or(u32::MAX);
    for one in moves {
        if !begin(core, one).await {
            break;
        }
        tokio::time::sleep(pause).await;
    }
    if is_over && state.operations().is_balancing {
        tracing::info!("the cluster is balanced");
        let command = Command::SetBalancing { is_on: false };
        if let Err(error) = core.controller.propose(&command, METADATA_TIMEOUT).await {
            tracing::info!(%error, "the order to balance stands still");
        }
    }
}

/// Begins a move; tells whether the controller goes on.
async fn begin(core: &Core, one: Move) -> bool {
    let Move {
        raft_group,
        from,
        to,
        bytes,
        cause,
    } = one;
    tracing::info!(%raft_group, ?from, ?to, bytes, ?cause, "replicas move");
    let command = Command::MoveGroup {
        raft_group,
        from,
        to,
    };
    match core.controller.propose(&command, METADATA_TIMEOUT).await {
        // An earlier attempt of this call, or somebody else, was first.
        Ok(_) | Err(ProposalError::Refused(Refusal::ReplicasElsewhere { .. })) => true,
        Err(error) => {
            tracing::info!(%raft_group, %error, "replicas not moved yet");
            matches!(error, ProposalError::Refused(_))
        }
    }
}

/// Forgets the nodes that are to be removed and have nothing left.
async fn remove_nodes(core: &Core) {
    let state = core.metadata.state();
    let is_empty = |node: &&NodeRecord| {
        let node_id = node.registration.node_id;
        state.wish(node_id) == NodeWish::Remove && !state.is_in_use(node_id)
    };
    for node in state.nodes().filter(is_empty) {
        let node_id = node.registration.node_id;
        let command = Command::RemoveNode {
            node_id,
            node_uuid: node.registration.node_uuid,
            at_ms: core.env.clock.wall_ms(),
        };
        match core.controller.propose(&command, METADATA_TIMEOUT).await {
            Ok(_) => tracing::info!(%node_id, "node removed"),
            Err(error) => tracing::info!(%node_id, %error, "node not removed yet"),
        }
    }
}
