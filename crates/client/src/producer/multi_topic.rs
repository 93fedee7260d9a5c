//! [`MultiTopicProducer`]: starts a producer for each topic at its first record.
//!
//! Invariants:
//! - The producers share one memory limit, and one connection to each node.
//! - A topic accepts records in the order of the calls, also while its producer starts.
//! - A producer is removed only without pending records, and `flush` and `close` still report its failures.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use floe_model::{Acks, TopicName};
use floe_record::Compression;
use futures::future::join_all;
use parking_lot::Mutex;

use super::undelivered::FailedBatches;
use super::{Ack, Delivery, Producer, ProducerBuilder, Resources, Undelivered};
use crate::error::Cause;
use crate::routing::topic_name;
use crate::{Client, Error, Record};

/// Whenever a topic is added, the producers that have been unused for this long are removed.
const IDLE_MAX: Duration = Duration::from_secs(3600);

/// Builds a [`MultiTopicProducer`]. Returned by [`Client::multi_topic_producer`].
#[derive(Clone, Debug)]
#[must_use = "a producer exists only after build()"]
pub struct MultiTopicProducerBuilder(ProducerBuilder);

impl Client {
    /// Returns a builder for a producer that writes to any topics.
    pub fn multi_topic_producer(&self) -> MultiTopicProducerBuilder {
        MultiTopicProducerBuilder(self.producer(String::new()))
    }
}

impl MultiTopicProducerBuilder {
    /// See [`ProducerBuilder::linger`].
    pub fn linger(self, linger: Duration) -> Self {
        Self(self.0.linger(linger))
    }

    /// See [`ProducerBuilder::batch_bytes`].
    pub fn batch_bytes(self, batch_bytes: usize) -> Self {
        Self(self.0.batch_bytes(batch_bytes))
    }

    /// See [`ProducerBuilder::compression`].
    pub fn compression(self, compression: Compression) -> Self {
        Self(self.0.compression(compression))
    }

    /// See [`ProducerBuilder::acks`].
    pub fn acks(self, acks: Acks) -> Self {
        Self(self.0.acks(acks))
    }

    /// See [`ProducerBuilder::delivery_timeout`].
    pub fn delivery_timeout(self, delivery_timeout: Duration) -> Self {
        Self(self.0.delivery_timeout(delivery_timeout))
    }

    /// Sets the memory limit for the unacknowledged records of all topics together. The default is 32 MiB.
    pub fn buffer_bytes(self, buffer_bytes: usize) -> Self {
        Self(self.0.buffer_bytes(buffer_bytes))
    }

    /// Creates the producer. It looks up each topic at its first record. This method is cancel safe.
    ///
    /// # Errors
    /// `InvalidInput` if a setting is out of range.
    pub async fn build(self) -> Result<MultiTopicProducer, Error> {
        self.0.check()?;

        let shared = Shared {
            resources: Resources {
                is_shared: true,
                ..Resources::new(&self.0)
            },
            settings: self.0,
            topics: Mutex::default(),
        };
        Ok(MultiTopicProducer {
            shared: Arc::new(shared),
        })
    }
}

/// Like a [`Producer`], but each call names its topic. Built with [`Client::multi_topic_producer`]. Clones share their
/// buffers and connections.
///
/// Call [`flush`](Self::flush) or [`close`](Self::close) before dropping the last clone. To write to several topics
/// atomically, use a [`TransactionalProducer`](crate::TransactionalProducer).
#[derive(Clone)]
pub struct MultiTopicProducer {
    shared: Arc<Shared>,
}

struct Shared {
    settings: ProducerBuilder,
    resources: Resources,
    topics: Mutex<Topics>,
}

#[derive(Default)]
struct Topics {
    slots: BTreeMap<TopicName, Arc<Slot>>,
    is_closed: bool,
    /// The first failure of a removed producer since the last flush.
    failure: Option<Error>,
    /// The failed batches of removed producers.
    failed: FailedBatches,
}

#[derive(Default)]
struct Slot {
    /// A fair lock, which a call holds until its record is buffered.
    turn: tokio::sync::Mutex<()>,
    /// All calls that have waited for a failed start share its error.
    started: OnceLock<Result<Producer, Error>>,
    used_at: Mutex<Duration>,
}

impl MultiTopicProducer {
    /// Sends a record to `topic`, and waits until it is acknowledged.
    ///
    /// Once the record is enqueued, it is sent even if this future is dropped.
    ///
    /// # Errors
    /// Those of [`ProducerBuilder::build`] and [`Producer::send`].
    pub async fn send(&self, topic: impl Into<String>, record: Record) -> Result<Ack, Error> {
        self.enqueue(topic, record).await?.await
    }

    /// Adds a record for `topic` to the buffer, like [`Producer::enqueue`].
    ///
    /// If this future is dropped, the record is not sent.
    ///
    /// # Errors
    /// Those of [`ProducerBuilder::build`] and [`Producer::enqueue`]. The producer remains usable.
    pub async fn enqueue(
        &self,
        topic: impl Into<String>,
        record: Record,
    ) -> Result<Delivery, Error> {
        let settings = &self.shared.settings;
        let topic = topic_name(topic)?;
        let called_at = settings.client.core.env.clock.now();
        let slot = self.shared.topics.lock().slot(&topic, called_at)?;

        // A task that has used up its Tokio budget would otherwise yield before it has a place in the line.
        let _turn = tokio::task::unconstrained(slot.turn.lock()).await;
        let started = match slot.started.get() {
            Some(started) => started,
            None => {
                let mut builder = settings.clone();
                builder.topic = topic.to_string();
                let started = Producer::start(builder, self.shared.resources.clone()).await;
                slot.started.get_or_init(|| started)
            }
        };

        let producer = started.as_ref().map_err(Error::clone)?;
        producer.enqueue_since(record, called_at).await
    }

    /// Waits until every record enqueued so far is acknowledged or has failed. This method is cancel safe.
    ///
    /// # Errors
    /// One of the failures since the last flush.
    pub async fn flush(&self) -> Result<(), Error> {
        let slots = self.slots();
        let producers: Vec<_> = slots.iter().filter_map(|slot| slot.producer()).collect();
        let waits: Vec<_> = producers
            .iter()
            .map(|producer| producer.await_pending())
            .collect();
        join_all(waits).await;

        // Failures are taken only now, so that a cancelled flush loses none.
        let mut topics = self.shared.topics.lock();
        for producer in producers {
            topics.take_failures_of(producer);
        }
        topics.failure.take().map_or(Ok(()), Err)
    }

    /// Flushes and closes the producer. Later calls on its clones fail with `Closed`.
    ///
    /// Dropping this future drops this clone. If it was the last one, the unacknowledged records are abandoned.
    ///
    /// # Errors
    /// The same as [`Producer::close`]. [`Error::topic`] names the topic of each record.
    pub async fn close(self) -> Result<(), Undelivered> {
        self.shared.topics.lock().is_closed = true;
        self.shared.resources.budget.close();

        for slot in self.slots() {
            if let Ok(producer) = slot.started.get_or_init(|| Err(Cause::Closed.into())) {
                producer.shut_down().await;
                self.shared.topics.lock().take_failures_of(producer);
            }
        }

        let failed = std::mem::take(&mut self.shared.topics.lock().failed);
        failed.into_result()
    }

    fn slots(&self) -> Vec<Arc<Slot>> {
        self.shared.topics.lock().slots.values().cloned().collect()
    }
}

impl Topics {
    fn slot(&mut self, topic: &TopicName, now: Duration) -> Result<Arc<Slot>, Error> {
        if self.is_closed {
            return Err(Error::from(Cause::Closed).in_topic(topic));
        }
        if self.slots.get(topic).is_none_or(|slot| slot.has_given_up()) {
            self.remove_unused(now);
        }

        let slot = self.slots.entry(topic.clone()).or_default();
        *slot.used_at.lock() = now;
        Ok(Arc::clone(slot))
    }

    fn remove_unused(&mut self, now: Duration) {
        let mut removed = Vec::new();
        self.slots.retain(|_, slot| {
            let is_idle = Arc::strong_count(slot) == 1
                && now.saturating_sub(*slot.used_at.lock()) > IDLE_MAX
                && slot.producer().is_none_or(|it| it.pending_records() == 0);

            let is_unused = is_idle || slot.has_given_up();
            if is_unused {
                removed.extend(slot.producer().cloned());
            }
            !is_unused
        });

        for producer in &removed {
            self.take_failures_of(producer);
        }
    }

    fn take_failures_of(&mut self, producer: &Producer) {
        let core = &producer.handle.shared;
        let mut buffers = core.buffers.lock();

        if let Some(failure) = buffers.failure.take() {
            self.failure.get_or_insert(failure);
        }
        self.failed
            .append(std::mem::take(&mut buffers.failed), core.buffer_bytes);
    }
}

impl Slot {
    fn producer(&self) -> Option<&Producer> {
        self.started.get()?.as_ref().ok()
    }

    /// Whether the topic needs a new producer, for example because it was missing.
    fn has_given_up(&self) -> bool {
        match self.started.get() {
            None => false,
            Some(Err(_)) => true,
            Some(Ok(producer)) => {
                let buffers = producer.handle.shared.buffers.lock();
                buffers.refusal.is_some() && buffers.pending_records == 0
            }
        }
    }
}

impl std::fmt::Debug for MultiTopicProducer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MultiTopicProducer")
            .field("topics", &self.shared.topics.lock().slots.keys())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_topic_removes_those_that_are_idle_or_have_failed() {
        let mut topics = Topics::default();
        let mut slot = |name: &str, now| topics.slot(&topic_name(name).unwrap(), now).unwrap();

        slot("idle", Duration::ZERO);
        let _call = slot("in-use", Duration::ZERO);
        slot("recent", IDLE_MAX);
        slot("failed", IDLE_MAX)
            .started
            .get_or_init(|| Err(Cause::NoLeader.into()));
        slot("new", 2 * IDLE_MAX);

        let kept: Vec<_> = topics.slots.keys().map(TopicName::as_str).collect();
        assert_eq!(kept, ["in-use", "new", "recent"]);
    }
}
