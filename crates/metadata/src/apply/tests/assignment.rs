//! Explicit replica assignments, and edits of single topic settings.

use super::*;
use crate::{AssignmentFault, ConfigEdit, ConfigError, place_on_live_nodes};

fn ids(nodes: &[u32]) -> Vec<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

fn create_at(state: &mut State, nodes: &[&[u32]]) -> Outcome {
    let command = Command::CreateTopicAt {
        topic: new_topic(1, 77),
        nodes: nodes.iter().map(|nodes| ids(nodes)).collect(),
    };
    apply(state, command)
}

fn add_at(state: &mut State, partitions: u32, nodes: &[&[u32]]) -> Outcome {
    let command = Command::AddPartitionsAt {
        topic_id: topic_id(1),
        partitions,
        nodes: nodes.iter().map(|nodes| ids(nodes)).collect(),
    };
    apply(state, command)
}

fn placed(state: &State) -> Vec<Vec<NodeId>> {
    let topic = state.topic(&topic_id(1)).unwrap();
    let nodes = |set: &crate::ReplicaSet| set.founding.iter().map(|one| one.node_id).collect();
    topic
        .partitions
        .iter()
        .map(|partition| nodes(&partition.replica_set))
        .collect()
}

#[test]
fn replicas_go_to_the_named_nodes_in_the_named_order() {
    let mut state = formed(3);
    create_at(&mut state, &[&[3, 1], &[2, 3]]).unwrap();
    assert_eq!(placed(&state), [ids(&[3, 1]), ids(&[2, 3])]);
    assert_eq!(state.topic(&topic_id(1)).unwrap().replication, 2);
    add_at(&mut state, 3, &[&[1, 2]]).unwrap();
    assert_eq!(placed(&state)[2], ids(&[1, 2]));
    let groups = state.topic(&topic_id(1)).unwrap().partitions.iter();
    let groups: Vec<_> = groups.map(|one| one.replica_set.raft_group.0).collect();
    assert_eq!(groups, [1000, 1001, 1002]);
    // The ids taken are not given again.
    create(&mut state, 2, 1).unwrap();
    let next = state.topic(&topic_id(2)).unwrap().partitions[0]
        .replica_set
        .raft_group;
    assert_eq!(next, RaftGroupId(1003));
}

#[test]
fn settings_and_partitions_on_named_nodes_change_together_or_not_at_all() {
    let mut state = formed(3);
    create_at(&mut state, &[&[3, 1]]).unwrap();
    let alter = |retention: &str, nodes: &[u32]| Command::AlterTopicAt {
        topic_id: topic_id(1),
        configs: BTreeMap::from([("retention.ms".to_owned(), Some(retention.to_owned()))]),
        partitions: 2,
        nodes: vec![ids(nodes)],
    };
    let before = state.clone();
    for impossible in [alter("soon", &[2, 3]), alter("1000", &[2, 9])] {
        assert!(apply(&mut state, impossible).is_err());
        assert_eq!(state, before);
    }
    apply(&mut state, alter("1000", &[2, 3])).unwrap();
    assert_eq!(placed(&state), [ids(&[3, 1]), ids(&[2, 3])]);
    let config = &state.topic(&topic_id(1)).unwrap().config;
    assert_eq!(config.retention_ms(), Some(1000));
}

#[test]
fn an_impossible_assignment_is_refused_and_changes_nothing() {
    let mut state = formed(3);
    let refused = |partition, fault| Err(MetadataRefusal::InvalidAssignment { partition, fault });
    let before = state.snapshot();
    let node_id = NodeId(9);
    assert_eq!(
        create_at(&mut state, &[&[1, 2], &[1, 9]]),
        refused(1, AssignmentFault::UnknownNode { node_id })
    );
    let node_id = NodeId(2);
    assert_eq!(
        create_at(&mut state, &[&[2, 2]]),
        refused(0, AssignmentFault::NodeTwice { node_id })
    );
    assert_eq!(
        create_at(&mut state, &[&[1, 2], &[]]),
        refused(1, AssignmentFault::NoNode)
    );
    let uneven = AssignmentFault::Uneven {
        given: 1,
        replication: 2,
    };
    assert_eq!(
        create_at(&mut state, &[&[1, 2], &[3]]),
        refused(1, uneven.clone())
    );
    assert_eq!(state.snapshot(), before);
    create_at(&mut state, &[&[1, 2]]).unwrap();
    assert_eq!(add_at(&mut state, 2, &[&[1]]), refused(1, uneven));
    let count = AssignmentFault::Count {
        given: 1,
        wanted: 2,
    };
    assert_eq!(add_at(&mut state, 3, &[&[1, 2]]), refused(1, count));
    assert!(matches!(
        add_at(&mut state, 1, &[]),
        Err(MetadataRefusal::InvalidPartitions { given: 1, .. })
    ));
}

#[test]
fn settings_are_edited_one_by_one_or_replaced_as_a_whole() {
    let mut state = formed(3);
    create(&mut state, 1, 1).unwrap();
    let mut edit = |replace, edits: &[(&str, ConfigEdit)]| {
        let edits = edits.iter().cloned();
        let edits = edits.map(|(key, edit)| (key.to_owned(), edit)).collect();
        let command = Command::EditTopicConfig {
            topic_id: topic_id(1),
            replace,
            edits,
        };
        apply(&mut state, command)?;
        let config = &state.topic(&topic_id(1)).unwrap().config;
        Ok(config.overrides().clone())
    };
    let set = |value: &str| ConfigEdit::Set(value.to_owned());
    let append = ConfigEdit::Append("compact".to_owned());
    let kept = edit(
        false,
        &[("retention.ms", set("5")), ("cleanup.policy", append)],
    );
    let text = |text: &str| text.to_owned();
    let both = BTreeMap::from([
        (text("cleanup.policy"), text("delete,compact")),
        (text("retention.ms"), text("5")),
    ]);
    assert_eq!(kept, Ok(both));
    let kept = edit(false, &[("retention.ms", ConfigEdit::Reset)]).unwrap();
    assert_eq!(kept.len(), 1);
    let kept = edit(true, &[("segment.ms", set("7"))]).unwrap();
    assert_eq!(kept, BTreeMap::from([(text("segment.ms"), text("7"))]));
    let refused = edit(false, &[("segment.ms", set("8")), ("nonsense", set("1"))]);
    let key = text("nonsense");
    let unknown = MetadataRefusal::InvalidConfig(ConfigError::UnknownKey { key });
    assert_eq!(refused, Err(unknown));
    assert_eq!(edit(false, &[]), Ok(kept));
}

#[test]
fn new_replicas_avoid_dead_nodes_while_there_are_others() {
    let state = formed(4);
    let alive = |node: NodeId| node != NodeId(2);
    for replication in [None, Some(1), Some(3)] {
        let nodes = place_on_live_nodes(&state, 12, replication, true, alive).unwrap();
        assert_eq!(nodes.len(), 12);
        for nodes in &nodes {
            assert_eq!(nodes.len(), replication.unwrap_or(3) as usize);
            assert!(nodes.iter().copied().all(alive));
        }
        let leads = |node| {
            nodes
                .iter()
                .filter(|nodes| nodes[0] == NodeId(node))
                .count()
        };
        assert_eq!([1, 3, 4].map(leads), [4, 4, 4]);
        let topic = new_topic(1, 77);
        apply(&mut state.clone(), Command::CreateTopicAt { topic, nodes }).unwrap();
    }
    // There are too few live nodes, or the request is invalid anyway.
    assert_eq!(place_on_live_nodes(&state, 1, Some(4), true, alive), None);
    assert_eq!(place_on_live_nodes(&state, 0, None, true, alive), None);
}

#[test]
fn an_absent_rack_gets_new_replicas_until_it_is_given_up() {
    let mut state = formed(4);
    let level = floe_model::Level::NEWEST;
    apply(&mut state, Command::RaiseLevel { level, at_ms: 3 }).unwrap();
    for (id, rack) in [(1, "a"), (2, "a"), (3, "b"), (4, "c")] {
        let mut node = node(id, id as u8);
        node.rack = Some(rack.to_owned());
        register(&mut state, node).unwrap();
    }

    let absent = NodeId(4);
    let on_absent = |state: &State, keeps_spread| {
        let sets =
            place_on_live_nodes(state, 6, None, keeps_spread, |node| node != absent).unwrap();
        sets.iter().filter(|set| set.contains(&absent)).count()
    };
    assert_eq!(on_absent(&state, true), 6);
    assert_eq!(on_absent(&state, false), 0);

    let drain = Command::SetDesiredState {
        node_id: absent,
        desired: crate::DesiredNodeState::Drain,
    };
    apply(&mut state, drain).unwrap();
    assert_eq!(on_absent(&state, true), 0);
}
