//! Tests of how a plan's moves are started.

use super::*;
use crate::plan::{Backlog, Situation};

/// A drain of 100 partitions from one node to another.
fn draining(bytes: u64) -> World {
    let mut world = World::new(&[None; 2]);
    world.add_topic(1, &[&[1_u32][..]; 100], bytes);
    world.set_desired(1, DesiredNodeState::Drain);
    world
}

fn backlog_of(world: &World) -> Backlog {
    next(&world.state, &world.facts, &world.sizes)
}

/// Starts moves until the nodes are busy, and returns how many of them copy data.
fn start_all(world: &mut World, backlog: &mut Backlog) -> usize {
    let mut copies = 0;
    loop {
        let moves = backlog.take_startable(&world.state);
        if moves.is_empty() {
            return copies;
        }
        world.begin(&moves);
        copies += moves.iter().filter(|planned| planned.bytes > 0).count();
    }
}

#[test]
fn a_node_takes_two_replicas_at_once_or_many_small_ones() {
    for (bytes, at_once) in [(GIB, 2), (63 << 20, 8), (1 << 20, 32)] {
        let mut world = draining(bytes);
        let mut backlog = backlog_of(&world);
        assert_eq!(start_all(&mut world, &mut backlog), at_once, "{bytes}");

        // A new controller counts the running moves too.
        let mut backlog = backlog_of(&world);
        assert_eq!(start_all(&mut world, &mut backlog), 0);

        world.end_moves();
        assert_eq!(start_all(&mut world, &mut backlog), at_once, "{bytes}");
    }
}

#[test]
fn one_plan_completes_a_drain_and_leaves_a_later_manual_reassignment_alone() {
    let mut world = draining(1);
    let mut backlog = backlog_of(&world);
    world.does(Command::MoveGroup {
        raft_group: RaftGroupId::PARTITIONS_FIRST,
        from: ids(&[1]),
        to: ids(&[2, 1]),
    });

    while start_all(&mut world, &mut backlog) > 0 {
        world.end_moves();
    }
    assert!(backlog.is_empty());
    assert_eq!(world.on(NodeId(1)), [RaftGroupId::PARTITIONS_FIRST]);
}

#[test]
fn a_balance_is_carried_out_as_planned_and_ends_with_its_last_move() {
    let mut world = World::new(&[None; 4]);
    world.add_topic(1, &[&[1_u32, 2][..]; 8], 1);
    world.does(Command::SetBalancing { is_on: true });

    let mut backlog = backlog_of(&world);
    assert!(backlog.is_balance());
    assert!(start_all(&mut world, &mut backlog) > 0);
    assert!(!backlog_of(&world).is_final());

    world.end_moves();
    assert!(backlog_of(&world).is_final());
}

#[test]
fn a_plan_outlasts_its_own_moves_but_no_failure_or_request() {
    let mut world = draining(GIB);
    let situation = |world: &World| Situation::of(&world.state, &world.facts);
    let planned_in = situation(&world);
    world.run();
    assert_eq!(situation(&world), planned_in);

    for unreachable_for in [Duration::ZERO, MINUTE, 30 * MINUTE] {
        let before = situation(&world);
        world.silence(2, unreachable_for);
        assert_ne!(situation(&world), before);
    }

    let before = situation(&world);
    world.set_desired(1, DesiredNodeState::Stay);
    assert_ne!(situation(&world), before);
}
