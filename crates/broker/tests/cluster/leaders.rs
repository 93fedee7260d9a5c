//! Leadership that goes where it belongs, without anybody asking.

use std::time::Duration;

use floe_broker::NodeConfig;
use floe_model::NodeId;
use floe_rpc::{ElectLeaders, PartitionKey, TopicInfo};

use crate::findings::finding;
use crate::harness::{Cluster, batch, create_topic, eventually, key_of, produce};

fn soon(config: &mut NodeConfig) {
    config.controller.leaders_return_after = Duration::from_millis(500);
}

/// The leader of each partition as metadata knows it, and the one that it should have.
fn leaders(cluster: &Cluster, topic: &TopicInfo) -> Vec<(Option<NodeId>, Option<NodeId>)> {
    let state = cluster.brokers()[0].metadata_state();
    let partitions = &state.topic(&topic.topic_id).unwrap().partitions;
    let sets = partitions.iter().map(|partition| &partition.replica_set);
    let places = sets.map(|set| (set.leader.map(|led| led.node_id), set.preferred_leader()));
    places.collect()
}

async fn are_home(cluster: &Cluster, topic: &TopicInfo) {
    eventually("every partition led by its first replica", || async {
        let mut places = leaders(cluster, topic).into_iter();
        places.all(|(now, wanted)| now == wanted)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preferred_leaders_are_elected_after_a_restart() {
    let mut cluster = Cluster::start_with(3, soon).await;
    let topic = create_topic(&cluster.broker(1), "orders", 6).await;
    for id in [1, 2, 3] {
        cluster.stop_node(NodeId(id)).await;
        cluster.start_node(NodeId(id)).await;
        cluster.ready().await;
    }
    are_home(&cluster, &topic).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_leave_a_full_disk_and_producers_go_on() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 6).await;
    let full = NodeId(2);
    cluster.fill_disk(full);
    eventually("no leader on the full disk", || async {
        let places = leaders(&cluster, &topic);
        places
            .iter()
            .all(|(now, _)| now.is_some() && *now != Some(full))
    })
    .await;
    for partition in 0..6 {
        cluster
            .produce(key_of(&topic, partition), &batch(&["x"], None))
            .await;
    }
    cluster.heal();
    cluster.stop().await;
}

/// Leaves all nodes but `leader` with a disk that has space, but was full recently.
async fn fill_and_free_followers(cluster: &Cluster, key: PartitionKey, leader: NodeId) {
    for follower in cluster.ids().into_iter().filter(|id| *id != leader) {
        let broker = cluster.broker(follower.0);
        let full = format!("node {follower}'s disk is full");

        cluster.fill_disk(follower);
        eventually("a follower's disk to be full", || async {
            // A node checks its free space only while it writes.
            cluster.produce(key, &batch(&["x"], None)).await;
            finding(&broker, "disk_full").is_some_and(|one| one.what == full)
        })
        .await;

        // A node remembers a full disk only if it samples its fitness meanwhile, as it does to describe itself.
        eventually("the follower to describe itself", || async {
            broker.node_states().await.is_ok()
        })
        .await;
        cluster.heal();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_leader_is_replaced_by_a_node_that_was_full_earlier() {
    let cluster = Cluster::start_with(3, |config| config.journal.prewrite = true).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let slow = cluster.leader(key).await.0;
    let broker = cluster.broker(slow.0);
    fill_and_free_followers(&cluster, key, slow).await;
    eventually("the only fit node to be the controller", || async {
        broker.controller() == Some(slow)
    })
    .await;

    cluster.slow_disk(slow, Duration::from_millis(600));
    eventually("another leader and another controller", || async {
        drop(produce(&broker, key, batch(&["y"], None)).await);
        let has_other_controller = broker.controller().is_some_and(|node| node != slow);
        has_other_controller && cluster.leader(key).await.0 != slow
    })
    .await;

    cluster.heal();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_leader_is_replaced_by_a_node_that_was_full_earlier() {
    // Without a preallocated journal, the full leader could not write at all and would lose an ordinary election.
    let cluster = Cluster::start_with(3, |config| config.journal.prewrite = true).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let leader = cluster.leader(key).await.0;
    fill_and_free_followers(&cluster, key, leader).await;

    cluster.fill_disk(leader);
    eventually("another leader", || async {
        let broker = cluster.broker(leader.0);
        drop(produce(&broker, key, batch(&["y"], None)).await);
        cluster.leader(key).await.0 != leader
    })
    .await;
    cluster.heal();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_chosen_by_hand_stays_until_the_ordinary_ones_are_wanted() {
    let mut cluster = Cluster::start_with(3, soon).await;
    let topic = create_topic(&cluster.broker(1), "orders", 6).await;
    let other = create_topic(&cluster.broker(1), "parcels", 6).await;
    cluster.stop_node(NodeId(1)).await;
    cluster.start_node(NodeId(1)).await;
    cluster.ready().await;
    let chosen = NodeId(3);
    let elect = |to| ElectLeaders {
        topic: Some(topic.name.clone()),
        partition: None,
        to,
    };
    let all_chosen = || {
        let places = leaders(&cluster, &topic);
        places.iter().all(|(now, _)| *now == Some(chosen))
    };
    eventually("the chosen leader", || async {
        // A move to a follower that is slow to take over fails.
        let broker = cluster.broker(1);
        broker.elect_leaders(elect(Some(chosen))).await.unwrap();
        all_chosen()
    })
    .await;
    // Leaders that nobody chose go home meanwhile.
    are_home(&cluster, &other).await;
    assert!(all_chosen());
    cluster.broker(1).elect_leaders(elect(None)).await.unwrap();
    are_home(&cluster, &topic).await;
    cluster.stop().await;
}
