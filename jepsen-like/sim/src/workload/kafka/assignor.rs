//! The assignor of the classic group's leader, which serves eager and cooperative members.
//!
//! It is deliberately not sticky, so that cooperative members often have partitions to revoke.
//!
//! Invariant: a partition that another member still owns is left out until the next rebalance (KIP-429).

use std::collections::{BTreeMap, BTreeSet};

use floe_kafka_codec::messages::{JoinGroupResponse, SyncGroupRequestAssignment};
use floe_kafka_codec::{
    ConsumerProtocol as _, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    ConsumerProtocolTopic,
};

use crate::workload::Topic;

/// Assigns the partitions round-robin. Only the leader receives members, so the result is empty for the others.
pub fn assign(topic: &Topic, joined: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
    let mut owned = BTreeMap::new();
    for member in &joined.members {
        let subscription = ConsumerProtocolSubscription::decode(&member.metadata);
        let partitions = indexes_in(&subscription.unwrap_or_default().owned_partitions);
        owned.insert(member.member_id.as_str(), partitions);
    }

    let mut assignments = Vec::new();
    for (place, &member_id) in owned.keys().enumerate() {
        let is_target = |index: &u32| *index as usize % owned.len() == place;
        let is_free = |index: &u32| {
            let mut others = owned.iter().filter(|(id, _)| **id != member_id);
            others.all(|(_, partitions)| !partitions.contains(index))
        };
        let partitions = (0..topic.partitions).filter(is_target).filter(is_free);

        let assignment = ConsumerProtocolAssignment {
            assigned_partitions: listed(topic, partitions),
            user_data: None,
        };
        assignments.push(SyncGroupRequestAssignment {
            member_id: member_id.to_owned(),
            assignment: assignment.encode().unwrap_or_default(),
        });
    }
    assignments
}

/// Lists partitions of `topic` as subscriptions and assignments do.
pub fn listed(topic: &Topic, indexes: impl Iterator<Item = u32>) -> Vec<ConsumerProtocolTopic> {
    let partitions = indexes.filter_map(|index| i32::try_from(index).ok());
    vec![ConsumerProtocolTopic {
        topic: topic.name.to_owned(),
        partitions: partitions.collect(),
    }]
}

/// The reverse of [`listed`].
pub fn indexes_in(topics: &[ConsumerProtocolTopic]) -> BTreeSet<u32> {
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    partitions
        .filter_map(|index| u32::try_from(*index).ok())
        .collect()
}
