//! The producer, which sends records to one topic.
//!
//! Callers add records to shared buffers. One background task, the sender, moves batches from the
//! buffers to per-partition queues, sends them, and completes each record's `Delivery`.
//!
//! Invariant: memory for unacknowledged records is bounded. A record acquires permits from a byte
//! budget when it is enqueued, and releases them when its batch is acknowledged or fails.

mod buffers;
mod builder;
mod delivery;
mod flushing;
mod multi_topic;
mod partition_queue;
mod pool;
mod sender;
mod transactional;
mod undelivered;

pub use builder::ProducerBuilder;
pub use delivery::{Ack, Delivery};
pub use multi_topic::{MultiTopicProducer, MultiTopicProducerBuilder};
pub use pool::{PooledWriter, ProducerPool};
pub use undelivered::{Undelivered, UndeliveredRecord};

use std::sync::Arc;
use std::time::Duration;

use floe_env::Spawn;
use floe_model::{Acks, Offset, TopicName, limits};
use floe_record::Compression;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use self::buffers::Buffers;
use self::flushing::FlushGuard;
use self::partition_queue::SealedBatch;
use self::sender::Sender;
use self::transactional::TransactionState;
use crate::client::TimeSlice;
use crate::connection::Connections;
use crate::error::Cause;
use crate::routing::topic_name;
use crate::{Client, Error, Record};

/// How long `build` may take to find the topic and get a producer id. A shorter delivery timeout
/// overrides it.
const BUILD_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits how early a record can time out. All records of a batch expire together with the oldest one, so a record
/// may fail early by up to `delivery_timeout / EXPIRY_STEPS`.
const EXPIRY_STEPS: u32 = 8;
/// How long a loop around `enqueue` may keep the sender task from running, and how long it then waits at most. The
/// pause is enough for a few round trips.
const ENQUEUE_SLICE: Duration = Duration::from_millis(500);
const ENQUEUE_PAUSE: Duration = Duration::from_millis(25);

/// Sends records to one topic. Built with [`Client::producer`]. Clones share their buffers and
/// connections.
///
/// Call [`flush`](Self::flush) or [`close`](Self::close) before dropping the last clone. Otherwise
/// unacknowledged records are abandoned, and a warning is logged.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # // Runs where a cluster does; scripts/test starts one for it.
/// # let Ok(server) = std::env::var("FLOE_EXAMPLE_SERVER") else { return Ok(()) };
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// # let client = floe_client::Client::connect(&server).await?;
/// # client.admin().create_topic("tables").partitions(6).if_not_exists().send().await?;
/// use floe_client::Record;
///
/// let producer = client.producer("tables").build().await?;
/// for table in 0..1000 {
///     let record = Record::new("espresso").key(format!("table {table}"));
///     producer.enqueue(record).await?; // waits only while too much is on its way
/// }
/// producer.close().await?; // everything was acknowledged, or this says what was not
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Producer {
    handle: Arc<Handle>,
}

/// The state shared by the clones of a producer. Dropping it stops the sender task.
struct Handle {
    shared: Arc<ProducerCore>,
    /// The sender task. `close` takes it out to join it.
    sender: Mutex<Option<JoinHandle<()>>>,
}

/// The state shared by the producer and its sender task.
struct ProducerCore {
    client: Client,
    topic: TopicName,
    linger: Duration,
    compression: Compression,
    acks: Acks,
    delivery_timeout: Duration,
    buffer_bytes: usize,
    stops_on_failure: bool,
    /// `None` unless the producer belongs to a [`TransactionalProducer`](crate::TransactionalProducer).
    transaction: Option<TransactionState>,
    /// Locked only to add a record or to take batches.
    buffers: Mutex<Buffers>,
    resources: Resources,
    /// Wakes the sender task when the buffers change.
    wake: Notify,
    /// Notified whenever a batch is acknowledged or fails.
    settled: Notify,
    stop: CancellationToken,
}

/// What the topics of a [`MultiTopicProducer`] share.
#[derive(Clone)]
struct Resources {
    /// The remaining buffer memory, with one permit per byte.
    budget: Arc<Semaphore>,
    connections: Connections,
    is_shared: bool,
    time_slice: Arc<TimeSlice>,
}

impl Resources {
    fn new(builder: &ProducerBuilder) -> Self {
        Self {
            budget: Arc::new(Semaphore::new(
                builder.buffer_bytes.min(Semaphore::MAX_PERMITS),
            )),
            connections: Connections::new(Arc::clone(&builder.client.core.dialler)),
            is_shared: false,
            time_slice: Arc::new(TimeSlice::new(ENQUEUE_SLICE)),
        }
    }

    /// Lets the sender task run, by making the buffer count as full for a moment. If `enqueue` yielded instead, later
    /// calls would overtake it.
    fn pause_callers(&self, spawn: &Spawn) {
        // Another worker can run the sender, which could then free memory for a later call first.
        let runtime = tokio::runtime::Handle::try_current();
        if !runtime.is_ok_and(|runtime| runtime.metrics().num_workers() == 1) {
            return;
        }

        let budget = Arc::clone(&self.budget);
        let free_bytes = budget.forget_permits(usize::MAX);

        // The task needs no owner, because it ends after the pause.
        drop(spawn.task(async move {
            tokio::time::sleep(ENQUEUE_PAUSE).await;
            budget.add_permits(free_bytes);
        }));
    }

    /// Fails the calls that wait for memory, unless they may be for other topics.
    fn close(&self) {
        if !self.is_shared {
            self.budget.close();
        }
    }
}

impl Producer {
    fn start(
        builder: ProducerBuilder,
        resources: Resources,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let client = builder.client;
            let topic = topic_name(builder.topic)?;
            // Do not wait longer for metadata than a record may wait for its delivery.
            let limit = builder.delivery_timeout.min(BUILD_TIMEOUT);
            let clock = &client.core.env.clock;
            let deadline = clock.now() + limit;
            // Clear `second_opinion`, so that the metadata request goes to the node that responded last. That node
            // may have just recreated the topic. Another node could still report the old topic, and keys would then
            // map to the wrong partitions.
            client.core.second_opinion.lock().take();
            let layout = client.fresh_layout_of(&topic, true, limit).await?;
            let identity = match builder.acks {
                // Each transaction provides its own producer id and epoch.
                _ if builder.transaction.is_some() => None,
                Acks::Quorum => {
                    let left = deadline.saturating_sub(clock.now());
                    let made = client.new_producer(left).await;
                    let step = "getting a producer id";
                    Some(made.map_err(|error| error.in_topic(&topic).at_step(step))?)
                }
                // Idempotence needs quorum acks. With weaker acks, an acknowledged batch can be lost, which would
                // leave a gap in the sequence numbers.
                Acks::Leader | Acks::None => None,
            };
            let batch_bytes_max = layout
                .batch_bytes_max
                .unwrap_or(limits::BATCH_BYTES_DEFAULT);
            let buffers = Buffers::new(
                layout.partition_count(),
                builder.batch_bytes.min(batch_bytes_max),
                builder.delivery_timeout / EXPIRY_STEPS,
                builder.compression,
                client.core.env.rng.fork(),
            );
            let shared = Arc::new(ProducerCore {
                topic,
                linger: builder.linger,
                compression: builder.compression,
                acks: builder.acks,
                delivery_timeout: builder.delivery_timeout,
                buffer_bytes: builder.buffer_bytes.min(Semaphore::MAX_PERMITS),
                stops_on_failure: builder.stops_on_failure,
                transaction: builder.transaction.map(TransactionState::new),
                buffers: Mutex::new(buffers),
                resources,
                wake: Notify::new(),
                settled: Notify::new(),
                stop: CancellationToken::new(),
                client,
            });
            let sender = Sender::new(Arc::clone(&shared), layout, identity);
            let sender = shared.client.core.env.spawn.task(sender.run());
            let handle = Handle {
                shared,
                sender: Mutex::new(Some(sender)),
            };
            Ok(Self {
                handle: Arc::new(handle),
            })
        })
    }

    /// Returns the topic that this producer writes to.
    #[must_use]
    pub fn topic(&self) -> &TopicName {
        &self.handle.shared.topic
    }

    /// Returns the topic's partition count, according to the latest metadata.
    #[must_use]
    pub fn partition_count(&self) -> u32 {
        self.handle.shared.buffers.lock().partition_count()
    }

    /// Returns the number of enqueued records that are neither acknowledged nor failed.
    #[must_use]
    pub fn pending_records(&self) -> u64 {
        self.handle.shared.buffers.lock().pending_records
    }

    /// Frees the failed records that [`close`](Self::close) would return, for a server that awaits every delivery.
    #[doc(hidden)]
    pub fn forget_failures(&self) {
        drop(std::mem::take(
            &mut self.handle.shared.buffers.lock().failed,
        ));
    }

    /// Sends a record and waits until it is acknowledged. Once the record is enqueued, it is sent
    /// even if this future is dropped.
    ///
    /// # Errors
    /// The errors of [`Producer::enqueue`] and of the delivery. `TimedOut` if the delivery timeout,
    /// counted from this call, expires.
    pub async fn send(&self, record: Record) -> Result<Ack, Error> {
        self.enqueue(record).await?.await
    }

    /// Adds a record to the buffer and returns a [`Delivery`] for its outcome.
    ///
    /// If the buffer is full, this waits for space. Records are accepted in the order of the calls.
    /// The wait counts towards the record's delivery timeout and cannot exceed it, because all
    /// earlier records expire first. This method is cancel safe: if its future is dropped, the record is not sent.
    ///
    /// # Errors
    /// `TooLarge` if the record exceeds both 8 MiB and the topic's `max.message.bytes`, `NotFound` if its partition
    /// does not exist or while the topic is deleted, `Closed`.
    pub async fn enqueue(&self, record: Record) -> Result<Delivery, Error> {
        let called_at = self.handle.shared.client.core.env.clock.now();
        self.enqueue_since(record, called_at).await
    }

    async fn enqueue_since(&self, record: Record, called_at: Duration) -> Result<Delivery, Error> {
        let shared = &self.handle.shared;
        let size_bytes = record.size_bytes();
        let mut limit_bytes = limits::LEGACY_BATCH_BYTES_MAX;
        if size_bytes > limit_bytes {
            // Only a higher limit of the topic shows that the nodes accept a request of this size.
            let layout = shared.client.core.layouts.topic(&shared.topic);
            let topic_bytes = layout.and_then(|layout| layout.batch_bytes_max);
            limit_bytes = limit_bytes.max(topic_bytes.unwrap_or(0));
        }
        if size_bytes > limit_bytes {
            let error = Error::from(Cause::RecordTooLarge {
                size_bytes,
                limit_bytes,
            });
            return Err(error.in_topic(&shared.topic));
        }

        let env = &shared.client.core.env;
        if shared.resources.time_slice.is_used_up(called_at) {
            shared.resources.pause_callers(&env.spawn);
        }

        let clock = &env.clock;
        let charged_bytes = size_bytes.min(shared.buffer_bytes);
        let permits = u32::try_from(charged_bytes).unwrap_or(u32::MAX);
        // Without `unconstrained`, a task that has used up its Tokio budget would yield here
        // although permits are available, and later calls would overtake it.
        let budget = tokio::task::unconstrained(shared.resources.budget.acquire_many(permits));
        let Ok(budget) = budget.await else {
            return Err(shared.refusal());
        };
        let (wall_ms, now) = (|| clock.wall_ms(), || clock.now());
        let mut buffers = shared.buffers.lock();
        let (delivery, has_news) = buffers.push(record, charged_bytes, called_at, wall_ms, now)?;
        drop(buffers);
        // `settle` releases the permits when the batch is acknowledged or fails.
        budget.forget();
        if has_news {
            shared.wake.notify_one();
        }
        Ok(delivery)
    }

    /// Waits until every record enqueued so far is acknowledged or has failed. This method is cancel safe.
    ///
    /// # Errors
    /// The first failure since the last flush.
    pub async fn flush(&self) -> Result<(), Error> {
        self.await_pending().await;

        let failure = self.handle.shared.buffers.lock().failure.take();
        failure.map_or(Ok(()), Err)
    }

    async fn await_pending(&self) {
        let shared = &self.handle.shared;
        FlushGuard::start(shared).finish().await;
        shared.client.yield_if_busy().await;
    }

    /// Flushes and closes the producer. Later calls on its clones fail with `Closed`.
    ///
    /// Dropping this future drops this clone. If it was the last one, the unacknowledged records are abandoned.
    ///
    /// # Errors
    /// Returns the failed records whose error was not already reported through their [`Delivery`]. If these records
    /// exceed the buffer size, only the newest are returned and the rest are counted.
    pub async fn close(self) -> Result<(), Undelivered> {
        self.shut_down().await;

        let failed = std::mem::take(&mut self.handle.shared.buffers.lock().failed);
        failed.into_result()
    }

    /// Refuses further records, waits for the pending ones, and stops the sender task.
    async fn shut_down(&self) {
        let shared = &self.handle.shared;
        shared
            .buffers
            .lock()
            .refusal
            .get_or_insert_with(|| Error::from(Cause::Closed).in_topic(&shared.topic));
        shared.resources.close();
        self.await_pending().await;

        shared.stop.cancel();
        let sender = self.handle.sender.lock().take();
        if let Some(sender) = sender {
            // The task was told to stop, so a join error changes nothing.
            drop(sender.await);
        }
    }
}

impl ProducerCore {
    /// Completes a batch: frees its buffer memory and wakes everything that waits for its outcome.
    fn settle(&self, sealed: SealedBatch, outcome: Result<Offset, Error>) {
        let charged_bytes = sealed.charged_bytes;

        // One lock covers both, so whoever sees the outcome sees the new count, and a flush that ends sees the outcome.
        let mut buffers = self.buffers.lock();
        buffers.settled(sealed.number, sealed.record_count);
        let waiters = sealed.slot.settle(outcome.clone());

        if let Err(error) = outcome {
            buffers.failure.get_or_insert_with(|| error.clone());
            if self.stops_on_failure {
                let stopped = buffers.stopped.entry(sealed.partition);
                stopped.or_insert_with(|| error.clone());
            }
            buffers.failed.keep(sealed, error, self.buffer_bytes);
        }
        drop(buffers);

        self.resources.budget.add_permits(charged_bytes);
        waiters.for_each(std::task::Waker::wake);
        self.settled.notify_waiters();
    }

    fn refusal(&self) -> Error {
        let refusal = self.buffers.lock().refusal.clone();
        refusal.unwrap_or_else(|| Cause::Closed.into())
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let records = self.shared.buffers.lock().pending_records;
        // Aborting a transaction abandons its records on purpose.
        if records > 0 && self.shared.transaction.is_none() {
            let topic = &self.shared.topic;
            tracing::warn!(%topic, records, "producer dropped before its records were acknowledged");
        }
        self.shared.stop.cancel();
    }
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Producer")
            .field("topic", &self.shared.topic)
            .finish_non_exhaustive()
    }
}
