//! Chooses the replicas when a topic's replication factor changes.
//!
//! Remaining replicas keep their order, so leaders do not change. New replicas go to the racks that
//! the partition uses least, and then to the nodes with the fewest replicas.

use std::collections::BTreeMap;

use floe_model::NodeId;

use crate::{DesiredNodeState, State, Topic};

/// The nodes of each partition at replication factor `count`, with the preferred leader first.
/// Returns `None` if too few nodes are alive and not draining.
#[must_use]
pub fn resized(
    state: &State,
    topic: &Topic,
    count: usize,
    is_alive: impl Fn(NodeId) -> bool,
) -> Option<Vec<Vec<NodeId>>> {
    let mut load: BTreeMap<NodeId, usize> = BTreeMap::new();
    for replica in state.replica_sets().flat_map(|set| &set.replicas) {
        *load.entry(replica.node_id).or_default() += 1;
    }
    let takes =
        |node: NodeId| is_alive(node) && state.desired_state(node) == DesiredNodeState::Stay;
    let rack = |node: NodeId| {
        state
            .node(node)
            .and_then(|node| node.registration.rack.as_deref())
    };
    let in_rack = |nodes: &[NodeId], node: NodeId| {
        nodes
            .iter()
            .filter(|&&other| other != node && rack(other) == rack(node))
            .count()
    };
    let mut all = Vec::with_capacity(topic.partitions.len());
    for partition in &topic.partitions {
        let replicas = partition.replica_set.replicas.iter();
        let mut nodes: Vec<NodeId> = replicas.map(|one| one.node_id).collect();
        while nodes.len() > count.max(1) {
            // Choose the replica to remove. Prefer a replica on a failed or draining node, then a replica that shares
            // its rack with other replicas, and then the last replica in the list.
            let indexes = 0..nodes.len();
            let least =
                indexes.max_by_key(|&at| (!takes(nodes[at]), in_rack(&nodes, nodes[at]), at));
            nodes.remove(least?);
        }
        while nodes.len() < count {
            let candidates = state.nodes().map(|node| node.registration.node_id);
            let free = candidates.filter(|node| !nodes.contains(node) && takes(*node));
            let best = free.min_by_key(|&node| {
                (
                    in_rack(&nodes, node),
                    load.get(&node).copied().unwrap_or(0),
                    node,
                )
            })?;
            *load.entry(best).or_default() += 1;
            nodes.push(best);
        }
        all.push(nodes);
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::collections::BTreeSet;

    use floe_model::{ClusterId, Incarnation, NodeUuid, TopicId, TopicName};

    use super::*;
    use crate::{Command, NewTopic, NodeRegistration, apply};

    fn cluster(racks: &[&str], replication: u32) -> State {
        let seed = |(index, rack): (usize, &&str)| NodeRegistration {
            node_id: NodeId(index as u32 + 1),
            node_uuid: NodeUuid([index as u8 + 1; 16]),
            incarnation: Incarnation(1),
            client_addr: String::new(),
            peer_addr: String::new(),
            kafka_addr: None,
            http_addr: None,
            rack: Some((*rack).to_owned()),
        };
        let mut state = State::new();
        let form = Command::Form {
            cluster_id: ClusterId([9; 16]),
            name: "floe".to_owned(),
            seeds: racks.iter().enumerate().map(seed).collect(),
            at_ms: 1,
        };
        apply(&mut state, form).unwrap();
        let topic = NewTopic {
            topic_id: TopicId([1; 16]),
            name: TopicName::new("orders").unwrap(),
            partitions: 12,
            replication: Some(replication),
            configs: BTreeMap::new(),
            at_ms: 1,
            if_not_exists: false,
        };
        apply(&mut state, Command::CreateTopic(topic)).unwrap();
        state
    }

    #[test]
    fn more_replicas_go_to_other_racks_and_are_even() {
        let state = cluster(&["a", "a", "b", "b", "c", "c"], 1);
        let topic = state.topic(&TopicId([1; 16])).unwrap();
        let all = resized(&state, topic, 3, |_| true).unwrap();
        let rack = |node: &NodeId| (node.0 - 1) / 2;
        for (nodes, partition) in all.iter().zip(&topic.partitions) {
            let racks: BTreeSet<_> = nodes.iter().map(rack).collect();
            assert_eq!(racks.len(), 3);
            assert_eq!(Some(nodes[0]), partition.replica_set.preferred_leader());
        }
        let count = |node| all.iter().flatten().filter(|one| one.0 == node).count();
        assert!((1..=6).all(|node| (5..=7).contains(&count(node))));
    }

    #[test]
    fn fewer_replicas_keep_the_leader_unless_it_is_missing() {
        let state = cluster(&["a", "b", "c"], 3);
        let topic = state.topic(&TopicId([1; 16])).unwrap();
        let all = resized(&state, topic, 1, |node| node != NodeId(1)).unwrap();
        for (nodes, partition) in all.iter().zip(&topic.partitions) {
            let leader = partition.replica_set.preferred_leader().unwrap();
            assert!(nodes[0] == leader || leader == NodeId(1));
            assert_ne!(nodes[0], NodeId(1));
        }
        assert_eq!(resized(&state, topic, 4, |_| true), None);
    }
}
