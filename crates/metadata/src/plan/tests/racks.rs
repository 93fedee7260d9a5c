//! Tests that a cluster in three racks keeps tolerating the loss of any one.

use super::*;

const THIRD_RACK: [u32; 3] = [3, 6, 9];

/// Nine nodes, with a partition of three replicas and two of five.
fn nine() -> World {
    let mut world = World::in_three_racks();
    world.add_topic(1, &[&[1, 2, 3]], 100 * GIB);
    world.add_topic(2, &[&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 6]], GIB);
    world
}

fn lose_third_rack(world: &mut World) {
    for node in THIRD_RACK {
        world.silence(node, 600 * MINUTE);
    }
}

fn heal_third_rack(world: &mut World) {
    for node in THIRD_RACK {
        world.revive(node);
    }
}

#[test]
fn replicas_wait_for_their_rack_and_are_replaced_within_it() {
    let mut world = nine();
    lose_third_rack(&mut world);

    // Only the partition with two replicas in the lost rack can move one without harm.
    assert_eq!(world.run(), 1);
    assert_eq!(world.unspread(), []);

    world.revive(9);
    world.run();
    assert_eq!(world.placed(0), ids(&[1, 2, 9]));
    assert_eq!(world.unspread(), []);
}

#[test]
fn the_first_node_of_a_returning_rack_waits_for_the_others() {
    let mut world = nine();
    lose_third_rack(&mut world);
    world.run();

    world.revive(9);
    world.condition(NodeId(9)).since_outage = Some(Duration::ZERO);
    assert_eq!(world.next(), []);

    world.condition(NodeId(9)).since_outage = Some(29 * MINUTE);
    world.run();
    assert!(world.on(NodeId(3)).iter().all(is_partition));
    assert_eq!(world.placed(0), ids(&[1, 2, 3]));

    world.condition(NodeId(9)).since_outage = Some(30 * MINUTE);
    world.run();
    assert_eq!(world.placed(0), ids(&[1, 2, 9]));
}

#[test]
fn without_the_rule_replicas_leave_their_rack_and_only_coordinators_return_unasked() {
    let mut world = nine();
    world.facts.keeps_rack_spread = false;
    lose_third_rack(&mut world);
    world.run();
    assert_eq!(world.unspread(), world.groups());

    heal_third_rack(&mut world);
    assert!(has_cause(&world.state, &world.facts));
    world.run();
    assert_eq!(world.unspread(), world.partitions());

    world.balance();
    assert_eq!(world.unspread(), []);
}

#[test]
fn a_drain_waits_for_an_outage_that_interrupts_it() {
    let mut world = nine();
    world.set_desired(3, DesiredNodeState::Drain);
    let moves = world.next();
    world.begin(&moves[..moves.len() / 2]);

    lose_third_rack(&mut world);
    world.run();
    assert_eq!(world.unspread(), []);
    assert_ne!(world.forecast().stuck, []);

    heal_third_rack(&mut world);
    world.run();
    assert_eq!(world.on(NodeId(3)), []);
    assert_eq!(world.unspread(), []);
}

#[test]
fn drains_give_up_a_lost_rack_only_if_none_of_its_nodes_stays() {
    let mut world = nine();
    lose_third_rack(&mut world);

    for node in THIRD_RACK {
        assert_eq!(world.unspread(), []);
        world.set_desired(node, DesiredNodeState::Drain);
        world.run();
    }

    for node in THIRD_RACK {
        assert_eq!(world.on(NodeId(node)), []);
    }
}

#[test]
fn a_lost_rack_is_removed_one_node_at_a_time_also_in_the_middle_of_a_drain() {
    let mut world = nine();
    world.set_desired(3, DesiredNodeState::Drain);
    world.begin(&world.next());
    lose_third_rack(&mut world);

    for node in THIRD_RACK {
        world.set_desired(node, DesiredNodeState::RemoveLostRack);
        world.state = State::from_snapshot(&world.state.snapshot()).unwrap();
        assert_eq!(world.forecast().stuck, []);

        world.run();
        assert_eq!(world.on(NodeId(node)), []);
    }
}

#[test]
fn below_level_18_any_removal_of_an_unreachable_node_gives_up_its_rack() {
    let racks = [1, 2, 3, 1, 3].map(Some);
    let mut world = World::at_level(&racks, Level::LARGE_CLUSTERS.previous());
    world.add_topic(1, &[&[1, 2, 3]], GIB);
    world.silence(3, MINUTE);
    world.silence(5, MINUTE);

    let refused = world.apply(Command::SetDesiredState {
        node_id: NodeId(3),
        desired: DesiredNodeState::RemoveLostRack,
    });
    assert!(refused.is_err());

    world.set_desired(3, DesiredNodeState::Drain);
    world.run();
    assert_eq!(world.placed(0), ids(&[1, 2, 3]));

    world.set_desired(3, DesiredNodeState::Remove);
    world.run();
    assert_eq!(world.placed(0), ids(&[1, 2, 4]));
}

#[test]
fn full_disks_push_no_replica_out_of_their_rack() {
    let mut world = nine();
    for node in THIRD_RACK {
        world.condition(NodeId(node)).disk_free_bytes = 10 * GIB;
    }
    world.run();
    assert_eq!(world.unspread(), []);

    world.silence(3, 600 * MINUTE);
    world.run();
    assert_eq!(world.unspread(), []);

    world.set_desired(3, DesiredNodeState::Drain);
    assert_eq!(world.forecast().stuck[0].obstacle, Obstacle::RackSpread);
}

#[test]
fn cancelling_one_of_two_drains_keeps_the_spread() {
    for cancelled in [1, 2] {
        let mut world = World::in_three_racks();
        world.add_topic(1, &[&[1_u32, 2, 3, 4, 5][..]; 30], 0);
        world.set_desired(1, DesiredNodeState::Drain);
        world.set_desired(2, DesiredNodeState::Drain);
        world.begin(&world.next());

        world.set_desired(cancelled, DesiredNodeState::Stay);
        assert_eq!(world.unspread(), []);
    }
}

#[test]
fn coordinators_spread_from_the_seeds_to_nodes_that_have_run_for_a_minute() {
    for racks in [[1, 1, 1, 2, 2, 2, 3, 3, 3], [1, 2, 3, 1, 2, 3, 1, 2, 3]] {
        let racks = racks.map(Some);
        let mut world = World::new(&racks[..3]);
        world.add_topic(1, &[&[1, 2, 3]], GIB);
        for &rack in &racks[3..] {
            world.join(rack);
        }
        assert!(!has_cause(&world.state, &world.facts));

        for condition in world.facts.nodes.values_mut() {
            condition.running_for = MINUTE;
        }
        assert!(has_cause(&world.state, &world.facts));
        world.run();

        assert!(!has_cause(&world.state, &world.facts));
        assert_eq!(world.placed(0), ids(&[1, 2, 3]));
        assert!(world.unspread().iter().all(is_partition));
        for &node in world.facts.nodes.keys() {
            let mut held = world.on(node);
            held.retain(|group| !is_partition(group));
            assert!((2..=3).contains(&held.len()), "node {node}: {held:?}");

            held.retain(|&group| world.nodes_of(group)[0] == node);
            assert!(held.len() <= 1, "node {node} leads {held:?}");
        }
    }
}

#[test]
fn a_node_that_is_drained_or_replaced_is_no_cause_for_planning() {
    let mut world = nine();
    world.set_desired(1, DesiredNodeState::Drain);
    world.silence(2, 600 * MINUTE);
    assert!(has_cause(&world.state, &world.facts));

    world.run();
    assert!(!has_cause(&world.state, &world.facts));
}
