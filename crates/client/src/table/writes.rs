//! Puts and deletes the keys of a table.
//!
//! Invariants:
//! - A write never creates a topic, and never reaches another topic of the same name.
//! - After a delete, no partition's last record of the key has a value, which would return when the tombstone expires.
//! - All tables of a client share their producer ids, so opening a table for each write leaves no state in the cluster.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use floe_model::PartitionIndex;
use floe_rpc::PartitionKey;
use tokio::sync::Semaphore;

use super::Table;
use crate::client::warn_limited;
use crate::connection::Connections;
use crate::error::Cause;
use crate::routing::RetryState;
use crate::{Ack, Error, ErrorKind, ProducerPool, partition_for_key};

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
    /// reflects the write, and the client's retries do not duplicate it. If another producer has written the key to a
    /// different partition, the newer timestamp wins.
    ///
    /// Each write is one request, and concurrent writes have no order. To load many keys, use a
    /// [`Producer`](crate::Producer), which chooses the same partitions. That relies on the key index, which fixes the
    /// number of partitions. If this future is dropped, the write may still take effect.
    ///
    /// # Errors
    /// `NotFound` if the topic was deleted, `InvalidInput` if access is denied, `TooLarge`, `Unavailable`, `TimedOut`.
    /// See [`Error::is_outcome_unknown`].
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Ack, Error> {
        let key = Bytes::copy_from_slice(key.as_ref());
        let home = partition_for_key(&key, self.partition_count);
        let record = self.record(key, Some(value.into()));
        Box::pin(self.write(home, &record)).await
    }

    /// Deletes `key` by writing a tombstone, whether or not the key has a value. Returns that of its default partition.
    ///
    /// Unless the table [assumes the default partitioner](Self::assume_default_partitioner), this searches the other
    /// partitions first, and also writes a tombstone to each one that has a value of the key. Without a key index or
    /// the permission to read, it logs a warning instead.
    ///
    /// If this future is dropped, some of the tombstones may be written. Repeat the call, or the key can return.
    ///
    /// # Errors
    /// The same as [`put`](Self::put).
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<Ack, Error> {
        let key = Bytes::copy_from_slice(key.as_ref());
        Box::pin(self.delete_everywhere(key)).await
    }

    async fn delete_everywhere(&self, key: Bytes) -> Result<Ack, Error> {
        let home = partition_for_key(&key, self.partition_count);
        let others = match Box::pin(self.other_holders(home, &key)).await {
            Err(error) if error.kind() == ErrorKind::InvalidInput || error.is_unsupported() => {
                warn_limited!(
                    self.client,
                    "cannot search for a key, so it is deleted only in its default partition",
                    %error
                );
                Vec::new()
            }
            others => others?,
        };

        // Among equal timestamps the highest partition wins, so these could otherwise hide a put that follows at once.
        let mut tombstone = self.record(key.clone(), None);
        tombstone.timestamp_ms -= 1;

        let after = |written: usize, error| match written {
            0 => error,
            _ => Error::from(Cause::PartlyDeleted(error)),
        };
        for (written, partition) in others.iter().enumerate() {
            let outcome = Box::pin(self.write(*partition, &tombstone)).await;
            outcome.map_err(|error| after(written, error))?;
        }

        let outcome = Box::pin(self.write(home, &self.record(key, None))).await;
        outcome.map_err(|error| after(others.len(), error))
    }

    fn record(&self, key: Bytes, value: Option<Bytes>) -> floe_record::Record {
        floe_record::Record {
            timestamp_ms: self.client.core.env.clock.wall_ms(),
            key: Some(key),
            value,
            headers: Vec::new(),
        }
    }

    async fn write(&self, partition: u32, record: &floe_record::Record) -> Result<Ack, Error> {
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

        let partition = PartitionIndex(partition);
        let target = PartitionKey {
            topic_id: self.topic_id,
            partition,
        };

        let connections = writes
            .connections
            .get_or_init(|| Connections::new(Arc::clone(&core.dialler)));
        let writer = writes
            .producers
            .writer_on(&self.client, connections.clone());
        match writer
            .send_to_partition(&self.topic, target, record, &mut retry)
            .await
        {
            Ok(offset) => Ok(Ack { partition, offset }),
            Err(error) => Err(error.in_partition(&self.topic, partition)),
        }
    }
}
