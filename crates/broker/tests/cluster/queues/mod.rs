//! Queues on whole nodes, through the Rust client.

mod consumers;
mod dead_letters;
mod delivery;
mod order;
mod recovery;
mod retention;
mod sessions;

use std::collections::BTreeSet;
use std::time::Duration;

use floe_client::{Client, ErrorKind, Job, QueueConsumer, QueueProgress, Record};
use floe_model::{NodeId, Offset, PartitionIndex};
use floe_rpc::{PartitionKey, Severity};

use crate::findings::{finding, found};
use crate::harness::{Cluster, PATIENCE, eventually, key_of};
use crate::retention::{create, often};

const QUEUE: &str = "mailer";
const TOPIC: &str = "emails";
const HOUR: Duration = Duration::from_secs(3600);

/// A client of a cluster, and the only partition of [`TOPIC`].
pub(crate) struct Queue {
    client: Client,
    key: PartitionKey,
}

impl Queue {
    async fn connect(cluster: &Cluster, key: PartitionKey) -> Self {
        let seeds: Vec<_> = cluster
            .ids()
            .into_iter()
            .map(|id| cluster.client_addr(id))
            .collect();
        Self {
            client: Client::connect(&seeds.join(",")).await.unwrap(),
            key,
        }
    }

    async fn create(
        cluster: &Cluster,
        of_topic: &[(&str, &str)],
        of_queue: &[(&str, &str)],
    ) -> Self {
        let queue = Self::connect(
            cluster,
            key_of(&create(&cluster.broker(1), TOPIC, of_topic).await, 0),
        )
        .await;
        let request = queue
            .client
            .admin()
            .alter_queue(QUEUE)
            .create()
            .topic(TOPIC);
        of_queue
            .iter()
            .fold(request, |it, (name, value)| it.config(*name, *value))
            .send()
            .await
            .unwrap();
        queue
    }

    async fn send(&self, records: impl IntoIterator<Item = Record>) {
        let producer = self.client.producer(TOPIC).build().await.unwrap();
        for record in records {
            drop(producer.enqueue(record).await.unwrap());
        }
        producer.close().await.unwrap();
    }

    async fn fill(&self, count: usize) {
        self.send((0..count).map(|nth| Record::new(nth.to_string())))
            .await;
    }

    async fn consumer(&self, in_flight: usize) -> QueueConsumer {
        self.client
            .queue(QUEUE)
            .in_flight(in_flight)
            .build()
            .await
            .unwrap()
    }

    async fn reaches(&self, what: &str, condition: impl Fn(QueueProgress) -> bool) {
        let progress =
            async || self.client.admin().describe_queue(QUEUE).await.ok()?.topics[0].partitions[0];
        eventually(what, async || progress().await.is_some_and(&condition)).await;
    }

    /// Accepts records until the queue is empty, and returns their offsets.
    async fn drain(&self) -> BTreeSet<i64> {
        let (mut jobs, mut offsets) = (self.consumer(100).await, BTreeSet::new());
        let accepting = async {
            loop {
                let job = next(&mut jobs).await;
                offsets.insert(job.message().offset.0);
                drop(job.ack().await);
            }
        };
        tokio::select! {
            () = accepting => {}
            () = self.reaches("an empty queue", |it| it.lag == 0) => {}
        }
        jobs.close().await;
        offsets
    }
}

async fn next(jobs: &mut QueueConsumer) -> Job {
    tokio::time::timeout(PATIENCE, jobs.try_next())
        .await
        .unwrap()
        .unwrap()
        .unwrap()
}

async fn take(jobs: &mut QueueConsumer, count: usize) -> Vec<Job> {
    let mut taken = Vec::new();
    for _ in 0..count {
        taken.push(next(jobs).await);
    }
    taken
}

fn place(job: &Job) -> (i64, u16) {
    (job.message().offset.0, job.deliveries())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_job_counts_as_a_delivery_and_an_unseen_record_does_not() {
    let cluster = Cluster::start(1).await;
    let queue = Queue::create(&cluster, &[], &[]).await;
    queue.fill(3).await;
    let mut first = queue.consumer(8).await;
    drop(next(&mut first).await);
    first.close().await;
    let mut second = queue.consumer(8).await;
    let jobs = take(&mut second, 3).await;
    assert_eq!(
        BTreeSet::from_iter(jobs.iter().map(place)),
        [(0, 2), (1, 1), (2, 1)].into()
    );
    let refused = queue.client.admin().delete_group(QUEUE).await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::GroupNotEmpty);
    second.close().await;
    queue.client.admin().delete_group(QUEUE).await.unwrap();
    let broker = cluster.broker(1);
    eventually("the state to be dropped", async || {
        !broker.metrics_text().contains("floe_share_lag_records{")
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_job_keeps_its_lock_while_the_records_after_it_flow() {
    let cluster = Cluster::start(1).await;
    let limits = [
        ("share.record.lock.duration.ms", "2000"),
        ("share.partition.max.record.locks", "100"),
    ];
    let queue = Queue::create(&cluster, &[], &limits).await;
    queue.fill(500).await;
    let (mut slow, mut fast) = (queue.consumer(1).await, queue.consumer(50).await);
    let held = next(&mut slow).await;
    for _ in 1..500 {
        next(&mut fast).await.ack().await.unwrap();
    }
    let stolen = tokio::time::timeout(Duration::from_secs(3), fast.try_next()).await;
    assert!(stolen.is_err(), "{stolen:?}");
    held.ack().await.unwrap();
    queue
        .reaches("an empty queue", |it| {
            (it.lag, it.start_offset) == (0, Offset(500))
        })
        .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_in_their_backoff_hold_up_no_new_ones_also_after_a_failover() {
    let mut cluster = Cluster::start(3).await;
    let queue = Queue::create(&cluster, &[], &[]).await;
    queue.fill(5_000).await;
    let mut jobs = queue.consumer(1_000).await;
    for _ in 0..5 {
        let delays = take(&mut jobs, 1_000)
            .await
            .into_iter()
            .map(|job| job.retry_after(HOUR));
        futures::future::try_join_all(delays).await.unwrap();
    }
    cluster.kill_node(cluster.leader(queue.key).await.0).await;
    queue.fill(1).await;
    assert_eq!(place(&next(&mut jobs).await), (5_000, 1));
    queue
        .reaches("the backoffs to be kept", |it| it.waiting == 5_000)
        .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_the_limit_on_open_records_the_doctor_names_the_queue_and_a_trim_frees_it() {
    let cluster = Cluster::start_with(1, |config| config.share_open_max = 10).await;
    let (queue, broker) = (Queue::create(&cluster, &[], &[]).await, cluster.broker(1));
    queue.fill(12).await;
    let mut jobs = queue.consumer(100).await;
    for job in take(&mut jobs, 10).await {
        job.retry_after(HOUR).await.unwrap();
    }
    found(&broker, "queue_full", Severity::Warning, &[QUEUE]).await;
    queue
        .client
        .admin()
        .trim(TOPIC, PartitionIndex(0), Offset(5))
        .await
        .unwrap();
    assert_eq!(place(&next(&mut jobs).await), (10, 1));
    found(
        &broker,
        "queue_records_removed",
        Severity::Warning,
        &["5 offsets"],
    )
    .await;
    assert_eq!(finding(&broker, "queue_full"), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_queue_writes_nothing_and_is_whole_after_eight_days() {
    let cluster = Cluster::start_with(1, often).await;
    let (queue, broker) = (
        Queue::create(&cluster, &[("retention.ms", "-1")], &[]).await,
        cluster.broker(1),
    );
    queue.fill(1).await;
    queue.drain().await;
    // The segment's size would not do, because applied entries reach the segment later.
    let log_end = || crate::compaction::log_of(&broker).unwrap().last_log_id();
    let before = log_end();
    for _ in 0..3 {
        let mut idle = queue.consumer(8).await;
        assert!(
            tokio::time::timeout(Duration::from_millis(300), idle.try_next())
                .await
                .is_err()
        );
    }
    assert_eq!(log_end(), before);
    queue.fill(1).await;
    for hours in 1..=8 * 24 {
        cluster.shift_wall_clock(NodeId(1), hours * 3_600_000);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(finding(&broker, "queue_records_removed"), None);
    assert_eq!(queue.drain().await, [1].into());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aborted_and_compacted_records_are_finished_without_a_delivery() {
    let cluster = Cluster::start_with(1, often).await;
    let queue = Queue::create(&cluster, &crate::compaction::EAGER, &[]).await;
    queue.send([Record::new("old").key("a")]).await;
    let mut jobs = queue.consumer(1).await;
    let held = next(&mut jobs).await;
    let mut producer = queue
        .client
        .transactional_producer("writer")
        .build()
        .await
        .unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction
        .enqueue(TOPIC, Record::new("aborted").key("b"))
        .await
        .unwrap()
        .await
        .unwrap();
    transaction.abort().await.unwrap();
    queue.send([Record::new("new").key("a")]).await;
    let only_new = async || {
        crate::harness::read_all(&cluster, queue.key)
            .await
            .iter()
            .all(|it| it.1 != "old")
    };
    eventually("the compaction", only_new).await;
    held.retry().await.unwrap();
    assert_eq!(queue.drain().await, [3].into());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_reads_a_recreated_topic_from_its_first_record_until_the_queue_is_deleted() {
    let cluster = Cluster::start(1).await;
    let queue = Queue::create(&cluster, &[], &[("share.auto.offset.reset", "latest")]).await;
    let admin = queue.client.admin();
    admin.delete_topic(TOPIC).await.unwrap();
    admin
        .create_topic(TOPIC)
        .partitions(1)
        .send()
        .await
        .unwrap();
    queue.fill(4).await;
    assert_eq!(queue.drain().await, (0..4).collect());
    admin.delete_topic(TOPIC).await.unwrap();
    admin.delete_group(QUEUE).await.unwrap();
    admin
        .create_topic(TOPIC)
        .partitions(1)
        .send()
        .await
        .unwrap();
    assert_eq!(
        cluster.broker(1).metadata_state().shares().topics().count(),
        0
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_notices_an_added_topic_and_outlives_a_deleted_one() {
    let cluster = Cluster::start(1).await;
    let queue = Queue::create(&cluster, &[], &[]).await;
    let (admin, mut jobs) = (queue.client.admin(), queue.consumer(1).await);
    let producing = async {
        create(&cluster.broker(1), "texts", &[]).await;
        admin
            .alter_queue(QUEUE)
            .topic("texts")
            .send()
            .await
            .unwrap();
        admin.delete_topic(TOPIC).await.unwrap();
        let producer = queue.client.producer("texts").build().await.unwrap();
        producer.send(Record::new("hello")).await.unwrap();
    };
    let (job, ()) = tokio::join!(
        tokio::time::timeout(2 * PATIENCE, jobs.try_next()),
        producing
    );
    assert_eq!(
        job.unwrap().unwrap().unwrap().message().topic.as_str(),
        "texts"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_change_is_refused_as_a_whole() {
    let cluster = Cluster::start(1).await;
    let admin = Queue::create(&cluster, &[], &[]).await.client.admin();
    let invalid = [
        ("share.delivery.count.limit", "1"),
        ("share.isolation.level", "serializable"),
        ("share.unknown", "1"),
        ("errors.deadletterqueue.topic.name", TOPIC),
    ];
    for (name, value) in invalid {
        let request = admin
            .alter_queue(QUEUE)
            .config("share.retry.backoff.ms", "7")
            .config(name, value);
        assert_eq!(
            request.send().await.unwrap_err().kind(),
            ErrorKind::InvalidInput,
            "{name}"
        );
    }
    assert!(
        admin
            .describe_queue(QUEUE)
            .await
            .unwrap()
            .settings
            .iter()
            .all(|it| it.is_default)
    );
    assert_eq!(
        admin.describe_queue("other").await.unwrap_err().kind(),
        ErrorKind::NotFound
    );
    cluster.stop().await;
}
