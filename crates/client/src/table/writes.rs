//! Puts and deletes the keys of a table.
//!
//! Invariants:
//! - A write never creates a topic, and never reaches another topic of the same name.
//! - All tables of a client share their producer ids, so opening a table for each write leaves no state in the cluster.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use floe_model::PartitionIndex;
use floe_rpc::PartitionKey;
use tokio::sync::Semaphore;

use super::Table;
use crate::connection::Connections;
use crate::error::Cause;
use crate::routing::RetryState;
use crate::{Ack, Error, ProducerPool, partition_for_key};

/// Each write in progress needs a producer id, which its partition remembers for a day.
const WRITES_MAX: usize = 128;

pub(super) struct TableWrites {
    producers: ProducerPool,
    connections: OnceLock<Connections>,
    permits: Semaphore,
}

impl Default for TableWrites {
    fn default() -> Self {
        Self {
            producers: ProducerPool::default(),
            connections: OnceLock::new(),
            permits: Semaphore::new(WRITES_MAX),
        }
    }
}

impl Table {
    /// Sets the value of `key`, and waits until a majority of the replicas has it. Every later [`get`](Self::get)
    /// reflects the write, and the client's retries do not duplicate it.
    ///
    /// Each write is one request, and concurrent writes have no order. To load many keys, use a
    /// [`Producer`](crate::Producer), which chooses the same partitions. That relies on the key index, which fixes the
    /// number of partitions.
    ///
    /// # Errors
    /// `NotFound` if the topic was deleted, `InvalidInput` if access is denied, `TooLarge`, `Unavailable`, `TimedOut`.
    /// See [`Error::is_outcome_unknown`].
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Ack, Error> {
        let key = Bytes::copy_from_slice(key.as_ref());
        Box::pin(self.write(key, Some(value.into()))).await
    }

    /// Deletes `key` by writing a tombstone, whether or not the key has a value.
    ///
    /// # Errors
    /// The same as [`put`](Self::put).
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<Ack, Error> {
        let key = Bytes::copy_from_slice(key.as_ref());
        Box::pin(self.write(key, None)).await
    }

    async fn write(&self, key: Bytes, value: Option<Bytes>) -> Result<Ack, Error> {
        let core = &self.client.core;
        let writes = &core.tables.writes;
        let mut retry = RetryState::new(&self.client, self.timeout);

        let Ok(_permit) = tokio::time::timeout(self.timeout, writes.permits.acquire()).await else {
            let error = Error::from(Cause::DeadlineExceeded {
                after: self.timeout,
                is_unsure: false,
                last: None,
            });
            return Err(error.in_topic(&self.topic));
        };

        let partition = PartitionIndex(partition_for_key(&key, self.partition_count));
        let target = PartitionKey {
            topic_id: self.topic_id,
            partition,
        };
        let record = floe_record::Record {
            timestamp_ms: core.env.clock.wall_ms(),
            key: Some(key),
            value,
            headers: Vec::new(),
        };

        let connections = writes
            .connections
            .get_or_init(|| Connections::new(Arc::clone(&core.dialler)));
        let writer = writes
            .producers
            .writer_on(&self.client, connections.clone());
        match writer
            .send_to_partition(&self.topic, target, &record, &mut retry)
            .await
        {
            Ok(offset) => Ok(Ack { partition, offset }),
            Err(error) => Err(error.in_partition(&self.topic, partition)),
        }
    }
}
