//! Restores of a deleted topic into the running cluster.

use floe_broker::api::Claimant;
use floe_client::{Admin, Client, ErrorKind};
use floe_model::{Level, NodeId, PartitionIndex, TopicId};
use floe_rpc::{RestoreTopic, TopicRestore};

use super::backups::{
    backed_up, backup_with, backup_with_progress, bucket_of, files_in, put_keys, restored, swept,
    table,
};
use super::*;
use crate::compaction::EAGER;
use crate::members::{commit, join, joined, stored};

/// The copy of such a topic consists of batches only.
const UNCLEANED: [(&str, &str); 2] = [
    ("cleanup.policy", "compact"),
    ("min.compaction.lag.ms", "600000"),
];

pub(super) async fn admin_of(cluster: &Cluster) -> Admin {
    let seeds: Vec<_> = cluster
        .ids()
        .into_iter()
        .map(|id| cluster.client_addr(id))
        .collect();
    Client::connect(&seeds.join(",")).await.unwrap().admin()
}

pub(super) fn key_in(report: &TopicRestore) -> PartitionKey {
    PartitionKey {
        topic_id: report.topic_id,
        partition: PartitionIndex(0),
    }
}

pub(super) async fn created(
    cluster: &Cluster,
    name: &str,
    settings: &[(&str, &str)],
) -> PartitionKey {
    key_of(&create(&cluster.broker(1), name, settings).await, 0)
}

pub(super) async fn delete_and_restore(cluster: &Cluster, name: &str) -> PartitionKey {
    let admin = admin_of(cluster).await;
    admin.delete_topic(name).await.unwrap();
    key_in(&admin.restore_topic(name).send().await.unwrap())
}

/// Deletes the topic `state`, and begins its restore from a slow bucket, like a command that is interrupted.
async fn begin_slowly(cluster: &Cluster, node: NodeId) -> TopicRestore {
    let broker = cluster.broker(node.0);
    broker.delete_topic(topic_name("state")).await.unwrap();

    let request = RestoreTopic {
        name: topic_name("state"),
        topic_id: TopicId([7; 16]),
        at_ms: None,
        is_dry_run: false,
        accepts_loss: false,
        verifies_records: true,
    };
    let report = broker.restore_topic(&request.into()).await.unwrap().restore;
    set_fault(cluster, SLOW, true);
    report
}

pub(super) async fn outcome_of(cluster: &Cluster, report: &TopicRestore) -> Result<(), Error> {
    let ask = |broker: Broker| async move {
        let is_complete = broker.await_topic_restore(report.topic_id).await?;
        is_complete.then_some(()).ok_or(Error::Timeout)
    };
    somewhere(cluster, ask).await
}

pub(super) fn record_objects(cluster: &Cluster) -> Vec<PathBuf> {
    let mut files = objects(cluster);
    files.retain(|it| {
        floe_remote::ObjectName::parse(it.file_name().unwrap().to_str().unwrap()).is_some()
    });
    files
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_return_while_a_node_is_down_and_enter_later_backups() {
    let mut cluster = Cluster::start_with(3, backed_up).await;
    let orders = created(&cluster, "orders", &ONLY_REMOTE).await;
    let state = created(&cluster, "state", &EAGER).await;
    write(&cluster, orders, 0..20).await;
    put_keys(&cluster, state, 0..80).await;
    backup_with(&cluster, &[("orders", 40), ("state", 80)]).await;
    let expected = table(&cluster, state).await;

    cluster.stop_node(NodeId(3)).await;
    let orders = delete_and_restore(&cluster, "orders").await;
    let state = delete_and_restore(&cluster, "state").await;
    assert_eq!(table(&cluster, state).await, expected);
    write(&cluster, orders, 20..25).await;

    // Node 3 still has the deleted replicas, and the others replay the deletion.
    cluster.start_node(NodeId(3)).await;
    for node in 1..=3 {
        cluster.ready().await;
        cluster.kill_node(NodeId(node)).await;
        put_keys(&cluster, state, 0..1).await;
        cluster.start_node(NodeId(node)).await;
    }
    for broker in cluster.brokers() {
        assert_serves(&broker, orders, 0..50).await;
    }

    let end = offset(&cluster, state, OffsetSought::End).await.unwrap();
    let backup = backup_with(&cluster, &[("orders", 50), ("state", end)]).await;
    let copy = restored(&cluster, backup, 1, tiered).await;
    assert_serves(&copy.broker(1), orders, 0..50).await;
    assert_eq!(table(&copy, state).await, table(&cluster, state).await);
    assert_eq!(table(&copy, state).await.len(), expected.len());
    copy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_earlier_backup_rewinds_only_this_topic_even_in_a_group_with_members() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let broker = cluster.broker(1);
    let admin = admin_of(&cluster).await;
    let orders = create(&broker, "orders", &ONLY_REMOTE).await;
    let other = create(&broker, "other", &[]).await;
    write(&cluster, key_of(&orders, 0), 0..10).await;
    commit(&cluster, &orders, Claimant::Standalone, 17)
        .await
        .unwrap();
    commit(&cluster, &other, Claimant::Standalone, 1)
        .await
        .unwrap();
    let earlier = backup_with_progress(&cluster, &[("orders", 20)]).await;

    // The cache keeps these records, whose offsets the restored topic uses again.
    write(&cluster, key_of(&orders, 0), 90..95).await;
    commit(&cluster, &other, Claimant::Standalone, 2)
        .await
        .unwrap();
    backup_with(&cluster, &[("orders", 30)]).await;
    all_remote(&cluster, key_of(&orders, 0)).await;
    read(&broker, key_of(&orders, 0), 20, 10_000).await.unwrap();

    let request = admin.restore_topic("orders").at_ms(earlier.at_ms());
    assert_eq!(
        request.clone().send().await.unwrap_err().kind(),
        ErrorKind::AlreadyExists
    );
    admin.delete_topic("orders").await.unwrap();
    joined(&cluster, &join(None, "member", None)).await;
    let key = key_in(&request.send().await.unwrap());

    let offset_in = async |topic_id| {
        let mut all = stored(&cluster).await.into_iter();
        all.find(|it| it.0.topic_id == topic_id).unwrap().1.offset
    };
    assert_eq!(offset_in(key.topic_id).await, Offset(17));
    assert_eq!(offset_in(other.topic_id).await, Offset(2));
    assert_eq!(
        admin.describe_topic("orders").await.unwrap().configs,
        orders.configs
    );

    write(&cluster, key, 10..15).await;
    all_remote(&cluster, key).await;
    assert_serves(&broker, key, 0..30).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_outlives_its_command_and_its_controller() {
    let mut cluster = Cluster::start_with(3, backed_up).await;
    let key = created(&cluster, "state", &UNCLEANED).await;
    put_keys(&cluster, key, 0..80).await;
    backup_with(&cluster, &[("state", 80)]).await;
    let expected = table(&cluster, key).await;

    let controller = cluster.broker(1).status().controller.unwrap();
    let report = begin_slowly(&cluster, controller).await;
    assert_eq!(
        cluster
            .broker(controller.0)
            .topic_id_named(&topic_name("state")),
        None
    );
    cluster.kill_node(controller).await;

    outcome_of(&cluster, &report).await.unwrap();
    assert_eq!(table(&cluster, key_in(&report)).await, expected);
    cluster.start_node(controller).await;
    cluster.ready().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_continues_a_half_written_replica_and_a_repeated_command_waits_for_it() {
    let mut cluster = Cluster::start_with(1, backed_up).await;
    let key = created(&cluster, "state", &UNCLEANED).await;
    put_keys(&cluster, key, 0..130).await;
    backup_with(&cluster, &[("state", 130)]).await;
    let expected = table(&cluster, key).await;

    let report = begin_slowly(&cluster, NodeId(1)).await;
    let has_segments = || {
        !cluster
            .segments(NodeId(1), floe_model::RaftGroupId::PARTITIONS_FIRST)
            .is_empty()
    };
    eventually("the deleted replica to be gone", async || !has_segments()).await;
    eventually("the first restored records", async || has_segments()).await;
    assert_eq!(cluster.broker(1).topic_id_named(&topic_name("state")), None);
    cluster.kill_node(NodeId(1)).await;
    cluster.start_node(NodeId(1)).await;

    let request = admin_of(&cluster).await.restore_topic("state");
    let repeated = Box::pin(request.send_detailed()).await.unwrap();
    assert_eq!(repeated.restore, report);
    assert!(repeated.is_complete());
    assert_eq!(table(&cluster, key_in(&report)).await, expected);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_download_leaves_no_topic_and_can_be_repeated() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let admin = admin_of(&cluster).await;
    let key = created(&cluster, "state", &UNCLEANED).await;
    put_keys(&cluster, key, 0..40).await;
    let backup = backup_with(&cluster, &[("state", 40)]).await;
    let expected = table(&cluster, key).await;
    admin.delete_topic("state").await.unwrap();

    // Only chunks with records are this large, and only their download finds the damage.
    let chunks =
        files_in(&beside_nodes(&cluster, "bucket").join(format!("{}/chunks", backup.cluster)));
    let flip_bits = || {
        for path in &chunks {
            let mut bytes = std::fs::read(path).unwrap_or_default();
            if bytes.len() > 700 {
                bytes[0] ^= 1;
                std::fs::write(path, bytes).unwrap();
            }
        }
    };
    flip_bits();
    let error = admin.restore_topic("state").send().await.unwrap_err();
    assert!(error.to_string().contains("was not restored"), "{error}");
    assert_eq!(
        admin.describe_topic("state").await.unwrap_err().kind(),
        ErrorKind::NotFound
    );

    flip_bits();
    let report = admin.restore_topic("state").send().await.unwrap();
    assert_eq!(table(&cluster, key_in(&report)).await, expected);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_object_must_be_accepted_and_lowers_the_committed_offset() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let admin = admin_of(&cluster).await;
    let orders = create(&cluster.broker(1), "orders", &ONLY_REMOTE).await;
    write(&cluster, key_of(&orders, 0), 0..20).await;
    commit(&cluster, &orders, Claimant::Standalone, 40)
        .await
        .unwrap();
    backup_with_progress(&cluster, &[("orders", 40)]).await;
    admin.delete_topic("orders").await.unwrap();
    std::fs::remove_file(record_objects(&cluster).pop().unwrap()).unwrap();

    let request = admin.restore_topic("orders");
    let preview = request.clone().validate_only().send().await.unwrap();
    assert_eq!(preview.losses.len(), 1);
    let refusal = request.clone().send().await.unwrap_err();
    assert!(refusal.to_string().contains("--accept-loss"), "{refusal}");

    let report = request.accept_loss().send().await.unwrap();
    let end = report.partitions[0].end_offset;
    assert!((1..40).contains(&end.0));
    assert_eq!(report.partitions[0].lost_offsets, Some(end.0.abs_diff(40)));
    assert_eq!(stored(&cluster).await[0].1.offset, end);
    assert_serves(&cluster.broker(1), key_in(&report), 0..end.0).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sweeper_spares_a_waiting_restore_whose_backup_it_deletes() {
    let cluster = Cluster::start_with(3, swept).await;
    let key = created(&cluster, "orders", &ONLY_REMOTE).await;
    let doomed = created(&cluster, "doomed", &ONLY_REMOTE).await;
    write(&cluster, key, 0..20).await;
    all_remote(&cluster, key).await;
    let needed = record_objects(&cluster);
    write(&cluster, doomed, 0..1).await;
    backup_with(&cluster, &[("orders", 40), ("doomed", 2)]).await;

    // Only the controller, which sweeps, can read records, so the restore lacks a majority.
    let controller = cluster.broker(1).status().controller.unwrap();
    let hold_others = |is_on| {
        for node in cluster.ids().into_iter().filter(|&it| it != controller) {
            set_fault(&cluster, &held_on(node), is_on);
        }
    };
    hold_others(true);

    let broker = cluster.broker(controller.0);
    broker.delete_topic(topic_name("orders")).await.unwrap();
    let request = RestoreTopic {
        name: topic_name("orders"),
        topic_id: TopicId([7; 16]),
        at_ms: None,
        is_dry_run: false,
        accepts_loss: false,
        verifies_records: true,
    };
    let report = broker.restore_topic(&request.into()).await.unwrap().restore;
    broker.delete_topic(topic_name("doomed")).await.unwrap();

    eventually("only the restore's objects to remain", async || {
        record_objects(&cluster) == needed
    })
    .await;
    let backups = floe_broker::list_backups(&bucket_of(&cluster))
        .await
        .unwrap();
    assert!(backups[0].at_ms() > report.backup_at_ms);

    assert_eq!(broker.topic_id_named(&topic_name("orders")), None);
    hold_others(false);
    outcome_of(&cluster, &report).await.unwrap();
    assert_serves(&broker, key_in(&report), 0..40).await;

    broker.delete_topic(topic_name("orders")).await.unwrap();
    eventually("the protection to end", async || {
        record_objects(&cluster).is_empty()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lower_feature_level_is_named() {
    let cluster = Cluster::start_with(1, |config| {
        backed_up(config);
        config.level_newest = Level::SCHEMAS;
    })
    .await;

    let refusal = admin_of(&cluster)
        .await
        .restore_topic("orders")
        .send()
        .await
        .unwrap_err();
    assert!(refusal.to_string().contains("level 17"), "{refusal}");
    cluster.stop().await;
}
