//! A draining node gets no new replicas, and cancelling the drain moves its replicas back.

use floe_model::Level;

use super::*;
use crate::DesiredNodeState;

fn ids(nodes: &[u32]) -> Vec<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

/// Five nodes at level 2.
fn five() -> State {
    let mut state = formed(5);
    let level = Level::REASSIGNMENT;
    apply(&mut state, Command::RaiseLevel { level, at_ms: 2 }).unwrap();
    state
}

fn set_desired(state: &mut State, node: u32, desired: DesiredNodeState) {
    let node_id = NodeId(node);
    apply(state, Command::SetDesiredState { node_id, desired }).unwrap();
}

fn placed(state: &State) -> Vec<NodeId> {
    let set = &state.partition(&partition(1, 0)).unwrap().replica_set;
    set.replicas.iter().map(|one| one.node_id).collect()
}

#[test]
fn new_partitions_keep_away_from_nodes_that_leave() {
    let mut state = five();
    set_desired(&mut state, 2, DesiredNodeState::Drain);
    set_desired(&mut state, 3, DesiredNodeState::Remove);
    create(&mut state, 1, 20).unwrap();
    let topic = state.topic(&topic_id(1)).unwrap();
    let mut sets = topic.partitions.iter().map(|one| &one.replica_set);
    assert!(sets.all(|set| set.replicas.len() == 3
        && set.replica_on(NodeId(2)).is_none()
        && set.replica_on(NodeId(3)).is_none()));
    let mut four = new_topic(2, 1);
    four.replication = Some(4);
    let refused = apply(&mut state, Command::CreateTopic(four));
    assert_eq!(
        refused,
        Err(MetadataRefusal::InvalidReplication { given: 4, max: 3 })
    );
}

#[test]
fn what_is_leaving_a_node_comes_back_to_its_place_when_the_node_is_to_stay() {
    let mut state = five();
    let topic = new_topic(1, 1);
    let nodes = vec![ids(&[1, 2, 3])];
    apply(&mut state, Command::CreateTopicAt { topic, nodes }).unwrap();
    let raft_group = RaftGroupId::PARTITIONS_FIRST;
    let second = state.replica_set(raft_group).unwrap().replicas[1];
    set_desired(&mut state, 2, DesiredNodeState::Drain);
    set_desired(&mut state, 3, DesiredNodeState::Drain);
    for (from, to) in [([1, 2, 3], [1, 4, 3]), ([1, 4, 3], [1, 4, 5])] {
        let (from, to) = (ids(&from), ids(&to));
        let command = Command::MoveGroup {
            raft_group,
            from,
            to,
        };
        apply(&mut state, command).unwrap();
    }
    set_desired(&mut state, 2, DesiredNodeState::Stay);
    assert_eq!(placed(&state), ids(&[1, 2, 5]));
    let set = state.replica_set(raft_group).unwrap();
    assert_eq!(set.replica_on(NodeId(2)), Some(&second), "with all it has");
    assert_eq!(set.moving.as_ref().unwrap().leaving.len(), 2);
}
