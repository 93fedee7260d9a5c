//! Restored offsets and the consumers that keep running meanwhile.

use floe_broker::api::{Claim, Claimant, CommittedOffset, MemberRefusal};
use floe_client::{GroupOffset, Start};
use floe_model::{LeaderEpoch, NodeId, PartitionIndex};
use floe_rpc::TopicInfo;

use super::backups::{backed_up, backup_with_progress};
use super::topic_restore::admin_of;
use super::*;
use crate::members::{commit, group, join, stored};
use crate::recreated_topics::assigned;

/// Creates `orders` with 20 records and a backup in which the group is at offset 7.
async fn backed_up_orders(cluster: &Cluster) -> TopicInfo {
    let orders = create(&cluster.broker(1), "orders", &ONLY_REMOTE).await;
    write(cluster, key_of(&orders, 0), 0..10).await;
    commit(cluster, &orders, Claimant::Standalone, 7)
        .await
        .unwrap();
    backup_with_progress(cluster, &[("orders", 20)]).await;
    orders
}

async fn epoch_of(cluster: &Cluster, key: PartitionKey) -> LeaderEpoch {
    let (_, broker) = cluster.leader(key).await;
    broker.log_ends(key).unwrap().serving_epoch.unwrap()
}

async fn restore_orders(cluster: &Cluster) -> TopicInfo {
    let admin = admin_of(cluster).await;
    admin.delete_topic("orders").await.unwrap();
    admin.restore_topic("orders").send().await.unwrap();
    admin.describe_topic("orders").await.unwrap()
}

async fn heartbeat(cluster: &Cluster, claim: &Claim) -> Result<(), Error> {
    let ask =
        |broker: Broker| async move { broker.classic_heartbeat(group(), claim.clone()).await };
    somewhere(cluster, ask).await
}

async fn offset_in(cluster: &Cluster, topic: &TopicInfo) -> Option<i64> {
    let mut all = stored(cluster).await.into_iter();
    let found = all.find(|(key, _)| key.topic_id == topic.topic_id);
    found.map(|(_, committed)| committed.offset.0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_from_before_the_restore_cannot_commit_even_after_a_failover() {
    let mut cluster = Cluster::start_with(3, backed_up).await;
    backed_up_orders(&cluster).await;
    let member = assigned(&cluster, None).await;

    let orders = restore_orders(&cluster).await;
    let coordinator = somewhere(&cluster, |broker: Broker| async move {
        broker.coordinator_of(group()).await
    });
    let coordinator: NodeId = coordinator.await.unwrap();
    cluster.kill_node(coordinator).await;

    let unknown = Err(Error::Group(MemberRefusal::UnknownMember));
    assert_eq!(heartbeat(&cluster, &member).await, unknown);
    assert_eq!(
        commit(&cluster, &orders, Claimant::Member(member), 15).await,
        unknown
    );
    assert_eq!(offset_in(&cluster, &orders).await, Some(7));

    let returned = Claimant::Member(assigned(&cluster, None).await);
    commit(&cluster, &orders, returned, 9).await.unwrap();
    assert_eq!(offset_in(&cluster, &orders).await, Some(9));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_without_restored_offsets_is_expelled_and_joins_only_once_the_topic_exists() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let broker = cluster.broker(1);
    let orders = create(&broker, "orders", &ONLY_REMOTE).await;
    write(&cluster, key_of(&orders, 0), 0..10).await;
    backup_with_progress(&cluster, &[("orders", 20)]).await;
    let member = assigned(&cluster, None).await;

    let rejoin = async {
        eventually("the expulsion", async || {
            heartbeat(&cluster, &member).await.is_err()
        })
        .await;
        eventually("the join", async || {
            let joined = broker.join_classic_group(group(), join(None, "b", None));
            joined.await.is_ok()
        })
        .await;
        broker.topic_id_named(&topic_name("orders"))
    };
    let (restored, at_join) = tokio::join!(restore_orders(&cluster), rejoin);

    assert_eq!(at_join, Some(restored.topic_id));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_position_in_a_namesake_is_neither_valid_nor_committed_in_the_restored_topic() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let broker = cluster.broker(1);
    let original = backed_up_orders(&cluster).await;
    let own_epoch = epoch_of(&cluster, key_of(&original, 0)).await;

    let at_ms = backup_with_progress(&cluster, &[("orders", 20)])
        .await
        .at_ms();
    let admin = admin_of(&cluster).await;
    admin.delete_topic("orders").await.unwrap();
    let namesake = create(&broker, "orders", &[]).await;
    let foreign_epoch = epoch_of(&cluster, key_of(&namesake, 0)).await;
    admin.delete_topic("orders").await.unwrap();
    admin
        .restore_topic("orders")
        .at_ms(at_ms)
        .send()
        .await
        .unwrap();

    let orders = admin.describe_topic("orders").await.unwrap();
    let key = key_of(&orders, 0);
    for (epoch, valid_until, committed) in [(foreign_epoch, 0, 7), (own_epoch, 20, 15)] {
        let ask = |broker: Broker| async move { broker.epoch_end(key, None, epoch).await };
        let end = somewhere(&cluster, ask).await.unwrap().unwrap();
        assert_eq!(end.end_offset, Offset(valid_until));

        let position = CommittedOffset {
            offset: Offset(15),
            leader_epoch: Some(epoch),
            metadata: String::new(),
        };
        let stored = broker.store_offsets(group(), Claimant::Standalone, vec![(key, position)]);
        stored.await.unwrap();
        assert_eq!(offset_in(&cluster, &orders).await, Some(committed));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_native_consumer_continues_at_the_offsets_of_a_restored_topic_or_group() {
    let cluster = Cluster::start_with(1, backed_up).await;
    backed_up_orders(&cluster).await;
    let client = floe_client::Client::connect(&cluster.client_addr(NodeId(1)))
        .await
        .unwrap();
    let builder = client.consumer(group().as_str()).topics(["orders"]);
    let mut consumer = builder
        .start(Start::End)
        .manual_commit()
        .build()
        .await
        .unwrap();

    let mut reads_from = async |first: i64| {
        for expected in first..20 {
            let message = tokio::time::timeout(crate::harness::PATIENCE, consumer.next()).await;
            assert_eq!(message.unwrap().unwrap().unwrap().offset, Offset(expected));
        }
    };
    reads_from(7).await;

    let orders = restore_orders(&cluster).await;
    reads_from(7).await;

    let earlier = GroupOffset {
        key: key_of(&orders, 0),
        offset: Offset(3),
        metadata: String::new(),
    };
    let admin = client.admin();
    admin
        .replace_group_offsets(group().as_str(), vec![earlier])
        .await
        .unwrap();
    reads_from(3).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_group_returns_with_its_metadata_unless_its_topic_has_changed() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let orders = backed_up_orders(&cluster).await;
    let admin = admin_of(&cluster).await;
    admin.delete_group(group().as_str()).await.unwrap();
    let at_ms = backup_with_progress(&cluster, &[("orders", 20)])
        .await
        .at_ms();
    let member = assigned(&cluster, None).await;

    let find = async || {
        let found = admin.saved_group_offsets("billing", None, Some(at_ms));
        found.await.unwrap().unwrap()
    };
    let offsets = find().await.topics.remove(0).offsets;
    admin
        .replace_group_offsets("billing", offsets)
        .await
        .unwrap();

    let late = commit(&cluster, &orders, Claimant::Member(member), 19).await;
    assert_eq!(late, Err(Error::Group(MemberRefusal::UnknownMember)));
    let (key, restored) = stored(&cluster).await.remove(0);
    assert_eq!(key.partition, PartitionIndex(0));
    assert_eq!((restored.offset.0, restored.metadata.as_str()), (7, "note"));

    admin.delete_topic("orders").await.unwrap();
    create(&cluster.broker(1), "orders", &[]).await;
    let outdated = find().await;
    assert!(outdated.topics.is_empty());
    assert_eq!(outdated.changed_topics, [topic_name("orders")]);
    cluster.stop().await;
}
