//! Tests of hot nodes and fixed triples, on nine nodes in three racks.

use super::*;

const MB: u64 = 1_000_000;

/// One topic on the nodes 1 to 3, 4 to 6 and 7 to 9, with even counts.
fn in_triples(partitions: u32) -> World {
    with_topic(partitions, |index, position| {
        index % 3 * 3 + (index / 3 + position) % 3 + 1
    })
}

/// One topic that uses all 27 replica sets, with 36 leaders on each node.
fn mixed() -> World {
    with_topic(324, |index, position| {
        let rack = (index + position) % 3;
        index / 3_u32.pow(rack + 1) % 3 * 3 + rack + 1
    })
}

/// `node_at` maps a partition and a position in its replica list to a node.
fn with_topic(partitions: u32, node_at: fn(u32, u32) -> u32) -> World {
    let sets: Vec<[u32; 3]> = (0..partitions)
        .map(|index| [0, 1, 2].map(|position| node_at(index, position)))
        .collect();
    let sets: Vec<&[u32]> = sets.iter().map(|set| &set[..]).collect();

    let mut world = World::in_three_racks();
    world.add_topic(1, &sets, MB);
    // From here on, only partitions move.
    world.run();
    world
}

/// Divides one rate among `hot_count` partitions that node 1 leads, and another among all other partitions.
fn heat(world: &mut World, hot_count: u64, hot_bytes_per_s: u64, other_bytes_per_s: u64) {
    let partitions = world.partitions();
    let other_count = partitions.len() as u64 - hot_count;

    let mut hot_left = hot_count;
    for group in partitions {
        let mut bytes_per_s = other_bytes_per_s / other_count;
        if hot_left > 0 && world.nodes_of(group)[0] == NodeId(1) {
            bytes_per_s = hot_bytes_per_s / hot_count;
            hot_left -= 1;
        }
        world.facts.traffic.insert(group, bytes_per_s);
    }
    assert_eq!(hot_left, 0);
}

/// Checks that further runs move nothing while each rate varies by up to 3%.
fn assert_stable(world: &mut World) {
    let steady = world.facts.traffic.clone();
    for run in 0..4 {
        for (group, bytes_per_s) in &mut world.facts.traffic {
            *bytes_per_s = steady[group] * (97 + scatter(group.0, run) % 7) / 100;
        }
        assert_eq!(world.balance(), []);
    }
}

fn copied_replicas(moves: &[Move]) -> u64 {
    moves.iter().map(|planned| planned.bytes / MB).sum()
}

#[test]
fn a_hot_node_is_relieved_by_its_followers_without_copying_data() {
    let mut world = mixed();
    heat(&mut world, 30, 8 * MB, 2 * MB);
    assert!(world.hottest_percent() > 700);
    assert_eq!(world.next(), []);

    assert_eq!(copied_replicas(&world.balance()), 0);
    assert!(world.hottest_percent() <= 125);
    assert_stable(&mut world);
}

#[test]
fn a_hot_node_in_a_fixed_triple_gives_away_leaders_and_then_data() {
    let mut world = in_triples(270);
    heat(&mut world, 30, 8 * MB, 2 * MB);

    let moves = world.balance();
    assert!(moves[0].bytes == 0 && copied_replicas(&moves) > 0);
    assert!(moves.is_sorted_by_key(|planned| planned.bytes > 0));
    assert!(world.hottest_percent() <= 125);
    assert_eq!(world.unspread(), []);
    assert_stable(&mut world);
}

#[test]
fn busy_partitions_are_copied_if_no_other_move_reaches_the_cool_nodes() {
    // These triples are too small to be loosened.
    let mut world = in_triples(27);
    for group in world.partitions() {
        if world.nodes_of(group).contains(&NodeId(1)) {
            world.facts.traffic.insert(group, MB);
        }
    }

    world.balance();
    assert_eq!(world.hottest_percent(), 100);
    assert_eq!(world.unspread(), []);
    assert_stable(&mut world);
}

#[test]
fn tolerable_indivisible_or_negligible_traffic_moves_nothing() {
    let mut world = mixed();

    heat(&mut world, 36, 129 * MB, 771 * MB);
    assert_eq!(world.balance(), []);

    heat(&mut world, 1, 8 * MB, 2 * MB);
    assert_eq!(world.balance(), []);

    heat(&mut world, 30, 3000, 0);
    assert_eq!(world.balance(), []);

    heat(&mut world, 36, 131 * MB, 769 * MB);
    world.balance();
    assert!(world.hottest_percent() <= 115);
}

#[test]
fn a_new_node_gets_its_share_of_busy_partitions_although_no_node_is_hot() {
    let mut world = mixed();
    heat(&mut world, 36, MB, 8 * MB);
    let new = world.join(Some(1));

    world.balance();
    assert!(world.state.load_of(new).preferred_leaders >= 32);
    assert_stable(&mut world);
}

#[test]
fn triples_are_loosened_by_moving_less_than_a_quarter_of_the_replicas() {
    let mut world = in_triples(180);
    assert!(copied_replicas(&world.balance()) < 3 * 180 / 4);
    assert_eq!(world.unspread(), []);

    for &node in world.facts.nodes.keys() {
        let mut shared = BTreeMap::<NodeId, u32>::new();
        for group in world.on(node).into_iter().filter(is_partition) {
            for partner in world.nodes_of(group) {
                *shared.entry(partner).or_default() += 1;
            }
        }

        assert_eq!(shared.remove(&node), Some(60));
        assert_eq!(shared.len(), 6, "{shared:?}");
        assert!(shared.values().all(|&count| count <= 40), "{shared:?}");
        assert_eq!(world.state.load_of(node).preferred_leaders, 20);
    }
    assert_eq!(world.balance(), []);
}
