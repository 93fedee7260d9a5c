//! A restored topic's groups continue where they were at its deletion, whatever an open transaction does to its backup.

use floe_broker::Broker;
use floe_broker::api::Claimant;
use floe_client::{Admin, BackupState, Client, TopicPartition, TopicRestoreDetails};
use floe_model::{GroupName, NodeId, Offset, PartitionIndex, TransactionOutcome};
use floe_rpc::TopicInfo;

use super::backups::back_up;
use super::producer::{Producer, Version};
use crate::harness::{Cluster, batch_of, eventually, key_of};
use crate::members::{commit, commit_to, group, somewhere, stored, stored_by};
use crate::retention::{create, now_ms};
use crate::tiered::backups::swept;
use crate::tiered::tiered;

const TIERED: [(&str, &str); 1] = [("remote.storage.enable", "true")];

async fn admin_of(cluster: &Cluster) -> Admin {
    let seeds: Vec<_> = cluster
        .ids()
        .into_iter()
        .map(|id| cluster.client_addr(id))
        .collect();
    Client::connect(&seeds.join(",")).await.unwrap().admin()
}

async fn append(cluster: &Cluster, topic: &TopicInfo, count: usize) {
    let batch = batch_of(now_ms(), &vec!["value"; count], None);
    cluster.produce(key_of(topic, 0), &batch).await;
}

/// Creates `orders` with 20 records, of which the group has processed 2.
async fn orders(cluster: &Cluster) -> TopicInfo {
    let orders = create(&cluster.broker(1), "orders", &TIERED).await;
    append(cluster, &orders, 20).await;
    commit(cluster, &orders, Claimant::Standalone, 2)
        .await
        .unwrap();
    orders
}

/// Writes a last current backup, and leaves a transaction open in another topic. Returns the time of the backup's offsets.
async fn hold_backups_back(cluster: &Cluster) -> i64 {
    let other = create(&cluster.broker(1), "other", &TIERED).await;
    let (_, summary) = back_up(cluster).await;
    assert_eq!(summary.state, BackupState::Current);

    let mut blocker = Producer::start(cluster, "blocker", Version::Two).await;
    let key = key_of(&other, 0);
    blocker.write(cluster, key, "open").await.unwrap();
    summary.offsets_at_ms.unwrap()
}

async fn restore(admin: &Admin) -> TopicRestoreDetails {
    let request = admin.restore_topic("orders");
    Box::pin(request.send_detailed()).await.unwrap()
}

async fn offsets_of(cluster: &Cluster, group: &GroupName) -> Vec<i64> {
    let all = stored_by(cluster, group).await;
    all.iter().map(|(_, it)| it.offset.0).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_final_backup_neither_rewinds_a_group_nor_loses_a_new_one() {
    let mut cluster = Cluster::start_with(3, tiered).await;
    let orders = orders(&cluster).await;
    hold_backups_back(&cluster).await;

    let late = GroupName::new("a-late-group").unwrap();
    for (group, offset) in [(group(), 25), (late.clone(), 7)] {
        commit_to(&cluster, &group, (&orders, 0), Claimant::Standalone, offset)
            .await
            .unwrap();
    }
    let admin = admin_of(&cluster).await;
    admin.delete_topic("orders").await.unwrap();
    eventually("the kept offsets to be hidden", async || {
        let described = admin.describe_group(late.as_str()).await.unwrap();
        described.offsets.is_empty() && stored(&cluster).await.is_empty()
    })
    .await;

    let ask = |broker: Broker| async move { broker.coordinator_of(group()).await };
    let coordinator: NodeId = somewhere(&cluster, ask).await.unwrap();
    cluster.kill_node(coordinator).await;
    cluster.start_node(coordinator).await;
    cluster.ready().await;

    let details = restore(&admin).await;
    assert_eq!(details.restore.groups, [late.clone(), group()]);
    assert!(details.has_final_offsets);
    assert_eq!(details.earlier_offsets_at_ms, None);

    eventually("the coordinators to know the topic", async || {
        offsets_of(&cluster, &late).await == [7] && offsets_of(&cluster, &group()).await == [20]
    })
    .await;
    let (_, committed) = stored(&cluster).await.remove(0);
    assert_eq!(committed.metadata, "note");
    assert_eq!(committed.leader_epoch, None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn positions_from_a_lagging_backup_are_reported_and_a_new_queue_skips_nothing() {
    let cluster = Cluster::start_with(1, tiered).await;
    let admin = admin_of(&cluster).await;
    let orders = orders(&cluster).await;
    let offsets_at_ms = hold_backups_back(&cluster).await;

    let queue = admin.alter_queue("jobs").create().topic("orders");
    let queue = queue.config("share.auto.offset.reset", "latest");
    queue.send().await.unwrap();
    append(&cluster, &orders, 5).await;
    commit(&cluster, &orders, Claimant::Standalone, 15)
        .await
        .unwrap();
    admin.delete_topic("orders").await.unwrap();
    admin.delete_group(group().as_str()).await.unwrap();

    let details = restore(&admin).await;
    assert_eq!(details.earlier_offsets_at_ms, Some(offsets_at_ms));
    assert_eq!(details.earlier_queues_at_ms, Some(offsets_at_ms));
    assert_eq!(offsets_of(&cluster, &group()).await, [2]);

    eventually("the queue to have its jobs", async || {
        let described = admin.describe_queue("jobs").await.unwrap();
        let progress = described.topics[0].partitions[0];
        progress.is_some_and(|it| it.start_offset <= Offset(20) && it.lag >= 5)
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_backup_keeps_the_jobs_that_were_reopened_during_its_lag() {
    let cluster = Cluster::start_with(1, tiered).await;
    let admin = admin_of(&cluster).await;
    let orders = orders(&cluster).await;
    let partition = PartitionIndex(0);
    let target = TopicPartition {
        topic: orders.name.clone(),
        partition,
    };

    let queue = admin.alter_queue("jobs").create().topic("orders");
    let queue = queue.config("share.auto.offset.reset", "earliest");
    queue.send().await.unwrap();
    let purged = admin.purge_queue("jobs", &target, Offset(20)).await;
    assert_eq!(purged.unwrap(), 20);
    hold_backups_back(&cluster).await;

    let topic = ("orders", orders.topic_id);
    let gone = admin.reopen_records("jobs", topic, partition, &[Offset(3)]);
    assert_eq!(gone.await.unwrap(), []);
    admin.delete_topic("orders").await.unwrap();
    assert!(restore(&admin).await.earlier_queues_at_ms.is_some());

    let progress = async || {
        let described = admin.describe_queue("jobs").await.unwrap();
        described.topics[0].partitions[0]
    };
    eventually("the queue's position", async || progress().await.is_some()).await;
    assert_eq!(progress().await.unwrap().start_offset, Offset(3));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_waits_for_an_offset_that_a_transaction_commits_after_the_deletion() {
    let cluster = Cluster::start_with(1, tiered).await;
    let admin = admin_of(&cluster).await;
    let key = key_of(&orders(&cluster).await, 0);
    let mut producer = Producer::start(&cluster, "job", Version::Two).await;
    producer.stage(&cluster, None, (key, 9)).await.unwrap();
    admin.delete_topic("orders").await.unwrap();

    let late_commit = async {
        eventually("only the group's coordinator to be pending", async || {
            let state = cluster.broker(1).metadata_state();
            let mut running = state.restores().all_running();
            running.any(|it| it.pending_offsets.len() == 1)
        })
        .await;
        let outcome = TransactionOutcome::Commit;
        producer.end(&cluster, outcome).await.unwrap();
    };
    tokio::join!(restore(&admin), Box::pin(late_commit));

    assert_eq!(offsets_of(&cluster, &group()).await, [9]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kept_offsets_and_their_unused_group_end_with_the_backups_of_the_topic() {
    let cluster = Cluster::start_with(1, swept).await;
    let broker = cluster.broker(1);
    orders(&cluster).await;
    let admin = admin_of(&cluster).await;
    admin.delete_topic("orders").await.unwrap();

    // Only a group without any offset is deleted as unused.
    eventually("the group to be deleted", async || {
        broker.list_groups().await.is_ok_and(|all| all.is_empty())
    })
    .await;
    assert_eq!(broker.metadata_state().deletions().deleted().count(), 0);
    cluster.stop().await;
}
