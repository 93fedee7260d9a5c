//! A topic that is deleted and created again, as the clients of the old topic see it.

use floe_broker::Broker;
use floe_broker::api::classic::Sync;
use floe_broker::api::{Claim, Claimant, CommittedOffset, MemberRefusal};
use floe_model::{Generation, LeaderEpoch, Offset};
use floe_rpc::PartitionKey;
use tokio::time::timeout;

use crate::consumer_groups::{beat, beaten_in};
use crate::harness::{
    Cluster, PATIENCE, batch, create_topic, eventually, key_of, read_all, topic_name,
};
use crate::members::{claim, group, join, joined, member, somewhere, stored, synced};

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

/// Joins or rejoins as the only member, which reads partition 0 of `orders`.
pub(crate) async fn assigned(cluster: &Cluster, id: Option<&str>) -> Claim {
    let generation = joined(cluster, &join(id, "a", None)).await.generation;
    let sync = |broker: Broker| async move {
        let bytes = b"\0\0\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0";
        let sync = Sync {
            claim: claim("a", generation),
            protocol_type: None,
            protocol: None,
            assignments: vec![(member("a"), bytes.to_vec())],
        };
        broker.sync_classic_group(group(), sync).await
    };
    somewhere(cluster, sync).await.unwrap();
    for broker in cluster.brokers() {
        eventually("the assignment to arrive", async || {
            let state = broker.metadata_state();
            state
                .group(&group())
                .is_some_and(|record| !record.assignments.is_empty())
        })
        .await;
    }
    claim("a", generation)
}

/// Commits an offset without an epoch, and returns what was stored.
pub(crate) async fn kept(cluster: &Cluster, claim: &Claim, key: PartitionKey, offset: i64) -> i64 {
    let commit = |broker: Broker| async move {
        let committed = CommittedOffset {
            offset: Offset(offset),
            leader_epoch: None,
            metadata: String::new(),
        };
        let member = Claimant::Member(claim.clone());
        broker
            .store_offsets(group(), member, vec![(key, committed)])
            .await
    };
    somewhere(cluster, commit).await.unwrap();
    let mut all = stored(cluster).await.into_iter();
    all.find(|(id, _)| *id == key).unwrap().1.offset.0
}

/// Replaces `orders` with a topic of three records.
pub(crate) async fn recreate(cluster: &Cluster) -> PartitionKey {
    let broker = cluster.broker(1);
    broker.delete_topic(topic_name("orders")).await.unwrap();
    let new = key_of(&create_topic(&broker, "orders", 1).await, 0);
    cluster.produce(new, &batch(&["a", "b", "c"], None)).await;
    new
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_an_old_assignment_starts_again_even_after_a_failover() {
    let mut cluster = Cluster::start(3).await;
    let old = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let claim = &assigned(&cluster, None).await;
    assert_eq!(kept(&cluster, claim, old, 2).await, 2);
    let new = recreate(&cluster).await;
    let coordinator = cluster.broker(1).coordinator_of(group()).await.unwrap();
    cluster.stop_node(coordinator).await;
    let beat =
        |broker: Broker| async move { broker.classic_heartbeat(group(), claim.clone()).await };
    somewhere(&cluster, beat).await.unwrap();
    for offset in [2, 3] {
        assert_eq!(kept(&cluster, claim, new, offset).await, 0);
    }
    let once = |broker: Broker| async move {
        match beat(broker).await {
            Err(error) if error == MemberRefusal::RebalanceInProgress.into() => Ok(true),
            other => other.map(|()| false),
        }
    };
    assert_eq!(somewhere(&cluster, once).await, Ok(true));
    let claim = assigned(&cluster, Some("a")).await;
    assert_eq!(kept(&cluster, &claim, new, 3).await, 3);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_started_again_by_itself_keeps_its_position() {
    let cluster = Cluster::start(1).await;
    let old = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let claim = assigned(&cluster, None).await;
    kept(&cluster, &claim, old, 2).await;
    for first in [1, 0] {
        let new = recreate(&cluster).await;
        for offset in [first, 3] {
            assert_eq!(kept(&cluster, &claim, new, offset).await, offset);
        }
    }
    assert_eq!(
        cluster.broker(1).classic_heartbeat(group(), claim).await,
        Ok(())
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_epoch_from_before_the_deletion_commits_the_start() {
    let cluster = Cluster::start(1).await;
    let old = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let holding = async |key: PartitionKey, mut epoch: i32| {
        loop {
            let reply = beaten_in(&cluster, &group(), beat("a", epoch, [].into()))
                .await
                .unwrap();
            epoch = reply.member_epoch;
            if reply.assignment.is_some_and(|held| held.contains(&key)) {
                return claim("a", Generation(epoch));
            }
        }
    };
    let before = timeout(PATIENCE, holding(old, 0)).await.unwrap();
    kept(&cluster, &before, old, 2).await;
    let new = recreate(&cluster).await;
    assert_eq!(kept(&cluster, &before, new, 2).await, 0);
    let after = timeout(PATIENCE, holding(new, before.generation.0))
        .await
        .unwrap();
    assert_eq!(kept(&cluster, &after, new, 2).await, 2);
    cluster.stop().await;
}
