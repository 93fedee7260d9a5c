//! Removes from lists and descriptions what a native client may not describe.
//!
//! Invariant: only the local metadata decides, so a list never waits for the controller.

use floe_access::{Operation, Resource};
use floe_metadata::State;
use floe_model::limits::LEGACY_BATCH_BYTES_MAX;
use floe_model::{GroupName, TopicId, TopicName};
use floe_rpc::{CommittedOffset, GroupDescription, GroupPositions, TopicInfo, TransactionInfo};

use super::ClientService;

impl ClientService {
    pub(crate) fn sees(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.is_free() || self.broker.sees(&self.principal, operation, resource)
    }

    pub(crate) fn sees_topic(&self, name: &TopicName) -> bool {
        self.sees(Operation::Describe, Resource::Topic(name.as_str()))
    }

    pub(crate) fn sees_group(&self, name: &GroupName) -> bool {
        self.sees_cluster() || self.sees_into_group(name)
    }

    pub(crate) fn sees_cluster(&self) -> bool {
        self.sees(Operation::Describe, Resource::Cluster)
    }

    pub(crate) fn sees_transaction(&self, id: &str) -> bool {
        self.sees_cluster() || self.sees(Operation::Describe, Resource::TransactionalId(id))
    }

    /// Removes the partitions of topics that the client may not describe, unless it may describe the cluster.
    pub(crate) fn hide_partitions(&self, transaction: &mut TransactionInfo) {
        if !transaction.partitions.is_empty() && !self.sees_cluster() {
            let state = self.broker.core().metadata.state();
            let partitions = &mut transaction.partitions;
            partitions.retain(|key| self.sees_id(&state, key.topic_id));
        }
    }

    /// Whether the client may see a group's members and offsets, and not only its name in a list.
    pub(crate) fn sees_into_group(&self, name: &GroupName) -> bool {
        self.sees(Operation::Describe, Resource::Group(name.as_str()))
    }

    /// Removes the topic's settings unless the client may describe them.
    pub(crate) fn shown(&self, mut topic: TopicInfo) -> TopicInfo {
        let name = Resource::Topic(topic.name.as_str());
        if !self.sees(Operation::DescribeConfigs, name) {
            // A producer sends a record above the limit of older nodes only if it knows that the topic allows it.
            let is_large = |bytes: usize| bytes > LEGACY_BATCH_BYTES_MAX;
            topic.configs.retain(|key, value| {
                key == "max.message.bytes" && value.parse().is_ok_and(is_large)
            });
        }
        topic
    }

    /// Removes the offsets of topics that the client may not describe.
    pub(crate) fn shown_offsets(&self, mut offsets: Vec<CommittedOffset>) -> Vec<CommittedOffset> {
        if !self.is_free() {
            let state = self.broker.core().metadata.state();
            offsets.retain(|offset| self.sees_id(&state, offset.key.topic_id));
        }
        offsets
    }

    pub(crate) fn shown_positions(&self, group: GroupPositions) -> GroupPositions {
        let offsets = self.shown_offsets(group.offsets);
        GroupPositions { offsets, ..group }
    }

    /// Removes the subscriptions, assignments and offsets of topics that the client may not describe.
    pub(crate) fn shown_group(&self, mut group: GroupDescription) -> GroupDescription {
        if self.is_free() {
            return group;
        }
        let state = self.broker.core().metadata.state();
        for member in &mut group.members {
            member.topics.retain(|topic| self.sees_topic(topic));
            let partitions = &mut member.partitions;
            partitions.retain(|key| self.sees_id(&state, key.topic_id));
        }
        let offsets = self.shown_offsets(group.offsets);
        GroupDescription { offsets, ..group }
    }

    fn sees_id(&self, state: &State, id: TopicId) -> bool {
        let topic = state.topic(&id);
        topic.is_none_or(|topic| self.sees_topic(&topic.name))
    }
}
