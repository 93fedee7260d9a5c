//! What retention does to queues, and how operators learn of old and lost jobs.

use floe_broker::Broker;
use floe_model::TopicPartition;

use super::*;
use crate::retention::{lead, now_ms, replicas};

const LIMIT_BYTES: u64 = 4_000;
const JOBS: usize = 120;

fn gauge(broker: &Broker, name: &str) -> Option<u64> {
    let series = format!("floe_share_{name}{{group=\"{QUEUE}\",topic=\"{TOPIC}\"}} ");
    let text = broker.metrics_text();
    text.lines()
        .find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

/// Accepts a backlog of half the size limit, with one entry per record. New records arrive meanwhile, so that segments mix
/// records and acknowledgements.
async fn consumed_backlog(cluster: &Cluster, settings: &[(&str, &str)]) -> Queue {
    let limit = LIMIT_BYTES.to_string();
    let small = [("retention.bytes", limit.as_str()), ("segment.ms", "50")];
    let queue = Queue::create(cluster, &[&small[..], settings].concat(), &[]).await;
    let job = |number: usize| Record::new("").key(number.to_string());
    queue.send((0..JOBS).map(job)).await;

    let mut jobs = queue.consumer(1).await;
    for number in 0..JOBS {
        // If the leader has moved, the record is delivered again.
        drop(next(&mut jobs).await.ack().await);
        if number % 30 == 0 {
            queue.send([job(JOBS + number)]).await;
        }
    }
    jobs.close().await;
    queue
}

/// Nothing shows that retention has found no work, so this lets several of its checks pass.
async fn assert_nothing_is_deleted(cluster: &Cluster) {
    tokio::time::sleep(Duration::from_millis(600)).await;
    for replica in replicas(cluster) {
        assert_eq!(replica.log_start_offset, Offset::ZERO);
    }
}

async fn assert_records_still_count(cluster: &Cluster, queue: &Queue) {
    eventually("retention by size", async || {
        queue
            .send([Record::new("x".repeat(2 * LIMIT_BYTES as usize)).key("large")])
            .await;
        replicas(cluster)[0].log_start_offset > Offset::ZERO
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledgements_delete_no_records_also_after_a_restart_and_on_a_new_replica() {
    let mut cluster = Cluster::start_with(3, often).await;
    let key = consumed_backlog(&cluster, &[]).await.key;
    assert_nothing_is_deleted(&cluster).await;
    assert!(
        replicas(&cluster)
            .iter()
            .any(|it| it.size_bytes > 2 * LIMIT_BYTES)
    );

    for (id, is_wiped) in [(NodeId(2), false), (NodeId(3), true)] {
        cluster.stop_node(id).await;
        if is_wiped {
            cluster.wipe(id);
        }
        cluster.start_node(id).await;
        cluster.ready().await;
        eventually("the node to lead", async || {
            lead(&cluster.broker(1), id).await && cluster.leader(key).await.0 == id
        })
        .await;
        assert_nothing_is_deleted(&cluster).await;
    }

    assert_records_still_count(&cluster, &Queue::connect(&cluster, key).await).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledgements_delete_no_records_of_tiered_and_compacted_topics() {
    let tiered = [
        ("remote.storage.enable", "true"),
        ("remote.copy.lag.ms", "3600000"),
    ];
    let compacted = [
        ("cleanup.policy", "compact,delete"),
        ("min.cleanable.dirty.ratio", "0.99"),
    ];
    for settings in [tiered, compacted] {
        let cluster = Cluster::start_with(1, crate::tiered::tiered).await;
        let queue = consumed_backlog(&cluster, &settings).await;

        assert_nothing_is_deleted(&cluster).await;
        assert_records_still_count(&cluster, &queue).await;
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_oldest_job_has_an_age_and_a_warning_until_it_is_finished() {
    let cluster = Cluster::start_with(1, often).await;
    let broker = cluster.broker(1);
    let queue = Queue::create(&cluster, &[("retention.ms", "100000000")], &[]).await;
    let aged = |age_s: i64| Record::new("job").timestamp_ms(now_ms() - 1000 * age_s);
    let age_in_thousands = || gauge(&broker, "oldest_record_age_seconds").map(|it| it / 1000);
    queue.send([aged(95_000), aged(85_000)]).await;

    found(
        &broker,
        "queue_records_expiring",
        Severity::Warning,
        &[QUEUE, TOPIC],
    )
    .await;
    assert_eq!(gauge(&broker, "expiring_partitions"), Some(1));
    assert_eq!(age_in_thousands(), Some(95));

    let mut jobs = queue.consumer(1).await;
    next(&mut jobs).await.ack().await.unwrap();
    eventually("the age of the second job", async || {
        age_in_thousands() == Some(85)
    })
    .await;

    next(&mut jobs).await.ack().await.unwrap();
    assert_eq!(gauge(&broker, "oldest_record_age_seconds"), Some(0));
    assert_eq!(finding(&broker, "queue_records_expiring"), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_that_expire_or_are_given_up_are_counted_and_reported() {
    let cluster = Cluster::start_with(1, often).await;
    let broker = cluster.broker(1);
    let queue = Queue::create(&cluster, &[], &[]).await;
    queue.reaches("the queue to start", |_| true).await;

    queue
        .send((0..3).map(|_| Record::new("of 1970").timestamp_ms(1)))
        .await;
    found(
        &broker,
        "queue_records_removed",
        Severity::Warning,
        &[QUEUE, "3 offsets"],
    )
    .await;

    queue.fill(2).await;
    let mut jobs = queue.consumer(1).await;
    for _ in 0..2 {
        next(&mut jobs).await.reject("bad").await.unwrap();
    }
    found(
        &broker,
        "queue_records_discarded",
        Severity::Warning,
        &[QUEUE, "given up 2 "],
    )
    .await;

    let metrics = broker.metrics_text();
    assert!(metrics.contains("floe_share_removed_records_total 3\n"));
    assert!(metrics.contains("floe_share_discarded_records_total 2\n"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_dead_letter_has_a_warning_until_the_redrive_position_passes_it() {
    let cluster = Cluster::start_with(3, often).await;
    let of_letters = [
        ("errors.deadletterqueue.group.enable", "true"),
        ("retention.ms", "100000000"),
    ];
    let letters = create(&cluster.broker(1), "dead", &of_letters).await;
    let of_queue = [("errors.deadletterqueue.topic.name", "dead")];
    let queue = Queue::create(&cluster, &[], &of_queue).await;
    let is_warned = || {
        (1..=3)
            .filter_map(|id| finding(&cluster.broker(id), "queue_records_expiring"))
            .any(|it| it.what.contains("'dead'") && it.what.contains(QUEUE))
    };

    let producer = queue.client.producer("dead").build().await.unwrap();
    let letter = Record::new("letter").timestamp_ms(now_ms() - 90_000_000);
    producer.send(letter).await.unwrap();
    eventually("the warning", async || is_warned()).await;

    let target = TopicPartition {
        topic: letters.name,
        partition: PartitionIndex(0),
    };
    let admin = queue.client.admin();
    admin
        .seek_group(format!("{QUEUE}.redrive"), &[(target, Offset(1))])
        .await
        .unwrap();
    eventually("the warning to end", async || !is_warned()).await;
    cluster.stop().await;
}
