//! The guarantees of placement, over random clusters.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

fn cluster(racks: usize, nodes_per_rack: usize) -> Vec<Candidate> {
    (0..racks * nodes_per_rack)
        .map(|place| Candidate {
            node_id: NodeId(place as u32 + 1),
            rack: (racks > 1).then(|| format!("rack-{}", place % racks)),
            replicas: 0,
            leaders: 0,
        })
        .collect()
}

fn groups(first: u64, count: usize) -> Vec<RaftGroupId> {
    (first..).take(count).map(RaftGroupId).collect()
}

fn spread(counts: impl Iterator<Item = u64> + Clone) -> u64 {
    counts.clone().max().unwrap() - counts.min().unwrap()
}

fn add(candidates: &mut [Candidate], placed: &[Vec<NodeId>]) {
    for set in placed {
        for (place, node) in set.iter().enumerate() {
            let candidate = candidates.iter_mut().find(|c| c.node_id == *node).unwrap();
            candidate.replicas += 1;
            candidate.leaders += u64::from(place == 0);
        }
    }
}

proptest! {
    #[test]
    fn equal_racks_balance_within_one_on_distinct_nodes_and_racks(
        racks in 1_usize..5, per_rack in 1_usize..5, replication in 1_usize..8,
        first in 1000_u64..100_000, count in 0_usize..120, more in 0_usize..40,
    ) {
        let mut candidates = cluster(racks, per_rack);
        let replication = replication.min(candidates.len());
        for (first, count) in [(first, count), (first + 200, more)] {
            let placed = place(&candidates, replication, &groups(first, count), Level::NEWEST);
            prop_assert_eq!(placed.len(), count);
            for set in &placed {
                prop_assert_eq!(set.iter().collect::<BTreeSet<_>>().len(), replication);
                let rack_of = |node: &NodeId| &candidates[node.0 as usize - 1].rack;
                let on: BTreeSet<_> = set.iter().map(rack_of).collect();
                prop_assert_eq!(on.len(), replication.min(racks));
            }
            let mut given = cluster(racks, per_rack);
            add(&mut given, &placed);
            prop_assert!(spread(given.iter().map(|c| c.replicas)) <= 1);
            prop_assert!(spread(given.iter().map(|c| c.leaders)) <= 1);
            add(&mut candidates, &placed);
        }
    }

    #[test]
    fn unequal_racks_still_spread_and_never_repeat_a_node(
        racks in proptest::collection::vec(0_usize..4, 1..9), replication in 1_usize..8,
        count in 1_usize..40,
    ) {
        let rack_of = |place: usize| (racks[place] > 0).then(|| racks[place].to_string());
        let candidates: Vec<_> = (0..racks.len())
            .map(|place| Candidate {
                node_id: NodeId(place as u32 + 1), rack: rack_of(place), replicas: 0, leaders: 0,
            })
            .collect();
        let distinct = racks.iter().collect::<BTreeSet<_>>().len();
        let replication = replication.min(racks.len());
        let placed = place(&candidates, replication, &groups(1000, count), Level::NEWEST);
        for set in &placed {
            prop_assert_eq!(set.iter().collect::<BTreeSet<_>>().len(), replication);
            let on: BTreeSet<_> = set.iter().map(|node| rack_of(node.0 as usize - 1)).collect();
            prop_assert_eq!(on.len(), replication.min(distinct));
        }
        prop_assert_eq!(placed, place(&candidates, replication, &groups(1000, count), Level::NEWEST));
    }
}

#[test]
fn a_new_node_takes_what_is_left_over_but_not_a_whole_topic() {
    let mut candidates = cluster(1, 4);
    for candidate in &mut candidates[..3] {
        (candidate.replicas, candidate.leaders) = (30, 10);
    }
    assert_eq!(
        place(&candidates, 1, &groups(1000, 1), Level::NEWEST),
        [[NodeId(4)]]
    );
    let placed = place(&candidates, 3, &groups(1000, 12), Level::NEWEST);
    assert_eq!(placed.iter().filter(|set| set[0] == NodeId(4)).count(), 3);
}

#[test]
fn many_small_topics_are_even() {
    let mut candidates = cluster(1, 5);
    for first in 1000..1500 {
        let placed = place(&candidates, 3, &groups(first, 1), Level::NEWEST);
        add(&mut candidates, &placed);
    }
    assert!(spread(candidates.iter().map(|c| c.replicas)) <= 1);
    assert!(spread(candidates.iter().map(|c| c.leaders)) <= 5);
}

#[test]
fn one_failed_node_of_many_spreads_its_leaders_over_several_others() {
    let placed = place(&cluster(1, 6), 3, &groups(1000, 60), Level::NEWEST);
    let heirs: BTreeSet<_> = placed
        .iter()
        .filter(|set| set[0] == NodeId(1))
        .map(|set| set[1])
        .collect();
    assert!(heirs.len() >= 3, "{heirs:?}");
}

#[test]
fn a_thousand_groups_on_three_nodes_lead_a_third_each() {
    let placed = place(&cluster(1, 3), 3, &groups(1000, 1000), Level::NEWEST);
    let mut candidates = cluster(1, 3);
    add(&mut candidates, &placed);
    assert!(
        candidates.iter().all(|c| (333..=334).contains(&c.leaders)),
        "{candidates:?}"
    );
}

/// A cluster in which each node has `step` replicas more than the previous one.
fn loaded(racks: usize, nodes_per_rack: usize, step: u64) -> Vec<Candidate> {
    let mut candidates = cluster(racks, nodes_per_rack);
    for (index, candidate) in candidates.iter_mut().enumerate() {
        candidate.replicas = index as u64 * step;
        candidate.leaders = candidate.replicas / 3;
    }
    candidates
}

/// Places 180 partitions as topics of the given size.
fn place_topics(candidates: &mut [Candidate], partitions: usize) -> Vec<Vec<NodeId>> {
    let mut all = Vec::new();
    for topic in groups(1000, 180).chunks(partitions) {
        let placed = place(candidates, 3, topic, Level::NEWEST);
        add(candidates, &placed);
        all.extend(placed);
    }
    all
}

#[test]
fn the_results_of_released_levels_are_unchanged() {
    let assert_placed = |candidates: &[Candidate], expected: [[u32; 3]; 6]| {
        let placed = place(
            candidates,
            3,
            &groups(1000, 6),
            Level::LARGE_CLUSTERS.previous(),
        );
        assert_eq!(placed, expected.map(|set| set.map(NodeId)));
    };

    assert_placed(
        &loaded(3, 3, 5),
        [
            [1, 2, 3],
            [4, 5, 6],
            [7, 8, 9],
            [2, 1, 3],
            [5, 4, 6],
            [8, 7, 9],
        ],
    );
    assert_placed(
        &loaded(6, 1, 5),
        [
            [1, 2, 3],
            [4, 5, 6],
            [2, 1, 3],
            [5, 4, 6],
            [3, 2, 1],
            [6, 5, 4],
        ],
    );
}

#[test]
fn partners_and_successors_vary_for_topics_of_any_size() {
    for racks in [1, 3, 9] {
        for partitions in [1, 3, 180] {
            let placed = place_topics(&mut loaded(racks, 9 / racks, 1), partitions);

            for node in (1..=9).map(NodeId) {
                let shared = placed.iter().filter(|set| set.contains(&node)).flatten();
                let partners: BTreeSet<_> = shared.filter(|&&other| other != node).collect();
                assert!(partners.len() >= 6, "{racks}, {partitions}: {partners:?}");

                let led = placed.iter().filter(|set| set[0] == node);
                let successors: BTreeSet<_> = led.map(|set| set[1]).collect();
                assert!(
                    successors.len() >= 5,
                    "{racks}, {partitions}: {successors:?}"
                );
            }
        }
    }
}

#[test]
fn three_new_nodes_catch_up_without_sharing_most_small_topics() {
    let placed = place_topics(&mut loaded(3, 3, 100), 1);
    let is_new = |node: &NodeId| node.0 <= 3;

    let on_new = placed.iter().flatten().copied().filter(is_new).count();
    assert!(2 * on_new > 3 * placed.len(), "{on_new}");

    let only_on_new = placed.iter().filter(|set| set.iter().all(is_new)).count();
    assert!(3 * only_on_new < placed.len(), "{only_on_new}");
}

proptest! {
    #[test]
    fn groups_that_are_placed_during_an_outage_can_start_and_depend_on_no_rack(
        racks in 3_usize..5, per_rack in 2_usize..4, minority in 1_usize..3,
        failed in 1_usize..4, count in 1_usize..20,
    ) {
        let replication = 2 * minority + 1;
        let rack_of = |node: NodeId| (node.0 as usize - 1) % racks;
        let is_impaired = |node: NodeId| rack_of(node) == 0 && node.0 as usize <= failed * racks;
        let (impaired, healthy): (Vec<_>, Vec<_>) = cluster(racks, per_rack)
            .into_iter()
            .partition(|candidate| is_impaired(candidate.node_id));

        let groups = groups(1000, count);
        let placed = place_with_impaired(&healthy, impaired, replication, &groups, Level::NEWEST);
        let needs_impaired = racks == 3 && failed >= per_rack;

        for set in placed.unwrap() {
            prop_assert_eq!(is_impaired(set[replication - 1]), needs_impaired);
            prop_assert_eq!(set.iter().collect::<BTreeSet<_>>().len(), replication);
            prop_assert!(!set[..replication - 1].iter().any(|&node| is_impaired(node)));
            for rack in 0..racks {
                prop_assert!(set.iter().filter(|&&node| rack_of(node) == rack).count() <= minority);
            }
        }
    }
}

#[test]
fn impaired_nodes_get_no_replica_that_is_useless_or_needed_for_a_majority() {
    let uses_impaired = |racks: usize, healthy_racks: usize, replication: usize| {
        let is_healthy = |node: &NodeId| (node.0 as usize % racks) < healthy_racks;
        let (healthy, impaired): (Vec<_>, Vec<_>) = cluster(racks, 3)
            .into_iter()
            .partition(|node| is_healthy(&node.node_id));
        let groups = groups(1000, 1);
        let placed = place_with_impaired(&healthy, impaired, replication, &groups, Level::NEWEST);
        placed.map(|sets| !sets[0].iter().all(is_healthy))
    };

    assert_eq!(uses_impaired(3, 2, 3), Some(true));
    assert_eq!(uses_impaired(3, 1, 3), None, "two racks are away");
    assert_eq!(
        uses_impaired(2, 1, 3),
        Some(false),
        "two racks cannot tolerate a loss"
    );
    assert_eq!(
        uses_impaired(3, 2, 2),
        Some(false),
        "two replicas tolerate no loss"
    );
}
