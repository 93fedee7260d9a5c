//! Two queues read a topic that is trimmed or compacted, and that also gets transactions. One queue is created during the
//! faults, has a delay and jitter, and may be reset. Like the table, the topic is not part of the history.
//! A third queue is [`ordered`], and has a topic of its own. The rules are in [`model`].
//!
//! Invariant: a run is valid only if both queues have run empty, and a waiting fetch was woken by a new record.

mod consumers;
mod model;
mod ordered;
mod redrive;
mod reset;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use floe_client::{
    Client, Error, Message, Offset, PartitionIndex, Producer, Record, TopicId, TopicPartition,
};
use floe_env::{Env, Rng};
use futures::future::join_all;

use self::consumers::Session;
use self::model::{DELIVERIES_MAX, Item, Model};
use self::ordered::ORDERED_GROUP;
pub(super) use self::ordered::create_ordered;
pub use self::ordered::{ORDERED_TOPIC, use_ordered_queue};
use super::{RETRY, Workload, connect};
use crate::book::now;
use crate::signals::Phase;

/// The topic that both queues read.
pub const TOPIC: &str = "jobs";
/// The queue that exists before the faults begin.
pub const FIRST_GROUP: &str = "early";
/// The id of the topic's transactions.
pub const TRANSACTIONAL_ID: &str = "job-writer";
const DEAD_LETTERS: &str = "jobs-dead";
const PARTITIONS: u32 = 2;
const LATE_GROUP: &str = "late";
const GROUPS: [&str; 2] = [FIRST_GROUP, LATE_GROUP];
const LATE_DELAY: Duration = Duration::from_millis(1_200);
const LATE_JITTER_PERCENT: u32 = 25;
const LOCK: Duration = Duration::from_secs(1);
const BACKOFF: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(4);
/// A trim leaves this many offsets.
const KEPT: i64 = 15;
const FINISH_LIMIT: Duration = Duration::from_secs(60);

struct QueueRun<'a> {
    workload: &'a Workload,
    topic: &'static str,
    topic_id: TopicId,
    groups: &'static [&'static str],
    is_compacted: bool,
    model: RefCell<Model>,
    is_resetting: Cell<bool>,
}

pub(super) async fn retrying<T, F: Future<Output = Result<T, Error>>>(
    attempt: impl Fn() -> F,
) -> T {
    loop {
        match Box::pin(attempt()).await {
            Ok(done) => return done,
            Err(error) => tracing::debug!(%error, "a request has failed"),
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Creates the topics and the first queue unless they exist. Returns the topic's id, and whether it is compacted.
pub(super) async fn create(client: &Client, replication: u32, rng: &Rng) -> (TopicId, bool) {
    let (admin, policy) = (
        client.admin().timeout(TIMEOUT),
        crate::plan::pick(rng, &["delete", "compact"]),
    );
    create_dead_letters(client, replication).await;
    let jobs = || {
        admin
            .create_topic(TOPIC)
            .partitions(PARTITIONS)
            .replication(replication)
            .if_not_exists()
            .config("cleanup.policy", policy)
            .config("segment.ms", "1000")
    };
    let jobs = retrying(|| jobs().config("min.cleanable.dirty.ratio", "0.1").send()).await;
    create_queue(client, GROUPS[0], TOPIC).await;
    (
        jobs.topic_id,
        jobs.configs
            .get("cleanup.policy")
            .is_some_and(|it| it == "compact"),
    )
}

async fn create_dead_letters(client: &Client, replication: u32) {
    let admin = client.admin().timeout(TIMEOUT);
    retrying(|| {
        admin
            .create_topic(DEAD_LETTERS)
            .partitions(1)
            .replication(replication)
            .if_not_exists()
            .config("errors.deadletterqueue.group.enable", "true")
            .send()
    })
    .await;
}

fn shortest_backoff(group: &str) -> Duration {
    if group == LATE_GROUP {
        return BACKOFF * (100 - LATE_JITTER_PERCENT) / 100;
    }
    BACKOFF
}

async fn create_queue(client: &Client, group: &str, topic: &str) {
    let mut settings = vec![
        (
            "share.record.lock.duration.ms",
            LOCK.as_millis().to_string(),
        ),
        ("share.retry.backoff.ms", BACKOFF.as_millis().to_string()),
        ("share.delivery.count.limit", DELIVERIES_MAX.to_string()),
        ("share.heartbeat.interval.ms", "1000".to_owned()),
        ("share.session.timeout.ms", "3000".to_owned()),
        ("share.isolation.level", "read_committed".to_owned()),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS.to_owned()),
    ];
    if group == LATE_GROUP {
        settings.push((
            "share.delivery.delay.ms",
            LATE_DELAY.as_millis().to_string(),
        ));
        settings.push((
            "share.retry.backoff.jitter.percent",
            LATE_JITTER_PERCENT.to_string(),
        ));
    }
    if group == ORDERED_GROUP {
        settings.push(("share.key.ordering.enable", "true".to_owned()));
    }

    let request = || {
        client
            .admin()
            .timeout(TIMEOUT)
            .alter_queue(group)
            .create()
            .topic(topic)
    };
    retrying(|| {
        settings
            .iter()
            .fold(request(), |it, (name, value)| it.config(*name, value))
            .send()
    })
    .await;
}

/// Works until everything was healed, lets the queues run empty, and accounts for every record.
pub async fn use_queues(workload: &Workload, env: &Env) {
    workload.signals.until(Phase::Faults).await;
    let client = &connect(&workload.seeds, env).await;
    let (topic_id, is_compacted) = create(client, workload.replication(), &env.rng).await;
    let run = &QueueRun {
        workload,
        topic: TOPIC,
        topic_id,
        groups: &GROUPS,
        is_compacted,
        model: RefCell::default(),
        is_resetting: Cell::default(),
    };
    let consumers = |group| run.consume(client, env, group);
    let consume = async |group| {
        let pause = || env.rng.jitter(Duration::ZERO, TIMEOUT);
        if group != FIRST_GROUP {
            tokio::time::sleep(pause()).await;
            create_queue(client, group, TOPIC).await;
            if env.rng.chance(0.5) {
                drop(tokio::time::timeout(pause(), Box::pin(consumers(group))).await);
                run.reset(env, group).await;
            }
        }
        Box::pin(consumers(group)).await;
    };
    let write_and_drain = async {
        tokio::join!(
            run.write(client, &env.rng),
            run.transact(client, &env.rng),
            Box::pin(run.redrive(client, env))
        );
        tokio::time::timeout(FINISH_LIMIT, run.drained(client))
            .await
            .is_ok()
    };
    let is_drained = tokio::select! {
        biased;
        is_drained = Box::pin(write_and_drain) => is_drained,
        _ = join_all(GROUPS.map(consume)) => false,
    };
    match is_drained {
        true => {
            Box::pin(run.account(client)).await;
            Box::pin(run.check_timing(client, env)).await;
        }
        false => workload
            .book
            .trouble("never-finished: the queues did not run empty after everything was healed"),
    }
    run.report();
}

impl QueueRun<'_> {
    fn report(&self) {
        for violation in self.model.borrow_mut().violations.drain(..) {
            self.workload.book.trouble(violation);
        }
    }

    fn delivered(&self, item: Item, count: u16, fetched_at: Option<Duration>) {
        self.model
            .borrow_mut()
            .delivered(item, count, fetched_at, now());
        self.workload.signals.count_effect(
            if count > 1 {
                "queue-redeliveries"
            } else {
                "queue-deliveries"
            },
            1,
        );
        self.report();
    }

    async fn producer(&self, client: &Client) -> Producer {
        retrying(|| {
            client
                .producer(self.topic)
                .delivery_timeout(TIMEOUT)
                .linger(Duration::ZERO)
                .build()
        })
        .await
    }

    async fn write(&self, client: &Client, rng: &Rng) {
        let mut producer = self.producer(client).await;
        while !self.workload.is_over() {
            let is_replaced = self.is_compacted && rng.chance(0.5);
            let key = || if is_replaced { 0 } else { rng.below(u64::MAX) }.to_string();
            let partition = rng.below(PARTITIONS.into()) as u32;
            let sends = (0..=rng.below(3))
                .map(|_| producer.send(Record::new("job").key(key()).partition(partition)));

            let sent_at = now();
            let acks: Vec<_> = join_all(sends).await.into_iter().flatten().collect();
            let times = acks.iter().map(|it| ((partition, it.offset.0), sent_at));
            self.model.borrow_mut().sent_at.extend(times);

            self.model.borrow_mut().committed.extend(
                acks.iter()
                    .filter(|_| !is_replaced)
                    .map(|it| (partition, it.offset.0)),
            );
            match acks.first() {
                None => producer = self.producer(client).await,
                Some(ack) if !self.is_compacted && ack.offset.0 > KEPT && rng.chance(0.2) => {
                    self.model
                        .borrow_mut()
                        .trimmed
                        .insert(partition, ack.offset.0 - KEPT);
                    drop(
                        client
                            .admin()
                            .timeout(TIMEOUT)
                            .trim(TOPIC, ack.partition, Offset(ack.offset.0 - KEPT))
                            .await,
                    );
                }
                Some(_) => {}
            }
            tokio::time::sleep(rng.jitter(Duration::ZERO, RETRY * 3)).await;
        }
    }

    async fn transact(&self, client: &Client, rng: &Rng) {
        let open = || retrying(|| client.transactional_producer(TRANSACTIONAL_ID).build());
        let mut producer = open().await;
        while !self.workload.is_over() {
            let attempt = async {
                let mut transaction = producer.begin().await?;
                let ack = transaction
                    .enqueue(TOPIC, Record::new("job").key("0"))
                    .await?
                    .await?;
                let place = (ack.partition.0, ack.offset.0);
                self.model.borrow_mut().hide(place);
                tokio::time::sleep(rng.jitter(Duration::ZERO, RETRY * 3)).await;
                if rng.chance(0.5) {
                    return transaction.abort().await;
                }
                self.model.borrow_mut().unhide(place);
                transaction.commit().await
            };
            // The next instance aborts what this one has left open.
            if !matches!(
                tokio::time::timeout(TIMEOUT, Box::pin(attempt)).await,
                Ok(Ok(()))
            ) {
                producer = open().await;
            }
            tokio::time::sleep(rng.jitter(LOCK / 2, LOCK)).await;
        }
    }

    async fn drained(&self, client: &Client) {
        let admin = client.admin().timeout(TIMEOUT);
        while self.is_resetting.get() {
            tokio::time::sleep(RETRY).await;
        }
        for &group in self.groups {
            let is_empty = |it: &floe_client::QueueTopic| {
                it.partitions
                    .iter()
                    .all(|it| it.is_some_and(|it| it.lag == 0))
            };
            while !retrying(|| admin.describe_queue(group))
                .await
                .topics
                .first()
                .is_some_and(is_empty)
            {
                tokio::time::sleep(RETRY * 2).await;
            }
        }
    }

    async fn account(&self, client: &Client) {
        let (admin, reader) = (client.admin(), client.pieces());
        let topic = retrying(|| admin.describe_topic(DEAD_LETTERS)).await.name;
        let ends = retrying(|| admin.offsets(DEAD_LETTERS, floe_client::Start::End)).await;
        let (target, mut next) = (
            TopicPartition {
                topic,
                partition: PartitionIndex(0),
            },
            Offset::ZERO,
        );
        while ends.values().any(|end| Some(next) < *end) {
            let piece = retrying(|| reader.read(&target, next, 1 << 20, TIMEOUT)).await;
            for (item, count) in piece
                .messages
                .iter()
                .filter_map(|it| origin_of(it, self.groups))
            {
                self.model.borrow_mut().dead_letter(item, count);
                self.workload.signals.count_effect("dead-letters", 1);
            }
            next = piece.next_offset;
        }
        for group in self.groups {
            self.model.borrow_mut().check_finished(group);
        }
    }

    async fn check_timing(&self, client: &Client, env: &Env) {
        if !self.workload.has_skew {
            self.model
                .borrow_mut()
                .check_delay(LATE_GROUP, LATE_DELAY.mul_f64(0.9));
        }

        // The final power cut may spoil an attempt.
        for _ in 0..4 {
            if Box::pin(self.is_woken(client, env)).await {
                return;
            }
        }
        self.workload
            .book
            .trouble("a new record does not wake a waiting share fetch");
    }

    async fn is_woken(&self, client: &Client, env: &Env) -> bool {
        let (producer, mut session) = (
            self.producer(client).await,
            Session::new(self, env, GROUPS[0], 0),
        );
        // A lock or a backoff that an earlier attempt has left would wake the fetch too.
        loop {
            match session.fetch(self, LOCK).await {
                Some(locked) if locked.is_empty() => break,
                Some(locked) => session.acknowledge(self, &locked, now()).await,
                None => {}
            }
        }
        let write = async {
            tokio::time::sleep(RETRY).await;
            producer
                .send(Record::new("job").key("0").partition(0))
                .await
                .ok()
                .map(|_| now())
        };
        let fetch = async {
            session
                .fetch(self, TIMEOUT)
                .await
                .filter(|it| !it.is_empty())
                .map(|_| now())
        };
        matches!(tokio::join!(write, fetch), (Some(written), Some(fetched)) if fetched < written + LOCK / 2)
    }
}

fn origin_of(letter: &Message, groups: &[&'static str]) -> Option<(Item, u16)> {
    let header = |name: &str| {
        let header = letter
            .headers
            .iter()
            .find(|it| it.key == format!("__dlq.errors.{name}"))?;
        std::str::from_utf8(header.value.as_deref()?).ok()
    };
    let group = groups
        .iter()
        .copied()
        .find(|it| header("group") == Some(it))?;
    let place = (
        header("partition")?.parse().ok()?,
        header("offset")?.parse().ok()?,
    );
    Some(((group, place), header("delivery.count")?.parse().ok()?))
}
