//! One member of a share group, and its record in the cluster metadata.
//!
//! Invariant: the record of a member that reads all partitions is only its profile, which nodes below feature level 17 can
//! decode. The profile of any other member is followed by one list of partition indexes for each of its topics.

use std::collections::BTreeSet;

use floe_model::limits::ENTRY_BYTES_MAX;
use floe_model::{MemberRecord, PartitionIndex, TopicIdPartition, TopicName};
use serde::{Deserialize, Serialize};

use super::assignor::Assignment;
use crate::{Client, TopicShape, Topics, client, versioned};

/// A usual member id and the fixed fields of a record.
const FIXED_BYTES: usize = 64;
/// The length of a topic's name, and a list with one of its partitions.
const TOPIC_BYTES: usize = 5;

/// The first part of the `subscription` in a member's record. Its encoding must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Profile {
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) rack: Option<String>,
    pub(super) topics: BTreeSet<TopicName>,
}

#[derive(Default)]
pub(super) struct Member {
    pub(super) client: Client,
    pub(super) profile: Profile,
    /// Whether the assignor chooses its partitions.
    pub(super) is_assignable: bool,
    /// The assignment that has been replicated. Without one, it has all partitions of its topics.
    pub(super) assignment: Option<Assignment>,
    /// The generation in which it joined.
    pub(super) join_epoch: i32,
    /// The epoch in the last response of this coordinator, if there was one.
    pub(super) sent_epoch: Option<i32>,
    /// Its topics at that time. A re-created topic has a new id, even if the assignment is the same.
    pub(super) sent_topics: Option<Vec<TopicShape>>,
    pub(super) expires_at_ms: u64,
}

impl Member {
    pub(super) fn restored(record: &MemberRecord) -> Self {
        let (profile, rest) =
            versioned::decode_start::<Profile>(&record.subscription).unwrap_or_default();

        let lists = versioned::decode::<Vec<Vec<u32>>, ENTRY_BYTES_MAX>(rest).ok();
        let assignment: Option<Assignment> = lists.map(|lists| {
            let by_topic = profile.topics.iter().cloned().zip(lists);
            by_topic.filter(|(_, list)| !list.is_empty()).collect()
        });

        Self {
            client: Client::restored(
                record,
                profile.client_id.clone(),
                profile.client_host.clone(),
            ),
            profile,
            is_assignable: assignment.is_some(),
            assignment,
            join_epoch: record.member_epoch,
            sent_epoch: None,
            sent_topics: None,
            expires_at_ms: u64::MAX,
        }
    }

    pub(super) fn record(&self, assignment: Option<&Assignment>) -> MemberRecord {
        let mut subscription = versioned::encode(&self.profile);
        if let Some(assignment) = assignment {
            let list_of = |topic| assignment.get(topic).cloned().unwrap_or_default();
            let lists: Vec<Vec<u32>> = self.profile.topics.iter().map(list_of).collect();
            subscription.extend(versioned::encode(&lists));
        }

        self.client.record(subscription, self.join_epoch)
    }

    /// Those of its topics that exist.
    pub(super) fn shapes(&self, topics: &Topics) -> Vec<TopicShape> {
        let names = self.profile.topics.iter();
        names.filter_map(|name| topics.get(name).copied()).collect()
    }

    /// The partitions from which it should fetch.
    pub(super) fn partitions(&self, topics: &Topics) -> BTreeSet<TopicIdPartition> {
        let mut partitions = BTreeSet::new();
        for name in &self.profile.topics {
            let Some(shape) = topics.get(name) else {
                continue;
            };
            let key = |index| TopicIdPartition {
                topic_id: shape.topic_id,
                partition: PartitionIndex(index),
            };

            match &self.assignment {
                None => partitions.extend((0..shape.partitions).map(key)),
                Some(assignment) => {
                    let indexes = assignment.get(name).into_iter().flatten().copied();
                    partitions.extend(indexes.filter(|&index| index < shape.partitions).map(key));
                }
            }
        }
        partitions
    }
}

impl client::Member for Member {
    fn client(&self) -> &Client {
        &self.client
    }

    fn size_bytes(&self) -> usize {
        record_bytes(
            &self.client,
            self.profile.rack.as_deref(),
            &self.profile.topics,
        )
    }
}

pub(super) fn record_bytes(
    client: &Client,
    rack: Option<&str>,
    topics: &BTreeSet<TopicName>,
) -> usize {
    let topics_bytes: usize = topics
        .iter()
        .map(|name| name.as_str().len() + TOPIC_BYTES)
        .sum();
    FIXED_BYTES + client.size_bytes() + rack.map_or(0, str::len) + topics_bytes
}
