//! Serves DeleteRecords: moves the log start offset of a partition forward at a client's request.

use std::time::Duration;

use floe_metadata::TopicConfig;
use floe_model::{Offset, TopicId, TopicName};
use floe_rpc::{PartitionKey, Trim};

use super::Retention;
use crate::error::{Error, out_of_range};
use crate::partition::Control;

/// How long a request waits for the controller to confirm a topic's cleanup policy. The local metadata decides after that.
const CONFIRM_LIMIT: Duration = Duration::from_millis(500);

impl Retention {
    /// Moves the log start offset of a partition to `before`, or to the high watermark if that is `None`.
    /// Returns the new log start offset.
    ///
    /// # Errors
    /// This node does not lead the partition, `compact` is the only cleanup policy of the topic, or `before` is negative
    /// or above the high watermark.
    pub(crate) async fn delete_records(
        &self,
        key: PartitionKey,
        before: Option<Offset>,
    ) -> Result<Offset, Error> {
        self.core.check_serving()?;
        let (partition, _) = self.core.leader_replica(key).await?;
        Box::pin(self.check_deletable(key.topic_id)).await?;
        partition.check_not_mirrored(&self.core.metadata.state())?;
        let end = partition.log().high_watermark();
        let before = before.unwrap_or(end);
        if before < Offset(0) || before > end {
            return Err(out_of_range(before, partition.log_start_offset(), end));
        }
        if before > partition.log_start_offset() {
            Box::pin(self.admit_trim(partition.group(), before)).await;
            partition.control(Control::TrimBefore(before)).await?;
            self.schedule.now(partition.group());
        }
        Ok(partition.log_start_offset())
    }

    /// Moves the log start offsets of several partitions forward, for a native client.
    ///
    /// # Errors
    /// The error of the first partition that failed. The partitions before it have been trimmed.
    pub(crate) async fn trim(&self, request: Trim) -> Result<(), Error> {
        self.core.check_serving()?;
        for (key, offset) in request.parts {
            self.delete_records(key, Some(offset.max(Offset::ZERO)))
                .await?;
        }
        Ok(())
    }

    /// Looks up a topic from which records are to be deleted. Any node can answer, unlike for the deletion itself.
    ///
    /// # Errors
    /// The topic does not exist, or `compact` is its only cleanup policy.
    pub(crate) async fn trimmable_topic(&self, name: &TopicName) -> Result<TopicId, Error> {
        let topic_id = self.core.known_topic(name).await?;
        if let Some(config) = self.core.topic_config(name) {
            refuse_compacted(&config)?;
        }
        Ok(topic_id)
    }

    async fn check_deletable(&self, topic_id: TopicId) -> Result<(), Error> {
        // The policy may have been changed through another node a moment ago.
        let confirmed = self.core.confirmer.confirm(CONFIRM_LIMIT).await;
        let state = confirmed.unwrap_or_else(|_| self.core.metadata.state());
        let topic = state
            .topic(&topic_id)
            .ok_or(Error::UnknownTopicOrPartition)?;
        refuse_compacted(&topic.config)
    }
}

fn refuse_compacted(config: &TopicConfig) -> Result<(), Error> {
    match config.only_compacts() {
        true => Err(Error::CompactedTopic),
        false => Ok(()),
    }
}
