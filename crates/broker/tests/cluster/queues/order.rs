//! Ordered queues: what waits for a key, the limits on that, and what remains of it after failures.

use floe_broker::NodeConfig;
use floe_metadata::KEY_ORDERING;
use floe_model::Level;
use floe_record::Compression;

use super::*;
use crate::tiered::backups::{backed_up, backup_with_progress, restored};
use crate::tiered::{DOWN, ONLY_REMOTE, all_remote, set_fault, tiered};
use crate::transactions::repair::{ALL, PARTITION, damage, repaired, start_all, started, stop_all};

const ORDERED: [(&str, &str); 1] = [(KEY_ORDERING, "true")];
const FINDING: &str = "queue_key_blocked";

fn keyed(keys: &str) -> impl Iterator<Item = Record> {
    keys.chars()
        .map(|key| Record::new("job").key(key.to_string()))
}

/// Takes the jobs at these offsets, and asserts that no other one follows.
async fn only(jobs: &mut QueueConsumer, offsets: &[i64]) -> Vec<Job> {
    let taken = take(jobs, offsets.len()).await;
    assert_eq!(Vec::from_iter(taken.iter().map(|it| place(it).0)), offsets);

    let further = tokio::time::timeout(Duration::from_millis(600), jobs.try_next()).await;
    assert!(further.is_err(), "{further:?}");
    taken
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_holds_up_only_its_own_key_with_and_without_compression() {
    for compression in [Compression::None, Compression::Gzip] {
        let cluster = Cluster::start(1).await;
        let queue = Queue::create(&cluster, &[], &ORDERED).await;
        let producer = queue.client.producer(TOPIC).compression(compression);
        let producer = producer.build().await.unwrap();
        for record in keyed("aaab").chain([Record::new("x"), Record::new("y")]) {
            drop(producer.enqueue(record).await.unwrap());
        }
        producer.close().await.unwrap();

        let mut jobs = queue.consumer(8).await;
        let mut running = only(&mut jobs, &[0, 3, 4, 5]).await;
        running.remove(0).retry().await.unwrap();
        let retried = only(&mut jobs, &[0]).await.remove(0);
        retried.reject("no such address").await.unwrap();
        only(&mut jobs, &[1]).await.remove(0).ack().await.unwrap();
        assert_eq!(place(&next(&mut jobs).await), (2, 1));
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stuck_key_with_100_000_records_stops_no_other_one_also_after_a_restart() {
    let mut cluster = Cluster::start(1).await;
    let queue = Queue::create(&cluster, &[], &ORDERED).await;
    let round = "s".repeat(1_000) + "o";
    queue.send(keyed(&format!("s{}", round.repeat(100)))).await;

    let mut jobs = queue.consumer(8).await;
    next(&mut jobs).await.retry_after(HOUR).await.unwrap();
    for nth in 1..=100 {
        let job = next(&mut jobs).await;
        assert_eq!(place(&job), (nth * 1_001, 1));
        job.ack().await.unwrap();
    }
    jobs.close().await;
    let words = ["will soon", "100000 of them for the key at offset 0"];
    found(&cluster.broker(1), FINDING, Severity::Warning, &words).await;
    assert_eq!(finding(&cluster.broker(1), "queue_full"), None);

    cluster.kill_node(NodeId(1)).await;
    cluster.start_node(NodeId(1)).await;
    cluster.ready().await;
    let queue = Queue::connect(&cluster, queue.key).await;
    queue.send(keyed("so")).await;
    only(&mut queue.consumer(8).await, &[100_102]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_doctor_warns_before_blocked_records_stop_the_other_keys() {
    let of_partition: fn(&mut NodeConfig) = |config| config.share_open_max = 10;
    let of_memory: fn(&mut NodeConfig) = |config| config.share_state_bytes_max = 1 << 20;

    for (limit, warned_at) in [(of_partition, 60), (of_memory, 3_000)] {
        let cluster = Cluster::start_with(1, limit).await;
        let queue = Queue::create(&cluster, &[], &ORDERED).await;
        let broker = cluster.broker(1);
        let mut jobs = queue.consumer(8).await;

        queue.send(keyed("sssso")).await;
        let stuck = only(&mut jobs, &[0, 4]).await;
        assert_eq!(finding(&broker, FINDING), None);

        queue.send(keyed(&("s".repeat(warned_at) + "p"))).await;
        let passed = only(&mut jobs, &[5 + warned_at as i64]).await;
        found(&broker, FINDING, Severity::Warning, &[QUEUE, "will soon"]).await;

        queue.send(keyed(&("s".repeat(3 * warned_at) + "q"))).await;
        only(&mut jobs, &[]).await;
        found(&broker, FINDING, Severity::Warning, &["receives no new"]).await;

        let end = Offset(6 + 4 * warned_at as i64);
        let admin = queue.client.admin();
        admin.trim(TOPIC, PartitionIndex(0), end).await.unwrap();
        assert_eq!(place(&next(&mut jobs).await), (end.0, 1));
        assert_eq!(finding(&broker, FINDING), None);

        drop((stuck, passed));
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_crash_an_idle_consumer_gets_neither_a_running_job_nor_its_successor() {
    let mut cluster = Cluster::start(3).await;
    let queue = Queue::create(&cluster, &[], &ORDERED).await;
    queue.send(keyed("aa")).await;
    let mut busy = queue.consumer(1).await;
    let running = next(&mut busy).await;
    let mut idle = queue.consumer(1).await;

    let crash = async {
        cluster.kill_node(cluster.leader(queue.key).await.0).await;
        queue.send(keyed("b")).await;
    };
    let (other, ()) = tokio::join!(next(&mut idle), Box::pin(crash));
    assert_eq!(place(&other), (2, 1));
    other.ack().await.unwrap();

    running.ack().await.unwrap();
    assert_eq!(place(&next(&mut idle).await), (1, 1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_setting_can_be_switched_while_consumers_run_and_a_reset_repeats_in_order() {
    let cluster = Cluster::start(1).await;
    let queue = Queue::create(&cluster, &[], &ORDERED).await;
    let admin = queue.client.admin();
    queue.send(keyed("aaa")).await;
    let mut jobs = queue.consumer(8).await;
    let mut running = only(&mut jobs, &[0]).await;

    let unordered = admin.alter_queue(QUEUE).reset_config(KEY_ORDERING);
    unordered.send().await.unwrap();
    running.extend(only(&mut jobs, &[1, 2]).await);

    let ordered = admin.alter_queue(QUEUE).config(KEY_ORDERING, "true");
    ordered.send().await.unwrap();
    queue.send(keyed("ab")).await;
    running.extend(only(&mut jobs, &[4]).await);
    for job in running {
        job.ack().await.unwrap();
    }
    next(&mut jobs).await.ack().await.unwrap();
    jobs.close().await;

    let start = (
        floe_model::TopicPartition::new(TOPIC, 0).unwrap(),
        Offset(1),
    );
    admin.reset_queue(QUEUE, &[start]).await.unwrap();
    only(&mut queue.consumer(8).await, &[1, 4]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_setting_requires_its_feature_level() {
    let older = |config: &mut NodeConfig| config.level_newest = Level::ORDERED_QUEUES.previous();
    let cluster = Cluster::start_with(1, older).await;
    let client = Client::connect(&cluster.client_addr(NodeId(1)))
        .await
        .unwrap();

    let request = client.admin().alter_queue(QUEUE).create();
    let refused = request.config(KEY_ORDERING, "true").send().await;
    let error = refused.unwrap_err().to_string();
    assert!(error.contains("requires feature level 19"), "{error}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_records_write_nothing_and_keep_their_order_for_eight_idle_days() {
    let cluster = Cluster::start_with(1, often).await;
    let queue = Queue::create(&cluster, &[("retention.ms", "-1")], &ORDERED).await;
    queue.send(keyed("aaa")).await;
    let mut jobs = queue.consumer(8).await;
    let broker = cluster.broker(1);
    let log_end = || crate::compaction::log_of(&broker).unwrap().last_log_id();

    let first = only(&mut jobs, &[0]).await.remove(0);
    let before = log_end();
    first.give_back().await.unwrap();
    jobs.close().await;
    for hours in 1..=8 * 24 {
        cluster.shift_wall_clock(NodeId(1), hours * 3_600_000);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    assert_eq!(log_end(), before);
    only(&mut queue.consumer(8).await, &[0]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_queue_repeats_its_records_in_order() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let queue = Queue::create(&cluster, &ONLY_REMOTE, &ORDERED).await;
    queue.send(keyed("abbaa")).await;
    let mut jobs = queue.consumer(8).await;
    next(&mut jobs).await.ack().await.unwrap();
    next(&mut jobs).await.retry_after(HOUR).await.unwrap();
    next(&mut jobs).await.ack().await.unwrap();
    let backup = backup_with_progress(&cluster, &[(TOPIC, 5)]).await;

    let copy = restored(&cluster, backup, 1, tiered).await;
    let queue = Queue::connect(&copy, queue.key).await;
    only(&mut queue.consumer(8).await, &[1, 3]).await;
    copy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_a_repair_gives_up_no_longer_blocks_its_key() {
    let mut cluster = started(1).await;
    let queue = Queue::create(&cluster, &[], &ORDERED).await;
    let large = "x".repeat(70 << 10);
    for value in [&large, "rotten", "second", &large, &large] {
        queue.send([Record::new(value.to_owned()).key("a")]).await;
    }
    let mut jobs = queue.consumer(4).await;
    next(&mut jobs).await.ack().await.unwrap();
    next(&mut jobs).await.retry_after(HOUR).await.unwrap();
    jobs.close().await;
    for _ in 0..2 {
        queue.send([Record::new(large.clone()).key("a")]).await;
    }

    stop_all(&mut cluster).await;
    damage(&cluster, ALL[0], PARTITION, b"rotten");
    assert_eq!(repaired(&cluster, ALL[0]).await.groups[0].gaps.len(), 1);
    start_all(&mut cluster, &ALL[..1]).await;

    let queue = Queue::connect(&cluster, queue.key).await;
    only(&mut queue.consumer(8).await, &[2]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_record_passes_one_whose_key_is_in_an_unavailable_bucket() {
    let mut cluster = Cluster::start_with(1, tiered).await;
    let short_locks = [ORDERED[0], ("share.record.lock.duration.ms", "1000")];
    let queue = Queue::create(&cluster, &ONLY_REMOTE, &short_locks).await;
    queue.send(keyed("a")).await;
    all_remote(&cluster, queue.key).await;

    // The restart empties the cache of the bucket's blocks.
    cluster.stop_node(NodeId(1)).await;
    set_fault(&cluster, DOWN, true);
    cluster.start_node(NodeId(1)).await;
    cluster.ready().await;
    let queue = Queue::connect(&cluster, queue.key).await;
    queue.send(keyed("a")).await;

    // This outlasts the wait for claims, and the time after which an unordered queue would pass the record.
    let mut jobs = queue.consumer(8).await;
    let early = tokio::time::timeout(Duration::from_secs(5), jobs.try_next()).await;
    assert!(early.is_err(), "{early:?}");

    set_fault(&cluster, DOWN, false);
    assert_eq!(place(&next(&mut jobs).await), (0, 1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_majority_delivers_nothing_even_before_it_is_fenced() {
    let cluster = Cluster::start_with(3, crate::unfenced).await;
    let queue = Queue::create(&cluster, &[], &ORDERED).await;
    queue.send(keyed("ab")).await;
    let (id, leader) = cluster.leader(queue.key).await;
    let group = floe_model::GroupName::new(QUEUE).unwrap();
    let member = floe_model::MemberId::new("worker").unwrap();
    let session = leader.open_share_session(group, member).await.unwrap();
    let request = floe_broker::api::ShareFetch {
        partitions: session.assignment_of(vec![queue.key]).unwrap(),
        records_max: 1,
        is_strict: true,
        bytes_max: 1 << 20,
        wait_ms_max: 1_000,
        is_native: false,
    };
    let is_served = async || {
        let reads = leader.share_fetch(&session, &request).await;
        reads.iter().any(|(_, read)| read.is_ok())
    };
    eventually("the first record", is_served).await;

    // The lease lasts half a second at most.
    cluster.cut_off(id);
    tokio::time::sleep(Duration::from_millis(600)).await;
    assert!(!is_served().await);
    cluster.stop().await;
}
