//! The queue that sends the notifications: several workers, and a provider that sometimes fails.
//!
//! The notifications group writes each message to [`OUTBOX`], with its order as the key. The queue is ordered, so a retry
//! never lets "delivered" overtake "100 m away". The verdict requires that, and that every message that the couriers'
//! positions call for was accepted by the provider or is in the dead-letter topic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use floe_client::{Client, Error, Job, Message, Offset, PartitionIndex, TopicPartition};
use floe_env::Env;
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub(crate) const OUTBOX: &str = "notifications.outbox";
const QUEUE: &str = "senders";
const DEAD_LETTERS: &str = "dlq.senders";
const WORKERS: usize = 4;
const DELIVERIES_MAX: u16 = 5;
const PROVIDER_LATENCY: Duration = Duration::from_millis(20);
/// One in this many calls of the provider fails.
const FAILURE_ODDS: u64 = 4;
/// One in this many messages has an address that the provider does not know.
const UNKNOWN_ADDRESS_ODDS: u64 = 20;
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);

/// What the queue has done with the notifications.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct QueueFigures {
    /// The workers that share the messages.
    pub workers: usize,
    /// The messages that the provider has accepted.
    pub sent: usize,
    /// The calls of the provider that failed and are repeated.
    pub retries: u64,
    /// The messages that were given up without being sent.
    pub dead_letters: usize,
    /// How often the provider has accepted a message again, because a failure had interrupted its acknowledgement.
    pub duplicates: u64,
    /// The messages that the provider first accepted after a later one of the same order.
    pub out_of_order: u64,
}

/// The final account of the notifications.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct QueueReport {
    /// The messages that the positions in the log call for.
    pub messages: usize,
    /// Those that were neither sent nor found in the dead-letter topic.
    pub missing: usize,
    /// What became of the others.
    #[serde(flatten)]
    pub figures: QueueFigures,
}

#[derive(Default)]
struct Ledger {
    sent: BTreeSet<Bytes>,
    given_up: BTreeSet<Bytes>,
    retries: u64,
    duplicates: u64,
    /// The offset of the newest message that was sent, by key.
    newest: BTreeMap<Bytes, Offset>,
    out_of_order: u64,
}

impl Ledger {
    fn note_sent(&mut self, key: Bytes, offset: Offset, text: Bytes) {
        if !self.sent.insert(text) {
            self.duplicates += 1;
            return;
        }

        let newest = self.newest.entry(key).or_insert(offset);
        self.out_of_order += u64::from(offset < *newest);
        *newest = offset.max(*newest);
    }
}

pub(crate) struct Senders {
    client: Client,
    ledger: watch::Receiver<Ledger>,
    workers: JoinSet<Result<(), Error>>,
    stop: CancellationToken,
}

impl Senders {
    pub(crate) async fn start(env: &Env, client: &Client) -> Result<Self, Error> {
        let admin = client.admin();
        admin.create_topic(OUTBOX).partitions(3).send().await?;
        admin
            .create_topic(DEAD_LETTERS)
            .partitions(1)
            .config("errors.deadletterqueue.group.enable", "true")
            .send()
            .await?;
        let queue = admin
            .alter_queue(QUEUE)
            .create()
            .topic(OUTBOX)
            .config("share.key.ordering.enable", "true")
            .config("share.retry.backoff.ms", "200");
        let queue = queue
            .config("share.delivery.count.limit", DELIVERIES_MAX.to_string())
            .config("errors.deadletterqueue.topic.name", DEAD_LETTERS);
        queue
            .config("errors.deadletterqueue.copy.record.enable", "true")
            .send()
            .await?;
        let (ledger, stop, mut workers) = (
            watch::Sender::new(Ledger::default()),
            CancellationToken::new(),
            JoinSet::new(),
        );
        for _ in 0..WORKERS {
            workers.spawn(work(
                env.clone(),
                client.clone(),
                ledger.clone(),
                stop.clone(),
            ));
        }
        Ok(Self {
            client: client.clone(),
            ledger: ledger.subscribe(),
            workers,
            stop,
        })
    }

    pub(crate) fn figures(&self) -> QueueFigures {
        let ledger = self.ledger.borrow();
        QueueFigures {
            workers: WORKERS,
            sent: ledger.sent.len(),
            retries: ledger.retries,
            dead_letters: ledger.given_up.len(),
            duplicates: ledger.duplicates,
            out_of_order: ledger.out_of_order,
        }
    }

    /// Lets the queue run empty, and accounts for `messages`.
    pub(crate) async fn finish(&mut self, messages: &[String]) -> Result<QueueReport, Error> {
        drop(tokio::time::timeout(FINISH_TIMEOUT, self.drained()).await);
        self.stop.cancel();
        while let Some(ended) = self.workers.join_next().await {
            ended.unwrap_or(Ok(()))?;
        }
        let (dead, figures) = (self.dead_letters().await?, self.figures());
        let sent = &self.ledger.borrow().sent;
        let missing = messages
            .iter()
            .filter(|it| !sent.contains(it.as_bytes()) && !dead.contains(it.as_bytes()));
        let figures = QueueFigures {
            dead_letters: dead.difference(sent).count(),
            ..figures
        };
        Ok(QueueReport {
            messages: messages.len(),
            missing: missing.count(),
            figures,
        })
    }

    async fn drained(&self) {
        let is_done = |topic: &floe_client::QueueTopic| {
            topic
                .partitions
                .iter()
                .all(|it| it.is_some_and(|it| it.lag == 0))
        };
        while !self
            .client
            .admin()
            .describe_queue(QUEUE)
            .await
            .is_ok_and(|queue| queue.topics.iter().all(is_done))
        {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn dead_letters(&self) -> Result<BTreeSet<Bytes>, Error> {
        let topic = self.client.admin().describe_topic(DEAD_LETTERS).await?.name;
        let (target, reader) = (
            TopicPartition {
                topic,
                partition: PartitionIndex(0),
            },
            self.client.pieces(),
        );
        let (mut dead, mut offset) = (BTreeSet::new(), Offset::ZERO);
        loop {
            let piece = reader
                .read(&target, offset, 1 << 20, FINISH_TIMEOUT)
                .await?;
            dead.extend(piece.messages.into_iter().filter_map(|it| it.value));
            offset = piece.next_offset;
            if offset >= piece.high_watermark {
                return Ok(dead);
            }
        }
    }
}

async fn work(
    env: Env,
    client: Client,
    ledger: watch::Sender<Ledger>,
    stop: CancellationToken,
) -> Result<(), Error> {
    let (mut jobs, mut calls) = (
        client.queue(QUEUE).in_flight(32).build().await?,
        JoinSet::new(),
    );
    while let Some(job) = stop
        .run_until_cancelled(jobs.try_next())
        .await
        .transpose()?
        .flatten()
    {
        calls.spawn(send(job, env.rng.below(FAILURE_ODDS) == 0, ledger.clone()));
        while calls.try_join_next().is_some() {}
    }
    calls.join_all().await;
    jobs.close().await;
    Ok(())
}

/// Calls the simulated provider. If the outcome cannot be stored, the queue delivers the message again.
async fn send(job: Job, fails: bool, ledger: watch::Sender<Ledger>) {
    tokio::time::sleep(PROVIDER_LATENCY).await;
    let message = Bytes::copy_from_slice(job.message().value.as_deref().unwrap_or_default());
    if u64::from(floe_client::murmur2(&message).unsigned_abs()) % UNKNOWN_ADDRESS_ODDS == 0 {
        ledger.send_modify(|it| _ = it.given_up.insert(message));
        drop(job.reject("the provider does not know this address").await);
    } else if fails {
        ledger.send_modify(|it| match job.deliveries() < DELIVERIES_MAX {
            true => it.retries += 1,
            false => _ = it.given_up.insert(message),
        });
        drop(job.retry().await);
    } else {
        let Message { key, offset, .. } = job.message();
        let key = Bytes::copy_from_slice(key.as_deref().unwrap_or_default());
        ledger.send_modify(|it| it.note_sent(key, *offset, message));
        drop(job.ack().await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_first_message_after_a_later_one_of_its_order_is_out_of_order() {
        let mut ledger = Ledger::default();
        for (key, offset) in [("a", 1), ("b", 0), ("a", 3), ("a", 1), ("a", 2)] {
            ledger.note_sent(key.into(), Offset(offset), offset.to_string().into());
        }

        assert_eq!((ledger.duplicates, ledger.out_of_order), (1, 1));
    }
}
