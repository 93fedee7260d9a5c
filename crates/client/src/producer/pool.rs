//! Lends idempotent producers to single writes, for a gateway that writes on behalf of many users.
//!
//! A partition remembers each producer id for a day, so a gateway cannot afford one per request or per user. A shared
//! [`Producer`](super::Producer) would send everything as one user, and fail a whole batch for one record. Here, users
//! share only the ids and sequence numbers, and each record travels alone on its own user's connection.
//!
//! Invariants:
//! - A producer belongs to one partition, and to one write at a time.
//! - A record whose outcome is unknown is resent only with the same producer id, epoch and sequence number.
//! - A sequence number is never given to two records: a write that fails or is cancelled ends its epoch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{Acks, ErrorCode, Offset, PartitionIndex, Sequence, TopicName};
use floe_record::{BatchBuilder, Compression};
use floe_rpc::{PartitionKey, Payload, Produce, ProducePart, ProducerIdentity};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::connection::Connections;
use crate::error::Cause;
use crate::routing::{Call, RetryState, Role, Target, is_final, topic_name};
use crate::{Ack, Client, Error, Record, partition_for_key};

/// Beyond this many partitions, the producers of the least recently written one are forgotten.
const PARTITIONS_MAX: usize = 16_384;
/// A partition may evict a producer after 15 idle minutes, but it accepts the start of an epoch in any case.
const SEQUENCE_IDLE_MAX: Duration = Duration::from_secs(5 * 60);

/// The idle producers of each partition. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ProducerPool {
    idle: Arc<Mutex<BTreeMap<PartitionKey, Vec<PooledProducer>>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PooledProducer {
    identity: ProducerIdentity,
    sequence: Sequence,
    used_at: Duration,
}

impl PooledProducer {
    /// `None` if the id has used up its epochs.
    fn in_next_epoch(mut self) -> Option<Self> {
        self.identity.producer_epoch.0 = self.identity.producer_epoch.0.checked_add(1)?;
        self.sequence = Sequence(0);
        Some(self)
    }

    fn after_acknowledgement(mut self) -> Option<Self> {
        self.sequence.0 = self.sequence.0.checked_add(1)?;
        Some(self)
    }

    fn batch(self, record: &floe_record::Record) -> Payload {
        let identity = self.identity;
        let mut builder = BatchBuilder::new(Compression::None);
        builder.producer(identity.producer_id, identity.producer_epoch, self.sequence);
        builder.push(record);
        Payload(builder.build())
    }
}

impl ProducerPool {
    /// Returns a writer with the credentials of `client`. All writers of a pool must belong to one cluster.
    #[must_use]
    pub fn writer(&self, client: &Client) -> PooledWriter {
        self.writer_on(client, Connections::new(Arc::clone(&client.core.dialler)))
    }

    pub(crate) fn writer_on(&self, client: &Client, connections: Connections) -> PooledWriter {
        PooledWriter {
            pool: self.clone(),
            client: client.clone(),
            connections,
        }
    }

    fn take(&self, key: PartitionKey, now: Duration) -> Option<PooledProducer> {
        let mut producer = self.idle.lock().get_mut(&key)?.pop()?;
        if now.saturating_sub(producer.used_at) > SEQUENCE_IDLE_MAX {
            producer = producer.in_next_epoch()?;
        }

        producer.used_at = now;
        Some(producer)
    }

    fn put(&self, key: PartitionKey, producer: PooledProducer) {
        let mut idle = self.idle.lock();
        idle.entry(key).or_default().push(producer);

        if idle.len() > PARTITIONS_MAX {
            let last_use = |producers: &[PooledProducer]| producers.last().map(|last| last.used_at);
            let oldest = idle.iter().min_by_key(|(_, producers)| last_use(producers));
            if let Some((&oldest, _)) = oldest {
                idle.remove(&oldest);
            }
        }
    }
}

/// Returns a producer to its pool, also if the write is cancelled.
struct Lease<'a> {
    pool: &'a ProducerPool,
    key: PartitionKey,
    /// The producer as the next write may use it.
    successor: Option<PooledProducer>,
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        if let Some(producer) = self.successor {
            self.pool.put(self.key, producer);
        }
    }
}

/// Writes single records as one user, with the producers of a [`ProducerPool`].
pub struct PooledWriter {
    pool: ProducerPool,
    client: Client,
    /// A node delays a connection whose writes exceed a quota, so the client's other requests do not use these.
    connections: Connections,
}

impl PooledWriter {
    /// Writes a record at most once, and waits until a majority has it.
    ///
    /// If this future is dropped, the record may be written.
    ///
    /// # Errors
    /// Those of building a [`Producer`](super::Producer) and sending the record with it.
    pub fn send<'a>(
        &'a self,
        topic: &'a str,
        record: Record,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Ack, Error>> {
        Box::pin(async move {
            let topic = topic_name(topic)?;
            let clock = &self.client.core.env.clock;
            let mut retry = RetryState::new(&self.client, timeout);
            let stored = floe_record::Record {
                timestamp_ms: record.timestamp_ms.unwrap_or_else(|| clock.wall_ms()),
                key: record.key.clone(),
                value: record.value.clone(),
                headers: record.headers.clone(),
            };

            loop {
                let key = self.partition_of(&topic, &record, retry.left()).await?;
                let partition = key.partition;

                match self.write(&topic, key, &stored, &mut retry).await {
                    Ok(Some(offset)) => return Ok(Ack { partition, offset }),
                    // The record is certainly absent, so another producer may send it.
                    Ok(None) => {}
                    Err(error) => return Err(error.in_partition(&topic, partition)),
                }
            }
        })
    }

    /// Like [`send`](Self::send), but fails if the topic to which `key` belongs was deleted.
    pub(crate) async fn send_to_partition(
        &self,
        topic: &TopicName,
        key: PartitionKey,
        record: &floe_record::Record,
        retry: &mut RetryState<'_>,
    ) -> Result<Offset, Error> {
        loop {
            if let Some(offset) = self.write(topic, key, record, retry).await? {
                return Ok(offset);
            }

            let layout = self.client.core.layouts.topic(topic);
            if layout.is_some_and(|layout| layout.topic_id != key.topic_id) {
                return Err(Error::code_error(ErrorCode::UnknownTopicOrPartition));
            }
        }
    }

    /// Checks that the user may write to a topic. It sends an empty batch, which a leader authorizes and then rejects.
    /// This method is cancel safe.
    ///
    /// # Errors
    /// The write is denied, or the topic is missing or unavailable.
    pub async fn check_access(&self, topic: &str, timeout: Duration) -> Result<(), Error> {
        let topic = topic_name(topic)?;
        let layout = self.client.fresh_layout_of(&topic, false, timeout).await?;
        let key = layout.key(PartitionIndex(0))?;
        let retry = RetryState::new(&self.client, timeout);

        match Box::pin(self.attempt(&topic, key, &Payload::default(), &retry)).await {
            Err(error) if error.access().is_some() || error.code().is_none() => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Uses fresh metadata, because a cached partition count could separate a key from its other records.
    async fn partition_of(
        &self,
        topic: &TopicName,
        record: &Record,
        timeout: Duration,
    ) -> Result<PartitionKey, Error> {
        // The node that responded last may have just changed the topic.
        let core = &self.client.core;
        core.second_opinion.lock().take();
        let layout = self.client.fresh_layout_of(topic, true, timeout).await?;

        let count = layout.partition_count().max(1);
        let index = match (record.partition, &record.key) {
            (Some(partition), _) => partition.0,
            (None, Some(key)) => partition_for_key(key, count),
            (None, None) => u32::try_from(core.env.rng.below(count.into())).unwrap_or(0),
        };
        layout.key(PartitionIndex(index))
    }

    /// Writes with one producer. Returns `None` if the record is certainly absent, and needs another producer.
    async fn write(
        &self,
        topic: &TopicName,
        key: PartitionKey,
        record: &floe_record::Record,
        retry: &mut RetryState<'_>,
    ) -> Result<Option<Offset>, Error> {
        let producer = self.producer_for(key, retry.left()).await?;
        let batch = producer.batch(record);
        let mut lease = Lease {
            pool: &self.pool,
            key,
            successor: producer.in_next_epoch(),
        };

        loop {
            let error = match Box::pin(self.attempt(topic, key, &batch, retry)).await {
                Ok(offset) => {
                    lease.successor = producer.after_acknowledgement();
                    return Ok(Some(offset));
                }
                Err(error) => error,
            };
            retry.is_unsure |= error.leaves_doubt();

            if rejects_producer(&error) && !retry.is_unsure {
                lease.successor = None;
                retry.pause(error).await?;
                return Ok(None);
            }
            if rejects_record(&error) {
                return Err(final_error(error, retry));
            }

            retry.pause(error).await?;
            let refreshing = self.client.fresh_layout_of(topic, false, retry.left());
            match refreshing.await {
                Ok(layout) if layout.topic_id != key.topic_id => {
                    // Whatever reached the former topic of this name was deleted with it.
                    lease.successor = None;
                    retry.is_unsure = false;
                    return Ok(None);
                }
                Err(error) if is_final(&error) => return Err(final_error(error, retry)),
                Ok(_) | Err(_) => {}
            }
        }
    }

    async fn producer_for(
        &self,
        key: PartitionKey,
        timeout: Duration,
    ) -> Result<PooledProducer, Error> {
        let now = self.connections.now();
        if let Some(producer) = self.pool.take(key, now) {
            return Ok(producer);
        }

        let identity = self.client.new_producer(timeout).await;
        Ok(PooledProducer {
            identity: identity.map_err(|error| error.at_step("getting a producer id"))?,
            sequence: Sequence(0),
            used_at: now,
        })
    }

    /// Sends the batch once to the partition's leader, and returns its base offset.
    async fn attempt(
        &self,
        topic: &TopicName,
        key: PartitionKey,
        batch: &Payload,
        retry: &RetryState<'_>,
    ) -> Result<Offset, Error> {
        let layouts = &self.client.core.layouts;
        let Some((node, _, addr)) = layouts.leader(key) else {
            return Err(layouts.missing_leader(key));
        };

        let batches = vec![batch.clone()];
        let ask = |call: Call| async move {
            let request = Produce {
                acks: Acks::Quorum,
                timeout_ms: u32::try_from(call.timeout.as_millis()).unwrap_or(u32::MAX),
                parts: vec![ProducePart { key, batches }],
            };
            call.api.produce(call.context, request).await
        };

        let target = Target {
            connections: &self.connections,
            addr: &addr,
            role: Role::Leader(topic, std::slice::from_ref(&key)),
        };
        let limits = retry.limits(retry.leader_timeout(&addr));
        let send = |timeout| self.connections.ask(&addr, timeout, false, ask);
        let mut replies = self
            .client
            .attempt_with_probes(target, limits, send)
            .await?;

        match replies.pop().ok_or(Cause::Answer)?.outcome {
            Ok(receipt) => Ok(*receipt.base_offsets.first().ok_or(Cause::Answer)?),
            Err(failure) => {
                if let Some(hint) = &failure.leader {
                    layouts.learn(key, hint);
                }
                Err(Error::refused(&failure, Some(node)))
            }
        }
    }
}

/// Whether the partition's state of the producer differs from the pool's, as it can after a repair or a restore.
fn rejects_producer(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::UnknownProducer | ErrorCode::OutOfOrderSequence | ErrorCode::ProducerFenced
        )
    )
}

/// Whether resending the batch cannot help.
fn rejects_record(error: &Error) -> bool {
    match error.code() {
        // A deposed leader, or one with outdated metadata, can give these answers.
        Some(
            ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownProducer | ErrorCode::Internal,
        ) => false,
        Some(code) => !code.is_retriable(),
        None => matches!(error.cause(), Cause::RequestTooLarge) || error.is_login_rejected(),
    }
}

/// A refusal says nothing about the attempts before it.
fn final_error(refusal: Error, retry: &RetryState<'_>) -> Error {
    if retry.is_unsure {
        return Cause::RefusedAfterUnknownOutcome { refusal }.into();
    }

    refusal
}

#[cfg(test)]
mod tests {
    use floe_model::{ProducerEpoch, ProducerId, TopicId};

    use super::*;

    const WEEK: Duration = Duration::from_secs(7 * 86_400);

    fn key(partition: u32) -> PartitionKey {
        PartitionKey {
            topic_id: TopicId([1; 16]),
            partition: PartitionIndex(partition),
        }
    }

    fn producer(epoch: i16, sequence: i32, used_at: Duration) -> PooledProducer {
        PooledProducer {
            identity: ProducerIdentity {
                producer_id: ProducerId(7),
                producer_epoch: ProducerEpoch(epoch),
            },
            sequence: Sequence(sequence),
            used_at,
        }
    }

    #[test]
    fn an_idle_producer_starts_a_new_epoch_until_it_has_none_left() {
        let pool = ProducerPool::default();
        pool.put(key(0), producer(3, 9, Duration::ZERO));
        assert_eq!(pool.take(key(1), WEEK), None);
        assert_eq!(pool.take(key(0), WEEK), Some(producer(4, 0, WEEK)));
        assert_eq!(pool.take(key(0), WEEK), None);

        pool.put(key(0), producer(i16::MAX, 9, Duration::ZERO));
        assert_eq!(pool.take(key(0), WEEK), None);
    }

    #[test]
    fn a_full_pool_forgets_the_partition_that_was_written_longest_ago() {
        let pool = ProducerPool::default();
        for partition in 0..=PARTITIONS_MAX as u32 {
            let used_at = if partition == 5 { Duration::ZERO } else { WEEK };
            pool.put(key(partition), producer(0, 1, used_at));
        }

        assert_eq!(pool.idle.lock().len(), PARTITIONS_MAX);
        assert_eq!(pool.take(key(5), WEEK), None);
        assert_eq!(pool.take(key(0), WEEK), Some(producer(0, 1, WEEK)));
    }
}
