//! Transactions, which write to several topics and commit a consumer's offsets atomically.
//!
//! A transactional producer keeps one ordinary producer per topic, and gives them the producer epoch of each
//! transaction. Every commit or abort raises that epoch (KIP-890), so a delayed request of one transaction can never
//! affect the next.
//!
//! Invariants:
//! - A commit is requested only after every record of the transaction was acknowledged.
//! - A topic's producer is kept for the next transaction only if it holds no record of the last one.
//! - A transaction begins only after the coordinator has confirmed that the last one ended.

mod builder;
mod ending;

pub use builder::TransactionalProducerBuilder;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_model::TopicName;
use floe_record::Compression;
use floe_rpc::ProducerIdentity;
use futures::future::{join_all, try_join, try_join_all};
use tokio::task::JoinHandle;

use self::ending::{AbortOnDrop, NextIdentity};
use crate::consumer::TransactionalOffsets;
use crate::routing::{TransactionCoordinator, topic_name};
use crate::{Client, Consumer, Delivery, Error, Producer, Record};

/// The timeout of a request to a coordinator, including its retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs transactions, one at a time, under a transactional id. Built with [`Client::transactional_producer`].
///
/// Only the producer that was built last may use a transactional id. Building it aborts the open transaction of the
/// previous producer, and fences that producer.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # // Runs where a cluster does; scripts/test starts one for it.
/// # let Ok(server) = std::env::var("FLOE_EXAMPLE_SERVER") else { return Ok(()) };
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// # let client = floe_client::Client::connect(&server).await?;
/// # client.admin().create_topic("debits").if_not_exists().send().await?;
/// # client.admin().create_topic("credits").if_not_exists().send().await?;
/// use floe_client::Record;
///
/// let mut producer = client.transactional_producer("transfers-1").build().await?;
/// let mut transaction = producer.begin().await?;
/// transaction.enqueue("debits", Record::new("10").key("alice")).await?;
/// transaction.enqueue("credits", Record::new("10").key("bob")).await?;
/// transaction.commit().await?; // consumers receive both records or neither
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Debug)]
pub struct TransactionalProducer {
    client: Client,
    coordinator: Arc<TransactionCoordinator>,
    transaction_timeout: Duration,
    compression: Compression,
    identity: ProducerIdentity,
    /// Whether the coordinator may have an open transaction under `identity`, or may have replaced `identity`.
    is_unfinished: bool,
    /// The task that ends the last transaction, until it has been joined.
    ending: Option<JoinHandle<NextIdentity>>,
    producers: BTreeMap<TopicName, Producer>,
}

/// An open transaction. Returned by [`TransactionalProducer::begin`].
///
/// If a transaction is dropped, it is aborted by the producer's next `begin` or `close`, or else when the transaction
/// timeout expires. Until then, consumers of its partitions cannot read past its first records.
#[derive(Debug)]
#[must_use = "a transaction has no effect until it is committed"]
pub struct Transaction<'a> {
    producer: &'a mut TransactionalProducer,
    /// The first error of `enqueue`, which prevents the commit.
    failure: Option<Error>,
}

impl TransactionalProducer {
    /// Begins a transaction, after aborting the previous one if that is still open. The transaction timeout counts
    /// from the first write, so a transaction without records may wait for any length of time.
    /// This method is cancel safe.
    ///
    /// # Errors
    /// `Fenced` if a newer producer uses the transactional id; this producer is then of no further use.
    /// `Unavailable`, `TimedOut`.
    pub async fn begin(&mut self) -> Result<Transaction<'_>, Error> {
        self.client.yield_if_busy().await;
        self.abort_unfinished().await?;
        for producer in self.producers.values() {
            producer.begin_transaction(self.identity);
        }
        Ok(Transaction {
            producer: self,
            failure: None,
        })
    }

    /// Aborts the last transaction if it is still open, and closes the producer.
    ///
    /// If this future is dropped, that transaction may stay open until its timeout.
    ///
    /// # Errors
    /// The same as [`TransactionalProducer::begin`].
    pub async fn close(mut self) -> Result<(), Error> {
        self.abort_unfinished().await?;
        // All records of these producers were acknowledged, so they have nothing to report.
        join_all(self.producers.into_values().map(Producer::close)).await;
        Ok(())
    }

    async fn enqueue(&mut self, topic: String, record: Record) -> Result<Delivery, Error> {
        let topic = topic_name(topic)?;
        let producer = match self.producers.get(&topic) {
            Some(producer) => producer.clone(),
            None => {
                let builder = self.client.producer(topic.as_str());
                let producer = builder
                    .compression(self.compression)
                    .delivery_timeout(self.transaction_timeout)
                    .transactional(self.coordinator.transactional_id(), self.identity)
                    .build()
                    .await?;
                self.producers.insert(topic, producer.clone());
                producer
            }
        };
        let delivery = producer.enqueue(record).await?;
        self.is_unfinished = true;
        Ok(delivery)
    }

    /// Waits for the acknowledgements of all records, unless the transaction has an earlier `failure`.
    async fn flush(&self, failure: Option<Error>) -> Result<(), Error> {
        if let Some(failure) = failure {
            return Err(failure);
        }
        try_join_all(self.producers.values().map(Producer::flush)).await?;
        Ok(())
    }

    /// Aborts the transaction because of `error`, and returns the error to report.
    async fn abort_after(&mut self, error: Error) -> Error {
        if let Err(error) = self.end(false).await {
            tracing::debug!(%error, "failed to abort; the next transaction or the timeout will");
        }
        error.in_aborted_transaction()
    }
}

impl Transaction<'_> {
    /// Adds a record to the transaction. Like [`Producer::enqueue`], this returns as soon as the record is buffered.
    /// There is no need to await the [`Delivery`], because the commit fails if any record has failed.
    ///
    /// If this future is dropped, the record is not added, and the transaction can be committed without it.
    ///
    /// # Errors
    /// The errors of [`ProducerBuilder::build`](crate::ProducerBuilder::build) and [`Producer::enqueue`]. After an
    /// error, the transaction can no longer be committed.
    pub async fn enqueue(
        &mut self,
        topic: impl Into<String>,
        record: Record,
    ) -> Result<Delivery, Error> {
        let enqueued = self.producer.enqueue(topic.into(), record).await;
        if let Err(error) = &enqueued {
            self.failure.get_or_insert_with(|| error.clone());
        }
        enqueued
    }

    /// Waits until all records are acknowledged, and commits them.
    ///
    /// If this future is dropped after its first poll, the transaction ends in the background: it is committed if that
    /// had been requested, and aborted otherwise.
    ///
    /// # Errors
    /// The first error of a record; `Fenced` if the transaction has timed out or a newer producer uses the
    /// transactional id; `Unavailable`, `TimedOut`. The transaction is then aborted, unless
    /// [`Error::is_outcome_unknown`] is true, in which case it may have been committed as a whole.
    pub async fn commit(self) -> Result<(), Error> {
        let guard = AbortOnDrop(self.producer);
        match guard.0.flush(self.failure).await {
            Ok(()) => guard.0.end(true).await,
            Err(error) => Err(guard.0.abort_after(error).await),
        }
    }

    /// Commits the records together with the consumer's offsets. All messages that the consumer has returned so far
    /// count as processed. The consumer must have been built with
    /// [`manual_commit`](crate::ConsumerBuilder::manual_commit).
    ///
    /// If the commit fails or is cancelled, the transaction ends in the background as for [`commit`](Self::commit), and
    /// the consumer continues at its group's committed offsets. It therefore returns the transaction's messages again
    /// exactly if the transaction was aborted, even if the error says that the outcome is unknown.
    ///
    /// # Errors
    /// The errors of [`Transaction::commit`]. `Fenced` also if the group has reassigned a partition from which the
    /// consumer has uncommitted messages. `InvalidInput` if the consumer has no group, or uses auto-commit or an
    /// offset store.
    pub fn commit_with(self, consumer: &mut Consumer) -> impl Future<Output = Result<(), Error>> {
        // Take the offsets at once, so that the consumer also rewinds if the future is dropped before it is polled.
        let offsets = consumer.offsets_for_transaction();
        async move {
            match offsets {
                Ok(offsets) => self.commit_offsets(offsets).await,
                Err(error) => Err(self.producer.abort_after(error).await),
            }
        }
    }

    async fn commit_offsets(self, mut offsets: TransactionalOffsets<'_>) -> Result<(), Error> {
        let guard = AbortOnDrop(self.producer);
        let producer = &mut *guard.0;
        producer.is_unfinished |= !offsets.is_empty();

        let transactional_id = producer.coordinator.transactional_id();
        let staging = offsets.stage(transactional_id, producer.identity, CALL_TIMEOUT);
        let prepared = Box::pin(try_join(producer.flush(self.failure), staging)).await;
        if let Err(error) = prepared {
            return Err(producer.abort_after(error).await);
        }

        offsets.commit_requested();
        producer.end(true).await?;
        offsets.committed();
        Ok(())
    }

    /// Aborts the transaction. Consumers never receive its records. If the records were derived from a consumer's
    /// messages, call [`Consumer::rewind`] to process those messages again.
    ///
    /// Once this future has been polled, the abort continues even if it is dropped.
    ///
    /// # Errors
    /// `Fenced`, `Unavailable`, `TimedOut`. The transaction is never committed, even after an error.
    pub async fn abort(self) -> Result<(), Error> {
        self.producer.end(false).await
    }
}
