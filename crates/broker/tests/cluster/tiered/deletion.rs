//! The final backup of a deleted topic, and restores that replace a topic.

use floe_broker::api::{Error, RetryCause};
use floe_broker::list_backups;
use floe_client::{Admin, ErrorKind, RestoreTopicRequest, TopicRestoreDetails};
use floe_model::{Level, NodeId, PartitionIndex};
use futures::future::join_all;

use super::backups::{bucket_of, put_keys, restored, table};
use super::topic_restore::admin_of;
use super::*;
use crate::compaction::EAGER;
use crate::harness::produce;

/// After its first object, such a topic uploads only what a backup asks for.
const TIERED: [(&str, &str); 2] = [("remote.storage.enable", "true"), ("retention.ms", "-1")];

async fn created(cluster: &Cluster, name: &str, settings: &[(&str, &str)]) -> PartitionKey {
    key_of(&create(&cluster.brokers()[0], name, settings).await, 0)
}

async fn created_with_leader(cluster: &Cluster, node: NodeId) -> (String, PartitionKey) {
    for number in 0..12 {
        let name = format!("orders-{number}");
        let key = created(cluster, &name, &TIERED).await;
        if cluster.leader(key).await.0 == node {
            return (name, key);
        }
    }
    panic!("node {node} leads no new topic");
}

async fn restore(admin: &Admin, name: &str) -> TopicRestoreDetails {
    Box::pin(admin.restore_topic(name).send_detailed())
        .await
        .unwrap()
}

fn key_in(details: &TopicRestoreDetails) -> PartitionKey {
    PartitionKey {
        topic_id: details.restore.topic_id,
        partition: PartitionIndex(0),
    }
}

/// The end of the restored partition, and how many offsets it has lost.
fn outcome(details: &TopicRestoreDetails) -> (i64, Option<u64>) {
    let partition = &details.restore.partitions[0];
    let later = details.lost_at_deletion.get(&partition.partition);
    let lost = later.zip(partition.lost_offsets).map(|(a, b)| a + b);

    (partition.end_offset.0, lost)
}

async fn backup_count(cluster: &Cluster) -> usize {
    list_backups(&bucket_of(cluster)).await.unwrap().len()
}

fn is_closed(broker: &Broker, key: PartitionKey) -> bool {
    let state = broker.metadata_state();
    state.deletions().closing(&key.topic_id).is_some()
}

/// Offers one record to every node, and returns the end of the log if one has acknowledged it.
async fn try_write(cluster: &Cluster, key: PartitionKey) -> Option<i64> {
    for broker in cluster.brokers() {
        let batch = batch_of(1_000, &["value"], None);
        if let Ok(offset) = produce(&broker, key, batch).await {
            return Some(offset.0 + 1);
        }
    }
    None
}

/// Writes until the topic is gone, and returns the end of the acknowledged records.
async fn write_until_deleted(cluster: &Cluster, key: PartitionKey) -> i64 {
    let exists = |broker: &Broker| broker.has_topic(&key.topic_id);
    let mut end = 0;

    while cluster.brokers().iter().any(exists) {
        end = try_write(cluster, key).await.unwrap_or(end);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    end
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn young_topics_return_whole_despite_running_producers_and_a_stopped_node() {
    let mut cluster = Cluster::start_with(3, tiered).await;
    let orders = created(&cluster, "orders", &TIERED).await;
    let state = created(&cluster, "state", &EAGER).await;
    write(&cluster, orders, 0..10).await;
    put_keys(&cluster, state, 0..80).await;
    let expected = table(&cluster, state).await;
    cluster.stop_node(NodeId(3)).await;
    let admin = admin_of(&cluster).await;

    let (acknowledged, deleted) = tokio::join!(
        write_until_deleted(&cluster, orders),
        admin.delete_topic("orders")
    );
    deleted.unwrap();
    admin.delete_topic("state").await.unwrap();

    let (end, lost) = outcome(&restore(&admin, "orders").await);
    assert!(end >= acknowledged.max(20), "{end} < {acknowledged}");
    assert_eq!(lost, Some(0));

    let state = restore(&admin, "state").await;
    assert_eq!(outcome(&state), (80, Some(0)));
    assert_eq!(table(&cluster, key_in(&state)).await, expected);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_share_their_final_backup_and_uncovered_ones_get_none() {
    let cluster = Cluster::start_with(1, tiered).await;
    let broker = cluster.broker(1);
    created(&cluster, "plain", &[]).await;
    broker.delete_topic(topic_name("plain")).await.unwrap();
    assert_eq!(backup_count(&cluster).await, 0);

    let names: Vec<_> = (0..40).map(|number| format!("topic-{number}")).collect();
    let mut keys = Vec::new();
    for name in &names {
        let key = created(&cluster, name, &TIERED).await;
        write(&cluster, key, 0..1).await;
        keys.push(key);
    }
    let deletions = names
        .iter()
        .map(|name| broker.delete_topic(topic_name(name)));
    assert!(join_all(deletions).await.iter().all(Result::is_ok));

    // On a busy machine, the last proposals can miss the first backup.
    assert!((1..=2).contains(&backup_count(&cluster).await));
    let state = broker.metadata_state();
    let saved = state
        .deletions()
        .deleted()
        .filter(|topic| topic.is_backed_up);
    assert_eq!(saved.count(), names.len());

    // A cluster that is restored from a final backup keeps the topics that were closed in it.
    let backup = list_backups(&bucket_of(&cluster)).await.unwrap()[0];
    let copy = restored(&cluster, backup, 1, tiered).await;
    assert_eq!(
        copy.broker(1)
            .metadata_state()
            .deletions()
            .closings()
            .count(),
        0
    );
    write(&copy, keys[0], 1..2).await;
    copy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_bucket_does_not_prevent_a_deletion_and_the_restore_counts_the_loss() {
    let cluster = Cluster::start_with(1, tiered).await;
    let admin = admin_of(&cluster).await;
    let orders = created(&cluster, "orders", &TIERED).await;
    created(&cluster, "again", &TIERED).await;
    write(&cluster, orders, 0..5).await;
    admin.delete_topic("again").await.unwrap();
    Box::pin(admin.write_backup()).await.unwrap();

    set_fault(&cluster, DOWN, true);
    write(&cluster, orders, 5..8).await;
    for name in ["young", "again"] {
        write(&cluster, created(&cluster, name, &TIERED).await, 0..2).await;
    }
    let deletions = ["orders", "young", "again"].map(|name| admin.delete_topic(name));
    assert!(join_all(deletions).await.iter().all(Result::is_ok));
    set_fault(&cluster, DOWN, false);

    assert_eq!(outcome(&restore(&admin, "orders").await), (10, Some(6)));
    for name in ["young", "again"] {
        let refusal = Box::pin(admin.restore_topic(name).send())
            .await
            .unwrap_err();
        assert!(
            refusal.to_string().contains("4 records are lost"),
            "{refusal}"
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_waits_for_uploads_and_copies_that_outlast_one_backup() {
    let cluster = Cluster::start_with(1, tiered).await;
    let admin = admin_of(&cluster).await;
    let orders = created(&cluster, "orders", &TIERED).await;
    let state = created(&cluster, "state", &[("cleanup.policy", "compact")]).await;
    Box::pin(admin.write_backup()).await.unwrap();

    // The slow bucket needs more than 20 seconds for either topic.
    set_fault(&cluster, SLOW, true);
    write(&cluster, orders, 0..240).await;
    put_keys(&cluster, state, 0..300).await;

    let patient = admin.clone().timeout(Duration::from_secs(300));
    let deletions = ["orders", "state"].map(|name| patient.delete_topic(name));
    for outcome in join_all(deletions).await {
        outcome.unwrap();
    }
    set_fault(&cluster, SLOW, false);

    assert_eq!(outcome(&restore(&admin, "orders").await), (480, Some(0)));
    assert_eq!(outcome(&restore(&admin, "state").await), (300, Some(0)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_outlives_its_request_its_controller_and_its_leader() {
    let mut cluster = Cluster::start_with(3, tiered).await;
    let controller = cluster.broker(1).status().controller.unwrap();
    let broker = cluster.broker(controller.0);
    let (name, key) = created_with_leader(&cluster, controller).await;
    write(&cluster, key, 0..10).await;

    set_fault(&cluster, SLOW, true);
    let refused = eventually("the topic to refuse producers", async || {
        is_closed(&broker, key) && try_write(&cluster, key).await.is_none()
    });
    tokio::select! {
        outcome = broker.delete_topic(topic_name(&name)) => panic!("too early: {outcome:?}"),
        () = refused => {}
    }
    drop(broker);
    cluster.kill_node(controller).await;
    set_fault(&cluster, SLOW, false);

    assert_eq!(write_until_deleted(&cluster, key).await, 0);
    let (end, lost) = outcome(&restore(&admin_of(&cluster).await, &name).await);
    assert!(end >= 20);
    assert_eq!(lost, Some(0));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn below_its_feature_level_a_deletion_writes_no_backup_and_the_loss_is_unknown() {
    let cluster = Cluster::start_with(1, |config| {
        tiered(config);
        config.level_newest = Level::LIVE_RESTORES.previous();
    })
    .await;
    let admin = admin_of(&cluster).await;
    let key = created(&cluster, "orders", &TIERED).await;
    write(&cluster, key, 0..5).await;
    Box::pin(admin.write_backup()).await.unwrap();

    let refusal = Box::pin(admin.restore_topic("orders").replace().send()).await;
    assert!(refusal.unwrap_err().to_string().contains("level 18"));
    admin.delete_topic("orders").await.unwrap();

    assert_eq!(backup_count(&cluster).await, 1);
    assert_eq!(outcome(&restore(&admin, "orders").await), (10, None));
    cluster.stop().await;
}

/// A cluster whose topic `orders` was deleted with 20 records, and created again with these settings.
async fn with_recreated_topic(settings: &[(&str, &str)]) -> (Cluster, Admin, PartitionKey) {
    let (cluster, original) = start(1, &TIERED).await;
    let admin = admin_of(&cluster).await;
    write(&cluster, original, 0..10).await;
    admin.delete_topic("orders").await.unwrap();

    let key = created(&cluster, "orders", settings).await;
    (cluster, admin, key)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_drops_records_only_with_consent_and_backs_them_up() {
    let (cluster, admin, key) = with_recreated_topic(&TIERED).await;
    write(&cluster, key, 0..3).await;
    let request = admin.restore_topic("orders");
    let refusal = Box::pin(request.clone().send()).await.unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::AlreadyExists);

    let request = request.replace();
    let preview = Box::pin(request.clone().validate_only().send_detailed()).await;
    assert_eq!(preview.unwrap().replaced.unwrap().records, Some(6));
    let refusal = Box::pin(request.clone().send()).await.unwrap_err();
    assert!(refusal.to_string().contains("has 6 records"), "{refusal}");

    let request = request.accept_loss();
    Box::pin(request.clone().at_ms(1).send()).await.unwrap_err();
    assert_eq!(try_write(&cluster, key).await, Some(7));

    let (acknowledged, details) = tokio::join!(
        write_until_deleted(&cluster, key),
        Box::pin(request.send_detailed())
    );
    let details = details.unwrap();
    let replaced = details.replaced.clone().unwrap();
    assert_eq!(replaced.records, Some(acknowledged.max(7).unsigned_abs()));
    assert!(replaced.is_backed_up);
    assert_eq!(outcome(&details), (20, Some(0)));
    assert_serves(&cluster.broker(1), key_in(&details), 0..20).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_arrives_after_the_count_prevents_a_replacement_without_consent() {
    let (cluster, admin, key) = with_recreated_topic(&[("retention.ms", "-1")]).await;
    let request = admin.restore_topic("orders").replace();

    // The restore counts the existing topic first, and then waits for the backup's objects.
    set_fault(&cluster, &held_on(NodeId(1)), true);
    let late_write = async {
        eventually("the restore to read an object", async || {
            beside_nodes(&cluster, HOLDING).exists()
        })
        .await;
        write(&cluster, key, 0..1).await;
        set_fault(&cluster, &held_on(NodeId(1)), false);
    };
    let (refusal, ()) = tokio::join!(Box::pin(request.clone().send()), late_write);
    let refusal = refusal.unwrap_err().to_string();
    assert!(refusal.contains("has just received records"), "{refusal}");
    assert_eq!(try_write(&cluster, key).await, Some(3));

    cluster.broker(1).delete_records(key, None).await.unwrap();
    let details = Box::pin(request.send_detailed()).await.unwrap();
    assert_eq!(details.replaced.unwrap().records, Some(0));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_reopens_if_its_replacement_never_arrives() {
    let (cluster, _, key) = with_recreated_topic(&TIERED).await;
    let broker = cluster.broker(1);
    let request = floe_rpc::RestoreTopicWith {
        name: topic_name("orders"),
        topic_id: floe_model::TopicId([7; 16]),
        at_ms: None,
        is_dry_run: false,
        accepts_loss: true,
        verifies_records: false,
        source_id: None,
        new_name: None,
        replaces: true,
    };

    set_fault(&cluster, SLOW, true);
    tokio::select! {
        outcome = broker.restore_topic(&request) => panic!("too early: {outcome:?}"),
        () = eventually("the closing", async || is_closed(&broker, key)) => {}
    }
    set_fault(&cluster, SLOW, false);

    eventually("the topic to reopen", async || !is_closed(&broker, key)).await;
    assert_eq!(try_write(&cluster, key).await, Some(1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_to_a_closing_topic_learns_why_and_is_no_back_pressure() {
    let (cluster, admin, key) = with_recreated_topic(&TIERED).await;
    let (_, leader) = cluster.leader(key).await;
    let is_refused = async || {
        let outcome = produce(&leader, key, batch_of(1_000, &["value"], None)).await;
        outcome == Err(Error::Retry(RetryCause::TopicClosing))
    };

    set_fault(&cluster, SLOW, true);
    tokio::select! {
        outcome = admin.delete_topic("orders") => panic!("too early: {outcome:?}"),
        () = eventually("the refusal", is_refused) => {}
    }
    set_fault(&cluster, SLOW, false);

    let metrics = leader.metrics_text();
    let refusals = r#"floe_retriable_refusals_total{cause="topic_closing"} 1"#;
    assert!(metrics.contains(refusals), "{metrics}");
    assert!(!metrics.contains("floe_backpressure_total"), "{metrics}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_protected_topic_is_not_replaced() {
    let (cluster, admin, key) = with_recreated_topic(&[("deletion.protection", "true")]).await;

    let request = admin.restore_topic("orders").replace().accept_loss();
    for request in [request.clone().validate_only(), request] {
        let refusal = Box::pin(request.send()).await.unwrap_err();
        assert!(
            refusal.to_string().contains("deletion.protection"),
            "{refusal}"
        );
    }

    assert_eq!(try_write(&cluster, key).await, Some(1));
    cluster.stop().await;
}

/// A cluster in which a restore of the 20 records of `orders` has replaced a topic with 2, and 6 more were written.
async fn with_continued_topic() -> (Cluster, Admin, TopicRestoreDetails) {
    let (cluster, admin, namesake) = with_recreated_topic(&TIERED[..1]).await;
    write(&cluster, namesake, 0..1).await;

    let request = admin.restore_topic("orders").replace().accept_loss();
    let details = Box::pin(request.send_detailed()).await.unwrap();
    write(&cluster, key_in(&details), 10..13).await;
    (cluster, admin, details)
}

async fn delete_without_backup(cluster: &Cluster, admin: &Admin) {
    set_fault(cluster, DOWN, true);
    admin.delete_topic("orders").await.unwrap();
    set_fault(cluster, DOWN, false);
}

async fn preview(request: RestoreTopicRequest) -> TopicRestoreDetails {
    Box::pin(request.validate_only().send_detailed())
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_lacks_exactly_what_was_written_after_its_earlier_restores() {
    let (cluster, admin, first) = with_continued_topic().await;
    delete_without_backup(&cluster, &admin).await;

    let request = admin.restore_topic("orders");
    let by_id = request.clone().topic_id(first.source_id.unwrap());
    for request in [request.clone(), by_id.clone(), by_id.new_name("copy")] {
        let details = preview(request.clone()).await;
        assert_eq!(details.source_id, first.source_id);
        assert!(!details.is_ambiguous);
        assert_eq!(outcome(&details), (20, Some(6)));
        assert_eq!(details.restore.losses.len(), 1);

        let refusal = Box::pin(request.send()).await.unwrap_err();
        assert!(refusal.to_string().contains("the 6 records"), "{refusal}");
    }
    let by_time = preview(request.clone().at_ms(first.restore.backup_at_ms)).await;
    assert_eq!(outcome(&by_time), (20, Some(6)));

    // The second successor uses the same offsets for other records.
    let second = Box::pin(request.clone().accept_loss().send_detailed()).await;
    write(&cluster, key_in(&second.unwrap()), 10..11).await;
    delete_without_backup(&cluster, &admin).await;
    assert_eq!(outcome(&preview(request).await), (20, Some(8)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_not_complete_if_a_successor_with_more_records_exists_or_was_saved() {
    let (cluster, admin, first) = with_continued_topic().await;
    let request = admin.restore_topic("orders");

    let copy = preview(request.clone().new_name("copy")).await;
    assert_eq!(copy.source_id, first.source_id);
    assert_eq!(outcome(&copy), (20, None));

    // Without a time, this would count as a repetition of the first restore.
    let again = request.clone().replace().accept_loss();
    let again = again.at_ms(first.restore.backup_at_ms);
    assert_eq!(outcome(&preview(again.clone()).await), (20, None));
    let second = Box::pin(again.send_detailed()).await.unwrap();
    assert_eq!(outcome(&second), (20, Some(6)));

    // This successor has added nothing, and the one before it has a final backup.
    delete_without_backup(&cluster, &admin).await;
    let original = preview(request.clone()).await;
    assert_eq!(outcome(&original), (20, Some(6)));
    assert!(original.restore.losses.is_empty());
    let saved = preview(request.topic_id(first.restore.topic_id)).await;
    assert_eq!(outcome(&saved), (26, Some(0)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ambiguous_restore_names_the_original_and_not_a_topic_that_it_has_replaced() {
    let (cluster, admin, first) = with_continued_topic().await;
    delete_without_backup(&cluster, &admin).await;
    let latest = created(&cluster, "orders", &TIERED[..1]).await;
    assert_eq!(try_write(&cluster, latest).await, Some(1));
    admin.delete_topic("orders").await.unwrap();

    let refusal = Box::pin(admin.restore_topic("orders").send()).await;
    let refusal = refusal.unwrap_err().to_string();
    let advice = format!("--topic-id {}", first.source_id.unwrap());
    assert!(refusal.contains(&advice), "{refusal}");
    cluster.stop().await;
}
