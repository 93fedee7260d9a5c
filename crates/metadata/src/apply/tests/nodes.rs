//! Nodes: the formation, restarts and new disks.

use super::*;

#[test]
fn seeds_get_replica_ids_by_place_and_the_first_odd_number_votes() {
    for (nodes, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (7, 5)] {
        let state = formed(nodes);
        assert_eq!(state.formation().unwrap().voters, voters);
        for (place, node) in state.nodes().enumerate() {
            assert_eq!(node.metadata_replica, ReplicaId(place as u64 + 1));
            assert_eq!(node.registration.node_id, NodeId(place as u32 + 1));
        }
        let metadata = state.replica_set(RaftGroupId::METADATA).unwrap();
        assert_eq!(metadata.replicas.len(), nodes as usize);
        assert_eq!(metadata.founding.len(), voters as usize);
        assert_eq!(state.offsets_partitions().count(), 8);
        for offsets in state.offsets_partitions() {
            let nodes: BTreeSet<_> = offsets
                .replica_set
                .founding
                .iter()
                .map(|r| r.node_id)
                .collect();
            assert_eq!(nodes.len(), state.nodes().count().min(3));
            assert!(
                offsets
                    .replica_set
                    .founding
                    .iter()
                    .all(|r| r.replica_id >= ReplicaId(1000))
            );
        }
    }
}

#[test]
fn forming_is_first_once_and_needs_distinct_seeds() {
    let mut state = State::new();
    assert_eq!(create(&mut state, 1, 1), Err(MetadataRefusal::NotFormed));
    let mut seeds = vec![node(1, 1), node(1, 2)];
    for broken in [
        seeds.clone(),
        vec![],
        vec![node(0, 1)],
        vec![node(1, 1), node(2, 1)],
    ] {
        let (cluster_id, name) = (ClusterId([9; 16]), String::new());
        let command = Command::Form {
            cluster_id,
            name,
            seeds: broken,
            at_ms: 0,
        };
        assert_eq!(
            apply(&mut state, command),
            Err(MetadataRefusal::InvalidSeeds)
        );
    }
    seeds.clear();
    assert_eq!(state, State::new());
    apply(&mut state, form(3)).unwrap();
    assert_eq!(
        apply(&mut state, form(3)),
        Err(MetadataRefusal::AlreadyFormed)
    );
}

#[test]
fn a_restart_moves_addresses_and_an_older_process_is_refused() {
    let mut state = formed(3);
    let (version, layout) = (state.version(), state.layout_version());
    assert!(register(&mut state, node(2, 2)).is_ok());
    assert_eq!(state.version(), version, "nothing changed");
    let mut moved = node(2, 2);
    moved.incarnation = Incarnation(5);
    moved.client_addr = "elsewhere:1".to_owned();
    let known = MetadataEffect::NodeRegistered {
        metadata_replica: ReplicaId(2),
        new_disk: false,
    };
    assert_eq!(register(&mut state, moved), Ok(known));
    assert_eq!(
        state.node(NodeId(2)).unwrap().registration.client_addr,
        "elsewhere:1"
    );
    assert!(state.version() > version && state.layout_version() == layout);
    let stale = MetadataRefusal::StaleIncarnation {
        node_id: NodeId(2),
        known: Incarnation(5),
        given: Incarnation(1),
    };
    assert_eq!(register(&mut state, node(2, 2)), Err(stale));
    let owner = NodeId(3);
    let foreign = MetadataRefusal::DiskOfAnotherNode {
        node_uuid: NodeUuid([3; 16]),
        owner,
    };
    assert_eq!(register(&mut state, node(2, 3)), Err(foreign));
    let out_of_range = MetadataRefusal::InvalidNodeId {
        node_id: NodeId(1 << 31),
    };
    assert_eq!(register(&mut state, node(1 << 31, 7)), Err(out_of_range));
}

#[test]
fn a_wiped_disk_kills_its_replicas_and_names_their_successors() {
    let mut state = formed(3);
    create(&mut state, 1, 2).unwrap();
    let before = state.clone();
    let outcome = register(&mut state, node(2, 22)).unwrap();
    let MetadataEffect::NodeRegistered {
        metadata_replica,
        new_disk: true,
    } = outcome
    else {
        panic!("{outcome:?}")
    };
    assert!(metadata_replica >= ReplicaId(1000));
    // The metadata group, 8 offsets partitions, 2 partitions.
    assert_eq!(state.dead_replicas().count(), 11);
    for (dead, record) in state.dead_replicas() {
        assert_eq!(
            (record.node_id, record.node_uuid),
            (NodeId(2), NodeUuid([2; 16]))
        );
        let former = before
            .replica_set(record.raft_group)
            .unwrap()
            .replica_on(NodeId(2))
            .unwrap();
        assert_eq!(former.replica_id, dead);
        let set = state.replica_set(record.raft_group).unwrap();
        let successor = set.replica_on(NodeId(2)).unwrap();
        assert!(successor.replica_id > dead && successor.node_uuid == NodeUuid([22; 16]));
        assert_eq!(
            set.founding,
            before.replica_set(record.raft_group).unwrap().founding
        );
        assert_eq!(set.replicas.len(), 3);
    }
    assert!(state.is_retired(&NodeUuid([2; 16])));
    // A membership without the dead replica removes its record.
    let set = state
        .partition(&partition(1, 0))
        .unwrap()
        .replica_set
        .clone();
    let raft_group = set.raft_group;
    let report = |membership| Command::ReportMembership {
        raft_group,
        membership,
    };
    let newest = MembershipReport {
        epoch: LeaderEpoch(4),
        log_index: LogIndex(10),
        voters: set
            .replicas
            .iter()
            .map(|replica| replica.replica_id)
            .collect(),
        learners: vec![],
    };
    apply(&mut state, report(newest.clone())).unwrap();
    assert_eq!(state.dead_replicas().count(), 10);
    for (epoch, log_index) in [(3, 99), (4, 9)] {
        let mut old = newest.clone();
        (old.epoch, old.log_index) = (LeaderEpoch(epoch), LogIndex(log_index));
        assert_eq!(
            apply(&mut state, report(old)),
            Err(MetadataRefusal::StaleReport { raft_group })
        );
    }
}

#[test]
fn a_disk_that_was_replaced_is_told_which_one_the_node_has_now() {
    let mut state = formed(3);
    register(&mut state, node(2, 22)).unwrap();
    let replaced = MetadataRefusal::DiskReplaced {
        node_id: NodeId(2),
        node_uuid: NodeUuid([2; 16]),
        current: NodeUuid([22; 16]),
        since_ms: 3,
    };
    assert_eq!(register(&mut state, node(2, 2)), Err(replaced));
    let retired = MetadataRefusal::RetiredDisk {
        node_uuid: NodeUuid([2; 16]),
    };
    assert_eq!(register(&mut state, node(9, 2)), Err(retired));
}
