//! The guarantees of the assignors, over random groups.
#![allow(clippy::unwrap_used)]

use floe_model::TopicId;
use proptest::prelude::*;

use super::*;

fn topics(partitions: &[u32]) -> Topics {
    let shape = |(place, &partitions): (usize, &u32)| {
        let topic_id = TopicId([place as u8 + 1; 16]);
        (
            TopicName::new(format!("t{place}")).unwrap(),
            TopicShape {
                topic_id,
                partitions,
            },
        )
    };
    partitions.iter().enumerate().map(shape).collect()
}

fn member(place: usize) -> MemberId {
    MemberId::new(format!("m{place}")).unwrap()
}

type Subscriptions = BTreeMap<MemberId, BTreeSet<TopicName>>;

fn run(
    assignor: Assignor,
    subscriptions: &Subscriptions,
    topics: &Topics,
    present: &Owners,
) -> Owners {
    let subscriber = |(id, topics)| {
        let instance_id = None;
        let subscriber = Subscriber {
            topics,
            instance_id,
        };
        (id, subscriber)
    };
    let subscribers = subscriptions.iter().map(subscriber).collect();
    assign(assignor, &subscribers, topics, present)
}

fn everyone_reads_all(members: impl Iterator<Item = usize>, topics: &Topics) -> Subscriptions {
    members
        .map(|place| (member(place), topics.keys().cloned().collect()))
        .collect()
}

fn loads(subscriptions: &Subscriptions, owners: &Owners) -> BTreeMap<MemberId, usize> {
    let mut loads: BTreeMap<_, _> = subscriptions.keys().map(|m| (m.clone(), 0)).collect();
    for owner in owners.values() {
        *loads.get_mut(owner).unwrap() += 1;
    }
    loads
}

fn is_even(loads: &BTreeMap<MemberId, usize>) -> bool {
    loads.values().max().unwrap() - loads.values().min().unwrap() <= 1
}

/// Whether every partition of a subscribed topic is owned by one of its subscribers.
fn is_complete(subscriptions: &Subscriptions, topics: &Topics, owners: &Owners) -> bool {
    let mut wanted = BTreeMap::new();
    for (name, shape) in topics {
        let readers: BTreeSet<_> = subscriptions
            .iter()
            .filter(|(_, names)| names.contains(name))
            .map(|(m, _)| m)
            .collect();
        if !readers.is_empty() {
            wanted.extend(partitions(*shape).map(|id| (id, readers.clone())));
        }
    }
    wanted.len() == owners.len()
        && owners
            .iter()
            .all(|(id, owner)| wanted.get(id).is_some_and(|r| r.contains(owner)))
}

#[test]
fn range_gives_neighbours_and_the_rest_to_the_first() {
    let topics = topics(&[5]);
    let subscriptions = everyone_reads_all(0..2, &topics);
    let owners = run(Assignor::Range, &subscriptions, &topics, &Owners::new());
    let names: Vec<_> = owners.values().map(MemberId::as_str).collect();
    assert_eq!(names, ["m0", "m0", "m0", "m1", "m1"]);
}

#[test]
fn range_gives_a_static_member_the_same_under_whatever_id_it_comes_back() {
    let topics = topics(&[4]);
    let read = topics.keys().cloned().collect();
    let members = ["a", "b", "c", "z"].map(|name| MemberId::new(name).unwrap());
    let owned_by = |of: &MemberId, instances: [Option<&'static str>; 4]| {
        let subscriber = |(id, instance_id)| {
            let topics = &read;
            (
                id,
                Subscriber {
                    topics,
                    instance_id,
                },
            )
        };
        let subscribers = members.iter().zip(instances).map(subscriber);
        let subscribers = subscribers.filter(|(id, one)| one.instance_id.is_some() || *id == of);
        let subscribers = subscribers.collect();
        let owners = assign(Assignor::Range, &subscribers, &topics, &Owners::new());
        let owned = owners.into_iter().filter(|(_, owner)| owner == of);
        owned.map(|(id, _)| id.partition.0).collect::<Vec<_>>()
    };
    let before = owned_by(&members[0], [Some("one"), Some("two"), None, None]);
    let after = owned_by(&members[3], [None, Some("two"), None, Some("one")]);
    assert_eq!((before, after), (vec![0, 1], vec![0, 1]));
    // Members without an instance id are ordered after static members.
    let unnamed = owned_by(&members[0], [None, Some("two"), None, None]);
    assert_eq!(unnamed, [2, 3]);
}

proptest! {
    #[test]
    fn every_partition_has_exactly_one_subscriber(
        sticky in any::<bool>(),
        partitions in proptest::collection::vec(0_u32..12, 1..5),
        reads in proptest::collection::vec(proptest::collection::vec(any::<bool>(), 5), 0..7),
        former in proptest::collection::vec(0_usize..9, 60),
    ) {
        let topics = topics(&partitions);
        let named = |reads: &Vec<bool>| {
            topics.keys().zip(reads).filter(|(_, r)| **r).map(|(n, _)| n.clone()).collect()
        };
        let subscriptions: Subscriptions =
            reads.iter().enumerate().map(|(place, reads)| (member(place), named(reads))).collect();
        let all = topics.values().flat_map(|&shape| super::partitions(shape));
        let present: Owners = all.zip(&former).map(|(id, &place)| (id, member(place))).collect();
        let assignor = if sticky { Assignor::StickyCooperative } else { Assignor::Range };
        let owners = run(assignor, &subscriptions, &topics, &present);
        prop_assert!(is_complete(&subscriptions, &topics, &owners));
        prop_assert_eq!(&owners, &run(assignor, &subscriptions, &topics, &present));
        if sticky {
            // No move can improve the balance, and repeating the assignment changes nothing.
            let loads = loads(&subscriptions, &owners);
            for (id, owner) in &owners {
                let name = topics.iter().find(|(_, shape)| shape.topic_id == id.topic_id).unwrap().0;
                for (other, names) in &subscriptions {
                    prop_assert!(!names.contains(name) || loads[other] + 2 > loads[owner]);
                }
            }
            prop_assert_eq!(&run(assignor, &subscriptions, &topics, &owners), &owners);
        }
    }

    #[test]
    fn range_is_even_in_each_topic(partitions in 0_u32..40, members in 1_usize..9) {
        let topics = topics(&[partitions]);
        let subscriptions = everyone_reads_all(0..members, &topics);
        let owners = run(Assignor::Range, &subscriptions, &topics, &Owners::new());
        prop_assert!(is_even(&loads(&subscriptions, &owners)));
    }

    #[test]
    fn sticky_is_even_and_moves_the_fewest_possible(
        partitions in proptest::collection::vec(0_u32..20, 1..4),
        former in proptest::collection::vec(0_usize..8, 60),
        alive in proptest::collection::btree_set(0_usize..8, 1..8),
    ) {
        let topics = topics(&partitions);
        let subscriptions = everyone_reads_all(alive.into_iter(), &topics);
        let all: Vec<_> = topics.values().flat_map(|&shape| super::partitions(shape)).collect();
        let present: Owners =
            all.iter().zip(&former).map(|(&id, &place)| (id, member(place))).collect();
        let owners = run(Assignor::StickyCooperative, &subscriptions, &topics, &present);
        prop_assert!(is_complete(&subscriptions, &topics, &owners));
        prop_assert!(is_even(&loads(&subscriptions, &owners)));
        let moved = owners.iter().filter(|(id, owner)| present[id] != **owner).count();
        // Each member can keep an even share of its partitions, and only `larger` members can keep
        // one more.
        let (each, larger) = (all.len() / subscriptions.len(), all.len() % subscriptions.len());
        let had = |m: &MemberId| present.values().filter(|owner| *owner == m).count();
        let small: usize = subscriptions.keys().map(|m| had(m).min(each)).sum();
        let above = subscriptions.keys().filter(|m| had(m) > each).count();
        prop_assert_eq!(moved, all.len() - small - above.min(larger));
    }
}
