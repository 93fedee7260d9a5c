//! Server-side partition assignors: pure functions of the subscriptions, the topics and the current
//! owners.
//!
//! The *range* assignor gives each member a contiguous range of each topic's partitions. Static
//! members are ordered by instance id, so they get the same range after a restart. The *sticky*
//! assignor balances across all topics as far as the subscriptions allow.
//!
//! Invariants:
//! - Every partition of a subscribed topic is assigned to exactly one of its subscribers.
//! - With the range assignor, partition counts per topic differ by at most one between members.
//! - The sticky assignor moves a partition only if that improves the balance.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::ordering::OrderBy as _;
use floe_model::{MemberId, PartitionIndex, TopicId, TopicIdPartition, TopicName};
use serde::{Deserialize, Serialize};

/// The topics that a group's members can subscribe to. The map is persistent (copy-on-write), so a
/// coordinator can update one topic while its groups still hold the previous version.
pub type Topics = rpds::RedBlackTreeMapSync<TopicName, TopicShape>;

/// The properties of a topic that an assignor needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicShape {
    /// Its identity.
    pub topic_id: TopicId,
    /// Its number of partitions.
    pub partitions: u32,
}

/// The partition assignment strategy. New variants must be added at the end, because this enum is serialized as
/// part of each member's stored subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Assignor {
    /// Assigns each member a contiguous range of each topic's partitions.
    Range,
    /// Balances the assignment while moving as few partitions as possible.
    #[default]
    StickyCooperative,
}

/// One member's input to an assignor.
#[derive(Clone, Copy, Debug)]
pub struct Subscriber<'a> {
    /// The topics that it reads.
    pub topics: &'a BTreeSet<TopicName>,
    /// The instance id of a static member.
    pub instance_id: Option<&'a str>,
}

/// Owners by partition.
type Owners = BTreeMap<TopicIdPartition, MemberId>;

/// Computes which member should own each partition. `present` maps each partition to its current owner.
#[must_use]
pub fn assign(
    assignor: Assignor,
    subscribers: &BTreeMap<&MemberId, Subscriber<'_>>,
    topics: &Topics,
    present: &Owners,
) -> Owners {
    let mut by_topic: BTreeMap<&TopicName, Vec<&MemberId>> = BTreeMap::new();
    for (&member, subscriber) in subscribers {
        for name in subscriber.topics {
            by_topic.entry(name).or_default().push(member);
        }
    }
    let mut readers: Vec<(TopicShape, Vec<&MemberId>)> = by_topic
        .into_iter()
        .filter_map(|(name, members)| Some((*topics.get(name)?, members)))
        .collect();
    match assignor {
        Assignor::Range => {
            for (_, members) in &mut readers {
                members.order_by_key(|member| {
                    let subscriber = subscribers.get(member);
                    let instance_id = subscriber.and_then(|one| one.instance_id);
                    (instance_id.is_none(), instance_id, *member)
                });
            }
            range(&readers)
        }
        Assignor::StickyCooperative => StickyAssignment::new(&readers, present).assign(),
    }
}

fn partitions(shape: TopicShape) -> impl Iterator<Item = TopicIdPartition> {
    let TopicShape {
        topic_id,
        partitions,
    } = shape;
    (0..partitions).map(move |index| TopicIdPartition {
        topic_id,
        partition: PartitionIndex(index),
    })
}

fn range(readers: &[(TopicShape, Vec<&MemberId>)]) -> Owners {
    let mut owners = Owners::new();
    for (shape, members) in readers {
        let each = shape.partitions as usize / members.len();
        let larger = shape.partitions as usize % members.len();
        let shares = members.iter().enumerate().flat_map(|(index, &member)| {
            std::iter::repeat_n(member, each + usize::from(index < larger))
        });
        owners.extend(partitions(*shape).zip(shares.cloned()));
    }
    owners
}

struct StickyAssignment<'a> {
    /// Subscribers of the topic of each partition.
    eligible: BTreeMap<TopicIdPartition, &'a [&'a MemberId]>,
    present: &'a Owners,
    owners: BTreeMap<TopicIdPartition, &'a MemberId>,
    owned: BTreeMap<&'a MemberId, BTreeSet<TopicIdPartition>>,
}

impl<'a> StickyAssignment<'a> {
    fn new(readers: &'a [(TopicShape, Vec<&'a MemberId>)], present: &'a Owners) -> Self {
        let mut sticky = Self {
            eligible: BTreeMap::new(),
            present,
            owners: BTreeMap::new(),
            owned: BTreeMap::new(),
        };
        for (shape, members) in readers {
            for member in members {
                sticky.owned.entry(member).or_default();
            }
            sticky
                .eligible
                .extend(partitions(*shape).map(|id| (id, members.as_slice())));
        }
        sticky
    }

    fn assign(mut self) -> Owners {
        let all: Vec<_> = self
            .eligible
            .iter()
            .map(|(&id, &members)| (id, members))
            .collect();
        for &(id, members) in &all {
            // The members are sorted, so a binary search finds the current owner.
            let owner = self.present.get(&id);
            let index = owner.and_then(|owner| members.binary_search(&owner).ok());
            if let Some(index) = index {
                self.give(id, members[index]);
            }
        }
        for &(id, members) in &all {
            if !self.owners.contains_key(&id)
                && let Some(member) = members
                    .iter()
                    .min_by_key(|member| (self.load(member), **member))
            {
                self.give(id, member);
            }
        }
        while self.even_out() {}
        self.owners
            .into_iter()
            .map(|(id, member)| (id, member.clone()))
            .collect()
    }

    fn load(&self, member: &MemberId) -> usize {
        self.owned.get(member).map_or(0, BTreeSet::len)
    }

    fn give(&mut self, id: TopicIdPartition, member: &'a MemberId) {
        if let Some(former) = self.owners.insert(id, member)
            && let Some(owned) = self.owned.get_mut(former)
        {
            owned.remove(&id);
        }
        self.owned.entry(member).or_default().insert(id);
    }

    /// Moves one partition from a member to another member that has at least two fewer partitions. Returns
    /// whether a partition was moved. Calling this method repeatedly terminates, because each move lowers the
    /// sum of the squares of the members' partition counts.
    fn even_out(&mut self) -> bool {
        let mut givers: Vec<_> = self
            .owned
            .iter()
            .map(|(&m, owned)| (owned.len(), m))
            .collect();
        let fewest = givers.iter().map(|&(load, _)| load).min().unwrap_or(0);
        givers.retain(|&(load, _)| load >= fewest + 2);
        givers.sort_unstable_by(|a, b| b.cmp(a));
        let found = givers
            .into_iter()
            .find_map(|(load, giver)| self.move_from(giver, load));
        if let Some((id, taker)) = found {
            self.give(id, taker);
        }
        found.is_some()
    }

    /// Chooses a partition to move away from the member `giver`, and the member that receives the partition.
    /// Prefers the eligible receiver with the fewest partitions. Among equal choices, prefers a partition that
    /// `giver` did not own before this assignment.
    fn move_from(&self, giver: &MemberId, load: usize) -> Option<(TopicIdPartition, &'a MemberId)> {
        let owned = self.owned.get(giver)?;
        let taker_of = |id: &TopicIdPartition| {
            let members = self.eligible.get(id)?;
            members
                .iter()
                .copied()
                .map(|member| (self.load(member), member))
                .min()
        };
        let mut takers: BTreeMap<_, Option<(usize, &MemberId)>> = BTreeMap::new();
        let mut best: Option<(usize, &'a MemberId, bool, TopicIdPartition)> = None;
        for id in owned {
            let taker = *takers.entry(id.topic_id).or_insert_with(|| taker_of(id));
            let Some((taker_load, taker)) = taker else {
                continue;
            };
            let settled = self.present.get(id) == Some(giver);
            let candidate = (taker_load, taker, settled, *id);
            if taker_load + 2 <= load && best.as_ref().is_none_or(|best| candidate < *best) {
                best = Some(candidate);
            }
        }
        best.map(|(_, taker, _, id)| (id, taker))
    }
}

#[cfg(test)]
mod tests;
