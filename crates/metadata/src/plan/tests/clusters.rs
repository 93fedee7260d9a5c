//! Property tests on random clusters: every plan terminates, a second run moves nothing, and a
//! drain either completes or is refused before the first move.

use proptest::prelude::*;

use super::*;

/// The fault of a node. Most nodes have none.
#[derive(Clone, Copy, Debug)]
enum Trouble {
    None,
    Unreachable(Duration),
    Leaves,
    Full,
}

#[derive(Clone, Debug)]
struct Plan {
    nodes: Vec<(Option<u8>, Trouble)>,
    /// Replicas, first node, stride, GiB.
    partitions: Vec<(usize, usize, u64)>,
}

fn trouble() -> impl Strategy<Value = Trouble> {
    prop_oneof![
        8 => Just(Trouble::None),
        1 => (0_u32..90).prop_map(|minutes| Trouble::Unreachable(minutes * MINUTE)),
        2 => Just(Trouble::Leaves),
        1 => Just(Trouble::Full),
    ]
}

fn plan() -> impl Strategy<Value = Plan> {
    let node = (proptest::option::weighted(0.7, 0_u8..4), trouble());
    let partition = (1_usize..4, 0_usize..8, 0_u64..60);
    let nodes = proptest::collection::vec(node, 1..8);
    let partitions = proptest::collection::vec(partition, 0..40);
    (nodes, partitions).prop_map(|(nodes, partitions)| Plan { nodes, partitions })
}

fn world(plan: &Plan) -> World {
    let racks: Vec<_> = plan.nodes.iter().map(|(rack, _)| *rack).collect();
    let mut world = World::new(&racks);
    let count = racks.len();
    for (tag, &(replicas, first, gib)) in (1..).zip(&plan.partitions) {
        let nodes = (first..first + replicas.min(count)).map(|at| (at % count) as u32 + 1);
        let nodes: Vec<u32> = nodes.collect();
        world.add_topic(
            tag,
            &[&nodes],
            gib.min(700 / plan.partitions.len() as u64) * GIB,
        );
    }
    for (id, &(_, trouble)) in (1..).zip(&plan.nodes) {
        match trouble {
            Trouble::None => {}
            Trouble::Unreachable(unreachable_for) => world.silence(id, unreachable_for),
            Trouble::Leaves => world.set_desired(id, DesiredNodeState::Drain),
            Trouble::Full => {
                let condition = world.condition(NodeId(id));
                condition.disk_free_bytes = condition.disk_free_bytes.min(50 * GIB);
            }
        }
    }
    world
}

fn leaving(world: &World) -> Vec<(RaftGroupId, NodeId)> {
    let desired_states = world.state.operations().desired_states.keys();
    let on = |&node: &NodeId| world.on(node).into_iter().map(move |group| (group, node));
    let mut left: Vec<_> = desired_states.flat_map(on).collect();
    left.sort();
    left
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn a_drain_ends_or_is_refused_before_the_first_move(plan in plan()) {
        let mut world = world(&plan);
        if !has_cause(&world.state, &world.facts) {
            prop_assert_eq!(world.next(), []);
        }
        let forecast = world.forecast();
        let mut stuck: Vec<_> = forecast.stuck.iter().map(|one| (one.raft_group, one.node_id)).collect();
        stuck.sort();
        world.run();
        prop_assert_eq!(leaving(&world), stuck);
    }

    #[test]
    fn balancing_ends_and_a_second_order_moves_nothing(plan in plan()) {
        let mut world = world(&plan);
        world.does(Command::SetBalancing { is_on: true });
        world.run();
        prop_assert_eq!(world.next(), []);
        prop_assert_eq!(world.forecast().moves, []);
    }

    #[test]
    fn no_failure_or_full_disk_costs_a_group_its_spread(plan in plan()) {
        let mut plan = plan;
        for (_, trouble) in &mut plan.nodes {
            if matches!(trouble, Trouble::Leaves) {
                *trouble = Trouble::Unreachable(60 * MINUTE);
            }
        }
        let mut world = world(&plan);
        let before = world.unspread();

        world.run();
        let after = world.unspread();
        prop_assert!(after.iter().all(|group| before.contains(group)), "{after:?}");
    }

    #[test]
    fn a_balanced_cluster_without_racks_has_even_replica_counts(plan in plan()) {
        let mut plan = plan;
        plan.nodes.fill((None, Trouble::None));
        for (_, _, gib) in &mut plan.partitions {
            *gib = (*gib).min(10);
        }
        let mut world = world(&plan);
        world.does(Command::SetBalancing { is_on: true });
        world.run();
        let held = |&node: &NodeId| world.on(node).into_iter().filter(is_partition).count();
        let held: BTreeSet<usize> = world.facts.nodes.keys().map(held).collect();
        prop_assert!(held.last().unwrap() - held.first().unwrap() <= 1, "{held:?}");
    }

    #[test]
    fn an_even_cluster_uses_as_many_racks_as_it_can(plan in plan()) {
        let mut plan = plan;
        for (_, trouble) in &mut plan.nodes {
            *trouble = Trouble::None;
        }
        let mut world = world(&plan);
        world.does(Command::SetBalancing { is_on: true });
        world.run();
        let racks: BTreeSet<_> = plan.nodes.iter().map(|(rack, _)| *rack).collect();
        for group in world.groups() {
            let nodes = world.nodes_of(group);
            prop_assert_eq!(nodes.iter().collect::<BTreeSet<_>>().len(), nodes.len());
            prop_assert_eq!(world.racks_of(group), racks.len().min(nodes.len()));
        }
    }

    #[test]
    fn a_replica_that_leaves_takes_no_rack_along_that_another_node_has(plan in plan()) {
        let mut plan = plan;
        for (at, (_, trouble)) in plan.nodes.iter_mut().enumerate() {
            *trouble = if at == 0 { Trouble::Leaves } else { Trouble::None };
        }
        let mut world = world(&plan);
        let before: BTreeMap<_, _> = world.groups().into_iter().map(|id| (id, world.racks_of(id))).collect();
        let rack = plan.nodes[0].0;
        let others = plan.nodes.iter().skip(1).filter(|(other, _)| *other == rack).count();
        world.run();
        for (group, racks) in before {
            if others > 0 && world.nodes_of(group).len() <= others {
                prop_assert!(world.racks_of(group) >= racks);
            }
        }
    }
}
