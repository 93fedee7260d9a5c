//! Queues after restarts, recoveries and restores.

use super::*;
use crate::survival::{back_up, recover, restore, start};
use crate::tiered::backups::{backed_up, backup_with_progress, restored};
use crate::tiered::{ONLY_REMOTE, all_remote};
use crate::transactions::repair::{ALL, PARTITION, damage, repaired, start_all, started, stop_all};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_holes_survive_a_crash_of_all_nodes() {
    let mut cluster = Cluster::start(3).await;
    let queue = Queue::create(&cluster, &[], &[]).await;
    queue.fill(22_000).await;
    let mut jobs = queue.consumer(1_000).await;
    for _ in 0..22 {
        let decide = async |job: Job| match job.message().offset.0 % 2 {
            0 => job.retry_after(HOUR).await,
            _ => job.ack().await,
        };
        futures::future::try_join_all(take(&mut jobs, 1_000).await.into_iter().map(decide))
            .await
            .unwrap();
    }
    for id in cluster.ids() {
        cluster.kill_node(id).await;
    }
    for id in (1..=3).map(NodeId) {
        cluster.start_node(id).await;
    }
    cluster.ready().await;
    let queue = Queue::connect(&cluster, queue.key).await;
    queue
        .reaches("the same holes", |it| {
            (it.lag, it.waiting) == (11_000, 11_000)
        })
        .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_survive_lost_acknowledgements_cause_redelivery_and_no_new_record_is_skipped() {
    let mut cluster = Cluster::start(1).await;
    let queue = Queue::create(&cluster, &[], &[]).await;
    queue.fill(2).await;
    // The group's coordinator has state only once it has had a member.
    queue.consumer(1).await.close().await;
    let backup = back_up(&mut cluster).await;
    let queue = Queue::connect(&cluster, queue.key).await;
    queue.fill(2).await;
    assert_eq!(queue.drain().await.len(), 4);
    restore(&mut cluster, backup.path()).await;
    let known = recover(&cluster, false).await.subscriptions.unwrap();
    let names = known.iter().map(|it| (it.0.as_str(), it.1.as_str()));
    assert_eq!(Vec::from_iter(names), [(QUEUE, TOPIC)]);
    start(&mut cluster).await;
    let queue = Queue::connect(&cluster, queue.key).await;
    queue.fill(1).await;
    assert_eq!(queue.drain().await.len(), 3);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_repair_a_queue_skips_only_the_unreadable_records() {
    for loses_state_files in [false, true] {
        let mut cluster = started(1).await;
        let queue = Queue::create(&cluster, &[], &[]).await;
        let large = "x".repeat(70 << 10);
        for value in [&large, "accepted", "rotten", "released", &large, &large] {
            queue.send([Record::new(value.to_owned())]).await;
        }
        let mut jobs = queue.consumer(4).await;
        for job in take(&mut jobs, 4).await {
            match job.message().offset.0 {
                0 | 1 => job.ack().await.unwrap(),
                _ => job.retry().await.unwrap(),
            }
        }
        jobs.close().await;
        queue.send([Record::new(large.clone())]).await;
        queue.send([Record::new(large)]).await;
        stop_all(&mut cluster).await;
        damage(&cluster, ALL[0], PARTITION, b"rotten");
        let segments = cluster.segments(ALL[0], PARTITION);
        for segment in segments.iter().skip(1).filter(|_| loses_state_files) {
            std::fs::write(segment.with_extension("state"), b"garbage").unwrap();
        }
        assert_eq!(repaired(&cluster, ALL[0]).await.groups[0].gaps.len(), 1);
        start_all(&mut cluster, &ALL[..1]).await;
        let queue = Queue::connect(&cluster, queue.key).await;
        queue.fill(1).await;
        let mut delivered = queue.drain().await;
        delivered.retain(|offset| *offset > 1 || !loses_state_files);
        assert_eq!(delivered, (3..9).collect());
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_reads_from_the_bucket_and_a_restore_continues_at_its_first_unfinished_record() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let queue = Queue::create(&cluster, &ONLY_REMOTE, &[]).await;
    queue.fill(10).await;
    all_remote(&cluster, queue.key).await;
    let mut jobs = queue.consumer(10).await;
    for job in take(&mut jobs, 10).await {
        match job.message().offset {
            Offset(6) => job.retry_after(HOUR).await.unwrap(),
            _ => job.ack().await.unwrap(),
        }
    }
    let backup = backup_with_progress(&cluster, &[(TOPIC, 10)]).await;
    let copy = restored(&cluster, backup, 1, crate::tiered::tiered).await;
    assert_eq!(
        Queue::connect(&copy, queue.key).await.drain().await,
        (6..10).collect()
    );
    copy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_restore_continues_a_queue_at_its_first_unfinished_record() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let queue = Queue::create(&cluster, &ONLY_REMOTE, &[]).await;
    queue.fill(6).await;
    assert_eq!(queue.drain().await.len(), 6);
    queue.fill(4).await;
    backup_with_progress(&cluster, &[(TOPIC, 10)]).await;

    let admin = queue.client.admin();
    admin.delete_topic(TOPIC).await.unwrap();
    let report = admin.restore_topic(TOPIC).send().await.unwrap();

    assert_eq!(report.queues[0].as_str(), QUEUE);
    assert_eq!(queue.drain().await, (6..10).collect());
    cluster.stop().await;
}
