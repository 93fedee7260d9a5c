//! Feature levels, metadata voters, planned reassignments and node removal.

use floe_model::Level;

use super::*;
use crate::{DesiredNodeState, apply_request};

fn risen(nodes: u32) -> State {
    let mut state = formed(nodes);
    let level = Level::REASSIGNMENT;
    apply(&mut state, Command::RaiseLevel { level, at_ms: 2 }).unwrap();
    state
}

/// The first release skips such an entry, so it must change nothing, including the answered
/// requests.
#[test]
fn a_command_above_the_level_changes_nothing() {
    let mut state = formed(3);
    let before = state.clone();
    let command = Command::SetBalancing { is_on: true };
    let refused = apply_request(&mut state, RequestId([1; 16]), command);
    assert!(matches!(refused, Err(MetadataRefusal::BelowLevel { .. })));
    assert_eq!(state, before);
}

#[test]
fn a_level_never_falls() {
    let mut state = risen(1);
    let level = Level::FIRST;
    apply(&mut state, Command::RaiseLevel { level, at_ms: 3 }).unwrap();
    assert_eq!(state.level(), Level::REASSIGNMENT);
}

#[test]
fn voters_are_an_odd_number_of_known_nodes() {
    let mut state = risen(4);
    let mut set = |nodes: &[u32]| {
        let nodes = nodes.iter().copied().map(NodeId).collect();
        apply(&mut state, Command::SetVoters { nodes })
    };
    for wrong in [&[][..], &[1, 2], &[1, 2, 2], &[1, 2, 9]] {
        assert_eq!(set(wrong), Err(MetadataRefusal::InvalidVoters), "{wrong:?}");
    }
    set(&[4, 2, 1]).unwrap();
    let order = state.metadata_set.replicas.iter().map(|one| one.node_id.0);
    assert_eq!(order.collect::<Vec<_>>(), [4, 2, 1, 3]);
    assert_eq!(state.metadata_votes(), 3);
}

#[test]
fn a_planned_move_counts_only_where_the_replicas_are_still_there() {
    let mut state = risen(4);
    let raft_group = RaftGroupId::offsets(0);
    let nodes = |state: &State| -> Vec<NodeId> {
        let set = state.replica_set(raft_group).unwrap();
        set.replicas.iter().map(|one| one.node_id).collect()
    };
    let from = nodes(&state);
    let spare = (1..=4).map(NodeId).find(|one| !from.contains(one)).unwrap();
    let to = vec![from[0], from[1], spare];
    let command = Command::MoveGroup {
        raft_group,
        from,
        to: to.clone(),
    };
    apply(&mut state, command.clone()).unwrap();
    assert_eq!(nodes(&state), to);
    let again = apply(&mut state, command);
    assert_eq!(
        again,
        Err(MetadataRefusal::ReplicasElsewhere { raft_group })
    );
}

#[test]
fn a_node_is_forgotten_once_it_has_nothing_and_its_disk_never_returns() {
    let mut state = risen(3);
    let register = Command::RegisterNode {
        node: node(4, 4),
        at_ms: 3,
    };
    apply(&mut state, register.clone()).unwrap();
    let remove = |id: u32| Command::RemoveNode {
        node_id: NodeId(id),
        node_uuid: NodeUuid([id as u8; 16]),
        at_ms: 4,
    };
    let refused = apply(&mut state, remove(1)).unwrap_err();
    assert!(matches!(
        refused,
        MetadataRefusal::NodeInUse { votes: true, .. }
    ));
    let (node_id, desired) = (NodeId(4), DesiredNodeState::Remove);
    apply(&mut state, Command::SetDesiredState { node_id, desired }).unwrap();
    apply(&mut state, remove(4)).unwrap();
    assert_eq!(state.node(node_id), None);
    assert_eq!(state.desired_state(node_id), DesiredNodeState::Stay);
    apply(&mut state, remove(4)).expect("a second attempt is a success");
    let back = apply(&mut state, register);
    assert!(matches!(back, Err(MetadataRefusal::RetiredDisk { .. })));
}
