//! Adjusts the voters of the metadata quorum when nodes join, leave or fail.

use floe_metadata::{Command, DesiredNodeState, State, voters};
use floe_model::Level;

use crate::core::Core;
use crate::features::replicas::reconfiguration::is_metadata_settled;
use crate::metadata::METADATA_TIMEOUT;

pub(super) async fn step(core: &Core, state: &State) {
    if state.level() < Level::REASSIGNMENT || !is_metadata_settled(core, state) {
        return;
    }
    // A node normally becomes a voter only after it has been running for a probation period. The probation is skipped
    // in two cases: the quorum has fewer than three voters and so tolerates no failure, or a voter is being drained and
    // only a node on probation can replace it.
    let next = |skips_probation| voters::next(state, &candidates(core, state, skips_probation));
    let mut nodes = state.nodes().map(|node| node.registration.node_id);
    let is_voter_leaving = nodes.any(|node| {
        state.desired_state(node) != DesiredNodeState::Stay && state.votes_on_metadata(node)
    });
    let nodes = next(state.metadata_votes() < 3);
    let Some(nodes) = nodes.or_else(|| is_voter_leaving.then(|| next(true))?) else {
        return;
    };
    tracing::info!(?nodes, "changing the metadata voters");
    let command = Command::SetVoters { nodes };
    if let Err(error) = core.controller.propose(&command, METADATA_TIMEOUT).await {
        tracing::info!(%error, "could not change the metadata voters; retrying");
    }
}

fn candidates(core: &Core, state: &State, skips_probation: bool) -> Vec<voters::Candidate> {
    let (now, patience) = (core.env.clock.now(), core.config.controller.succeeded_after);
    let candidate = |node: &floe_metadata::NodeRecord| {
        let node_id = node.registration.node_id;
        let has_settled =
            skips_probation
                || node_id == core.config.node_id
                || core.cluster.peer_facts.get(node_id).is_some_and(|report| {
                    u128::from(report.facts.running_ms) >= patience.as_millis()
                });
        voters::Candidate {
            node_id,
            rack: node.registration.rack.clone(),
            stays: state.desired_state(node_id) == DesiredNodeState::Stay,
            is_lost: core.cluster.peer_facts.silence(node_id, now) >= patience,
            is_settled: core.is_alive(node_id) && has_settled,
        }
    };
    state.nodes().map(candidate).collect()
}
