//! Applies cluster-wide decisions: the feature level, metadata voters, decommissioning and
//! balancing.

use std::collections::BTreeSet;
use std::sync::Arc;

use floe_model::ordering::OrderBy as _;
use floe_model::{Level, NodeId, NodeUuid};

use super::nodes::retire_disk;
use super::{Change, Reach, desired_state};
use crate::{DesiredNodeState, MetadataEffect, MetadataRefusal, MoveRate, State};

/// Levels only rise.
pub(super) fn raise_level(state: &mut State, level: Level, at_ms: i64) -> (MetadataEffect, Reach) {
    if level <= state.level() {
        return (MetadataEffect::Done, Reach::Nothing);
    }
    if state.level() < Level::TABLES && level >= Level::TABLES {
        state.compacted_groups_from = state.next_raft_group.0;
    }
    let operations = Arc::make_mut(&mut state.operations);
    (operations.level, operations.raised_at_ms) = (level, at_ms);
    (MetadataEffect::Done, Reach::Facts)
}

/// Lets the topics from before feature level 7 be compacted without an opt-in.
pub(super) fn waive_compaction_opt_in(state: &mut State) -> (MetadataEffect, Reach) {
    match std::mem::take(&mut state.compacted_groups_from) {
        0 => (MetadataEffect::Done, Reach::Nothing),
        _ => (MetadataEffect::Done, Reach::Facts),
    }
}

/// Moves the given voters to the front of the metadata replica list. The controller then changes
/// the Raft membership to match.
pub(super) fn set_voters(state: &mut State, nodes: &[NodeId]) -> Change {
    let distinct: BTreeSet<_> = nodes.iter().collect();
    let are_known = nodes.iter().all(|&node| state.node(node).is_some());
    if !matches!(nodes.len(), 1 | 3 | 5) || distinct.len() != nodes.len() || !are_known {
        return Err(MetadataRefusal::InvalidVoters);
    }
    let index = |node: NodeId| nodes.iter().position(|&one| one == node);
    let mut replicas = state.metadata_set.replicas.clone();
    // The sort is stable, so the other replicas keep their order.
    replicas.order_by_key(|one| index(one.node_id).unwrap_or(nodes.len()));
    let voters = Some(nodes.len() as u32);
    if replicas == state.metadata_set.replicas && voters == state.operations.voters {
        return Ok((MetadataEffect::Done, Reach::Nothing));
    }
    state.metadata_set.replicas = replicas;
    Arc::make_mut(&mut state.operations).voters = voters;
    Ok((MetadataEffect::Done, Reach::Layout))
}

pub(super) fn set_desired_state(
    state: &mut State,
    node_id: NodeId,
    desired: DesiredNodeState,
) -> Change {
    if state.node(node_id).is_none() {
        return Err(MetadataRefusal::UnknownNode { node_id });
    }
    if state.desired_state(node_id) == desired {
        return Ok((MetadataEffect::Done, Reach::Nothing));
    }
    let desired_states = &mut Arc::make_mut(&mut state.operations).desired_states;
    let reach = match desired {
        DesiredNodeState::Stay => {
            desired_states.remove(&node_id);
            desired_state::cancel_moves_off(state, node_id)
        }
        DesiredNodeState::Drain | DesiredNodeState::Remove | DesiredNodeState::RemoveLostRack => {
            desired_states.insert(node_id, desired);
            Reach::Facts
        }
    };
    Ok((MetadataEffect::Done, reach))
}

/// Removes a node that has no replicas and is not a metadata voter.
pub(super) fn remove_node(state: &mut State, node_id: NodeId, node_uuid: NodeUuid) -> Change {
    let known = state.node(node_id).map(|node| node.registration.node_uuid);
    if known != Some(node_uuid) {
        // A repeated removal succeeds.
        if state.is_retired(&node_uuid) {
            return Ok((MetadataEffect::Done, Reach::Nothing));
        }
        return Err(MetadataRefusal::UnknownNode { node_id });
    }

    let replicas = state.hosted_by(node_id).count() as u32;
    let mut voters = state
        .metadata_set
        .replicas
        .iter()
        .take(state.metadata_votes());
    let votes = voters.any(|one| one.node_id == node_id);
    if replicas > 0 || votes {
        return Err(MetadataRefusal::NodeInUse {
            node_id,
            replicas,
            votes,
        });
    }

    state
        .metadata_set
        .replicas
        .retain(|one| one.node_id != node_id);
    state.nodes.remove(&node_id);
    retire_disk(state, node_id, node_uuid);

    let operations = Arc::make_mut(&mut state.operations);
    operations.desired_states.remove(&node_id);
    operations.move_rates.remove(&Some(node_id));
    Ok((MetadataEffect::Done, Reach::Layout))
}

pub(super) fn set_balancing(state: &mut State, is_on: bool) -> (MetadataEffect, Reach) {
    if state.operations.is_balancing == is_on {
        return (MetadataEffect::Done, Reach::Nothing);
    }
    Arc::make_mut(&mut state.operations).is_balancing = is_on;
    (MetadataEffect::Done, Reach::Facts)
}

pub(super) fn set_move_rate(
    state: &mut State,
    node_id: Option<NodeId>,
    rate: Option<MoveRate>,
) -> Change {
    if let Some(node_id) = node_id.filter(|&node| state.node(node).is_none()) {
        return Err(MetadataRefusal::UnknownNode { node_id });
    }
    let rates = &mut Arc::make_mut(&mut state.operations).move_rates;
    let before = match rate {
        Some(rate) => rates.insert(node_id, rate),
        None => rates.remove(&node_id),
    };
    let reach = if before == rate {
        Reach::Nothing
    } else {
        Reach::Facts
    };
    Ok((MetadataEffect::Done, reach))
}
