//! What a mirror copies, and what it refuses meanwhile.

use floe_kafka_codec::messages::FetchRequest;
use floe_record::StampedBatch;

use super::*;
use crate::server::{batch, batch_with, fetch_request};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn committed_records_keep_their_offsets_while_leaders_fail() {
    let (old, mut new) = Site::pair(3, &[]).await;
    old.write(&["deleted", "first"]).await;
    old.admin()
        .trim(TOPIC, PartitionIndex(0), Offset(1))
        .await
        .unwrap();
    new.add(Vec::new()).await.unwrap();
    let mut producer = old
        .client
        .transactional_producer("t")
        .build()
        .await
        .unwrap();
    for round in 0..4 {
        for value in ["aborted", "committed"] {
            let mut transaction = producer.begin().await.unwrap();
            transaction
                .enqueue(TOPIC, Record::new(value))
                .await
                .unwrap()
                .await
                .unwrap();
            match value {
                "aborted" => transaction.abort().await.unwrap(),
                _ => transaction.commit().await.unwrap(),
            }
        }
        let key = floe_test_cluster::key_of(&new.admin().describe_topic(TOPIC).await.unwrap(), 0);
        if round % 2 == 1 {
            let leader = new.nodes.leader(key).await.0.0;
            new.kill(leader).await;
            new.restart(leader).await;
        }
    }
    new.reaches_offset(18).await;
    assert_eq!(new.read().await, old.read().await);
    assert_eq!(new.verify().await, MirrorVerification::Equal(5));
    old.admin()
        .trim(TOPIC, PartitionIndex(0), Offset(9))
        .await
        .unwrap();
    eventually("the trim", async || {
        new.admin().offsets(TOPIC, Start::Start).await.unwrap()[&PartitionIndex(0)]
            == Some(Offset(9))
    })
    .await;
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_transaction_holds_back_records_and_offsets_and_clients_see_no_empty_batch() {
    let (old, new) = Site::pair(1, &[]).await;
    old.write(&["first"]).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(1).await;
    let mut producer = old
        .client
        .transactional_producer("t")
        .build()
        .await
        .unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction
        .enqueue(TOPIC, Record::new("aborted"))
        .await
        .unwrap()
        .await
        .unwrap();
    old.commit(1).await;
    new.reaches("the transaction", |it| {
        it.open_transaction == Some(Offset(1))
    })
    .await;
    new.status_says("wait for the records").await;
    eventually("the first record", async || {
        new.committed().await == Some(0)
    })
    .await;
    let complete_at_ms = async || {
        new.status()
            .await
            .partitions
            .remove(0)
            .unwrap()
            .complete_at_ms
    };
    let before_ms = complete_at_ms().await;
    new.reports("mirror_offsets_old", "wait for the records")
        .await;
    assert_eq!(complete_at_ms().await, before_ms);
    transaction.abort().await.unwrap();
    eventually("the offset", async || new.committed().await == Some(1)).await;
    new.reaches_offset(3).await;
    let request = FetchRequest {
        isolation_level: 1,
        ..fetch_request(TOPIC, 1)
    };
    let records = new
        .kafka()
        .await
        .call(12, &request)
        .await
        .responses
        .remove(0)
        .partitions
        .remove(0)
        .records
        .unwrap();
    let only = StampedBatch::split(records.slices().concat().into()).unwrap();
    assert_eq!(
        (
            only.header().is_control(),
            only.header().record_count,
            only.next_offset()
        ),
        (true, 1, Offset(3))
    );
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirrored_topic_cannot_be_changed_here() {
    let (old, new) = Site::pair(1, &[("retention.ms", "123456789")]).await;
    old.write(&["first"]).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(1).await;
    assert_eq!(
        new.kafka().await.produce(TOPIC, batch(&["local"])).await.0,
        KafkaError::POLICY_VIOLATION
    );
    let refusals = [
        new.admin()
            .alter_topic(TOPIC)
            .config("retention.ms", "1")
            .send()
            .await
            .unwrap_err(),
        new.admin()
            .alter_topic(TOPIC)
            .partitions(2)
            .send()
            .await
            .unwrap_err(),
        new.admin()
            .trim(TOPIC, PartitionIndex(0), Offset(1))
            .await
            .unwrap_err(),
    ];
    assert!(
        refusals
            .iter()
            .all(|it| it.to_string().contains("follows a mirror")),
        "{refusals:?}"
    );
    assert!(
        new.change(MirrorAction::Delete)
            .await
            .unwrap_err()
            .contains("still follows")
    );
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_stays_protected_while_it_follows_the_trims_of_its_source() {
    let (old, new) = Site::pair(1, &[("deletion.protection", "true")]).await;
    old.write(&["deleted", "kept"]).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(2).await;

    let lifting = old.admin().alter_topic(TOPIC);
    let lifting = lifting.config("deletion.protection", "false");
    lifting.send().await.unwrap();
    let first = PartitionIndex(0);
    old.admin().trim(TOPIC, first, Offset(1)).await.unwrap();
    eventually("the trim", async || {
        new.admin().offsets(TOPIC, Start::Start).await.unwrap()[&first] == Some(Offset(1))
    })
    .await;

    let refusal = new.add(topics()).await.unwrap_err();
    assert!(refusal.contains("is protected"), "{refusal}");
    assert_eq!(new.read().await, old.read().await);
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_partitions_and_new_topics_follow() {
    let (old, new) = Site::pair(1, &[("retention.ms", "123456789")]).await;
    new.add(Vec::new()).await.unwrap();
    old.admin()
        .alter_topic(TOPIC)
        .config("retention.ms", "987654321")
        .partitions(3)
        .send()
        .await
        .unwrap();
    for topic in ["origins", "other"] {
        old.admin()
            .create_topic(topic)
            .partitions(2)
            .send()
            .await
            .unwrap();
    }
    eventually("the changes", async || {
        let topic = new.admin().describe_topic(TOPIC).await.unwrap();
        topic.partitions.len() == 3
            && topic.configs["retention.ms"] == "987654321"
            && new.admin().describe_topic("origins").await.is_ok()
    })
    .await;
    new.admin().delete_topic("origins").await.unwrap();
    old.admin()
        .create_topic("organs")
        .partitions(1)
        .send()
        .await
        .unwrap();
    eventually("a later topic", async || {
        new.admin().describe_topic("organs").await.is_ok()
    })
    .await;
    assert!(
        new.admin().describe_topic("origins").await.is_err()
            && new.admin().describe_topic("other").await.is_err()
    );
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producer_ids_of_the_source_mean_nothing_after_a_failover() {
    let (old, new) = Site::pair(1, &[]).await;
    let first = |value| batch_with(&[value], floe_record::Compression::Zstd, Some((7, 0, 0)));
    assert_eq!(
        old.kafka().await.produce(TOPIC, first("there")).await,
        (KafkaError::NONE, 0)
    );
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(1).await;
    assert_eq!(new.fail_over().await, 1);
    assert_eq!(
        new.kafka().await.produce(TOPIC, first("here")).await,
        (KafkaError::NONE, 1)
    );
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compacted_topic_is_equal_although_both_sides_compact_on_their_own() {
    let (old, new) = Site::pair(
        1,
        &[
            ("cleanup.policy", "compact"),
            ("segment.ms", "100"),
            ("min.cleanable.dirty.ratio", "0.01"),
        ],
    )
    .await;
    old.write(&["a", "b", "a", "a"]).await;
    let mut end = 4;
    eventually("a compaction", async || {
        old.write(&["c"]).await;
        end += 1;
        old.read().await[0].1 == "b"
    })
    .await;
    new.add(Vec::new()).await.unwrap();
    old.write(&["b", "a"]).await;
    new.reaches_offset(end + 2).await;
    assert!(matches!(new.verify().await, MirrorVerification::Equal(3..)));
    assert_eq!(new.read().await.last(), Some(&(end + 1, "a".to_owned())));
    old.stop(new).await;
}
