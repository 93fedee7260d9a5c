//! The methods of [`Broker`] that `features/retention/` implements.

use floe_model::{Offset, TopicId, TopicName};
use floe_rpc::{PartitionKey, Trim};

use crate::broker::Broker;
use crate::error::Error;

impl Broker {
    /// Moves the log start offset of a partition to `before`, or to the high watermark if that is `None`.
    pub fn delete_records(
        &self,
        key: PartitionKey,
        before: Option<Offset>,
    ) -> impl Future<Output = Result<Offset, Error>> {
        self.features.retention.delete_records(key, before)
    }

    /// Moves the log start offsets of several partitions forward, for a native client.
    pub fn trim(&self, request: Trim) -> impl Future<Output = Result<(), Error>> {
        self.features.retention.trim(request)
    }

    /// Looks up a topic from which records are to be deleted.
    pub fn trimmable_topic(
        &self,
        name: &TopicName,
    ) -> impl Future<Output = Result<TopicId, Error>> {
        self.features.retention.trimmable_topic(name)
    }
}
