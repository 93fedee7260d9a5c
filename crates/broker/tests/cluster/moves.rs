//! Replicas that move between nodes: under load, with leaders that die, and back again.

use std::collections::BTreeSet;
use std::future::{Future as _, poll_fn};
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use floe_broker::Broker;
use floe_broker::api::{Error, PartitionMove};
use floe_model::{ErrorCode, NodeId, Offset, PartitionIndex, RaftGroupId};
use floe_raft::RaftGroup;
use floe_rpc::{PartitionKey, ProducerIdentity, TopicInfo};
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;

use crate::availability::await_replica;
use crate::harness::{
    Cluster, PATIENCE, batch, code, create_topic, eventually, key_of, read_all, topic_name,
};

const LIMIT: Duration = Duration::from_secs(10);
/// The group of the first partition.
const PARTITION: RaftGroupId = RaftGroupId(1000);

pub(crate) async fn order(cluster: &Cluster, nodes: Option<&[NodeId]>) -> Result<bool, Error> {
    let broker = cluster.brokers().remove(0);
    let nodes = nodes.map(<[_]>::to_vec);
    broker
        .move_replicas(&topic_name("orders"), PartitionIndex(0), nodes, LIMIT)
        .await
}

/// Where the replicas of the first partition are, as the controller has it.
pub(crate) async fn placed(cluster: &Cluster) -> Vec<NodeId> {
    let broker = cluster.brokers().remove(0);
    // Confirms what the next line reads.
    moves(cluster).await;
    let topic = broker.topic_named(&topic_name("orders")).unwrap();
    topic.partitions[0].replicas.clone()
}

async fn moves(cluster: &Cluster) -> Vec<PartitionMove> {
    let broker = cluster.brokers().remove(0);
    let asked = async {
        loop {
            // There may be no controller for a moment.
            match broker.moves().await {
                Ok(moves) => return moves,
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    };
    tokio::time::timeout(PATIENCE, asked).await.unwrap()
}

/// Waits until the replicas are on these nodes and on no other.
pub(crate) async fn settled(cluster: &Cluster, nodes: &[NodeId]) {
    eventually("the end of the move", async || {
        let listed = cluster.brokers()[0].moves().await;
        listed.is_ok_and(|moves| moves.is_empty()) && placed(cluster).await == nodes
    })
    .await;
    let holds = |broker: &Broker| {
        let mut replicas = broker.replicas().into_iter();
        let is_open = replicas.any(|raft| raft.id() == PARTITION);
        is_open && broker.hosted_replicas().len() == 1
    };
    eventually("replicas where they belong", async || {
        cluster.ids().into_iter().all(|id| {
            let is_wanted = nodes.contains(&id);
            let files = cluster.segments(id, PARTITION);
            holds(&cluster.broker(id.0)) == is_wanted && (is_wanted || files.is_empty())
        })
    })
    .await;
    eventually("every replica votes", async || {
        let topic = cluster.brokers()[0].topic_named(&topic_name("orders"));
        topic.unwrap().partitions[0].alive_replicas.len() == nodes.len()
    })
    .await;
}

/// A writer whose records are numbered; each stands once in the log, or something is wrong.
pub(crate) struct Writer {
    key: PartitionKey,
    identity: ProducerIdentity,
    written: i32,
}

impl Writer {
    pub(crate) async fn new(cluster: &Cluster, topic: &TopicInfo) -> Self {
        Self {
            key: key_of(topic, 0),
            identity: cluster.broker(1).init_producer().await.unwrap(),
            written: 0,
        }
    }

    pub(crate) async fn write(&mut self, cluster: &Cluster) {
        let value = format!("{:0>2000}", self.written);
        let batch = batch(&[&value], Some((self.identity, self.written)));
        let offset = cluster.produce(self.key, &batch).await;
        assert_eq!(offset, Offset(self.written.into()));
        self.written += 1;
    }

    pub(crate) async fn write_while(&mut self, cluster: &Cluster, work: LocalBoxFuture<'_, ()>) {
        let is_over = AtomicBool::new(false);
        let work = async {
            work.await;
            is_over.store(true, Ordering::Relaxed);
        };
        let write = async {
            while !is_over.load(Ordering::Relaxed) {
                self.write(cluster).await;
            }
        };
        tokio::join!(work, write);
    }

    pub(crate) async fn check(&self, cluster: &Cluster) {
        let found = read_all(cluster, self.key).await;
        assert_eq!(found.len(), usize::try_from(self.written).unwrap());
        for (number, (offset, value)) in (0..).zip(&found) {
            assert_eq!((offset.0, value.parse()), (number, Ok(number)));
        }
    }
}

/// The nodes without a replica.
pub(crate) fn others(cluster: &Cluster, placed: &[NodeId]) -> Vec<NodeId> {
    let mut ids = cluster.ids();
    ids.retain(|id| !placed.contains(id));
    ids
}

/// The replica of the first partition on a node.
fn replica(broker: &Broker) -> RaftGroup {
    let mut replicas = broker.replicas().into_iter();
    replicas.find(|raft| raft.id() == PARTITION).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_voters_that_stopped_half_way_is_ended_by_the_next_leader() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    let (leader, broker) = cluster.leader(key).await;
    let raft = replica(&broker);
    let epoch = raft.role().serving_epoch().unwrap();
    let all = raft.voters();
    let heir = *all.iter().find(|one| one.node_id != leader).unwrap();
    await_replica(&cluster.broker(heir.node_id.0), key, Offset(0)).await;
    // Removing a single voter would need no joint consensus.
    let alone = BTreeSet::from([raft.replica_id()]);
    let mut change = std::pin::pin!(raft.change_membership(epoch, alone));
    poll_fn(|cx| {
        if raft.is_joint() {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        assert!(change.as_mut().poll(cx).is_pending(), "nobody saw it joint");
        Poll::Pending
    })
    .await;
    // What drove the change does so no more, as when its leader dies.
    eventually("another leader", async || {
        drop(raft.transfer_to(heir.node_id).await);
        replica(&cluster.broker(heir.node_id.0))
            .role()
            .serving_epoch()
            .is_some()
    })
    .await;
    eventually("three voters again", async || {
        let raft = replica(&cluster.broker(heir.node_id.0));
        !raft.is_joint() && raft.voters().len() == all.len()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_voters_that_nobody_reported_is_undone_by_the_next_leader() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    let (leader, broker) = cluster.leader(key).await;
    let raft = replica(&broker);
    let epoch = raft.role().serving_epoch().unwrap();
    let all = raft.voters();
    let heir = *all.iter().find(|one| one.node_id != leader).unwrap();
    await_replica(&cluster.broker(heir.node_id.0), key, Offset(0)).await;
    let two = BTreeSet::from([raft.replica_id(), heir.replica_id]);
    raft.change_membership(epoch, two).await.unwrap();
    eventually("another leader", async || {
        drop(raft.transfer_to(heir.node_id).await);
        replica(&cluster.broker(heir.node_id.0))
            .role()
            .serving_epoch()
            .is_some()
    })
    .await;
    eventually("three voters again", async || {
        replica(&cluster.broker(heir.node_id.0)).voters().len() == all.len()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_move_and_come_back_while_records_are_written() {
    let cluster = Cluster::start(5).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let mut writer = Writer::new(&cluster, &topic).await;
    let home = placed(&cluster).await;
    let away = others(&cluster, &home);
    for _ in 0..200 {
        writer.write(&cluster).await;
    }
    let (leader, _) = cluster.leader(writer.key).await;
    let stays = home.iter().copied().find(|id| *id != leader).unwrap();
    // Without the leader; onto one node alone; back to where all of them were deleted.
    for target in [vec![away[0], stays, away[1]], vec![away[1]], home] {
        let work = async {
            assert_eq!(order(&cluster, Some(&target)).await, Ok(true));
            settled(&cluster, &target).await;
        };
        writer.write_while(&cluster, work.boxed_local()).await;
        assert!(target.contains(&cluster.leader(writer.key).await.0));
    }
    writer.check(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reassignment_continues_when_the_leader_fails() {
    let mut cluster = Cluster::start(5).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let mut writer = Writer::new(&cluster, &topic).await;
    for _ in 0..200 {
        writer.write(&cluster).await;
    }
    for stage in 0..4 {
        let before = placed(&cluster).await;
        let (leader, _) = cluster.leader(writer.key).await;
        let stays = before.iter().copied().find(|id| *id != leader).unwrap();
        let away = others(&cluster, &before);
        let target = [away[0], away[1], stays];
        assert_eq!(order(&cluster, Some(&target)).await, Ok(true));
        eventually("the stage at which the leader dies", async || {
            let arrived = cluster.broker(away[0].0).replicas().into_iter();
            let arrived = arrived.filter(|raft| raft.id() == PARTITION);
            match stage {
                0 => true,
                1 => arrived.count() > 0,
                2 => arrived.map(|raft| raft.voters().len()).max() > Some(0),
                _ => cluster.leader(writer.key).await.0 != leader,
            }
        })
        .await;
        cluster.kill_node(leader).await;
        writer.write(&cluster).await;
        cluster.start_node(leader).await;
        let work = settled(&cluster, &target).boxed_local();
        writer.write_while(&cluster, work).await;
    }
    writer.check(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_to_a_dead_node_waits_and_can_be_cancelled_or_replaced() {
    let mut cluster = Cluster::start(5).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let mut writer = Writer::new(&cluster, &topic).await;
    let home = placed(&cluster).await;
    let away = others(&cluster, &home);
    let (dead, alive) = (away[0], away[1]);
    assert_eq!(order(&cluster, None).await, Ok(false));
    let unknown_node = order(&cluster, Some(&[NodeId(9)])).await;
    assert_eq!(code(unknown_node), ErrorCode::InvalidReplication);
    cluster.stop_node(dead).await;
    let target = [dead, home[0], home[1]];
    assert_eq!(order(&cluster, Some(&target)).await, Ok(true));
    let under_way = PartitionMove {
        topic: topic_name("orders"),
        partition: PartitionIndex(0),
        replicas: vec![dead, home[0], home[1], home[2]],
        adding: vec![dead],
        removing: vec![home[2]],
    };
    for _ in 0..50 {
        writer.write(&cluster).await;
        assert_eq!(moves(&cluster).await, std::slice::from_ref(&under_way));
    }
    // The replica that is being added does not make the partition under-replicated.
    let broker = cluster.brokers().remove(0);
    eventually("status and metrics to agree", async || {
        let all = floe_rpc::TopicsRequest {
            names: None,
            auto_create: false,
        };
        let listed = broker
            .topics(all)
            .await
            .unwrap()
            .topics
            .remove(0)
            .partitions
            .remove(0);
        listed.replicas == home
            && listed.alive_replicas == home
            && broker
                .metrics_text()
                .contains("\nfloe_partitions_under_replicated 0\n")
    })
    .await;
    assert_eq!(order(&cluster, None).await, Ok(true));
    settled(&cluster, &home).await;
    assert_eq!(order(&cluster, Some(&target)).await, Ok(true));
    let target = [home[1], alive];
    assert_eq!(order(&cluster, Some(&target)).await, Ok(true));
    settled(&cluster, &target).await;
    // It learns of its two short parts when they are over.
    cluster.start_node(dead).await;
    cluster.ready().await;
    settled(&cluster, &target).await;
    writer.write(&cluster).await;
    writer.check(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_has_lost_the_controller_promotes_no_learner() {
    // This outlasts both a confirmation of the metadata and the pause between two steps.
    const STEP_WITHIN: Duration = Duration::from_millis(2500);

    let mut cluster = Cluster::start(5).await;
    create_topic(&cluster.broker(1), "orders", 1).await;
    let controller = cluster.broker(1).status().controller.unwrap();
    let mut pair = others(&cluster, &[controller]);
    pair.truncate(2);
    order(&cluster, Some(&pair[..1])).await.unwrap();
    settled(&cluster, &pair[..1]).await;

    let leader = replica(&cluster.broker(pair[0].0));
    cluster.cut_link(pair[0], pair[1]);
    order(&cluster, Some(&pair[..])).await.unwrap();
    eventually("the learner exists", async || {
        let replicas = cluster.broker(pair[1].0).replicas();
        leader.members().len() == 2 && replicas.iter().any(|raft| raft.id() == PARTITION)
    })
    .await;

    let majority = others(&cluster, &pair);
    for &node in &majority {
        cluster.kill_node(node).await;
    }
    tokio::time::sleep(STEP_WITHIN).await;

    cluster.heal();
    eventually("the learner catches up", async || {
        let members = leader.members();
        members.iter().all(|member| member.matching.is_some())
    })
    .await;
    tokio::time::sleep(STEP_WITHIN).await;
    assert_eq!(leader.voters().len(), 1);

    for node in majority {
        cluster.start_node(node).await;
    }
    settled(&cluster, &pair).await;
    cluster.stop().await;
}
