//! Chooses the replicas when a topic's replication factor changes.
//!
//! Remaining replicas keep their order, so leaders do not change. New replicas go to the racks that
//! the partition uses least, and then to the nodes with the fewest replicas.

use std::collections::BTreeMap;

use floe_model::NodeId;

use crate::{DesiredNodeState, State, Topic};

/// The nodes of each partition at replication factor `count`, with the preferred leader first.
/// Returns `None` if too few nodes are alive and not draining.
///
/// With `keeps_spread`, an unreachable node gets or keeps a replica if the partition would otherwise depend on one rack.
#[must_use]
pub fn resized(
    state: &State,
    topic: &Topic,
    count: usize,
    keeps_spread: bool,
    is_alive: impl Fn(NodeId) -> bool,
) -> Option<Vec<Vec<NodeId>>> {
    let mut load: BTreeMap<NodeId, usize> = BTreeMap::new();
    for replica in state.replica_sets().flat_map(|set| &set.replicas) {
        *load.entry(replica.node_id).or_default() += 1;
    }

    let mut staying: Vec<NodeId> = state
        .nodes()
        .map(|node| node.registration.node_id)
        .collect();
    staying.retain(|&node| state.desired_state(node) == DesiredNodeState::Stay);
    let takes = |node: NodeId| is_alive(node) && staying.contains(&node);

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

    let minority = count.saturating_sub(1) / 2;
    let fitting = (0..staying.len()).filter(|&at| in_rack(&staying[..at], staying[at]) < minority);
    let must_spread = keeps_spread && fitting.count() >= count;
    let overfills =
        |nodes: &[NodeId], node: NodeId| must_spread && in_rack(nodes, node) >= minority;

    let mut all = Vec::with_capacity(topic.partitions.len());
    for partition in &topic.partitions {
        let replicas = partition.replica_set.replicas.iter();
        let mut nodes: Vec<NodeId> = replicas.map(|one| one.node_id).collect();

        // The highest rank is removed first, and the lowest is added first.
        let rank = |nodes: &[NodeId], node: NodeId| {
            (overfills(nodes, node), !takes(node), in_rack(nodes, node))
        };
        while nodes.len() > count.max(1) {
            let worst = (0..nodes.len()).max_by_key(|&at| rank(&nodes, nodes[at]))?;
            nodes.remove(worst);
        }

        let mut free = staying.clone();
        free.retain(|node| !nodes.contains(node));
        if nodes.len() + free.iter().filter(|&&node| takes(node)).count() < count {
            return None;
        }

        while nodes.len() < count {
            let best = free.iter().copied().min_by_key(|&node| {
                let replicas = load.get(&node).copied().unwrap_or(0);
                (rank(&nodes, node), replicas, node)
            })?;
            free.retain(|&node| node != best);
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
        let all = resized(&state, topic, 3, true, |_| true).unwrap();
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
    fn an_absent_rack_gets_or_keeps_the_one_replica_that_the_spread_needs() {
        let is_alive = |node: NodeId| node.0 <= 6;

        for (before, after) in [(1, 3), (1, 5), (3, 5), (5, 3)] {
            let state = cluster(&["a", "a", "a", "b", "b", "b", "c", "c", "c"], before);
            let topic = state.topic(&TopicId([1; 16])).unwrap();

            for nodes in resized(&state, topic, after, true, is_alive).unwrap() {
                let in_rack = |rack: u32| nodes.iter().filter(|it| (it.0 - 1) / 3 == rack).count();
                assert_eq!([0, 1, 2].map(in_rack), [after / 2, after / 2, 1]);
            }
        }
    }

    #[test]
    fn an_absent_node_gets_no_replica_if_the_spread_is_unwanted_impossible_or_safe() {
        for (racks, keeps_spread) in [
            (["a", "a", "b", "c"], false),
            (["a", "a", "a", "c"], true),
            (["a", "b", "c", "c"], true),
        ] {
            let state = cluster(&racks, 1);
            let topic = state.topic(&TopicId([1; 16])).unwrap();
            let absent = NodeId(4);

            let all = resized(&state, topic, 3, keeps_spread, |node| node != absent).unwrap();
            assert!(
                all.iter().all(|nodes| !nodes[1..].contains(&absent)),
                "{racks:?}"
            );
        }
    }

    #[test]
    fn fewer_replicas_keep_the_leader_unless_it_is_missing() {
        let state = cluster(&["a", "b", "c"], 3);
        let topic = state.topic(&TopicId([1; 16])).unwrap();
        let all = resized(&state, topic, 1, true, |node| node != NodeId(1)).unwrap();
        for (nodes, partition) in all.iter().zip(&topic.partitions) {
            let leader = partition.replica_set.preferred_leader().unwrap();
            assert!(nodes[0] == leader || leader == NodeId(1));
            assert_ne!(nodes[0], NodeId(1));
        }
        assert_eq!(resized(&state, topic, 4, true, |_| true), None);
    }
}
