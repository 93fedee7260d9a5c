//! The audited deletion of a group's committed offsets, for topics that no member subscribes to.
//!
//! Invariants:
//! - Subscriptions can change during a request, so they are checked again when the offsets log applies the deletion.
//! - The refused partitions of a request share one audit record, and the others share another.

use std::collections::BTreeSet;
use std::fmt::Display;

use floe_access::Resource;
use floe_model::{GroupName, PartitionIndex, TopicId, TopicName};
use floe_rpc::{PartitionKey, TopicsRequest};

use super::Admin;
use crate::error::Error;

/// The offsets to delete in one topic. `Code` is the protocol's error code.
#[derive(Clone, Debug)]
pub struct OffsetDeletion<Code> {
    /// The topic name in the request.
    pub topic: String,
    /// The partition indexes in the request.
    pub partitions: Vec<i32>,
    /// The result of checking the topic's ACLs.
    pub authorized: Result<(), Code>,
}

/// Why the offset of a partition is not deleted.
#[derive(Clone, Debug)]
pub enum OffsetRefusal {
    /// A member of the group subscribes to the topic.
    Subscribed,
    /// The topic name is invalid.
    InvalidTopicName,
    /// The topic or the partition does not exist.
    UnknownPartition,
    /// The node could not find out whether the topic exists.
    LookupFailed(Error),
}

impl Admin<'_> {
    /// Deletes offsets, and returns a result for each partition of each topic, in the order of the request. `code`
    /// translates a refusal for both the result and the audit record.
    pub async fn delete_offsets<Code: Copy + Display>(
        self,
        group: GroupName,
        topics: &[OffsetDeletion<Code>],
        code: fn(OffsetRefusal) -> Code,
    ) -> Result<Vec<Vec<Result<PartitionKey, Code>>>, Error> {
        let audit = || self.audit("delete_offsets", Resource::Group(group.as_str()));
        let names: Vec<_> = topics.iter().map(|one| one.topic.clone()).collect();
        let readership = self.broker.readership(group.clone(), names.clone()).await;
        let readership = readership.inspect_err(|error| audit().failed(error))?;
        let mut results: Vec<Vec<_>> = Vec::new();
        for (one, is_read) in topics.iter().zip(&readership.is_read) {
            let found = match (one.authorized, is_read) {
                (Err(denied), _) => Err(denied),
                (Ok(()), true) => Err(code(OffsetRefusal::Subscribed)),
                (Ok(()), false) => self.find_topic(&one.topic).await.map_err(code),
            };
            let key = |&index: &i32| partition_key(found?, index).map_err(code);
            results.push(one.partitions.iter().map(key).collect());
        }
        let all = || results.iter().flatten().copied();
        let refusals: Vec<_> = all().filter_map(Result::err).collect();
        if let Some(first) = refusals.first() {
            audit()
                .with("partition_count", refusals.len())
                .failed(first);
        }
        let keys: BTreeSet<_> = all().flatten().collect();
        if !keys.is_empty() {
            let change = audit()
                .with("topics", names)
                .with("partition_count", keys.len());
            let is_deleted = |key: &PartitionKey| keys.contains(key);
            let change = self.with_replaced(change, &group, &is_deleted).await;
            change.record(self.broker.delete_offsets(group, &readership, keys).await)?;
        }
        Ok(results)
    }

    /// Returns a topic's id and its number of partitions. Only the controller can confirm that a topic is missing.
    async fn find_topic(self, name: &str) -> Result<(TopicId, usize), OffsetRefusal> {
        let name = TopicName::new(name).map_err(|_| OffsetRefusal::InvalidTopicName)?;
        let mut topic_id = self.broker.topic_id_named(&name);
        if topic_id.is_none() {
            let request = TopicsRequest {
                names: Some(vec![name]),
                auto_create: false,
            };
            let found = self.broker.topics(request).await;
            let found = found.map_err(OffsetRefusal::LookupFailed)?;
            topic_id = found.topics.first().map(|topic| topic.topic_id);
        }
        topic_id
            .and_then(|id| Some((id, self.broker.partition_count(&id)?)))
            .ok_or(OffsetRefusal::UnknownPartition)
    }
}

fn partition_key(
    (topic_id, count): (TopicId, usize),
    index: i32,
) -> Result<PartitionKey, OffsetRefusal> {
    match u32::try_from(index) {
        Ok(index) if (index as usize) < count => Ok(PartitionKey {
            topic_id,
            partition: PartitionIndex(index),
        }),
        _ => Err(OffsetRefusal::UnknownPartition),
    }
}
