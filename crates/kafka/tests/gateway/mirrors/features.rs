//! Where mirrors meet queues and metrics.

use super::*;

/// A mirror of "first" at offset 0 and "last" at offset 3, with offsets without a record between and after them.
async fn with_gaps() -> (Site, Site) {
    let (old, new) = Site::pair(1, &[]).await;
    let mut producer = old
        .client
        .transactional_producer("t")
        .build()
        .await
        .unwrap();
    for value in ["first", "last"] {
        old.write(&[value]).await;
        let mut transaction = producer.begin().await.unwrap();
        let record = Record::new("aborted").key("first");
        transaction
            .enqueue(TOPIC, record)
            .await
            .unwrap()
            .await
            .unwrap();
        transaction.abort().await.unwrap();
        eventually("the marker", async || {
            let ends = old.admin().last_stable_offsets(TOPIC).await.unwrap();
            ends[&PartitionIndex(0)].is_some_and(|it| it.0 % 3 == 0)
                && ends == old.admin().offsets(TOPIC, Start::End).await.unwrap()
        })
        .await;
    }
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(6).await;
    (old, new)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_of_a_mirrored_topic_finishes_the_offsets_without_records() {
    let (old, new) = with_gaps().await;
    let request = new.admin().alter_queue("mailer").create().topic(TOPIC);
    request
        .config("share.auto.offset.reset", "earliest")
        .send()
        .await
        .unwrap();
    let mut jobs = new.client.queue("mailer").build().await.unwrap();
    let mut offsets = Vec::new();
    let accepting = async {
        while let Some(job) = jobs.try_next().await.unwrap() {
            offsets.push(job.message().offset.0);
            job.ack().await.unwrap();
        }
    };
    let emptied = eventually("an empty queue", async || {
        let progress = new.admin().describe_queue("mailer").await.unwrap().topics[0].partitions[0];
        progress.is_some_and(|it| (it.start_offset, it.lag) == (Offset(6), 0))
    });
    tokio::select! {
        () = accepting => {}
        () = emptied => {}
    }
    assert_eq!(offsets, [0, 3]);
    jobs.close().await;
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_groups_timeouts_stay_in_their_cluster_through_a_failover_and_a_recovery() {
    let (mut old, new) = Site::pair(1, &[]).await;
    let session = |ms| [("consumer.session.timeout.ms", Some(ms))];
    let mut source = old.kafka().await;
    for group in ["billing", "shipping"] {
        let configured = source.configure_group(group, &session("60000")).await;
        configured.unwrap();
    }
    let mut standby = new.kafka().await;
    let configured = standby.configure_group("billing", &session("90000")).await;
    configured.unwrap();

    old.write(&["first"]).await;
    old.commit(1).await;
    new.add(Vec::new()).await.unwrap();
    eventually("the offset", async || new.committed().await == Some(1)).await;
    new.fail_over().await;

    for (group, expected) in [("billing", "90000"), ("shipping", "45000")] {
        let setting = standby.session_timeout(group).await;
        assert_eq!(setting.value.as_deref(), Some(expected));
    }
    for site in [&old, &new] {
        assert_eq!(site.admin().queues().await.unwrap(), []);
    }

    let backup = old.back_up().await;
    old.survive(backup.path()).await;
    let recovered = old.kafka().await.session_timeout("billing").await;
    assert_eq!(recovered.value.as_deref(), Some("60000"));
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_manual_lists_the_metrics_that_a_mirror_has() {
    let (old, new) = with_gaps().await;
    let manual = include_str!("../../../../../docs/mirroring.md");
    let rows = manual
        .lines()
        .filter_map(|it| it.strip_prefix("| `floe_mirror_"));
    let mut listed = Vec::from_iter(rows.filter_map(|it| it.split('`').next()));
    listed.sort_unstable();
    eventually("every metric", async || {
        let text = new.nodes.broker(1).metrics_text();
        let series = text
            .lines()
            .filter_map(|it| it.strip_prefix("floe_mirror_"));
        let mut served = Vec::from_iter(series.filter_map(|it| it.split(['{', ' ']).next()));
        served.sort_unstable();
        served.dedup();
        served == listed
    })
    .await;
    old.stop(new).await;
}
