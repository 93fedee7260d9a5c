//! Property tests of a balance, a rack outage and a node failure, in clusters with unequal racks and disks.
//!
//! `FLOE_TEST_PLANNER_PARTITIONS` sets the size of the largest cluster. `scripts/test planner` uses 300,000.

use proptest::prelude::*;

use super::*;

const TOPIC_PARTITIONS: usize = 100;
/// What a node of the smallest rack holds with three replicas per partition. Small disks are then about half full,
/// where the priorities of balancing change, and a rack of three can still lose a node.
const NODE_BYTES: u64 = 460 * GIB;

/// The ids of the nodes in each rack.
type Racks = [Vec<u32>; 3];

/// Each rack has three nodes, and gets a half, a third or a sixth of the others. Disks have 1, 2 or 4 TiB.
fn unequal_nodes(seed: u64, count: u32) -> (World, Racks) {
    let mut racks = Racks::default();
    let mut names = Vec::new();
    for id in 1..=count {
        let drawn = [0, 0, 0, 1, 1, 2][(scatter(seed, id.into()) % 6) as usize];
        let rack = if id <= 9 { id as usize % 3 } else { drawn };
        racks[rack].push(id);
        names.push(Some(rack as u8));
    }

    let mut world = World::new(&names);
    for (node, condition) in &mut world.facts.nodes {
        condition.disk_size_bytes <<= scatter(!seed, node.0.into()) % 3;
        condition.disk_free_bytes = condition.disk_size_bytes;
    }
    (world, racks)
}

/// Adds topics in fixed sets of nodes. Of every six topics, one has five replicas, and one lacks the third rack.
fn add_topics(world: &mut World, racks: &Racks, partitions: usize) {
    for topic in 0..partitions / TOPIC_PARTITIONS {
        let replicas = if topic % 6 == 1 { 5 } else { 3 };
        let used_racks = if topic % 6 == 2 { 2 } else { 3 };
        let node_at = |index: usize, position: usize| {
            let rack = &racks[(index / 7 + position) % used_racks];
            rack[(index + position / used_racks) % rack.len()]
        };

        let first = topic * TOPIC_PARTITIONS;
        let sets: Vec<Vec<u32>> = (first..first + TOPIC_PARTITIONS)
            .map(|index| (0..replicas).map(|at| node_at(index, at)).collect())
            .collect();
        let sets: Vec<&[u32]> = sets.iter().map(Vec::as_slice).collect();
        world.add_topic(topic as u32 + 1, &sets, 0);
    }
}

/// Gives the partitions random sizes, and four times the usual traffic to those that node 1 leads.
fn add_load(world: &mut World, racks: &Racks, seed: u64) {
    let partitions = world.partitions();
    let smallest_rack = racks.iter().map(Vec::len).min().unwrap() as u64;
    let mean_bytes = NODE_BYTES * smallest_rack / partitions.len() as u64;

    for group in partitions {
        let nodes = world.nodes_of(group);
        let bytes_per_s = if nodes[0] == NodeId(1) { 4000 } else { 1000 };
        world.facts.traffic.insert(group, bytes_per_s);

        for node in nodes {
            world.store(group, node, scatter(seed, group.0) % (2 * mean_bytes));
        }
    }
}

fn check(seed: u64, nodes: u32, partitions: usize) {
    let (mut world, racks) = unequal_nodes(seed, nodes);
    add_topics(&mut world, &racks, partitions);
    add_load(&mut world, &racks, seed);
    assert_ne!(world.unspread(), []);

    world.balance();
    assert_eq!(world.unspread(), []);
    assert!(world.hottest_percent() <= 130);
    for disk in world.facts.nodes.values() {
        assert!(disk.disk_free_bytes >= disk.disk_size_bytes / 100 * 19);
    }

    let lost = &racks[(seed % 3) as usize];
    for &node in lost {
        world.silence(node, 600 * MINUTE);
    }
    assert!(world.next().iter().all(|planned| planned.to.len() == 5));
    world.run();
    assert_eq!(world.unspread(), []);

    for &node in &lost[1..] {
        world.revive(node);
    }
    world.run();
    assert_eq!(world.on(NodeId(lost[0])), []);
    assert_eq!(world.unspread(), []);
}

/// A smaller seed gives no simpler cluster, so nothing is shrunk.
fn unshrunk(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        max_shrink_iters: 0,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(unshrunk(4))]

    #[test]
    fn up_to_twenty_nodes_balance_and_keep_their_spread(seed in any::<u64>(), nodes in 9_u32..=20) {
        check(seed, nodes, 600);
    }
}

proptest! {
    #![proptest_config(unshrunk(1))]

    #[test]
    fn a_hundred_nodes_balance_and_keep_their_spread(seed in any::<u64>()) {
        let partitions = std::env::var("FLOE_TEST_PLANNER_PARTITIONS");
        check(seed, 100, partitions.map_or(3000, |count| count.parse().unwrap()));
    }
}
