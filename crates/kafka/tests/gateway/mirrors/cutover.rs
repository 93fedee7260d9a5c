//! Moving groups and producers to the mirror, and back.

use super::*;
use crate::server::batch;

fn copy_group() -> MirrorAction {
    MirrorAction::CopyGroup(floe_model::GroupName::new("billing").unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_waits_for_the_promotion_and_a_later_write_to_the_source_is_reported() {
    let (old, new) = Site::pair(3, &[]).await;
    old.write(&["a"]).await;
    new.add(Vec::new()).await.unwrap();
    // The promotion cannot complete while the transaction is open, however slowly this test runs.
    let mut producer = old
        .client
        .transactional_producer("t")
        .build()
        .await
        .unwrap();
    let mut transaction = producer.begin().await.unwrap();
    let written = transaction.enqueue(TOPIC, Record::new("b")).await;
    written.unwrap().await.unwrap();
    new.begin_promotion(100, 25_000).await;
    let at_source = async {
        old.commit(2).await;
        transaction.commit().await.unwrap();
    };
    tokio::join!(new.write(&["d", "e"]), at_source);
    assert_eq!((new.cutover().await, new.committed().await), (3, Some(2)));
    assert_eq!(
        new.read().await,
        [(0, "a"), (1, "b"), (3, "d"), (4, "e")].map(|it| (it.0, it.1.to_owned()))
    );
    old.write(&["x", "y"]).await;
    new.reports("mirror_stranded", "3 to 4 of orders/0").await;
    assert_eq!(new.verify().await, MirrorVerification::Equal(2));
    assert!(
        new.add(Vec::new())
            .await
            .unwrap_err()
            .contains("has left this mirror")
    );
    new.change(MirrorAction::Delete).await.unwrap();
    new.write(&["f"]).await;
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_is_given_up_while_the_source_has_an_open_transaction() {
    let (old, new) = Site::pair(1, &[]).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(0).await;
    let mut producer = old
        .client
        .transactional_producer("t")
        .build()
        .await
        .unwrap();
    let mut transaction = producer.begin().await.unwrap();
    // No promotion can complete while the transaction is open, however slowly this test runs.
    let written = transaction.enqueue(TOPIC, Record::new("open")).await;
    written.unwrap().await.unwrap();
    eventually("a waiting producer", async || {
        new.begin_promotion(100, 1_000).await;
        let (error, _) = new.kafka().await.produce(TOPIC, batch(&["early"])).await;
        error == KafkaError::NOT_ENOUGH_REPLICAS
    })
    .await;
    eventually("the end of the promotion", async || {
        new.status().await.phase == MirrorPhase::Mirroring
    })
    .await;
    assert!(new.status().await.failed_promotion.is_some());
    assert_eq!(
        new.kafka().await.produce(TOPIC, batch(&["late"])).await.0,
        KafkaError::POLICY_VIOLATION
    );
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copied_offset_never_replaces_a_local_commit() {
    let (old, mut new) = Site::pair(1, &[]).await;
    old.write(&["a", "b", "c"]).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(3).await;
    old.commit(1).await;
    assert_eq!(new.change(copy_group()).await, Ok(MirrorOutcome::Copied(1)));
    new.kill(1).await;
    new.restart(1).await;
    old.commit(2).await;
    eventually("the next round", async || new.committed().await == Some(2)).await;
    new.commit(3).await;
    old.commit(1).await;
    assert!(
        new.change(copy_group())
            .await
            .unwrap_err()
            .contains("has committed other offsets")
    );
    assert_eq!(new.committed().await, Some(3));
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failback_copies_only_new_records_unless_some_are_stranded() {
    for is_stranded in [false, true] {
        let (old, new) = Site::pair(1, &[]).await;
        old.write(&["a", "b"]).await;
        old.commit(1).await;
        new.add(Vec::new()).await.unwrap();
        new.begin_promotion(100, 25_000).await;
        assert_eq!(new.cutover().await, 2);
        new.change(MirrorAction::Delete).await.unwrap();
        new.write(&["c"]).await;
        new.commit(3).await;
        old.write(&["stranded"][..is_stranded.into()]).await;
        let id = async || old.admin().describe_topic(TOPIC).await.unwrap().topic_id;
        let before = id().await;
        old.point_at(&new);
        old.add(Vec::new()).await.unwrap();
        if is_stranded {
            old.stops_with("offsets 2 to 2").await;
            assert_eq!(old.read().await[2].1, "stranded");
            old.add(topics()).await.unwrap();
        }
        old.reaches_offset(3).await;
        assert_eq!(
            (old.read().await, id().await == before),
            (new.read().await, !is_stranded)
        );
        assert_eq!(old.verify().await, MirrorVerification::Equal(3));
        eventually("the offset", async || old.committed().await == Some(3)).await;
        old.stop(new).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_keeps_the_replication_factor_and_the_local_settings() {
    let (old, new) = Site::pair(3, &[("retention.ms", "7000000")]).await;
    let local = new.admin().create_topic(TOPIC).partitions(1).replication(1);
    let local = local
        .config("retention.ms", "5000000")
        .config("min.insync.replicas", "1");
    local.send().await.unwrap();

    new.add(topics()).await.unwrap();

    let copy = new.admin().describe_topic(TOPIC).await.unwrap();
    assert_eq!(copy.partitions[0].replicas.len(), 1);
    assert_eq!(copy.configs["retention.ms"], "7000000");
    assert_eq!(copy.configs["min.insync.replicas"], "1");
    old.stop(new).await;
}
