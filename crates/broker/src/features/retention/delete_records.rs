//! Serves DeleteRecords: moves the log start offset of a partition forward at a client's request.
//!
//! Invariant: a request that arrives after a topic's protection was acknowledged deletes nothing.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{ProtectedChange, State, TopicConfig};
use floe_model::{Level, Offset, TopicId, TopicName};
use floe_rpc::PartitionKey;

use super::Retention;
use crate::error::{Error, out_of_range};
use crate::metadata::METADATA_TIMEOUT;
use crate::partition::Control;

/// How long a request waits for the controller to confirm a topic's cleanup policy, in a cluster that cannot protect topics
/// yet. The local metadata decides after that.
const CONFIRM_LIMIT: Duration = Duration::from_millis(500);

impl Retention {
    /// Moves the log start offset of a partition to `before`, or to the high watermark if that is `None`.
    /// Returns the new log start offset.
    ///
    /// # Errors
    /// This node does not lead the partition, the topic is protected or only compacted, the controller did not respond,
    /// or `before` is negative or above the high watermark.
    pub(crate) async fn delete_records(
        &self,
        key: PartitionKey,
        before: Option<Offset>,
    ) -> Result<Offset, Error> {
        self.core.check_serving()?;
        let (partition, _) = self.core.leader_replica(key).await?;
        let state = Box::pin(self.current_metadata()).await?;
        check_deletable(&state, key.topic_id)?;
        partition.check_not_mirrored(&self.core.metadata.state())?;
        let end = partition.log().high_watermark();
        let before = before.unwrap_or(end);
        if before < Offset(0) || before > end {
            return Err(out_of_range(before, partition.log_start_offset(), end));
        }
        if before > partition.log_start_offset() {
            Box::pin(self.admit_trim(partition.group(), before)).await;
            // The topic may have been protected while a backup delayed the trim.
            check_deletable(&self.core.metadata.state(), key.topic_id)?;
            partition.control(Control::TrimBefore(before)).await?;
            self.schedule.now(partition.group());
        }
        Ok(partition.log_start_offset())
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

    /// The settings may have been changed through another node a moment ago.
    async fn current_metadata(&self) -> Result<Arc<State>, Error> {
        let confirmer = &self.core.confirmer;
        if self.core.feature_level() >= Level::PROTECTED_TOPICS {
            return confirmer.confirm(METADATA_TIMEOUT / 4).await;
        }

        let confirmed = confirmer.confirm(CONFIRM_LIMIT).await;
        Ok(confirmed.unwrap_or_else(|_| self.core.metadata.state()))
    }
}

fn check_deletable(state: &State, topic_id: TopicId) -> Result<(), Error> {
    let topic = state
        .topic(&topic_id)
        .ok_or(Error::UnknownTopicOrPartition)?;

    topic.check_unprotected(ProtectedChange::RecordDeletion)?;
    refuse_compacted(&topic.config)
}

fn refuse_compacted(config: &TopicConfig) -> Result<(), Error> {
    match config.only_compacts() {
        true => Err(Error::CompactedTopic),
        false => Ok(()),
    }
}
