//! The methods of [`Broker`] that `features/retention/` implements.

use floe_model::{Offset, TopicId, TopicName};
use floe_rpc::{PartitionKey, Trim};

use crate::broker::Broker;
use crate::error::Error;

impl Broker {
    /// Moves the log start offset of a partition to `before`, or to the high watermark if that is `None`. The records of a
    /// covered topic are backed up first.
    ///
    /// # Errors
    /// This node does not lead the partition, the topic does not allow it, or `before` is outside the log.
    pub async fn delete_records(
        &self,
        key: PartitionKey,
        before: Option<Offset>,
    ) -> Result<Offset, Error> {
        let before = Box::pin(self.features.backups.save_before_trim(key, before)).await;
        self.features.retention.delete_records(key, before).await
    }

    /// Moves the log start offsets of several partitions forward, for a native client.
    ///
    /// # Errors
    /// The error of the first partition that failed. The partitions before it have been trimmed.
    pub async fn trim(&self, request: Trim) -> Result<(), Error> {
        self.core().check_serving()?;
        for (key, offset) in request.parts {
            self.delete_records(key, Some(offset.max(Offset::ZERO)))
                .await?;
        }
        Ok(())
    }

    /// Looks up a topic from which records are to be deleted.
    pub fn trimmable_topic(
        &self,
        name: &TopicName,
    ) -> impl Future<Output = Result<TopicId, Error>> {
        self.features.retention.trimmable_topic(name)
    }
}
