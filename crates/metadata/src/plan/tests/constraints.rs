//! Tests of each placement constraint on a small cluster.

use super::*;

/// Four nodes without racks, and a partition of 10 GiB on the first three.
fn four() -> World {
    let mut world = World::new(&[None; 4]);
    world.add_topic(1, &[&[1, 2, 3]], 10 * GIB);
    world
}

#[test]
fn a_lost_nodes_replicas_are_made_again_in_their_places_after_half_an_hour() {
    let mut world = four();
    world.silence(2, 29 * MINUTE);
    world.run();
    assert_eq!(world.placed(0), ids(&[1, 2, 3]));
    world.silence(2, 30 * MINUTE);
    world.run();
    assert_eq!(world.placed(0), ids(&[1, 4, 3]));
}

#[test]
fn coordinators_of_groups_get_a_successor_after_a_minute() {
    let mut world = four();
    assert!(!world.on(NodeId(2)).is_empty());
    world.silence(2, MINUTE);
    world.run();
    assert_eq!(world.on(NodeId(2)), [RaftGroupId::PARTITIONS_FIRST]);
}

#[test]
fn two_lost_nodes_wait_for_an_order_unless_they_share_a_rack() {
    let at = |racks: &[Option<u8>]| {
        let mut world = World::new(racks);
        world.add_topic(1, &[&[1, 3, 4], &[2, 3, 4]], GIB);
        world.silence(1, 40 * MINUTE);
        world.silence(2, 40 * MINUTE);
        world.run();
        (world.placed(0), world.placed(1))
    };
    let apart = at(&[None, None, None, None, None]);
    assert_eq!(apart, (ids(&[1, 3, 4]), ids(&[2, 3, 4])));
    let in_one = at(&[Some(1), Some(1), Some(2), Some(3), Some(4)]);
    assert_eq!(in_one, (ids(&[5, 3, 4]), ids(&[5, 3, 4])));
    // An explicit decommission moves the replicas even if several nodes have failed.
    let mut world = World::new(&[None; 5]);
    world.add_topic(1, &[&[1, 3, 4], &[2, 3, 4]], GIB);
    for node in [1, 2] {
        world.silence(node, MINUTE);
        world.set_desired(node, DesiredNodeState::Remove);
    }
    // Offsets partitions that had a majority of their replicas on these nodes are lost.
    let stuck = world.forecast().stuck;
    assert!(
        stuck
            .iter()
            .all(|one| one.raft_group < RaftGroupId::PARTITIONS_FIRST),
        "{stuck:?}"
    );
    world.run();
    assert_eq!((world.placed(0), world.placed(1)), in_one);
}

#[test]
fn a_partition_without_all_its_other_replicas_is_left_alone() {
    let mut world = four();
    world.set_desired(1, DesiredNodeState::Drain);
    world.silence(3, Duration::ZERO);
    assert!(
        world
            .next()
            .iter()
            .all(|one| one.raft_group < RaftGroupId::PARTITIONS_FIRST)
    );
    let stuck = world.forecast().stuck;
    let waiting = Obstacle::Waiting { nodes: ids(&[3]) };
    assert!(stuck.iter().any(|one| one.obstacle == waiting), "{stuck:?}");
    *world.condition(NodeId(3)) = *world.condition(NodeId(4));
    world.run();
    assert_eq!(world.placed(0), ids(&[4, 2, 3]));
}

#[test]
fn what_cannot_leave_says_why() {
    let mut world = World::new(&[None; 3]);
    world.add_topic(1, &[&[1, 2, 3]], GIB);
    world.set_desired(3, DesiredNodeState::Drain);
    let stuck = world.forecast().stuck;
    assert_eq!(
        stuck.len(),
        1,
        "coordinators do with two replicas: {stuck:?}"
    );
    let text = stuck[0].obstacle.to_string();
    assert_eq!(text, "3 replicas need 3 nodes, but only 2 would remain");

    let mut world = four();
    world.add_topic(2, &[&[4]], GIB);
    world.silence(4, MINUTE);
    world.set_desired(4, DesiredNodeState::Remove);
    let stuck = world.forecast().stuck;
    let unreachable = ids(&[4]);
    assert_eq!(stuck.len(), 1);
    assert_eq!(stuck[0].obstacle, Obstacle::NoMajority { unreachable });

    let mut world = four();
    world.condition(NodeId(4)).disk_free_bytes = 105 * GIB;
    world.set_desired(1, DesiredNodeState::Drain);
    let stuck = world.forecast().stuck;
    let bytes = 10 * GIB;
    assert_eq!(stuck[0].obstacle, Obstacle::NoSpace { bytes });
}

#[test]
fn coordinators_grow_with_the_cluster_and_are_led_by_all_of_it() {
    let mut world = World::new(&[None]);
    let coordinators = world.groups();
    assert!(
        coordinators
            .iter()
            .all(|&group| world.nodes_of(group) == ids(&[1]))
    );
    for id in 2..=3 {
        let new = world.join(None);
        world.condition(new).running_for = MINUTE;
        assert_eq!(
            world.next().is_empty(),
            id == 2,
            "two are no better than one"
        );
    }
    world.run();
    let mut leads = BTreeMap::new();
    for group in coordinators {
        let nodes = world.nodes_of(group);
        assert_eq!(nodes.iter().collect::<BTreeSet<_>>().len(), 3);
        *leads.entry(nodes[0]).or_insert(0) += 1;
    }
    assert!(
        leads.len() == 3 && leads.values().all(|&led| led <= 3),
        "{leads:?}"
    );
}

#[test]
fn a_nearly_full_disk_gives_the_smallest_replica_that_is_enough() {
    let mut world = World::new(&[None; 4]);
    world.add_topic(1, &[&[1]], 100 * GIB);
    world.add_topic(2, &[&[1]], 60 * GIB);
    world.add_topic(3, &[&[1]], 5 * GIB);
    assert_eq!(world.next(), [], "it is not that full");
    world.condition(NodeId(1)).disk_free_bytes = 60 * GIB;
    // The move would fill the emptiest disk beyond 80%.
    world.condition(NodeId(2)).disk_free_bytes = 230 * GIB;
    world.condition(NodeId(3)).disk_free_bytes = 220 * GIB;
    world.condition(NodeId(4)).disk_free_bytes = 500 * GIB;
    world.run();
    assert_eq!(
        [0, 1, 2].map(|at| world.placed(at)),
        [ids(&[1]), ids(&[4]), ids(&[1])]
    );
}

#[test]
fn a_failed_or_full_target_is_replaced_except_in_a_manual_reassignment() {
    let mut world = World::new(&[None; 5]);
    world.add_topic(1, &[&[1, 2, 3]], 10 * GIB);
    world.set_desired(1, DesiredNodeState::Drain);
    world.begin(&world.next());
    let target = world.placed(0)[0];
    let other = NodeId(9 - target.0);
    world.silence(target.0, MINUTE / 2);
    assert!(
        world
            .next()
            .iter()
            .all(|one| one.raft_group < RaftGroupId::PARTITIONS_FIRST)
    );
    world.silence(target.0, MINUTE);
    world.begin(&world.next());
    assert_eq!(world.placed(0)[0], other);
    let there = world.facts.nodes[&NodeId(2)];
    *world.condition(target) = there;
    world.condition(other).disk_free_bytes = 20 * GIB;
    world.begin(&world.next());
    assert_eq!(world.placed(0)[0], target);
    world.end_moves();

    let mut world = World::new(&[None; 5]);
    world.add_topic(1, &[&[1, 2, 3]], 10 * GIB);
    world.begin(&[Move {
        raft_group: RaftGroupId::PARTITIONS_FIRST,
        from: ids(&[1, 2, 3]),
        to: ids(&[4, 2, 3]),
        bytes: 0,
        cause: Cause::UnderWay,
    }]);
    world.silence(4, 2 * MINUTE);
    world.run();
    assert_eq!(world.placed(0), ids(&[4, 2, 3]));
}

#[test]
fn replicas_go_to_the_rack_with_fewest_then_to_the_emptiest_disk() {
    let mut world = World::new(&[Some(1), Some(2), Some(3), Some(1), Some(3), Some(3)]);
    world.add_topic(1, &[&[1, 2, 3]], GIB);
    world.condition(NodeId(5)).disk_free_bytes = 400 * GIB;
    world.set_desired(3, DesiredNodeState::Drain);
    world.run();
    assert_eq!(world.placed(0), ids(&[1, 2, 6]));
}

#[test]
fn a_new_node_is_filled_by_order_only() {
    let mut world = World::new(&[None; 3]);
    let partitions = [&[1_u32, 2][..]; 20];
    world.add_topic(1, &partitions, 20 * GIB);
    assert_eq!(world.next(), []);
    world.does(Command::SetBalancing { is_on: true });
    world.run();
    let used = |node| 1024 - world.facts.nodes[&NodeId(node)].disk_free_bytes / GIB;
    for node in 1..=3 {
        assert!(
            (240..=300).contains(&used(node)),
            "node {node}: {} GiB",
            used(node)
        );
    }
}

/// For each node, the number of these partitions that it holds and the number that it prefers to
/// lead.
fn load(world: &World, partitions: std::ops::Range<u64>) -> (Vec<usize>, Vec<usize>) {
    let placed: Vec<_> = partitions.map(|at| world.placed(at)).collect();
    let nodes = world.facts.nodes.keys();
    let counts = nodes.map(|node| {
        let held = placed.iter().filter(|nodes| nodes.contains(node)).count();
        (
            held,
            placed.iter().filter(|nodes| nodes[0] == *node).count(),
        )
    });
    counts.unzip()
}

#[test]
fn new_nodes_get_their_share_of_each_topic_and_of_the_leaders_on_nearly_empty_disks() {
    let mut world = World::new(&[None; 5]);
    let partitions = [&[1_u32, 2, 3][..], &[2, 3, 1], &[3, 1, 2]].repeat(5);
    world.add_topic(1, &partitions, 0);
    world.add_topic(2, &partitions, 2 << 20);
    // The operating system uses more of the new disks than the data uses of the old ones.
    for node in [4, 5] {
        world.condition(NodeId(node)).disk_free_bytes -= 100 * GIB;
    }
    world.does(Command::SetBalancing { is_on: true });
    world.run();
    assert_eq!(load(&world, 0..30), (vec![18; 5], vec![6; 5]));
    for topic in [0..15, 15..30] {
        let (held, led) = load(&world, topic);
        assert!(held.iter().all(|held| (8..=10).contains(held)), "{held:?}");
        assert!(led.iter().all(|led| (2..=4).contains(led)), "{led:?}");
    }
}

#[test]
fn leaders_are_evened_out_through_a_node_in_between() {
    let mut world = World::new(&[None; 3]);
    // Node 1 leads two partitions and node 3 none, but neither of the two has a replica on node 3.
    world.add_topic(1, &[&[1, 2], &[1, 2], &[2, 3]], 0);
    world.condition(NodeId(3)).disk_free_bytes = 150 * GIB;
    world.does(Command::SetBalancing { is_on: true });
    world.run();
    assert_eq!(load(&world, 0..3), (vec![2, 3, 1], vec![1, 1, 1]));
}

#[test]
fn disk_usage_takes_priority_over_replica_counts_on_a_disk_that_is_over_half_full() {
    let mut world = World::new(&[None; 2]);
    world.add_topic(1, &[&[1_u32][..]; 7], 100 * GIB);
    world.add_topic(2, &[&[2_u32][..]; 7], 0);
    world.does(Command::SetBalancing { is_on: true });
    world.run();
    let free = |node| world.facts.nodes[&NodeId(node)].disk_free_bytes;
    assert!(free(1).min(free(2)) >= 512 * GIB);
    assert_eq!(load(&world, 0..14).0, [7, 7]);
}

#[test]
fn counts_are_evened_out_on_disks_that_are_equally_full_of_other_data() {
    let mut world = World::new(&[None; 2]);
    world.add_topic(1, &[&[1_u32][..]; 8], 2 << 20);
    for node in [1, 2] {
        world.condition(NodeId(node)).disk_free_bytes = 300 * GIB;
    }
    world.does(Command::SetBalancing { is_on: true });
    world.run();
    assert_eq!(load(&world, 0..8).0, [4, 4]);
}

#[test]
fn after_a_restore_a_partition_waits_for_its_nodes_until_one_is_given_up() {
    for missing in [2, 3] {
        let mut world = World::new(&[None; 4]);
        world.add_topic(1, &[&[2_u32, 3, 4][..]; 20], 0);
        let disk = (NodeId(1), floe_model::NodeUuid([99; 16]));
        let cluster = floe_model::ClusterId([7; 16]);
        world
            .state
            .move_to_new_cluster(cluster, disk, floe_model::Incarnation(1), 5)
            .unwrap();
        assert_eq!(world.state.load_of(NodeId(1)).replicas, 0);

        let redirected = |world: &mut World| {
            let mut moves = world.next().into_iter();
            moves.find(|it| it.raft_group == RaftGroupId::PARTITIONS_FIRST)
        };
        world.silence(missing, MINUTE);
        assert_eq!(redirected(&mut world), None);

        world.set_desired(missing, DesiredNodeState::Remove);
        let to = redirected(&mut world).unwrap().to;
        assert!(to.contains(&NodeId(1)) && !to.contains(&NodeId(missing)));
    }
}
