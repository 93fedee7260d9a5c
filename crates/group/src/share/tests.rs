//! Share groups with a model of the metadata, and clients that know only what they were told.
#![allow(clippy::unwrap_used)]

use floe_model::{TopicId, TopicIdPartition};
use proptest::prelude::*;

use super::*;
use crate::TopicShape;
use crate::replication::tests::Backend;

const SESSION_MS: u32 = 1_000;

type Partitions = BTreeSet<TopicIdPartition>;

fn topic(number: u8) -> TopicName {
    TopicName::new(format!("t{number}")).unwrap()
}

fn id(number: u8) -> MemberId {
    MemberId::new(format!("m{number}").as_str()).unwrap()
}

/// A count of 0 stands for a topic that does not exist.
fn topics(counts: &[u32]) -> Arc<Topics> {
    let mut all = Topics::default();
    for (number, &partitions) in (0..).zip(counts).filter(|it| *it.1 > 0) {
        let topic_id = TopicId([number; 16]);
        all.insert_mut(
            topic(number),
            TopicShape {
                topic_id,
                partitions,
            },
        );
    }
    Arc::new(all)
}

fn empty_group(topics: Arc<Topics>) -> ShareGroup {
    ShareGroup::new(GroupName::new("mailer").unwrap(), Generation(0), topics)
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Consumer {
    topics: BTreeSet<u8>,
    is_assignable: bool,
    epoch: i32,
    partitions: Partitions,
}

struct World {
    group: ShareGroup,
    backend: Backend,
    consumers: BTreeMap<u8, Consumer>,
    now_ms: u64,
}

impl World {
    /// Starts with `members` assignable members of topic 0.
    fn new(counts: &[u32], members: u8) -> Self {
        let mut world = Self {
            group: empty_group(topics(counts)),
            backend: Backend::default(),
            consumers: BTreeMap::new(),
            now_ms: 0,
        };
        for member in 0..members {
            world.subscribe(member, [0].into(), true);
            world.settle();
        }
        world
    }

    fn act(&mut self, actions: Vec<Action>) {
        for action in actions {
            let Action::Answer(ticket, answer) = action else {
                self.backend.send(action);
                continue;
            };
            let Ok(Answer::ConsumerHeartbeat(reply)) = answer else {
                panic!("{answer:?}");
            };

            if let Some(consumer) = self.consumers.get_mut(&(ticket.0 as u8)) {
                consumer.epoch = reply.member_epoch;
                if let Some(partitions) = reply.assignment {
                    consumer.partitions = partitions;
                }
            }
        }
    }

    fn event(&mut self, event: Event) {
        let actions = self.group.on_event(self.now_ms, event);
        self.act(actions);
    }

    fn beat(&mut self, member: u8, is_full: bool) {
        let consumer = &self.consumers[&member];
        let beat = Heartbeat {
            member_id: id(member),
            member_epoch: consumer.epoch,
            client: Client {
                session_timeout_ms: SESSION_MS,
                ..Client::default()
            },
            rack: None,
            topics: is_full.then(|| consumer.topics.iter().copied().map(topic).collect()),
            is_assignable: consumer.is_assignable,
        };
        self.event(Event::Request(
            Ticket(member.into()),
            MemberRequest::ShareHeartbeat(beat),
        ));
    }

    fn subscribe(&mut self, member: u8, topics: BTreeSet<u8>, is_assignable: bool) {
        let consumer = self.consumers.entry(member).or_default();
        consumer.topics = topics;
        consumer.is_assignable = is_assignable;
        self.beat(member, true);
    }

    fn leave(&mut self, member: u8) {
        self.consumers.entry(member).or_default().epoch = LEAVE_EPOCH;
        self.beat(member, false);
        self.consumers.remove(&member);
    }

    fn replicate(&mut self) {
        while let Some(event) = self.backend.arrive(true, true) {
            self.event(event);
        }
    }

    /// Lets every consumer send one heartbeat.
    fn settle(&mut self) {
        self.replicate();
        for member in Vec::from_iter(self.consumers.keys().copied()) {
            self.beat(member, false);
            self.replicate();
        }
    }

    fn fail_over(&mut self, topics: Arc<Topics>) {
        self.group = empty_group(topics);
        let actions = self.group.restore(self.now_ms, self.backend.record.clone());
        self.act(actions);
    }

    fn counts(&self) -> Vec<usize> {
        self.consumers
            .values()
            .map(|it| it.partitions.len())
            .collect()
    }

    fn check_balance(&self) {
        let mut pools = BTreeMap::<Vec<u8>, Partitions>::new();
        for shape in self.group.topics.values() {
            let key = |index| TopicIdPartition {
                topic_id: shape.topic_id,
                partition: floe_model::PartitionIndex(index),
            };
            let all: Partitions = (0..shape.partitions).map(key).collect();

            let mut members = Vec::new();
            for (&member, consumer) in &self.consumers {
                if !consumer.topics.contains(&shape.topic_id.0[0]) {
                    assert!(consumer.partitions.is_disjoint(&all));
                } else if consumer.is_assignable {
                    members.push(member);
                } else {
                    assert!(consumer.partitions.is_superset(&all));
                }
            }
            pools.entry(members).or_default().extend(all);
        }

        for (members, all) in pools.iter().filter(|it| !it.0.is_empty()) {
            let held = Vec::from_iter(
                members
                    .iter()
                    .map(|it| &self.consumers[it].partitions & all),
            );
            for partition in all {
                let readers = held.iter().filter(|it| it.contains(partition)).count();
                assert_eq!(readers, members.len().div_ceil(all.len()));
            }

            let fewest = held.iter().map(BTreeSet::len).min().unwrap();
            assert!(fewest > 0 && held.iter().all(|it| it.len() <= fewest + 1));
        }
    }
}

#[test]
fn only_the_partitions_of_a_member_that_joins_or_leaves_move() {
    let mut world = World::new(&[12], 3);
    let three = world.consumers.clone();

    world.subscribe(3, [0].into(), true);
    world.settle();
    let four = world.consumers.clone();
    assert_eq!(world.counts(), [3; 4]);
    assert!(
        three
            .iter()
            .all(|(id, it)| it.partitions.is_superset(&four[id].partitions))
    );

    world.leave(1);
    world.settle();
    assert_eq!(world.counts(), [4; 3]);
    assert!(
        world
            .consumers
            .iter()
            .all(|(id, it)| it.partitions.is_superset(&four[id].partitions))
    );
}

#[test]
fn many_members_get_one_partition_each_and_reach_the_epoch_of_the_group() {
    let world = World::new(&[12], 96);
    world.check_balance();
    assert_eq!(world.counts(), [1; 96]);

    let group = world.group.describe();
    assert!(group.members.iter().all(|it| it.epoch == group.epoch));
}

#[test]
fn a_member_keeps_its_partitions_until_the_join_of_their_next_member_is_replicated() {
    let mut world = World::new(&[2], 1);
    world.subscribe(1, [0].into(), true);
    world.beat(0, true);
    assert_eq!(world.counts(), [2, 0]);

    world.replicate();
    assert_eq!(world.counts(), [2, 1]);
}

#[test]
fn the_partitions_of_a_silent_member_reach_another_one_despite_a_lost_response() {
    let mut world = World::new(&[2], 2);
    world.consumers.remove(&1);
    world.now_ms = 1;
    world.settle();
    let before = world.consumers.clone();

    world.now_ms = SESSION_MS.into();
    world.event(Event::Tick);
    world.settle();
    world.consumers = before;
    assert_eq!(world.counts(), [1]);

    world.settle();
    assert_eq!(world.counts(), [2]);
}

#[test]
fn members_keep_the_released_record_and_epoch_until_they_become_assignable() {
    let mut world = World::new(&[2], 0);
    let stored =
        |world: &World| floe_model::to_hex(&world.backend.record.members[&id(0)].subscription);
    for member in 0..2 {
        world.subscribe(member, [0].into(), false);
        world.settle();
    }
    assert_eq!(world.counts(), [2, 2]);
    assert_eq!(world.consumers[&0].epoch, 1);
    assert_eq!(stored(&world), "0100000001027430");

    for consumer in world.consumers.values_mut() {
        consumer.is_assignable = true;
    }
    world.settle();
    world.settle();
    assert_eq!(world.counts(), [1, 1]);
    assert_eq!(stored(&world), "010000000102743001010100");
}

#[test]
fn assigned_partitions_count_toward_the_size_until_the_last_member_leaves() {
    let mut world = World::new(&[1_000], 1);
    assert!(world.group.size_bytes() > 1_000 * PARTITION_BYTES);

    world.leave(0);
    world.settle();
    assert_eq!(world.group.size_bytes(), 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_history_ends_balanced_and_a_new_coordinator_changes_nothing(
        steps in prop::collection::vec(
            (0..10_u8, 0..9_u8, prop::collection::btree_set(0..3_u8, 1..=3), prop::array::uniform3(0..6_u32)),
            1..30,
        ),
    ) {
        let mut world = World::new(&[3, 1, 5], 1);
        for (kind, member, subscribed, counts) in steps {
            match kind {
                0 => world.event(Event::TopicsChanged(topics(&counts))),
                1 => world.fail_over(topics(&counts)),
                2 | 3 => world.leave(member),
                _ => world.subscribe(member, subscribed, kind != 4),
            }
            world.settle();
            world.check_balance();
        }

        let before = world.consumers.clone();
        world.fail_over(Arc::clone(&world.group.topics));
        world.settle();
        prop_assert_eq!(world.consumers, before);
    }
}
