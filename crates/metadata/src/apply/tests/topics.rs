//! Creating, altering and deleting topics, and reporting their leaders.

use super::*;

#[test]
fn a_topic_is_placed_evenly_with_fresh_ids() {
    let mut state = formed(3);
    let created = MetadataEffect::TopicCreated {
        topic_id: topic_id(1),
        created: true,
    };
    assert_eq!(create(&mut state, 1, 12), Ok(created));
    let topic = state.topic(&topic_id(1)).unwrap();
    let sets: Vec<_> = topic.partitions.iter().map(|p| &p.replica_set).collect();
    let groups: Vec<_> = sets.iter().map(|set| set.raft_group.0).collect();
    assert_eq!(groups, (1000..1012).collect::<Vec<_>>());
    let replicas: BTreeSet<_> = state
        .replica_sets()
        .flat_map(|set| &set.founding)
        .map(|r| r.replica_id)
        .collect();
    assert_eq!(replicas.len(), (12 + 8) * 3);
    for node in 1..=3 {
        let leads = |set: &&&crate::ReplicaSet| set.preferred_leader() == Some(NodeId(node));
        assert_eq!(sets.iter().filter(leads).count(), 4);
        assert_eq!(state.hosted_by(NodeId(node)).count(), 20);
    }
    let (topic, third) = state.partition_of(RaftGroupId(1003)).unwrap();
    assert_eq!(
        (topic.name.as_str(), third.index),
        ("topic-1", PartitionIndex(3))
    );
    assert_eq!(
        state.owner_of(RaftGroupId(17)),
        Some(RaftGroupOwner::Offsets(1))
    );
    assert_eq!(state.owner_of(RaftGroupId(24)), None);
    assert_eq!(
        state.owner_of(RaftGroupId(1)),
        Some(RaftGroupOwner::Metadata)
    );
    assert_eq!(
        state.owner_of(RaftGroupId(1003)),
        Some(RaftGroupOwner::Partition(partition(1, 3)))
    );
}

#[test]
fn impossible_topics_are_refused() {
    let mut state = formed(3);
    create(&mut state, 1, 1).unwrap();
    let before = state.clone();
    let name = TopicName::new("topic-1").unwrap();
    let other = NewTopic {
        topic_id: topic_id(7),
        ..new_topic(1, 1)
    };
    let refused = Err(MetadataRefusal::TopicExists { name });
    assert_eq!(apply(&mut state, Command::CreateTopic(other)), refused);
    let again = NewTopic {
        if_not_exists: true,
        topic_id: topic_id(7),
        ..new_topic(1, 5)
    };
    let existed = MetadataEffect::TopicCreated {
        topic_id: topic_id(1),
        created: false,
    };
    assert_eq!(apply(&mut state, Command::CreateTopic(again)), Ok(existed));
    let same_id = NewTopic {
        topic_id: topic_id(1),
        ..new_topic(2, 1)
    };
    let used = Err(MetadataRefusal::TopicIdUsed {
        topic_id: topic_id(1),
    });
    assert_eq!(apply(&mut state, Command::CreateTopic(same_id)), used);
    for partitions in [0, 10_001] {
        let refused = MetadataRefusal::InvalidPartitions {
            given: partitions,
            min: 1,
            max: 10_000,
        };
        assert_eq!(create(&mut state, 2, partitions), Err(refused));
    }
    for replication in [0, 4] {
        let topic = NewTopic {
            replication: Some(replication),
            ..new_topic(2, 1)
        };
        let refused = MetadataRefusal::InvalidReplication {
            given: replication,
            max: 3,
        };
        assert_eq!(apply(&mut state, Command::CreateTopic(topic)), Err(refused));
    }
    let configs = BTreeMap::from([("segment.bytes".to_owned(), "1".to_owned())]);
    let topic = NewTopic {
        configs,
        ..new_topic(2, 1)
    };
    let refused = apply(&mut state, Command::CreateTopic(topic)).unwrap_err();
    assert_eq!(refused.code(), ErrorCode::InvalidConfig);
    assert_eq!(state, before);
}

#[test]
fn altering_is_all_or_nothing() {
    let mut state = formed(3);
    create(&mut state, 1, 2).unwrap();
    let alter = |key: &str, value: &str, partitions| Command::AlterTopic {
        topic_id: topic_id(1),
        configs: BTreeMap::from([(key.to_owned(), Some(value.to_owned()))]),
        partitions,
    };
    let before = state.clone();
    let refused = MetadataRefusal::InvalidPartitions {
        given: 2,
        min: 3,
        max: 10_000,
    };
    assert_eq!(
        apply(&mut state, alter("retention.ms", "1", Some(2))),
        Err(refused)
    );
    assert!(apply(&mut state, alter("retention.ms", "x", Some(4))).is_err());
    assert_eq!(state, before);
    apply(&mut state, alter("retention.ms", "1000", Some(4))).unwrap();
    let topic = state
        .topic_named(&TopicName::new("topic-1").unwrap())
        .unwrap();
    assert_eq!(
        (topic.config.retention_ms(), topic.partitions.len()),
        (Some(1000), 4)
    );
    assert_eq!(
        state.partition_of(RaftGroupId(1003)).unwrap().1.index,
        PartitionIndex(3)
    );
    let old = before.topic(&topic_id(1)).unwrap();
    assert_eq!(
        state.topic(&topic_id(1)).unwrap().partitions[..2],
        old.partitions[..]
    );
    let version = state.version();
    apply(&mut state, alter("retention.ms", "1000", None)).unwrap();
    assert_eq!(state.version(), version);
}

#[test]
fn a_deleted_topic_stays_a_tombstone_until_every_disk_confirmed_or_is_gone() {
    let mut state = formed(3);
    create(&mut state, 1, 2).unwrap();
    let delete = Command::DeleteTopic {
        topic_id: topic_id(1),
        at_ms: 9,
    };
    let raft_groups = vec![RaftGroupId(1000), RaftGroupId(1001)];
    let deleted = MetadataEffect::TopicDeleted {
        raft_groups: raft_groups.clone(),
    };
    assert_eq!(apply(&mut state, delete.clone()), Ok(deleted));
    let unknown = Err(MetadataRefusal::UnknownTopic {
        topic_id: topic_id(1),
    });
    assert_eq!(apply(&mut state, delete), unknown);
    assert_eq!(state.owner_of(RaftGroupId(1000)), None);
    assert_eq!(
        state.to_delete_on(NodeId(1)).collect::<Vec<_>>(),
        raft_groups
    );
    let confirm = |id: u32, disk: u8| Command::ConfirmDeleted {
        node_id: NodeId(id),
        node_uuid: NodeUuid([disk; 16]),
        raft_groups: raft_groups.clone(),
    };
    let other_disk = Err(MetadataRefusal::UnknownNode { node_id: NodeId(1) });
    assert_eq!(apply(&mut state, confirm(1, 9)), other_disk);
    apply(&mut state, confirm(1, 1)).unwrap();
    apply(&mut state, confirm(2, 2)).unwrap();
    assert_eq!(state.tombstones().count(), 1);
    assert_eq!(state.to_delete_on(NodeId(3)).count(), 2);
    register(&mut state, node(3, 33)).unwrap();
    assert_eq!(state.tombstones().count(), 0);
    let name = TopicName::new("topic-1").unwrap();
    apply(
        &mut state,
        Command::CreateTopic(NewTopic {
            name,
            ..new_topic(2, 1)
        }),
    )
    .unwrap();
    assert!(
        state.partition_of(RaftGroupId(1002)).is_some(),
        "group ids are never reused"
    );
}

#[test]
fn only_newer_leaders_are_taken() {
    let mut state = formed(3);
    create(&mut state, 1, 1).unwrap();
    let raft_group = RaftGroupId(1000);
    let known = |state: &State| state.replica_set(raft_group).unwrap().leader;
    for (report, expected) in [
        (led(1, 3), led(1, 3)),
        (led(2, 2), led(1, 3)),
        (led(2, 3), led(1, 3)),
        (led(2, 4), led(2, 4)),
    ] {
        let unknown = (RaftGroupId(5000), led(3, 9));
        apply(
            &mut state,
            Command::ReportLeaders {
                leaders: vec![(raft_group, report), unknown],
            },
        )
        .unwrap();
        assert_eq!(known(&state), Some(expected));
    }
    let version = state.version();
    apply(
        &mut state,
        Command::ReportLeaders {
            leaders: vec![(raft_group, led(1, 1))],
        },
    )
    .unwrap();
    assert_eq!(state.version(), version);
}

/// Deletes a topic and confirms the deletion for every node.
fn delete(state: &mut State, tag: u8) {
    let topic_id = topic_id(tag);
    apply(state, Command::DeleteTopic { topic_id, at_ms: 9 }).unwrap();
    for (id, disk) in [(1, 1), (2, 2), (3, 3)] {
        let confirm = Command::ConfirmDeleted {
            node_id: NodeId(id),
            node_uuid: NodeUuid([disk; 16]),
            raft_groups: state.to_delete_on(NodeId(id)).collect(),
        };
        apply(state, confirm).unwrap();
    }
    assert_eq!(state.tombstones().count(), 0);
}

#[test]
fn a_late_attempt_to_make_a_topic_does_not_bring_it_back() {
    let mut state = formed(3);
    let create = |state: &mut State, request: u8, topic: NewTopic| {
        apply_request(state, RequestId([request; 16]), Command::CreateTopic(topic))
    };
    let topic_id = topic_id(1);
    let created = true;
    let made = Ok(MetadataEffect::TopicCreated { topic_id, created });
    assert_eq!(create(&mut state, 1, new_topic(1, 1)), made);
    assert_eq!(
        create(&mut state, 1, new_topic(1, 1)),
        made,
        "a lost answer"
    );
    // A request that was refused because the topic existed keeps that outcome when it is repeated.
    let other = NewTopic {
        name: new_topic(1, 1).name,
        ..new_topic(2, 1)
    };
    let exists = Err(MetadataRefusal::TopicExists {
        name: other.name.clone(),
    });
    assert_eq!(create(&mut state, 2, other.clone()), exists);
    delete(&mut state, 1);
    assert_eq!(create(&mut state, 1, new_topic(1, 1)), made);
    assert_eq!(create(&mut state, 2, other.clone()), exists);
    assert_eq!(state.topics().count(), 0);
    assert!(create(&mut state, 3, other).is_ok());
}

#[test]
fn a_late_attempt_to_change_a_topic_does_not_undo_what_was_changed_since() {
    let mut state = formed(3);
    create(&mut state, 1, 1).unwrap();
    let alter = |state: &mut State, request: u8, retention: &str| {
        let command = Command::AlterTopic {
            topic_id: topic_id(1),
            configs: BTreeMap::from([("retention.ms".to_owned(), Some(retention.to_owned()))]),
            partitions: None,
        };
        apply_request(state, RequestId([request; 16]), command)
    };
    alter(&mut state, 1, "1000").unwrap();
    alter(&mut state, 2, "2000").unwrap();
    // The same holds on a node that starts from a snapshot.
    state = State::from_snapshot(&state.snapshot()).unwrap();
    assert_eq!(alter(&mut state, 1, "1000"), Ok(MetadataEffect::Done));
    let retention_ms = |state: &State| state.topic(&topic_id(1)).unwrap().config.retention_ms();
    assert_eq!(retention_ms(&state), Some(2000));
    // The size of a remembered outcome is bounded.
    let overlong = "x".repeat(100_000);
    for request in 3..=255 {
        assert!(alter(&mut state, request, &overlong).is_err());
    }
    assert!(state.snapshot().len() < 10_000);
}
