//! When a leader delivers a record: delays, leader changes, reopenings and an unavailable bucket.

use super::*;
use crate::tiered::backups::{backed_up, backup_with, restored};
use crate::tiered::{DOWN, ONLY_REMOTE, all_remote, set_fault, tiered};

const DELAY: &str = "share.delivery.delay.ms";
const MINUTE_MS: i64 = 60_000;

async fn assert_nothing_arrives(jobs: &mut QueueConsumer) {
    let job = tokio::time::timeout(Duration::from_millis(600), jobs.try_next()).await;
    assert!(job.is_err(), "{job:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delay_ignores_timestamps_and_continues_after_a_restart() {
    let mut cluster = Cluster::start(1).await;
    let queue = Queue::create(&cluster, &[("retention.ms", "-1")], &[(DELAY, "600000")]).await;
    let now_ms = floe_env::Env::real().unwrap().clock.wall_ms();
    queue
        .send([1, now_ms + 50 * MINUTE_MS].map(|it| Record::new("job").timestamp_ms(it)))
        .await;
    assert_nothing_arrives(&mut queue.consumer(8).await).await;

    cluster.kill_node(NodeId(1)).await;
    cluster.start_node(NodeId(1)).await;
    cluster.ready().await;
    cluster.shift_wall_clock(NodeId(1), 11 * MINUTE_MS);
    let queue = Queue::connect(&cluster, queue.key).await;
    queue.fill(1).await;

    let mut jobs = queue.consumer(8).await;
    let due = take(&mut jobs, 2).await;
    assert_eq!(Vec::from_iter(due.iter().map(place)), [(0, 1), (1, 1)]);
    assert_nothing_arrives(&mut jobs).await;

    let shorter = queue
        .client
        .admin()
        .alter_queue(QUEUE)
        .config(DELAY, "2000");
    shorter.send().await.unwrap();
    assert_eq!(place(&next(&mut jobs).await), (2, 1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_queue_does_not_deliver_its_delayed_records_early() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let queue = Queue::create(&cluster, &ONLY_REMOTE, &[(DELAY, "600000")]).await;
    queue.fill(2).await;
    let backup = backup_with(&cluster, &[(TOPIC, 2)]).await;

    let copy = restored(&cluster, backup, 1, tiered).await;
    let queue = Queue::connect(&copy, queue.key).await;
    let mut jobs = queue.consumer(8).await;
    queue.reaches("the backlog", |it| it.lag >= 2).await;
    assert_nothing_arrives(&mut jobs).await;

    queue
        .client
        .admin()
        .alter_queue(QUEUE)
        .reset_config(DELAY)
        .send()
        .await
        .unwrap();
    assert_eq!(place(&next(&mut jobs).await), (0, 1));
    copy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_delay_and_the_jitter_require_their_feature_level() {
    let cluster =
        Cluster::start_with(1, |config| config.level_newest = floe_model::Level::QUEUES).await;
    let client = Client::connect(&cluster.client_addr(NodeId(1)))
        .await
        .unwrap();

    for name in [DELAY, "share.retry.backoff.jitter.percent"] {
        let request = client.admin().alter_queue(QUEUE).create().config(name, "5");
        let error = request.send().await.unwrap_err().to_string();
        assert!(error.contains("requires feature level 17"), "{error}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_consumer_gets_no_running_job_after_an_election_or_a_graceful_stop() {
    let mut cluster = Cluster::start(3).await;
    let queue = Queue::create(&cluster, &[], &[]).await;
    queue.fill(1).await;
    let mut busy = queue.consumer(1).await;
    let running = next(&mut busy).await;
    let mut idle = queue.consumer(1).await;

    let successor = NodeId(cluster.leader(queue.key).await.0.0 % 3 + 1);
    let changes = async {
        eventually("the election", async || {
            let election = floe_rpc::ElectLeaders {
                topic: Some(crate::harness::topic_name(TOPIC)),
                partition: None,
                to: Some(successor),
            };
            drop(queue.client.admin().elect_leaders(election).await);
            cluster.leader(queue.key).await.0 == successor
        })
        .await;
        queue.reaches("the first claim", |it| it.locked == 1).await;

        cluster.stop_node(successor).await;
        queue.reaches("the second claim", |it| it.locked == 1).await;
        running.ack().await.unwrap();
    };
    tokio::select! {
        stolen = idle.try_next() => panic!("{stolen:?}"),
        () = Box::pin(changes) => {}
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_the_limit_on_open_records_a_reopening_applies_completely_or_not_at_all() {
    let cluster = Cluster::start_with(1, |config| config.share_open_max = 10).await;
    let queue = Queue::create(&cluster, &[], &[]).await;
    queue.fill(18).await;
    queue.drain().await;

    for (first, fits) in [(0, true), (6, true), (12, false)] {
        // Only the request that does not fit is meant to reach its timeout.
        let timeout = if fits {
            PATIENCE
        } else {
            Duration::from_secs(2)
        };
        let admin = queue.client.admin().timeout(timeout);
        let offsets: Vec<_> = (first..first + 6).map(Offset).collect();
        let reopened = admin.reopen_records(
            QUEUE,
            (TOPIC, queue.key.topic_id),
            PartitionIndex(0),
            &offsets,
        );
        assert_eq!(reopened.await.is_ok(), fits);
    }

    assert_eq!(queue.drain().await, (0..12).collect());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_records_pass_a_retry_and_a_new_record_in_an_unavailable_bucket() {
    for is_retry in [true, false] {
        let mut cluster = Cluster::start_with(1, tiered).await;
        let queue = Queue::create(&cluster, &ONLY_REMOTE, &[]).await;
        queue.fill(1).await;
        if is_retry {
            let mut jobs = queue.consumer(1).await;
            next(&mut jobs).await.retry().await.unwrap();
            jobs.close().await;
        }
        all_remote(&cluster, queue.key).await;

        // The restart empties the cache of the bucket's blocks.
        cluster.stop_node(NodeId(1)).await;
        set_fault(&cluster, DOWN, true);
        cluster.start_node(NodeId(1)).await;
        cluster.ready().await;
        let queue = Queue::connect(&cluster, queue.key).await;
        queue.fill(1).await;

        let mut jobs = queue.consumer(8).await;
        let local = next(&mut jobs).await;
        assert_eq!(place(&local), (1, 1));
        set_fault(&cluster, DOWN, false);
        assert_eq!(place(&next(&mut jobs).await), (0, 1 + u16::from(is_retry)));
        cluster.stop().await;
    }
}
