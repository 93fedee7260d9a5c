//! Restores that copy a topic, and the choice among the topics and clusters that have had a name.

use std::collections::BTreeSet;

use floe_broker::api::Claimant;
use floe_client::{Admin, ErrorKind};
use floe_model::{Level, NodeId, TopicId};
use floe_remote::ObjectName;
use floe_rpc::{RestoreTopicWith, TopicRestore};

use super::backups::{
    backed_up, backup_with, backup_with_progress, put_keys, restored, swept, table,
};
use super::topic_restore::{
    admin_of, created, delete_and_restore, key_in, outcome_of, record_objects,
};
use super::*;
use crate::compaction::{EAGER, log_of};
use crate::members::{commit, stored};
use crate::retention::now_ms;

async fn copy(admin: &Admin, name: &str, new_name: &str) -> PartitionKey {
    let request = admin.restore_topic(name).new_name(new_name);
    key_in(&Box::pin(request.send()).await.unwrap())
}

/// Begins to copy `orders` to `copy`, like a command that is interrupted.
async fn begin_copy(broker: &Broker) -> TopicRestore {
    let request = RestoreTopicWith {
        name: topic_name("orders"),
        topic_id: TopicId([7; 16]),
        at_ms: None,
        is_dry_run: false,
        accepts_loss: false,
        verifies_records: true,
        source_id: None,
        new_name: Some(topic_name("copy")),
        replaces: false,
    };
    broker.restore_topic(&request).await.unwrap().restore
}

/// The folders of the partitions that have objects, in the order of their creation.
fn folders(cluster: &Cluster) -> Vec<PathBuf> {
    let objects = record_objects(cluster);
    let parents = objects.iter().map(|it| it.parent().unwrap().to_owned());
    parents.collect::<BTreeSet<_>>().into_iter().collect()
}

fn offsets_of(object: &Path) -> Range<i64> {
    let name = ObjectName::parse(object.file_name().unwrap().to_str().unwrap()).unwrap();
    name.base_offset.0..name.next_offset.0
}

/// The offsets of all batches with records that a consumer gets.
async fn served_offsets(cluster: &Cluster, key: PartitionKey) -> Vec<i64> {
    let end = offset(cluster, key, OffsetSought::End).await.unwrap();
    let mut served = Vec::new();
    let mut next = 0;

    while next < end {
        let ask = |broker: Broker| async move { read(&broker, key, next, 1_000).await };
        for batch in somewhere(cluster, ask).await.unwrap() {
            next = batch.next_offset().0;
            if batch.header().record_count > 0 && !batch.header().is_control() {
                served.extend(batch.base_offset().0..next);
            }
        }
    }
    served
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_undoes_a_wrong_retention_while_a_node_is_down_and_is_an_ordinary_topic() {
    let mut cluster = Cluster::start_with(3, backed_up).await;
    let orders = create(&cluster.broker(1), "orders", &ONLY_REMOTE).await;
    let key = key_of(&orders, 0);
    write(&cluster, key, 0..40).await;
    backup_with(&cluster, &[("orders", 80)]).await;

    alter(&cluster, &[("retention.ms", "3600000")])
        .await
        .unwrap();
    eventually("retention", async || {
        offset(&cluster, key, OffsetSought::Start).await == Some(80)
    })
    .await;
    write_at(&cluster, key, 40..42, |_| now_ms()).await;
    commit(&cluster, &orders, Claimant::Standalone, 83)
        .await
        .unwrap();
    backup_with_progress(&cluster, &[("orders", 84)]).await;
    cluster.stop_node(NodeId(3)).await;

    let admin = admin_of(&cluster).await;
    let preview = admin
        .restore_topic("orders")
        .new_name("old")
        .validate_only();
    let preview = Box::pin(preview.send_detailed()).await.unwrap();
    let earlier = preview.earlier_records.unwrap();
    assert_eq!(earlier.records, 80);

    let mut copies = Vec::new();
    for name in ["old", "older"] {
        let request = admin.restore_topic("orders").new_name(name);
        let request = request.at_ms(earlier.backup_at_ms);
        let copy = key_in(&Box::pin(request.clone().send()).await.unwrap());
        assert_serves(&cluster.broker(1), copy, 0..80).await;

        let refusal = Box::pin(request.send()).await.unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::AlreadyExists);
        copies.push(copy);
    }
    let committed = stored(&cluster).await;
    assert_eq!((committed.len(), committed[0].1.offset), (1, Offset(83)));
    assert_eq!(offset(&cluster, key, OffsetSought::End).await, Some(84));

    cluster.start_node(NodeId(3)).await;
    cluster.ready().await;
    write(&cluster, copies[0], 40..45).await;
    backup_with(&cluster, &[("old", 90)]).await;
    let again = delete_and_restore(&cluster, "old").await;
    for broker in cluster.brokers() {
        assert_serves(&broker, again, 0..90).await;
        assert_serves(&broker, copies[1], 0..80).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sweeping_a_copy_or_its_original_does_not_harm_the_other() {
    let cluster = Cluster::start_with(1, swept).await;
    let admin = admin_of(&cluster).await;
    let key = created(&cluster, "orders", &ONLY_REMOTE).await;
    write(&cluster, key, 0..30).await;
    backup_with(&cluster, &[("orders", 60)]).await;

    copy(&admin, "orders", "first").await;
    assert_eq!(folders(&cluster).len(), 2);
    admin.delete_topic("first").await.unwrap();
    eventually("the copy to be swept", async || {
        folders(&cluster).len() == 1
    })
    .await;

    let second = copy(&admin, "orders", "second").await;
    admin.delete_topic("orders").await.unwrap();
    eventually("the original to be swept", async || {
        folders(&cluster).len() == 1
    })
    .await;
    assert_serves(&cluster.broker(1), second, 0..60).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_half_written_copy_survives_a_sweep_and_the_next_controller_continues_it() {
    let mut cluster = Cluster::start_with(3, swept).await;
    let key = created(&cluster, "orders", &ONLY_REMOTE).await;
    let doomed = created(&cluster, "doomed", &ONLY_REMOTE).await;
    write(&cluster, key, 0..30).await;
    write(&cluster, doomed, 0..1).await;
    backup_with(&cluster, &[("orders", 60), ("doomed", 2)]).await;

    set_fault(&cluster, STALLED, true);
    let broker = cluster.broker(1);
    let report = begin_copy(&broker).await;
    eventually("the first object", async || folders(&cluster).len() == 3).await;
    let first = record_objects(&cluster).pop().unwrap();

    let swept_folder = folders(&cluster).remove(1);
    broker.delete_topic(topic_name("doomed")).await.unwrap();
    eventually("a sweep", async || {
        !folders(&cluster).contains(&swept_folder)
    })
    .await;
    assert_eq!(broker.topic_id_named(&topic_name("copy")), None);

    let controller = broker.status().controller.unwrap();
    drop(broker);
    cluster.kill_node(controller).await;
    set_fault(&cluster, STALLED, false);
    outcome_of(&cluster, &report).await.unwrap();

    assert_serves(&cluster.brokers()[0], key_in(&report), 0..60).await;
    let mut beginnings = record_objects(&cluster);
    beginnings.retain(|it| it.parent() == first.parent() && offsets_of(it).start == 0);
    assert_eq!(beginnings, [first]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_object_fails_a_copy_without_garbage_and_becomes_a_gap_if_accepted() {
    let cluster = Cluster::start_with(1, swept).await;
    let admin = admin_of(&cluster).await;
    let key = created(&cluster, "orders", &ONLY_REMOTE).await;
    write(&cluster, key, 0..20).await;
    backup_with(&cluster, &[("orders", 40)]).await;

    let damaged = record_objects(&cluster).remove(1);
    let mut bytes = std::fs::read(&damaged).unwrap();
    bytes[70] ^= 1;
    std::fs::write(&damaged, bytes).unwrap();

    let request = admin.restore_topic("orders").new_name("copy");
    let error = Box::pin(request.clone().send()).await.unwrap_err();
    assert!(error.to_string().contains("was not restored"), "{error}");
    assert_eq!(folders(&cluster).len(), 2);
    eventually("the garbage to be swept", async || {
        folders(&cluster).len() == 1
    })
    .await;

    let report = Box::pin(request.accept_loss().send()).await.unwrap();
    assert_eq!(report.losses.len(), 1);
    let lost = offsets_of(&damaged);
    let expected: Vec<_> = (0..40).filter(|it| !lost.contains(it)).collect();
    assert_eq!(served_offsets(&cluster, key_in(&report)).await, expected);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_copy_of_a_deleted_compacted_topic_has_its_segments_and_is_not_compacted() {
    let cluster = Cluster::start_with(3, backed_up).await;
    let admin = admin_of(&cluster).await;
    let key = created(&cluster, "state", &EAGER).await;
    put_keys(&cluster, key, 0..80).await;
    eventually("compaction", async || {
        let is_compacted =
            |broker: &Broker| log_of(broker).and_then(|log| log.compacted_end()).is_some();
        cluster.brokers().iter().all(is_compacted)
    })
    .await;
    backup_with(&cluster, &[("state", 80)]).await;
    let expected = table(&cluster, key).await;
    admin.delete_topic("state").await.unwrap();

    let key = copy(&admin, "state", "copy").await;
    assert_eq!(table(&cluster, key).await, expected);
    let before = served_offsets(&cluster, key).await;
    put_keys(&cluster, key, 80..160).await;
    backup_with(&cluster, &[("copy", 160)]).await;

    let key = delete_and_restore(&cluster, "copy").await;
    let after: Vec<_> = before.into_iter().chain(80..160).collect();
    assert_eq!(served_offsets(&cluster, key).await, after);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_copies_topics_from_the_backups_of_its_ancestor() {
    let original = Cluster::start_with(1, backed_up).await;
    let backup = backup_with_progress(&original, &[]).await;
    let orders = create(&original.broker(1), "orders", &ONLY_REMOTE).await;
    let state = created(&original, "state", &EAGER).await;
    write(&original, key_of(&orders, 0), 0..20).await;
    put_keys(&original, state, 0..40).await;
    commit(&original, &orders, Claimant::Standalone, 17)
        .await
        .unwrap();
    backup_with_progress(&original, &[("orders", 40), ("state", 40)]).await;
    let inherited = folders(&original).remove(0);

    let cluster = restored(&original, backup, 1, backed_up).await;
    let admin = admin_of(&cluster).await;
    let details = Box::pin(admin.restore_topic("orders").send_detailed())
        .await
        .unwrap();
    assert_eq!(details.ancestor, Some(backup.cluster));
    assert_eq!(stored(&cluster).await[0].1.offset, Offset(17));

    std::fs::remove_dir_all(inherited).unwrap();
    assert_serves(&cluster.broker(1), key_in(&details.restore), 0..40).await;
    let key = copy(&admin, "state", "copy").await;
    assert_eq!(table(&cluster, key).await, table(&original, state).await);
    cluster.stop().await;
    original.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_names_its_feature_level() {
    let cluster = Cluster::start_with(1, |config| {
        backed_up(config);
        config.level_newest = Level::LIVE_RESTORES.previous();
    })
    .await;

    let request = admin_of(&cluster).await.restore_topic("orders");
    let refusal = Box::pin(request.new_name("copy").send()).await.unwrap_err();
    assert!(refusal.to_string().contains("level 18"), "{refusal}");
    cluster.stop().await;
}
