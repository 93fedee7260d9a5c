//! A topic that is deleted and created again, as the clients of the old topic see it.

use floe_broker::api::{Claimant, CommittedOffset};
use floe_model::{LeaderEpoch, Offset};
use floe_rpc::PartitionKey;

use crate::harness::{Cluster, batch, create_topic, key_of, read_all, topic_name};
use crate::members::{claim, group, join, joined, somewhere, stored, synced};

/// The epoch of the partition's leader.
async fn epoch_of(cluster: &Cluster, key: PartitionKey) -> LeaderEpoch {
    let (_, broker) = cluster.leader(key).await;
    let group = broker
        .metadata_state()
        .partition(&key)
        .unwrap()
        .replica_set
        .raft_group;
    let mut replicas = broker.replicas().into_iter();
    replicas.find(|one| one.id() == group).unwrap().role().epoch
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_new_topic_has_higher_epochs_and_accepts_a_running_producer() {
    let mut cluster = Cluster::start(3).await;
    let old = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    cluster.at_newest_level().await;
    let producer = cluster.broker(1).init_producer().await.unwrap();
    cluster
        .produce(old, &batch(&["old"], Some((producer, 0))))
        .await;
    let old_epoch = epoch_of(&cluster, old).await;
    cluster
        .broker(1)
        .delete_topic(topic_name("orders"))
        .await
        .unwrap();

    let new = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    assert!(epoch_of(&cluster, new).await > old_epoch);
    // The harness gives up before the 65 seconds that a later leader would wait.
    cluster
        .produce(new, &batch(&["new"], Some((producer, 1))))
        .await;
    let leader = cluster.leader(new).await.0;
    cluster.stop_node(leader).await;
    cluster.start_node(leader).await;
    assert_eq!(
        read_all(&cluster, new).await,
        [(Offset(0), "new".to_owned())]
    );
    let ask =
        |broker: floe_broker::Broker| async move { broker.epoch_end(new, None, old_epoch).await };
    let end = somewhere(&cluster, ask).await.unwrap().unwrap();
    assert_eq!(
        end.end_offset,
        Offset(0),
        "a consumer of the old topic starts again"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_cannot_commit_its_old_position_in_the_new_topic() {
    let cluster = Cluster::start(1).await;
    let old = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    cluster.at_newest_level().await;
    let old_epoch = epoch_of(&cluster, old).await;
    cluster
        .broker(1)
        .delete_topic(topic_name("orders"))
        .await
        .unwrap();
    let new = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let new_epoch = epoch_of(&cluster, new).await;
    let generation = joined(&cluster, &join(None, "a", None)).await.generation;
    synced(&cluster, claim("a", generation), &[("a", 1)])
        .await
        .unwrap();
    cluster.produce(new, &batch(&["a", "b"], None)).await;
    for (leader_epoch, offset, expected) in [
        (None, 3, 0),
        (Some(LeaderEpoch(0)), 3, 0),
        (None, 2, 2),
        (Some(old_epoch), 1, 0),
        (Some(new_epoch), 3, 3),
        (Some(LeaderEpoch(0)), 3, 3),
    ] {
        let commit = |broker: floe_broker::Broker| async move {
            let committed = CommittedOffset {
                offset: Offset(offset),
                leader_epoch,
                metadata: String::new(),
            };
            let member = Claimant::Member(claim("a", generation));
            broker
                .store_offsets(group(), member, vec![(new, committed)])
                .await
        };
        somewhere(&cluster, commit).await.unwrap();
        assert_eq!(stored(&cluster).await[0].1.offset, Offset(expected));
    }
    cluster.stop().await;
}
