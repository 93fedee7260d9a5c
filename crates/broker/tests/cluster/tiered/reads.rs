//! Consumers and retention see one log across the two tiers.

use floe_broker::api::{Fetch, FetchPart};
use floe_model::NodeId;

use super::*;
use crate::retention::replicas;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn existing_records_leave_the_disks_and_every_replica_serves_them_also_a_new_one() {
    let (mut cluster, key) = start(3, &[("retention.ms", "-1")]).await;
    write(&cluster, key, 0..100).await;
    assert_eq!(
        offset(&cluster, key, OffsetSought::LastUploaded).await,
        None
    );
    alter(&cluster, &ONLY_REMOTE).await.unwrap();
    all_remote(&cluster, key).await;
    eventually("empty disks", async || {
        replicas(&cluster).iter().all(|one| one.size_bytes < 5_000)
    })
    .await;
    for (sought, expected) in [
        (OffsetSought::Start, 0),
        (OffsetSought::LastUploaded, 199),
        (OffsetSought::FirstPending, 200),
    ] {
        assert_eq!(offset(&cluster, key, sought).await, Some(expected));
    }

    alter(&cluster, &[("remote.log.copy.disable", "true")])
        .await
        .unwrap();
    write(&cluster, key, 100..110).await;
    cluster.stop_node(NodeId(2)).await;
    cluster.start_node(NodeId(2)).await;
    cluster.ready().await;
    cluster.stop_node(NodeId(3)).await;
    cluster.wipe(NodeId(3));
    cluster.start_node(NodeId(3)).await;
    cluster.ready().await;
    for broker in cluster.brokers() {
        assert_serves(&broker, key, 1..220).await;
    }
    assert!(replicas(&cluster)[2].size_bytes < 30_000);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_piece_has_records_that_are_only_in_the_bucket_or_fails() {
    let (cluster, key) = start(1, &ONLY_REMOTE).await;
    write(&cluster, key, 0..10).await;
    all_remote(&cluster, key).await;

    let client = floe_client::Client::connect(&cluster.client_addr(NodeId(1))).await;
    let client = client.unwrap();
    let place = floe_model::TopicPartition {
        topic: client.admin().topics().await.unwrap().remove(0).name,
        partition: key.partition,
    };
    let pieces = client.pieces();
    let read = async |offset, timeout| pieces.read(&place, Offset(offset), 1, timeout).await;

    set_fault(&cluster, &held_on(NodeId(1)), true);
    read(0, Duration::from_millis(300)).await.unwrap_err();

    set_fault(&cluster, &held_on(NodeId(1)), false);
    let piece = read(0, Duration::from_secs(60)).await.unwrap();
    assert_eq!(piece.messages[0].offset, Offset(0));

    let at_end = read(20, Duration::from_secs(60)).await.unwrap();
    assert!(at_end.messages.is_empty());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_first_batch_from_the_bucket_exceeds_a_size_limit() {
    let (cluster, key) = start(1, &ONLY_REMOTE).await;
    write(&cluster, key, 0..10).await;
    all_remote(&cluster, key).await;
    let broker = cluster.broker(1);
    let batch_bytes = read(&broker, key, 0, 60_000).await.unwrap()[0].size_bytes();

    // Both reads of the partition find the block loaded.
    let mut request = Fetch::from(fetch_request(key, Offset(0), 60_000));
    let part = FetchPart {
        bytes_max: 1,
        ..request.parts[0].clone()
    };
    request.parts = vec![part.clone(), part];
    for limit in [1, u32::try_from(batch_bytes).unwrap()] {
        request.parts[1].bytes_max = limit;
        let reads = broker.fetch_from_replicas(request.clone()).await.unwrap();

        let counts = reads.into_iter().map(|read| read.outcome.unwrap().len());
        assert_eq!(counts.collect::<Vec<_>>(), [1, usize::from(limit > 1)]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn searches_by_time_agree_with_a_scan_for_any_log_start_and_local_start() {
    let (cluster, key) = start(1, &ONLY_REMOTE).await;
    write(&cluster, key, 0..60).await;
    all_remote(&cluster, key).await;
    for (batches, log_start) in [(60, 0), (60, 7), (75, 33), (75, 117), (75, 131)] {
        if offset(&cluster, key, OffsetSought::End).await < Some(batches * 2) {
            alter(&cluster, &[("local.retention.ms", "-1")])
                .await
                .unwrap();
            write(&cluster, key, 60..batches).await;
        }
        cluster
            .broker(1)
            .delete_records(key, Some(Offset(log_start)))
            .await
            .unwrap();
        let first_from =
            |at_ms| (log_start..batches * 2).find(|offset| timestamp_of(offset / 2) >= at_ms);
        for at_ms in 999..1_280 {
            let found = offset(&cluster, key, OffsetSought::Timestamp(at_ms)).await;
            assert_eq!(found, first_from(at_ms), "{at_ms} from {log_start}");
        }
        let largest_ms = (log_start / 2..batches).map(timestamp_of).max().unwrap();
        assert_eq!(
            offset(&cluster, key, OffsetSought::LargestTimestamp).await,
            first_from(largest_ms)
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_limits_both_tiers_together_and_ignores_failed_uploads() {
    let (cluster, key) = start(1, &ONLY_REMOTE).await;
    set_fault(&cluster, LOSSY, true);
    write(&cluster, key, 0..100).await;
    all_remote(&cluster, key).await;
    let batch_bytes = read(&cluster.broker(1), key, 0, 10_000).await.unwrap()[0].size_bytes();
    for kept in [90, 70, 10] {
        let limit = (kept * batch_bytes).to_string();
        alter(&cluster, &[("retention.bytes", &limit)])
            .await
            .unwrap();
        let kept_now =
            async || 100 - offset(&cluster, key, OffsetSought::Start).await.unwrap() as usize / 2;
        // Retention removes whole objects, even inside a fold.
        eventually("a trim", async || kept_now().await < kept + 6).await;
        assert!(kept_now().await >= kept);
        assert_serves(&cluster.broker(1), key, 200 - 2 * kept as i64..200).await;
    }
    alter(&cluster, &[("retention.ms", "1")]).await.unwrap();
    eventually("all to expire", async || {
        offset(&cluster, key, OffsetSought::Start).await == Some(200)
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn turning_tiering_off_needs_consent_and_then_trims_to_the_local_start() {
    let (cluster, key) = start(1, &ONLY_REMOTE).await;
    write(&cluster, key, 0..10).await;
    all_remote(&cluster, key).await;
    for (setting, cause) in [
        (
            ("remote.storage.enable", "false"),
            "remote.log.delete.on.disable",
        ),
        (("cleanup.policy", "compact"), "cannot be combined"),
    ] {
        let refusal = alter(&cluster, &[setting]).await.unwrap_err().to_string();
        assert!(refusal.contains(cause), "{refusal}");
    }
    let off = [
        ("remote.storage.enable", "false"),
        ("remote.log.delete.on.disable", "true"),
    ];
    alter(&cluster, &off).await.unwrap();
    write(&cluster, key, 10..20).await;
    eventually("a trim", async || {
        offset(&cluster, key, OffsetSought::Start).await == Some(20)
    })
    .await;
    assert_serves(&cluster.broker(1), key, 20..40).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_fetch_advances_many_partitions_of_a_slow_bucket_with_little_memory() {
    let tune = |config: &mut NodeConfig| {
        tiered(config);
        config.remote.tiers_new_topics = true;
        config.remote.cache_bytes_max = 20 << 10;
    };
    let cluster = Cluster::start_with(1, tune).await;
    let (broker, mut parts) = (cluster.broker(1), Vec::new());
    for number in 0..20 {
        let key = key_of(
            &create(&broker, &format!("t{number}"), &ONLY_REMOTE[1..]).await,
            0,
        );
        write(&cluster, key, 0..2).await;
        parts.push(FetchPart {
            key,
            offset: Offset(0),
            bytes_max: 1 << 20,
            owner: None,
        });
    }
    for part in &parts {
        all_remote(&cluster, part.key).await;
    }
    set_fault(&cluster, SLOW, true);
    let read_all = async {
        while parts.iter().any(|part| part.offset < Offset(4)) {
            // The wait is shorter than one request to the bucket.
            let (wait_ms_max, isolation) = (100, Isolation::ReadUncommitted);
            let request = Fetch {
                wait_ms_max,
                min_bytes: 1,
                bytes_max: 5_000,
                parts: parts.clone(),
                isolation,
            };
            let mut size_bytes = 0;
            for (part, read) in parts.iter_mut().zip(broker.fetch(request).await.unwrap()) {
                for batch in read.outcome.unwrap() {
                    (part.offset, size_bytes) =
                        (batch.next_offset(), size_bytes + batch.size_bytes());
                }
            }
            assert!(size_bytes < 5_000 + 1_100, "{size_bytes}");
        }
    };
    tokio::time::timeout(2 * crate::harness::PATIENCE, read_all)
        .await
        .unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_readers_advance_although_their_footers_alone_exceed_the_cache() {
    let cluster = Cluster::start_with(1, |config| {
        tiered(config);
        config.remote.cache_bytes_max = 12 << 10;
    })
    .await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "orders", &ONLY_REMOTE).await, 0);
    write(&cluster, key, 0..120).await;
    all_remote(&cluster, key).await;
    let read = |reader: i64| assert_serves(&broker, key, reader * 12..reader * 12 + 2);
    futures::future::join_all((0..20).map(read)).await;
    cluster.stop().await;
}
