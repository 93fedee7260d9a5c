//! The task that owns a topic's producer, and enqueues the records of all requests in rounds.
//!
//! A producer sends as soon as a leader is idle, so thousands of single records would each cost a Raft entry. The pause
//! between rounds grows with their size instead: a lone post is not delayed, and a busy topic gets larger batches.
//!
//! Invariants:
//! - Requests are enqueued in the order of their arrival, each one entirely or not at all while the topic exists.
//! - No request is enqueued after its deadline, and the producer gives a record up after `CLUSTER_TIMEOUT`. floe.js
//!   relies on the sum to know when a lost post can no longer be written.
//! - The task waits for no delivery, so an unavailable partition delays no other.
//! - The task ends if it cannot open its topic, or the topic is gone. The next request starts another.

use std::sync::Arc;
use std::time::Duration;

use floe_client::{
    Delivery, Error, PartitionIndex, Producer, Record, TopicName, partition_for_key,
};
use floe_model::schema::JobError;
use floe_web::StatusCode;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::rules::TopicRules;
use super::{encoding, size_bytes};
use crate::ValueEncoder;
use crate::budget::{Budget, Reservation};
use crate::refusal::Refusal;
use crate::service::{CLUSTER_TIMEOUT, Service};

/// The pause after a round, for each of its requests. From about 2,000 requests per second, it grows to its maximum.
const PAUSE_PER_REQUEST: Duration = Duration::from_micros(500);
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// A round of this size is followed by no pause.
const ROUND_BYTES: usize = 1 << 20;
/// The size at which a batch is full, unless the topic's limit is lower.
const BATCH_BYTES: usize = 256 << 10;
/// How often the topic's settings and its subject are read again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The records of one request.
pub(super) struct Submission {
    pub(super) records: Vec<Record>,
    pub(super) arrived_at: Duration,
    /// By this server's wall clock.
    pub(super) deadline_ms: Option<i64>,
    pub(super) reply: oneshot::Sender<Result<Enqueued, Refusal>>,
}

impl Submission {
    pub(super) fn refuse(self, refusal: Refusal) {
        drop(self.reply.send(Err(refusal)));
    }
}

/// What a request holds until its records have their outcomes.
pub(super) struct Enqueued {
    pub(super) deliveries: Vec<Result<Delivery, Error>>,
    /// The writer may replace its producer meanwhile.
    pub(super) _producer: Producer,
    pub(super) _reservations: Vec<Reservation>,
}

#[derive(Clone)]
struct OpenTopic {
    rules: TopicRules,
    producer: Producer,
    /// The unacknowledged bytes of each partition.
    partitions: Arc<[Budget]>,
    encoder: Option<Arc<dyn ValueEncoder>>,
}

pub(super) struct Writer {
    service: Arc<Service>,
    topic: TopicName,
}

impl Writer {
    pub(super) async fn run(
        service: Arc<Service>,
        topic: TopicName,
        mut submissions: mpsc::Receiver<Submission>,
    ) {
        let writer = Self { service, topic };
        let Err(refusal) = writer.serve(&mut submissions).await else {
            return;
        };

        submissions.close();
        while let Some(submission) = submissions.recv().await {
            submission.refuse(refusal.clone());
        }
    }

    async fn serve(&self, submissions: &mut mpsc::Receiver<Submission>) -> Result<(), Refusal> {
        let mut open = self.open(None).await?;
        let mut refreshing = self.open(Some(open.clone()));

        loop {
            let first = tokio::select! {
                biased;
                refreshed = &mut refreshing => {
                    match refreshed {
                        Err(refusal) if refusal.is_retriable() => {}
                        refreshed => open = refreshed?,
                    }
                    open.producer.forget_failures();
                    refreshing = self.open(Some(open.clone()));
                    continue;
                }
                first = submissions.recv() => first,
            };
            let Some(first) = first else {
                return Ok(());
            };

            let mut round = take_round(first, submissions);
            let is_backlogged = !submissions.is_empty();
            let pause = PAUSE_MAX.min(PAUSE_PER_REQUEST * round.len() as u32);

            if let Some(encoder) = &open.encoder {
                round = encoding::encode(&**encoder, round).await;
            }
            self.enqueue(&open, round).await?;

            if !is_backlogged {
                sleep(pause).await;
            }
        }
    }

    /// Reads the topic's settings: at once, or after the refresh interval if it is already open.
    fn open(&self, current: Option<OpenTopic>) -> BoxFuture<'_, Result<OpenTopic, Refusal>> {
        Box::pin(async move {
            if current.is_some() {
                sleep(REFRESH_INTERVAL).await;
            }

            let opened = timeout(CLUSTER_TIMEOUT, Box::pin(self.open_now(current))).await;
            opened.unwrap_or_else(|_| Err(Refusal::unavailable("the topic")))
        })
    }

    async fn open_now(&self, current: Option<OpenTopic>) -> Result<OpenTopic, Refusal> {
        let service = &self.service;
        let config = service
            .config
            .topic(&self.topic)
            .cloned()
            .unwrap_or_default();

        // This comes first, because building a producer could create the topic.
        let admin = service.client.admin();
        let info = Box::pin(admin.describe_topic(self.topic.as_str())).await;
        let info = info.map_err(|error| Refusal::of_write(&error))?;
        let rules = TopicRules::of(&info, &config);

        let encoder = match (&config.subject, &service.schemas) {
            (Some(subject), Some(schemas)) => schemas
                .encoder(subject, config.message.clone())
                .await
                .map(Some),
            (Some(_), None) => Err(JobError::Invalid(
                "this server has no schema parser".to_owned(),
            )),
            (None, _) => Ok(None),
        };
        let encoder = encoder.map_err(|error| encoding::refusal_of(&error))?;

        if let Some(current) = current
            && current.rules == rules
        {
            return Ok(OpenTopic { encoder, ..current });
        }

        // The partitions' budgets refuse records before the producer would wait for room.
        let partition_bytes = service.config.limits.partition_unacknowledged_bytes;
        let builder = service
            .client
            .producer(self.topic.as_str())
            .compression(config.compression)
            .batch_bytes(BATCH_BYTES.min(rules.batch_bytes_max))
            .buffer_bytes(partition_bytes.saturating_mul(rules.partition_count as usize))
            .delivery_timeout(CLUSTER_TIMEOUT);
        let producer = builder
            .build()
            .await
            .map_err(|error| Refusal::of_write(&error))?;

        let partitions = (0..rules.partition_count)
            .map(|_| Budget::new(partition_bytes))
            .collect();
        Ok(OpenTopic {
            rules,
            producer,
            partitions,
            encoder,
        })
    }

    /// Fails if the producer has stopped, as it does when its topic is deleted.
    async fn enqueue(&self, open: &OpenTopic, round: Vec<Submission>) -> Result<(), Refusal> {
        let mut outcome = Ok(());
        for mut submission in round {
            let reservations = match self.admit(open, &mut submission) {
                Ok(reservations) => reservations,
                Err(refusal) => {
                    submission.refuse(refusal);
                    continue;
                }
            };

            let mut deliveries = Vec::with_capacity(submission.records.len());
            for record in submission.records {
                let delivery = open.producer.enqueue(record).await;
                if let Err(error) = &delivery {
                    outcome = Err(Refusal::of_write(error));
                }
                deliveries.push(delivery);
            }

            let enqueued = Enqueued {
                deliveries,
                _producer: open.producer.clone(),
                _reservations: reservations,
            };
            drop(submission.reply.send(Ok(enqueued)));
        }
        outcome
    }

    /// Checks all records, and reserves room for them in their partitions.
    fn admit(
        &self,
        open: &OpenTopic,
        submission: &mut Submission,
    ) -> Result<Vec<Reservation>, Refusal> {
        let env = &self.service.env;
        if env.clock.now() > submission.arrived_at + CLUSTER_TIMEOUT {
            return Err(Refusal::unavailable("the topic"));
        }

        if submission
            .deadline_ms
            .is_some_and(|deadline_ms| env.clock.wall_ms() > deadline_ms)
        {
            let reason = "the post has missed its deadline, and was not written";
            return Err(Refusal::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "late",
                reason,
            ));
        }

        let count = open.rules.partition_count;
        let mut keyless_partition = None;
        let mut reservations = Vec::with_capacity(submission.records.len());
        for record in &mut submission.records {
            open.rules.check(record)?;

            let partition = match &record.key {
                Some(key) => partition_for_key(key, count),
                None => {
                    let partition = *keyless_partition
                        .get_or_insert_with(|| env.rng.below(count.into()) as u32);
                    record.partition = Some(PartitionIndex(partition));
                    partition
                }
            };

            let Some(reservation) = open.partitions[partition as usize].take(size_bytes(record))
            else {
                return Err(Refusal::busy("unacknowledged records for this partition"));
            };
            reservations.push(reservation);
        }
        Ok(reservations)
    }
}

/// Takes the submissions that are already waiting behind `first`, up to the size of a round.
fn take_round(first: Submission, submissions: &mut mpsc::Receiver<Submission>) -> Vec<Submission> {
    let mut round = vec![first];
    let mut round_bytes = 0;

    while round_bytes < ROUND_BYTES
        && let Ok(next) = submissions.try_recv()
    {
        round_bytes += next.records.iter().map(size_bytes).sum::<usize>();
        round.push(next);
    }
    round
}
