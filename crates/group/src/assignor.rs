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

mod sticky;

use std::collections::{BTreeMap, BTreeSet};

use floe_model::ordering::{CollectMap as _, OrderBy as _};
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
/// Owners by partition, each identified by its position among the members.
type Positions = BTreeMap<TopicIdPartition, usize>;

/// The topics to which exactly the same members subscribe. Most groups have only one audience.
struct Audience {
    /// The positions of the members in the order of their ids.
    members: Vec<usize>,
    topics: Vec<TopicShape>,
}

/// Computes which member should own each partition. `present` maps each partition to its current owner.
#[must_use]
pub fn assign(
    assignor: Assignor,
    subscribers: &BTreeMap<&MemberId, Subscriber<'_>>,
    topics: &Topics,
    present: &Owners,
) -> Owners {
    let ids: Vec<&MemberId> = subscribers.keys().copied().collect();
    let subscribers: Vec<&Subscriber<'_>> = subscribers.values().collect();
    let audiences = audiences(&subscribers, topics);

    let positions = match assignor {
        Assignor::Range => range(audiences, &subscribers),
        Assignor::StickyCooperative => {
            let position = |(&id, owner)| Some((id, ids.binary_search(&owner).ok()?));
            let present = present.iter().filter_map(position).collect_map();
            sticky::assign(&audiences, &present)
        }
    };

    let owner = |(id, position): (_, usize)| (id, ids[position].clone());
    positions.into_iter().map(owner).collect_map()
}

fn audiences(subscribers: &[&Subscriber<'_>], topics: &Topics) -> Vec<Audience> {
    let mut by_subscription: BTreeMap<&BTreeSet<TopicName>, Vec<usize>> = BTreeMap::new();
    for (position, subscriber) in subscribers.iter().enumerate() {
        let members = by_subscription.entry(subscriber.topics).or_default();
        members.push(position);
    }

    let mut by_topic: BTreeMap<&TopicName, Vec<usize>> = BTreeMap::new();
    for (number, &subscription) in by_subscription.keys().enumerate() {
        for name in subscription {
            by_topic.entry(name).or_default().push(number);
        }
    }

    let mut by_readers: BTreeMap<Vec<usize>, Vec<TopicShape>> = BTreeMap::new();
    for (name, subscriptions) in by_topic {
        if let Some(shape) = topics.get(name) {
            by_readers.entry(subscriptions).or_default().push(*shape);
        }
    }

    let members_of: Vec<Vec<usize>> = by_subscription.into_values().collect();
    let audience = |(subscriptions, topics): (Vec<usize>, _)| {
        let members = subscriptions.iter().flat_map(|&one| &members_of[one]);
        let mut members: Vec<usize> = members.copied().collect();
        members.sort_unstable();
        Audience { members, topics }
    };
    by_readers.into_iter().map(audience).collect()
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

fn range(audiences: Vec<Audience>, subscribers: &[&Subscriber<'_>]) -> Positions {
    let mut owners = Positions::new();
    for Audience {
        mut members,
        topics,
    } in audiences
    {
        members.order_by_key(|&member| {
            let instance_id = subscribers[member].instance_id;
            (instance_id.is_none(), instance_id)
        });

        for shape in topics {
            let each = shape.partitions as usize / members.len();
            let larger = shape.partitions as usize % members.len();
            let shares = members.iter().enumerate().flat_map(|(index, &member)| {
                std::iter::repeat_n(member, each + usize::from(index < larger))
            });
            owners.extend(partitions(shape).zip(shares));
        }
    }
    owners
}

#[cfg(test)]
mod tests;
