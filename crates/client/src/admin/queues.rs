//! Administration of queues, which Kafka calls share groups. [`Admin::delete_group`] deletes one.

use std::collections::BTreeMap;

use floe_model::{GroupName, Offset, PartitionIndex, TopicId, TopicName};
use floe_rpc::{AlterQueue, PartitionKey, QueueDescription, QueueReopen, RemoveQueueTopics};

use super::Admin;
use crate::Error;
use crate::routing::{Call, Coordinator, group_name, topic_name};

/// A change of a queue, which is applied as a whole. Returned by [`Admin::alter_queue`].
#[derive(Debug)]
#[must_use]
pub struct AlterQueueRequest {
    admin: Admin,
    group: String,
    creates: bool,
    settings: BTreeMap<String, Option<String>>,
    topics: Vec<String>,
    is_dry_run: bool,
}

impl AlterQueueRequest {
    /// Creates the queue unless it exists.
    pub fn create(mut self) -> Self {
        self.creates = true;
        self
    }

    /// Changes a setting, such as `share.delivery.count.limit`.
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.insert(name.into(), Some(value.into()));
        self
    }

    /// Restores the default of a setting.
    pub fn reset_config(mut self, name: impl Into<String>) -> Self {
        self.settings.insert(name.into(), None);
        self
    }

    /// Subscribes the queue to a topic. It starts at the first record, unless `share.auto.offset.reset` is set.
    pub fn topic(mut self, topic: impl Into<String>) -> Self {
        self.topics.push(topic.into());
        self
    }

    /// Only validates the change.
    pub fn validate_only(mut self) -> Self {
        self.is_dry_run = true;
        self
    }

    /// Sends the request. If this future is dropped, the change may still take effect.
    ///
    /// # Errors
    /// `InvalidInput` for an invalid setting, `NotFound` for an unknown topic, `Incompatible`, `Unavailable`, `TimedOut`.
    pub async fn send(self) -> Result<(), Error> {
        let Self {
            admin: Admin {
                client, timeout, ..
            },
            group,
            creates,
            settings,
            topics,
            is_dry_run,
        } = self;
        let topics = topics
            .into_iter()
            .map(topic_name)
            .collect::<Result<_, _>>()?;
        let request = AlterQueue {
            group: group_name(group)?,
            creates,
            settings,
            topics,
            is_dry_run,
        };
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.alter_queue(call.context, request).await }
        };
        client
            .ask_coordinator(&Coordinator::new(request.group.clone()), timeout, ask)
            .await
    }
}

/// A request to make a queue stop reading topics. Returned by [`Admin::remove_queue_topics`].
#[derive(Debug)]
#[must_use]
pub struct RemoveQueueTopicsRequest {
    admin: Admin,
    group: String,
    topics: Vec<String>,
    is_dry_run: bool,
}

impl RemoveQueueTopicsRequest {
    /// Only validates the change.
    pub fn validate_only(mut self) -> Self {
        self.is_dry_run = true;
        self
    }

    /// Sends the request, and returns the topics that the queue did not read. Those can include topics that an attempt
    /// without a response has removed. If this future is dropped, the change may still take effect.
    ///
    /// # Errors
    /// `GroupNotEmpty`, `NotFound` for an unknown queue, `Incompatible`, `Unavailable`, `TimedOut`.
    pub async fn send(self) -> Result<Vec<TopicName>, Error> {
        let topics = self.topics.into_iter().map(topic_name);
        let request = RemoveQueueTopics {
            group: group_name(self.group)?,
            topics: topics.collect::<Result<_, _>>()?,
            is_dry_run: self.is_dry_run,
        };

        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.remove_queue_topics(call.context, request).await }
        };
        let client = &self.admin.client;
        client
            .ask_any_with_long_timeout(self.admin.timeout, ask)
            .await
    }
}

impl Admin {
    /// Returns a request that removes topics from a queue without consumers, which discards its unfinished records in them.
    /// A deleted topic can be removed too, so that the queue does not read it when it is created again.
    pub fn remove_queue_topics<T: Into<String>>(
        &self,
        group: impl Into<String>,
        topics: impl IntoIterator<Item = T>,
    ) -> RemoveQueueTopicsRequest {
        RemoveQueueTopicsRequest {
            admin: self.clone(),
            group: group.into(),
            topics: topics.into_iter().map(Into::into).collect(),
            is_dry_run: false,
        }
    }

    /// Returns a request that creates or changes a queue.
    pub fn alter_queue(&self, group: impl Into<String>) -> AlterQueueRequest {
        AlterQueueRequest {
            admin: self.clone(),
            group: group.into(),
            creates: false,
            settings: BTreeMap::new(),
            topics: Vec::new(),
            is_dry_run: false,
        }
    }

    /// Returns the names of the queues that the client may describe, in ascending order.
    ///
    /// # Errors
    /// `Incompatible`, `Unavailable`, `TimedOut`.
    pub async fn queues(&self) -> Result<Vec<GroupName>, Error> {
        self.client
            .ask_any(self.timeout, |call: Call| async move {
                call.api.list_queues(call.context).await
            })
            .await
    }

    /// Returns a queue's settings, and its progress in each partition.
    ///
    /// # Errors
    /// `NotFound`, `Incompatible`, `Unavailable`, `TimedOut`.
    pub async fn describe_queue(
        &self,
        group: impl Into<String>,
    ) -> Result<QueueDescription, Error> {
        let coordinator = Coordinator::new(group_name(group)?);
        let ask = |call: Call| {
            let group = coordinator.group.clone();
            async move { call.api.describe_queue(call.context, group).await }
        };
        self.client
            .ask_coordinator(&coordinator, self.timeout, ask)
            .await
    }

    /// Makes a queue deliver up to 1,000 finished records of one partition again. Other groups are not affected.
    /// Returns the offsets whose records no longer exist, which is all of them if the topic does not have `topic_id`.
    ///
    /// # Errors
    /// `NotFound`, `Incompatible`, `TimedOut`. `Unavailable` if the queue has too many unfinished records.
    pub async fn reopen_records(
        &self,
        group: impl Into<String>,
        (topic, topic_id): (&str, TopicId),
        partition: PartitionIndex,
        offsets: &[Offset],
    ) -> Result<Vec<Offset>, Error> {
        let (group, topic) = (group_name(group)?, topic_name(topic)?);
        let key: PartitionKey = self
            .client
            .fresh_layout_of(&topic, false, self.timeout)
            .await?
            .key(partition)?;
        if key.topic_id != topic_id {
            return Ok(offsets.to_vec());
        }
        let ask = |call: Call| {
            let request = QueueReopen {
                group: group.clone(),
                key,
                offsets: offsets.to_vec(),
            };
            async move { call.api.queue_reopen(call.context, request).await }
        };
        self.client.ask_leader(&topic, key, self.timeout, ask).await
    }
}
