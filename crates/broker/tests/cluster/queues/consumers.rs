//! What the Rust client does with running jobs, dead letters and backlogs.

use floe_client::{Redrive, RedriveCounts, RedriveStep, TopicName, TopicPartition};
use floe_metadata::offsets_partition_of;
use floe_model::GroupName;

use super::*;

const DEAD: &str = "dead";

fn target() -> TopicPartition {
    TopicPartition {
        topic: TopicName::new(TOPIC).unwrap(),
        partition: PartitionIndex(0),
    }
}

async fn with_dead_letters(cluster: &Cluster, of_topic: &[(&str, &str)]) -> Queue {
    create(
        &cluster.broker(1),
        DEAD,
        &[("errors.deadletterqueue.group.enable", "true")],
    )
    .await;
    let settings = [
        ("errors.deadletterqueue.topic.name", DEAD),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    Queue::create(cluster, of_topic, &settings).await
}

/// Finishes all records of the queue, of which it must have exactly `count`.
async fn finish_all(queue: &Queue, count: usize, accepts: bool) {
    let mut jobs = queue.consumer(100).await;
    for done in (0..count).step_by(100) {
        let some = take(&mut jobs, 100.min(count - done)).await.into_iter();
        let finish = async |job: Job| {
            if accepts {
                job.ack().await
            } else {
                job.reject("bad").await
            }
        };
        futures::future::try_join_all(some.map(finish))
            .await
            .unwrap();
    }

    jobs.close().await;
    queue.reaches("an empty queue", |it| it.lag == 0).await;
}

async fn run_until(redrive: &mut Redrive, expected: RedriveStep) -> RedriveCounts {
    loop {
        let step = redrive.step().await.unwrap();
        if step != RedriveStep::Advanced {
            assert_eq!(step, expected);
            return redrive.counts();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_consumer_keeps_its_jobs_when_their_leader_crashes() {
    let mut cluster = Cluster::start(3).await;
    let queue = Queue::create(&cluster, &[], &[]).await;
    queue.fill(2).await;
    let mut jobs = queue.consumer(2).await;
    let short = next(&mut jobs).await;
    let long = next(&mut jobs).await;

    cluster.kill_node(cluster.leader(queue.key).await.0).await;
    short.ack().await.unwrap();
    queue
        .reaches("the claim", |it| (it.lag, it.locked) == (1, 1))
        .await;

    long.ack().await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_last_delivery_waits_for_the_running_job_and_then_runs_alone() {
    let cluster = Cluster::start(1).await;
    let queue = Queue::create(&cluster, &[], &[("share.delivery.count.limit", "2")]).await;
    queue.fill(2).await;
    let builder = queue.client.queue(QUEUE).isolate_for(HOUR);
    let mut jobs = builder.build().await.unwrap();
    let failing = next(&mut jobs).await;
    let running = next(&mut jobs).await;
    let gets_nothing = async |jobs: &mut QueueConsumer| {
        let waiting = tokio::time::timeout(Duration::from_millis(300), jobs.try_next());
        assert!(waiting.await.is_err());
    };

    failing.retry().await.unwrap();
    queue.fill(1).await;
    gets_nothing(&mut jobs).await;

    running.ack().await.unwrap();
    let last = next(&mut jobs).await;
    assert_eq!(place(&last), (0, 2));
    gets_nothing(&mut jobs).await;

    last.ack().await.unwrap();
    assert_eq!(place(&next(&mut jobs).await), (2, 1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_first_of_many_last_deliveries_waits_for_a_long_job() {
    let cluster = Cluster::start(1).await;
    let queue = Queue::create(&cluster, &[], &[("share.delivery.count.limit", "2")]).await;
    queue.fill(101).await;
    let builder = queue.client.queue(QUEUE).in_flight(101);
    let mut jobs = builder.isolate_for(PATIENCE / 50).build().await.unwrap();
    let long = next(&mut jobs).await;
    drop(take(&mut jobs, 100).await);

    // With a wait for each of them, this would take twice the patience.
    let finishing = async {
        for _ in 0..100 {
            next(&mut jobs).await.ack().await.unwrap();
        }
    };
    tokio::time::timeout(PATIENCE, finishing).await.unwrap();

    long.ack().await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_redrives_wait_for_room_and_reopen_each_record_once() {
    let cluster = Cluster::start_with(1, |config| config.share_open_max = 500).await;
    let queue = with_dead_letters(&cluster, &[]).await;
    queue.fill(1_200).await;
    finish_all(&queue, 1_200, false).await;

    let admin = queue.client.admin();
    let mut dry = admin.redrive(QUEUE).dry_run(true).start().await.unwrap();
    assert_eq!(
        run_until(&mut dry, RedriveStep::Finished).await.reopened,
        1_200
    );

    let mut first = admin.redrive(QUEUE).start().await.unwrap();
    let mut second = admin.redrive(QUEUE).start().await.unwrap();
    assert_eq!(
        run_until(&mut first, RedriveStep::Waiting).await.reopened,
        1_000
    );
    assert_eq!(admin.pending_dead_letters(QUEUE, DEAD).await.unwrap(), 200);
    finish_all(&queue, 1_000, true).await;

    assert_eq!(
        run_until(&mut first, RedriveStep::Finished).await.reopened,
        1_200
    );
    finish_all(&queue, 200, true).await;

    let late = run_until(&mut second, RedriveStep::Finished).await;
    assert_eq!((late.reopened, late.already_reopened), (0, 1_200));
    finish_all(&queue, 0, true).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moving_or_deleting_the_position_chooses_the_letters_of_the_next_redrive() {
    let cluster = Cluster::start(1).await;
    let queue = with_dead_letters(&cluster, &[]).await;
    let admin = queue.client.admin();
    queue.fill(4).await;
    finish_all(&queue, 4, false).await;

    let letters = TopicPartition {
        topic: TopicName::new(DEAD).unwrap(),
        ..target()
    };
    for (position, expected) in [
        (Some(3), 1),
        (Some(1), 3),
        (Some(1), 3),
        (None, 4),
        (None, 4),
    ] {
        let moved = match position {
            Some(at) => {
                admin
                    .seek_group("mailer.redrive", &[(letters.clone(), Offset(at))])
                    .await
            }
            None => admin.delete_group("mailer.redrive").await,
        };
        moved.unwrap();

        let mut redrive = admin.redrive(QUEUE).start().await.unwrap();
        run_until(&mut redrive, RedriveStep::Finished).await;
        finish_all(&queue, expected, true).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_fails_again_after_an_interrupted_redrive_is_reopened_by_the_next() {
    let cluster = Cluster::start_with(1, |config| config.share_open_max = 1).await;
    let queue = with_dead_letters(&cluster, &[]).await;
    let admin = queue.client.admin();
    admin.alter_topic(TOPIC).partitions(2).send().await.unwrap();
    let mut jobs = queue.consumer(2).await;
    let reject_next = async |jobs: &mut QueueConsumer, letters| {
        next(jobs).await.reject("bad").await.unwrap();
        let pending = async || admin.pending_dead_letters(QUEUE, DEAD).await.unwrap();
        eventually("the letter", async || pending().await == letters).await;
    };
    for (partition, letters) in [(1, 1), (0, 2)] {
        queue.send([Record::new("bad").partition(partition)]).await;
        reject_next(&mut jobs, letters).await;
    }

    // The partition of the first letter is full, so the position stays before the second.
    queue.send([Record::new("slow").partition(1)]).await;
    let slow = next(&mut jobs).await;
    let mut interrupted = admin.redrive(QUEUE).start().await.unwrap();
    run_until(&mut interrupted, RedriveStep::Waiting).await;
    reject_next(&mut jobs, 3).await;
    slow.ack().await.unwrap();

    let mut redrive = admin.redrive(QUEUE).start().await.unwrap();
    let counts = run_until(&mut redrive, RedriveStep::Finished).await;
    assert_eq!((counts.reopened, counts.already_reopened), (2, 1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compacted_record_with_two_letters_is_republished_once_as_the_dry_run_says() {
    let cluster = Cluster::start_with(1, often).await;
    let queue = with_dead_letters(&cluster, &crate::compaction::EAGER).await;
    let admin = queue.client.admin();
    queue
        .send([Record::new("old").key("a").timestamp_ms(7)])
        .await;
    finish_all(&queue, 1, false).await;
    admin
        .reset_queue(QUEUE, &[(target(), Offset(0))])
        .await
        .unwrap();
    finish_all(&queue, 1, false).await;

    queue.send([Record::new("new").key("a")]).await;
    finish_all(&queue, 1, true).await;
    let records = async || crate::harness::read_all(&cluster, queue.key).await;
    eventually("the compaction", async || records().await.len() == 1).await;

    for is_dry_run in [true, false] {
        let request = admin.redrive(QUEUE).republish(true).dry_run(is_dry_run);
        let counts = run_until(&mut request.start().await.unwrap(), RedriveStep::Finished).await;
        assert_eq!(
            (counts.reopened, counts.republished, counts.overwritten),
            (0, 1, 1)
        );
    }

    let copy = next(&mut queue.consumer(1).await).await;
    let expected = Record::new("").header("floe.record.timestamp", "7");
    assert_eq!(place(&copy), (2, 1));
    assert_eq!(copy.message().headers, expected.headers);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_survive_a_leader_ignores_no_letter_that_reuses_the_offset_of_a_lost_one() {
    let mut cluster = Cluster::start(1).await;
    let queue = with_dead_letters(&cluster, &[]).await;
    queue.fill(1).await;
    finish_all(&queue, 1, true).await;

    // The leader remembers a letter that the surviving replica of the dead-letter topic lacks.
    let letters_key = key_of(&queue.client.admin().describe_topic(DEAD).await.unwrap(), 0);
    let env = floe_env::Env::real().unwrap();
    let addr = cluster.client_addr(NodeId(1));
    let connection = floe_rpc::connect_client(&env, &addr, None).await.unwrap();
    let joining = floe_rpc::MarkRedrive {
        group: GroupName::new("mailer.redrive").unwrap(),
        key: letters_key,
        reached: None,
    };
    let joined = connection.call(PATIENCE, |api, context| async move {
        api.mark_redrive(context, joining).await
    });
    let request = floe_rpc::QueueRedrive {
        group: GroupName::new(QUEUE).unwrap(),
        key: queue.key,
        letters_key,
        pass: joined.await.unwrap().unwrap().pass,
        letters: vec![floe_rpc::RedrivenLetter {
            letter_offset: Offset(0),
            record_offset: Offset(0),
        }],
    };
    let redriven = connection.call(PATIENCE, |api, context| async move {
        api.queue_redrive(context, request).await
    });
    redriven.await.unwrap().unwrap();
    finish_all(&queue, 1, true).await;

    cluster.stop_node(NodeId(1)).await;
    crate::survival::recover(&cluster, false).await;
    crate::survival::start(&mut cluster).await;
    let queue = Queue::connect(&cluster, queue.key).await;
    queue.fill(1).await;
    finish_all(&queue, 1, false).await;

    let mut redrive = queue.client.admin().redrive(QUEUE).start().await.unwrap();
    let counts = run_until(&mut redrive, RedriveStep::Finished).await;
    assert_eq!((counts.reopened, counts.already_reopened), (1, 0));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_redrive_position_expires_only_after_its_queue_is_deleted() {
    let cluster = Cluster::start_with(1, |config| {
        often(config);
        config.offsets_retention = Duration::from_millis(1);
    })
    .await;
    let admin = Queue::create(&cluster, &[], &[]).await.client.admin();
    let has_offsets = async |group: &str| {
        admin
            .group_offsets(group)
            .await
            .is_ok_and(|it| !it.is_empty())
    };

    // The same coordinator examines this group after the position.
    let position = "mailer.redrive";
    let coordinator = |name: &str| offsets_partition_of(&GroupName::new(name).unwrap());
    let mut names = (0..).map(|nth| format!("witness-{nth}.redrive"));
    let witness = names
        .find(|it| coordinator(it) == coordinator(position))
        .unwrap();

    for group in [position, &witness] {
        admin
            .seek_group(group, &[(target(), Offset(0))])
            .await
            .unwrap();
    }
    eventually("the witness to expire", async || {
        !has_offsets(&witness).await
    })
    .await;
    assert!(has_offsets(position).await);

    admin.delete_group(QUEUE).await.unwrap();
    eventually("the position to expire", async || {
        !has_offsets(position).await
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_spares_running_jobs_and_later_records_and_survives_a_failover() {
    let mut cluster = Cluster::start(3).await;
    let queue = Queue::create(&cluster, &[], &[]).await;
    let admin = queue.client.admin();
    queue.fill(10).await;
    let mut jobs = queue.consumer(1).await;
    next(&mut jobs).await.retry_after(HOUR).await.unwrap();
    let running = next(&mut jobs).await;

    for expected in [8, 0] {
        let purged = admin.purge_queue(QUEUE, &target(), Offset(9)).await;
        assert_eq!(purged.unwrap(), expected);
    }
    let reset = admin.reset_queue(QUEUE, &[(target(), Offset(0))]).await;
    assert_eq!(reset.unwrap_err().kind(), ErrorKind::GroupNotEmpty);
    running.ack().await.unwrap();
    jobs.close().await;

    cluster.kill_node(cluster.leader(queue.key).await.0).await;
    assert_eq!(queue.drain().await, [9].into());
    cluster.stop().await;
}
