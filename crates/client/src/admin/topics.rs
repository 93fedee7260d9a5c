//! Administration of topics and partitions, and cluster-wide queries.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::ordering::CollectMap as _;
use floe_model::{NodeId, Offset, PartitionIndex, RequestId, TopicId, TopicName};
use floe_rpc::{
    AlterTopic, ClusterInfo, ClusterLevel, CreateTopic, ElectLeaders, NodeStats, OffsetAt,
    SetReplication, TopicInfo, TopicsRequest, Trim, UpgradeCluster,
};

use super::{Admin, AffectedTopic};
use crate::error::Cause;
use crate::routing::{ATTEMPT_TIMEOUT, Call, topic_name};
use crate::{Error, ErrorCode, ErrorKind, Start};

impl Admin {
    /// Describes the cluster, as seen by the first node that responds.
    ///
    /// # Errors
    /// `Unavailable` if no node responds in time.
    pub async fn cluster(&self) -> Result<ClusterInfo, Error> {
        let ask = |call: Call| async move { call.api.describe_cluster(call.context).await };
        self.client.ask_any(self.timeout, ask).await
    }

    /// Lists all topics, sorted by name.
    ///
    /// # Errors
    /// `Unavailable` if no node responds in time.
    pub async fn topics(&self) -> Result<Vec<TopicInfo>, Error> {
        let ask = |call: Call| async move {
            call.api
                .topics(call.context, TopicsRequest::default())
                .await
        };
        let answer = self.client.ask_any(self.timeout, ask).await?;

        self.client.core.layouts.forget_unlisted(&answer);
        Ok(answer.topics)
    }

    /// Describes topics as the node at `addr` sees them, with the offsets of that node's own replicas. Topics that do not
    /// exist are left out.
    ///
    /// # Errors
    /// The node does not respond in time, or the client may not describe one of the topics.
    pub async fn describe_topics_at(
        &self,
        addr: &str,
        names: &[TopicName],
    ) -> Result<Vec<TopicInfo>, Error> {
        let ask = |call: Call| {
            let request = TopicsRequest {
                names: Some(names.to_vec()),
                auto_create: false,
            };
            async move { call.api.topics(call.context, request).await }
        };

        let answer = self.client.ask_once(addr, self.timeout, ask).await?;
        Ok(answer.topics)
    }

    /// Describes one topic.
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`.
    pub async fn describe_topic(&self, topic: impl Into<String>) -> Result<TopicInfo, Error> {
        let topic = topic_name(topic)?;
        let request = TopicsRequest {
            names: Some(vec![topic.clone()]),
            auto_create: false,
        };
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.topics(call.context, request).await }
        };
        let answer = self.client.ask_any(self.timeout, ask).await?;
        // Cache the metadata, because the next request may go to a node whose metadata is older.
        self.client.core.layouts.merge(&answer);
        let found = answer.topics.into_iter().find(|info| info.name == topic);
        found.ok_or_else(|| Error::code_error(ErrorCode::UnknownTopicOrPartition).in_topic(&topic))
    }

    /// Describes the given topics, sorted by name. Topics that do not exist are omitted.
    ///
    /// # Errors
    /// `Unavailable` if no node responds in time.
    pub async fn describe_topics(&self, topics: &[TopicName]) -> Result<Vec<TopicInfo>, Error> {
        let request = TopicsRequest {
            names: Some(topics.to_vec()),
            auto_create: false,
        };
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.topics(call.context, request).await }
        };
        Ok(self.client.ask_any(self.timeout, ask).await?.topics)
    }

    /// Returns a request to create a topic. Configure it, then call [`CreateTopicRequest::send`].
    pub fn create_topic(&self, topic: impl Into<String>) -> CreateTopicRequest {
        CreateTopicRequest {
            admin: self.clone(),
            topic: topic.into(),
            partitions: 1,
            replication: None,
            configs: BTreeMap::new(),
            if_not_exists: false,
        }
    }

    /// Returns a request to alter a topic. Add the changes, then call [`AlterTopicRequest::send`].
    pub fn alter_topic(&self, topic: impl Into<String>) -> AlterTopicRequest {
        AlterTopicRequest {
            admin: self.clone(),
            topic: topic.into(),
            partitions: None,
            configs: BTreeMap::new(),
        }
    }

    /// Deletes a topic and its records. Returns the id of the deleted topic.
    ///
    /// A topic that backups cover first gets a final backup. If the bucket fails, the call can take about 25 seconds.
    /// If much remains to be uploaded, the deletion continues after a timeout.
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`, `TimedOut`.
    pub async fn delete_topic(&self, topic: impl Into<String>) -> Result<TopicId, Error> {
        let topic = topic_name(topic)?;
        let find = |call: Call| {
            let topic = topic.clone();
            async move { call.api.current_topic(call.context, topic).await }
        };
        let found = self.client.ask_any(self.timeout, find).await;
        let topic_id = found.map_err(|error| error.in_topic(&topic))?;
        let mut asked_before = false;
        let ask = |call: Call| {
            asked_before |= call.is_unsure;
            async move { call.api.delete_topic(call.context, topic_id).await }
        };
        let outcome = self
            .client
            .ask_any_with_long_timeout(self.timeout, ask)
            .await;
        match outcome {
            // An earlier attempt of this call has already deleted the topic.
            Err(error) if asked_before && error.kind() == crate::ErrorKind::NotFound => {}
            Err(error) => return Err(error.in_topic(&topic)),
            Ok(_) => {}
        }
        self.client.core.layouts.forget_deleted(&topic, topic_id);
        Ok(topic_id)
    }

    /// Transfers the leadership of one partition, one topic or all topics to the preferred leaders,
    /// or to the node [`ElectLeaders::to`]. Returns the number of transfers started.
    ///
    /// # Errors
    /// `NotFound`, `InvalidInput`, `Unavailable`.
    pub async fn elect_leaders(&self, request: ElectLeaders) -> Result<u32, Error> {
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.elect_leaders(call.context, request).await }
        };
        self.client.ask_any(self.timeout, ask).await
    }

    /// Sets the replication factor of a topic and returns the number of partitions affected. The
    /// partition leaders add or remove replicas in the background.
    ///
    /// # Errors
    /// `NotFound`, `InvalidInput` if the cluster has too few nodes, `Unavailable`.
    pub async fn set_replication(
        &self,
        topic: impl Into<String>,
        replication: u32,
    ) -> Result<u32, Error> {
        let topic = topic_name(topic)?;
        let request = SetReplication { topic, replication };
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.set_replication(call.context, request).await }
        };
        self.client.ask_any(self.timeout, ask).await
    }

    /// Raises the cluster's feature level to the newest that all nodes support. With
    /// [`UpgradeCluster::is_question`], only reports the feature levels.
    ///
    /// # Errors
    /// `InvalidInput` if a node prevents the upgrade, `Unavailable`.
    pub async fn upgrade_cluster(&self, request: UpgradeCluster) -> Result<ClusterLevel, Error> {
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.upgrade_cluster(call.context, request).await }
        };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
    }

    /// Returns the lowest replication throttle that is configured for any node, in bytes per
    /// second, or `None` if no throttle is configured.
    ///
    /// # Errors
    /// `Incompatible` if the node runs an older release; `Unavailable`, `TimedOut`.
    pub async fn replication_throttle(&self) -> Result<Option<u64>, Error> {
        let ask = |call: Call| async move { call.api.replication_throttle(call.context).await };
        self.ask_first_node(ask).await
    }

    /// Looks up the offset of the position `at` (such as the start, the end or a timestamp) in each partition of a
    /// topic. For a timestamp, the offset is `None` if the partition has no record at or after that time.
    ///
    /// `Start::End` is the high watermark. A consumer reads only up to [`Admin::last_stable_offsets`].
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`.
    pub async fn offsets(
        &self,
        topic: impl Into<String>,
        at: Start,
    ) -> Result<BTreeMap<PartitionIndex, Option<Offset>>, Error> {
        let topic = topic_name(topic)?;
        let at = match at {
            Start::Start => OffsetAt::Start,
            Start::End => OffsetAt::HighWatermark,
            Start::Timestamp(at_ms) => OffsetAt::Timestamp(at_ms),
            Start::Offset(offset) => {
                let layout = self
                    .client
                    .fresh_layout_of(&topic, false, self.timeout)
                    .await?;
                return Ok(layout
                    .keys()
                    .filter(|key| self.is_selected(key.partition.0))
                    .map(|key| (key.partition, Some(offset)))
                    .collect_map());
            }
        };
        self.offsets_at(&topic, at).await
    }

    /// Looks up the last stable offset of each partition of a topic, which is where a consumer's reads end. It is the
    /// first offset of the oldest open transaction, or the high watermark if no transaction is open.
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`.
    pub async fn last_stable_offsets(
        &self,
        topic: impl Into<String>,
    ) -> Result<BTreeMap<PartitionIndex, Option<Offset>>, Error> {
        let topic = topic_name(topic)?;
        self.offsets_at(&topic, OffsetAt::End).await
    }

    async fn offsets_at(
        &self,
        topic: &TopicName,
        at: OffsetAt,
    ) -> Result<BTreeMap<PartitionIndex, Option<Offset>>, Error> {
        let layout = self
            .client
            .fresh_layout_of(topic, false, self.timeout)
            .await?;
        let keys = layout
            .keys()
            .filter(|key| self.is_selected(key.partition.0));
        let wanted = keys.map(|key| (key, at)).collect_map();
        let found = self
            .client
            .look_up_offsets(topic, wanted, self.timeout)
            .await?;
        Ok(found
            .into_iter()
            .map(|(key, offset)| (key.partition, offset))
            .collect_map())
    }

    /// Deletes the records of a partition whose offset is less than `before`.
    ///
    /// # Errors
    /// `OutOfRange` if `before` is above the high watermark, `InvalidInput` if the only cleanup policy of the topic is
    /// `compact`, `NotFound`, `Unavailable`.
    pub async fn trim(
        &self,
        topic: impl Into<String>,
        partition: PartitionIndex,
        before: Offset,
    ) -> Result<(), Error> {
        let topic = topic_name(topic)?;
        let layout = self
            .client
            .fresh_layout_of(&topic, false, self.timeout)
            .await?;
        let key = layout.key(partition)?;
        let ask = |call: Call| {
            let request = Trim {
                parts: vec![(key, before)],
            };
            async move { call.api.trim(call.context, request).await }
        };
        let outcome = self.client.ask_leader(&topic, key, self.timeout, ask).await;
        outcome.map_err(|error| error.in_partition(&topic, partition))
    }

    /// Returns the counters of one node.
    ///
    /// # Errors
    /// `NotFound` for an unknown node, `Unavailable`.
    pub async fn node_stats(&self, node: NodeId) -> Result<NodeStats, Error> {
        let cluster = self.cluster().await?;
        let known = cluster.nodes.into_iter().find(|info| info.node == node);
        let addr = known.ok_or(Cause::NoSuchNode { node })?.client_addr;
        let ask = |call: Call| async move { call.api.node_stats(call.context).await };
        self.client.ask_addr(&addr, self.timeout, ask).await
    }
}

/// A request to create a topic, returned by [`Admin::create_topic`].
#[derive(Clone, Debug)]
#[must_use = "the request does nothing until send() is called"]
pub struct CreateTopicRequest {
    admin: Admin,
    topic: String,
    partitions: u32,
    replication: Option<u32>,
    configs: BTreeMap<String, String>,
    if_not_exists: bool,
}

impl CreateTopicRequest {
    /// Sets the number of partitions. The default is 1.
    pub fn partitions(mut self, partitions: u32) -> Self {
        self.partitions = partitions;
        self
    }

    /// Sets the replication factor. The default is 3, or the number of nodes if that is lower.
    pub fn replication(mut self, replication: u32) -> Self {
        self.replication = Some(replication);
        self
    }

    /// Sets a topic setting by its Kafka name, such as `retention.ms`.
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.insert(name.into(), value.into());
        self
    }

    /// Makes the request succeed if the topic already exists.
    pub fn if_not_exists(mut self) -> Self {
        self.if_not_exists = true;
        self
    }

    /// Creates the topic and waits until every partition accepts writes.
    ///
    /// If this future is dropped, the change may still take effect.
    ///
    /// # Errors
    /// `AlreadyExists`, `InvalidInput`, `Unavailable`, `TimedOut`.
    pub async fn send(self) -> Result<TopicInfo, Error> {
        let request = self.message()?;
        let topic = request.name.clone();
        let ask = |call: Call| {
            let mut request = request.clone();
            request.timeout_ms = request.timeout_ms.min(millis(call.timeout));
            async move { call.api.create_topic(call.context, request).await }
        };
        let admin = &self.admin;
        let made = admin
            .client
            .ask_any_with_long_timeout(admin.timeout, ask)
            .await;
        made.inspect(|info| admin.client.core.layouts.merge_topic(info))
            .map_err(|error| error.in_topic(&topic))
    }

    /// Checks whether the topic could be created. Nothing is changed, so it is cancel safe.
    ///
    /// # Errors
    /// As for [`CreateTopicRequest::send`], and `Incompatible` if the nodes run an older release.
    pub async fn validate(&self) -> Result<(), Error> {
        let request = self.message()?;
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.validate_topic(call.context, request).await }
        };

        match self.admin.client.ask_any(self.admin.timeout, ask).await {
            Err(error) if self.if_not_exists && error.kind() == ErrorKind::AlreadyExists => Ok(()),
            outcome => outcome.map_err(|error| error.in_topic(&request.name)),
        }
    }

    fn message(&self) -> Result<CreateTopic, Error> {
        Ok(CreateTopic {
            name: topic_name(self.topic.clone())?,
            partitions: self.partitions,
            replication: self.replication,
            configs: self.configs.clone(),
            if_not_exists: self.if_not_exists,
            timeout_ms: millis(self.admin.timeout),
            topic_id: Some(TopicId(self.admin.client.core.env.rng.bytes16())),
        })
    }
}

/// The records that a change of a topic would remove, returned by [`AlterTopicRequest::preview`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AlterTopicPreview {
    /// The limits of retention and compaction that become stricter, if any do.
    pub affected: Option<AffectedTopic>,
    /// Whether the topic gives up the records that only the bucket has.
    pub discards_remote_records: bool,
}

/// A request to alter a topic, returned by [`Admin::alter_topic`].
#[derive(Clone, Debug)]
#[must_use = "the request does nothing until send() is called"]
pub struct AlterTopicRequest {
    admin: Admin,
    topic: String,
    partitions: Option<u32>,
    configs: BTreeMap<String, Option<String>>,
}

impl AlterTopicRequest {
    /// Increases the total number of partitions to `partitions`.
    pub fn partitions(mut self, partitions: u32) -> Self {
        self.partitions = Some(partitions);
        self
    }

    /// Sets a topic setting by its Kafka name, such as `retention.ms`.
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.insert(name.into(), Some(value.into()));
        self
    }

    /// Resets a topic setting to its default.
    pub fn reset_config(mut self, name: impl Into<String>) -> Self {
        self.configs.insert(name.into(), None);
        self
    }

    /// Applies the changes and returns the updated topic. If this future is dropped, the change may still take effect.
    ///
    /// # Errors
    /// `NotFound`, `InvalidInput`, `Unavailable`, `TimedOut`.
    pub async fn send(self) -> Result<TopicInfo, Error> {
        let request = self.message()?;
        let name = request.name.clone();
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.alter_topic(call.context, request).await }
        };
        let admin = &self.admin;
        let outcome = admin
            .client
            .ask_any_with_long_timeout(admin.timeout, ask)
            .await;
        outcome
            .inspect(|info| admin.client.core.layouts.merge_topic(info))
            .map_err(|error| error.in_topic(&name))
    }

    /// Validates the changes, and returns which records they would remove. Nothing is changed, so it is cancel safe.
    ///
    /// # Errors
    /// As for [`AlterTopicRequest::send`], and `Incompatible` if the node runs an older release.
    pub async fn preview(&self) -> Result<AlterTopicPreview, Error> {
        let request = self.message()?;
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.preview_alter_topic(call.context, request).await }
        };
        let removals = self.admin.ask_first_node(ask).await;
        let removals = removals.map_err(|error| error.in_topic(&request.name))?;

        let affected = match removals.cleanup {
            Some(cleanup) => Some(self.admin.examine(cleanup, self.admin.timeout).await),
            None => None,
        };
        Ok(AlterTopicPreview {
            affected,
            discards_remote_records: removals.discards_remote_records,
        })
    }

    fn message(&self) -> Result<AlterTopic, Error> {
        Ok(AlterTopic {
            name: topic_name(self.topic.clone())?,
            configs: self.configs.clone(),
            partitions: self.partitions,
            request_id: RequestId(self.admin.client.core.env.rng.bytes16()),
        })
    }
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}
