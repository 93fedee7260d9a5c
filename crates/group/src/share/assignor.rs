//! Spreads the members of a share group over its partitions, with the same balance as Kafka's `simple` assignor.
//!
//! The topics that have the same subscribers form a *pool*, and each pool is assigned by itself.
//!
//! Invariants, for each pool:
//! - All partitions have the same number of members: the lowest one that gives every member a partition.
//! - The members' numbers of partitions differ by at most one.
//! - An assignment that has these properties is not changed.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::TopicName;
use floe_model::ordering::OrderBy as _;

use crate::Topics;

/// The partitions of one member. Each list of indexes is ascending and not empty.
pub(super) type Assignment = BTreeMap<TopicName, Vec<u32>>;

/// One member's input to the assignor.
pub(super) struct Subscriber<'a> {
    pub(super) topics: &'a BTreeSet<TopicName>,
    pub(super) current: Option<&'a Assignment>,
}

/// Returns the next assignment of each subscriber, in their order.
pub(super) fn assign(subscribers: &[Subscriber<'_>], topics: &Topics) -> Vec<Assignment> {
    let mut assignments = vec![Assignment::new(); subscribers.len()];

    for (members, partitions) in pools(subscribers, topics) {
        let mut pool = Pool::new(members.len(), partitions.len());
        for (member, &position) in members.iter().enumerate() {
            for partition in positions(subscribers[position].current, &partitions) {
                pool.add(member, partition);
            }
        }

        pool.balance_partitions();
        pool.balance_members();

        for (&position, assigned) in members.iter().zip(pool.partitions_of) {
            for partition in assigned {
                let Partition { topic, index } = partitions[partition];
                let indexes = assignments[position].entry(topic.clone()).or_default();
                indexes.push(index);
            }
        }
    }

    assignments
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Partition<'a> {
    topic: &'a TopicName,
    index: u32,
}

/// Maps the positions of each pool's subscribers to its partitions, which are sorted.
fn pools<'a>(
    subscribers: &[Subscriber<'a>],
    topics: &Topics,
) -> BTreeMap<Vec<usize>, Vec<Partition<'a>>> {
    let mut by_topic = BTreeMap::<&TopicName, Vec<usize>>::new();
    for (position, subscriber) in subscribers.iter().enumerate() {
        for topic in subscriber.topics {
            by_topic.entry(topic).or_default().push(position);
        }
    }

    let mut pools = BTreeMap::<_, Vec<_>>::new();
    for (topic, members) in by_topic {
        let count = topics.get(topic).map_or(0, |shape| shape.partitions);
        if count > 0 {
            let partitions = (0..count).map(|index| Partition { topic, index });
            pools.entry(members).or_default().extend(partitions);
        }
    }
    pools
}

/// The positions of those partitions of a pool that are in an assignment.
fn positions(assignment: Option<&Assignment>, partitions: &[Partition<'_>]) -> Vec<usize> {
    let Some(assignment) = assignment else {
        return Vec::new();
    };

    // The partitions of each topic are consecutive, from `start` to `end`.
    let mut found = Vec::new();
    let mut start = 0;
    while let Some(&Partition { topic, .. }) = partitions.get(start) {
        let end = partitions.partition_point(|partition| partition.topic <= topic);
        if let Some(indexes) = assignment.get(topic) {
            let positions = indexes.iter().map(|&index| start + index as usize);
            found.extend(positions.filter(|&position| position < end));
        }
        start = end;
    }
    found
}

/// The assignment of one pool, whose members and partitions are numbered from 0.
struct Pool {
    partitions_of: Vec<BTreeSet<usize>>,
    members_of: Vec<BTreeSet<usize>>,
    loads: BTreeSet<Load>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    partitions: usize,
    member: usize,
}

impl Pool {
    fn new(members: usize, partitions: usize) -> Self {
        let idle = |member| Load {
            partitions: 0,
            member,
        };
        Self {
            partitions_of: vec![BTreeSet::new(); members],
            members_of: vec![BTreeSet::new(); partitions],
            loads: (0..members).map(idle).collect(),
        }
    }

    fn load(&self, member: usize) -> Load {
        Load {
            partitions: self.partitions_of[member].len(),
            member,
        }
    }

    fn add(&mut self, member: usize, partition: usize) {
        self.loads.remove(&self.load(member));
        self.partitions_of[member].insert(partition);
        self.members_of[partition].insert(member);
        self.loads.insert(self.load(member));
    }

    fn remove(&mut self, member: usize, partition: usize) {
        self.loads.remove(&self.load(member));
        self.partitions_of[member].remove(&partition);
        self.members_of[partition].remove(&member);
        self.loads.insert(self.load(member));
    }

    /// Gives all partitions the same number of members. The busiest members are removed first, and the idlest added first.
    fn balance_partitions(&mut self) {
        let wanted = self.partitions_of.len().div_ceil(self.members_of.len());

        for partition in 0..self.members_of.len() {
            let mut members = Vec::from_iter(self.members_of[partition].iter().copied());
            members.order_by_key(|&member| self.load(member));
            for member in members.into_iter().skip(wanted) {
                self.remove(member, partition);
            }
        }

        for partition in 0..self.members_of.len() {
            let present = &self.members_of[partition];
            let idlest = self.loads.iter().map(|load| load.member);
            let absent = idlest.filter(|member| !present.contains(member));
            for member in Vec::from_iter(absent.take(wanted - present.len())) {
                self.add(member, partition);
            }
            debug_assert_eq!(self.members_of[partition].len(), wanted);
        }
    }

    /// Moves partitions from the busiest member to the idlest one, until they differ by at most one.
    fn balance_members(&mut self) {
        while let Some(&idlest) = self.loads.first()
            && let Some(&busiest) = self.loads.last()
            && busiest.partitions > idlest.partitions + 1
            && let Some(partition) = self.movable(busiest.member, idlest.member)
        {
            self.remove(busiest.member, partition);
            self.add(idlest.member, partition);
        }
    }

    /// The last partition of the member `from` that the member `to` does not have yet.
    fn movable(&self, from: usize, to: usize) -> Option<usize> {
        let mut partitions = self.partitions_of[from].iter().copied();
        partitions.rfind(|partition| !self.partitions_of[to].contains(partition))
    }
}
