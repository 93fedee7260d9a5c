//! A reassignment waits only for its own commits, and neither for a timer nor for other reassignments.

use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};
use floe_raft::RaftGroup;
use floe_rpc::PartitionKey;
use tokio::time::Instant;

use super::{create_partitions, start};
use crate::harness::{Cluster, PATIENCE, batch, eventually, produce, topic_name};
use crate::moves::others;

const NEAR_ROUND_TRIP: Duration = Duration::from_millis(2);
/// This is longer than a whole reassignment between near nodes, but too short to fence a leader.
const FAR_ROUND_TRIP: Duration = Duration::from_secs(1);
/// Replacing a leader's replica takes about 20 round trips or synced writes in sequence.
const COMMITS_MAX: f64 = 30.0;

fn replica(cluster: &Cluster, node: NodeId, key: PartitionKey) -> Option<RaftGroup> {
    let group = RaftGroupId(RaftGroupId::PARTITIONS_FIRST.0 + u64::from(key.partition.0));
    let replicas = cluster.broker(node.0).replicas();
    replicas.into_iter().find(|raft| raft.id() == group)
}

async fn begin_move(cluster: &Cluster, key: PartitionKey, nodes: &[NodeId]) {
    let broker = cluster.broker(nodes[0].0);
    let topic = topic_name("orders");
    let begun = broker.move_replicas(&topic, key.partition, Some(nodes.to_vec()), PATIENCE);
    assert_eq!(begun.await, Ok(true));
}

/// Reassigns a partition, and returns the time until the first of `nodes` knows that this is complete.
async fn timed_move(cluster: &Cluster, key: PartitionKey, nodes: &[NodeId]) -> Duration {
    let begun_at = Instant::now();
    begin_move(cluster, key, nodes).await;

    let broker = cluster.broker(nodes[0].0);
    eventually("the end of the reassignment", async || {
        let state = broker.metadata_state();
        state.partition(&key).unwrap().replica_set.moving.is_none()
    })
    .await;
    begun_at.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_small_replica_moves_in_the_time_of_its_commits() {
    let (cluster, _) = start(NEAR_ROUND_TRIP).await;
    let key = create_partitions(&cluster, 1).await[0].key;
    timed_move(&cluster, key, &[NodeId(1), NodeId(2)]).await;

    let mut commits = Vec::new();
    for _ in 0..5 {
        let (leader, broker) = cluster.leader(key).await;
        let sent_at = Instant::now();
        produce(&broker, key, batch(&["a"], None)).await.unwrap();
        let commit = sent_at.elapsed();

        let took = timed_move(&cluster, key, &others(&cluster, &[leader])).await;
        commits.push(took.div_duration_f64(commit));
    }

    commits.sort_by(f64::total_cmp);
    assert!(commits[commits.len() / 2] < COMMITS_MAX, "{commits:?}");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_reassignment_overtakes_one_that_waits_for_a_slow_node() {
    let (cluster, net) = start(NEAR_ROUND_TRIP).await;
    let partitions = create_partitions(&cluster, 2).await;
    let slow = partitions[0].key;
    let fast = partitions[1].key;

    // The controller leads both partitions, and only `slow` needs the far node for a commit.
    let leader = cluster.broker(1).status().controller.unwrap();
    let followers = others(&cluster, &[leader]);
    let near = followers[0];
    let far = followers[1];
    timed_move(&cluster, slow, &[leader]).await;
    timed_move(&cluster, slow, &[leader, far]).await;
    timed_move(&cluster, fast, &[leader]).await;

    let far_listener = cluster.config(far).peer_listen.parse().unwrap();
    net.set_round_trip_to(far_listener, FAR_ROUND_TRIP);
    let all = [leader, far, near];
    begin_move(&cluster, slow, &all).await;
    eventually("the leader proposes the learner", async || {
        replica(&cluster, leader, slow).unwrap().members().len() == all.len()
    })
    .await;

    let took = timed_move(&cluster, fast, &[near]).await;
    assert!(took < FAR_ROUND_TRIP / 2, "{took:?}");
    assert_eq!(replica(&cluster, leader, slow).unwrap().voters().len(), 2);

    net.set_round_trip_to(far_listener, NEAR_ROUND_TRIP);
    timed_move(&cluster, slow, &all).await;
    cluster.stop().await;
}
