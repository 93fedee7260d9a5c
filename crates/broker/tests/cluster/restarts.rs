//! Nodes that come back: with their disk, all at once, or with an empty one.

use std::time::Duration;

use floe_broker::{Broker, StartError, start_node, survive};
use floe_env::Env;
use floe_model::{NodeId, Offset, RaftGroupId};
use futures::future::{join_all, select_all};

use crate::harness::{
    Cluster, PATIENCE, batch, create_topic, eventually, key_of, produce, read_all,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_finds_its_records_and_its_producers_again() {
    let mut cluster = Cluster::start(1).await;
    let topic = create_topic(&cluster.broker(1), "orders", 2).await;
    let key = key_of(&topic, 1);
    let identity = cluster.broker(1).init_producer().await.unwrap();
    let first = batch(&["a", "b"], Some((identity, 0)));
    assert_eq!(cluster.produce(key, &first).await, Offset(0));
    for round in 0..3_i64 {
        cluster.stop_node(NodeId(1)).await;
        cluster.start_node(NodeId(1)).await;
        cluster.ready().await;
        assert_eq!(cluster.produce(key, &first).await, Offset(0), "a duplicate");
        assert_eq!(
            cluster.produce(key, &batch(&["c"], None)).await,
            Offset(2 + round)
        );
        let again = cluster.broker(1).init_producer().await.unwrap();
        assert_ne!(again.producer_id, identity.producer_id);
    }
    assert_eq!(read_all(&cluster, key).await.len(), 5);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_surviving_disk_reports_the_records_that_it_has_not_seen_committed() {
    let mut cluster = Cluster::start(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    cluster.produce(key, &batch(&["x"], None)).await;
    // A leader that has already fenced itself appends nothing, so try until one has not.
    let (survivor, committed) = loop {
        let (id, broker) = cluster.leader(key).await;
        let mut logs = broker.replicas().into_iter().map(|one| one.log().clone());
        let log = logs.find(|log| log.id() >= RaftGroupId::PARTITIONS_FIRST);
        let log = log.unwrap();
        cluster.cut_off(id);
        let outcome = produce(&broker, key, batch(&["y"], None)).await;
        if outcome.is_err() && log.next_offset() > log.high_watermark() {
            break (id, log.high_watermark());
        }
        cluster.heal();
    };
    for id in cluster.ids() {
        cluster.stop_node(id).await;
    }
    let (dir, env) = (cluster.data_dir(survivor), Env::real().unwrap());
    let kept = survive(&dir, &env, true).await.unwrap().kept.remove(0);
    assert_eq!(kept.confirmed_end, committed);
    assert!(kept.end > committed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_disk_of_three_goes_on_alone_and_gets_new_peers() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 3).await;
    for partition in 0..3 {
        cluster
            .produce(key_of(&topic, partition), &batch(&["x"], None))
            .await;
    }
    // What a majority has, the third one has as well once it is told.
    eventually("all copies", || async {
        let state = cluster.broker(2).replicated_states();
        let applied = state
            .iter()
            .filter(|one| one.group >= RaftGroupId::PARTITIONS_FIRST);
        applied.count() == 3
            && cluster
                .broker(2)
                .status()
                .partitions
                .iter()
                .all(|one| one.high_watermark == Offset(1))
    })
    .await;
    for id in [1, 2, 3] {
        cluster.stop_node(NodeId(id)).await;
    }
    cluster.wipe(NodeId(1));
    cluster.wipe(NodeId(3));
    let (dir, env) = (cluster.data_dir(NodeId(2)), Env::real().unwrap());
    let planned = survive(&dir, &env, true).await.unwrap();
    let survival = survive(&dir, &env, false).await.unwrap();
    for survival in [planned, survival] {
        assert_eq!((survival.kept.len(), survival.lost.len()), (3, 0));
        assert!(survival.kept.iter().all(|kept| kept.end == Offset(1)));
    }
    cluster.start_node(NodeId(2)).await;
    for partition in 0..3 {
        let key = key_of(&topic, partition);
        assert_eq!(cluster.produce(key, &batch(&["y"], None)).await, Offset(1));
    }
    for id in [1, 3] {
        cluster.start_node(NodeId(id)).await;
    }
    cluster.ready().await;
    cluster.kill_node(NodeId(2)).await;
    for partition in 0..3 {
        let key = key_of(&topic, partition);
        cluster.produce(key, &batch(&["z"], None)).await;
        assert_eq!(read_all(&cluster, key).await.len(), 3);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_comes_back_catches_up_and_can_lead() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 3).await;
    for away in [1, 2, 3] {
        cluster.stop_node(NodeId(away)).await;
        for partition in 0..3 {
            cluster
                .produce(key_of(&topic, partition), &batch(&["x"], None))
                .await;
        }
        cluster.start_node(NodeId(away)).await;
        cluster.ready().await;
        for partition in 0..3 {
            cluster
                .produce(key_of(&topic, partition), &batch(&["y"], None))
                .await;
        }
    }
    for partition in 0..3 {
        assert_eq!(read_all(&cluster, key_of(&topic, partition)).await.len(), 6);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_for_a_new_leader_wait_until_it_serves_and_keep_their_order() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 12).await;
    // So that time passes between a leader's election and its first entry.
    cluster.slow_disks(Duration::from_millis(30));
    let survivors = [2, 3].map(|id| (NodeId(id), cluster.broker(id)));
    let appended = (0..12).map(|partition| {
        let key = key_of(&topic, partition);
        let one_after_the_other = |(id, broker): (NodeId, Broker)| async move {
            loop {
                let send = |value| produce(&broker, key, batch(&[value], None));
                match tokio::join!(send("a"), send("b"), send("c")) {
                    (Ok(a), Ok(b), Ok(c)) => return (a, b, c),
                    (Err(failure), ..) | (_, Err(failure), _) | (.., Err(failure)) => {
                        let leader = failure.leader().map(|hint| hint.node);
                        assert_ne!(leader, Some(id), "sent back to the node that was asked");
                    }
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let survivors = survivors.clone().into_iter();
        select_all(survivors.map(one_after_the_other).map(Box::pin))
    });
    let all = tokio::time::timeout(PATIENCE, join_all(appended));
    let (all, ()) = tokio::join!(all, cluster.kill_node(NodeId(1)));
    for ((a, b, c), ..) in all.unwrap() {
        assert!(a < b && b < c, "{a} {b} {c}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_stopped_as_a_whole_goes_on() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 2).await;
    let key = key_of(&topic, 0);
    cluster.produce(key, &batch(&["a"], None)).await;
    for id in [1, 2, 3] {
        cluster.stop_node(NodeId(id)).await;
    }
    for id in [3, 2, 1] {
        cluster.start_node(NodeId(id)).await;
    }
    cluster.ready().await;
    cluster.produce(key, &batch(&["b"], None)).await;
    let all = [(Offset(0), "a".to_owned()), (Offset(1), "b".to_owned())];
    assert_eq!(read_all(&cluster, key).await, all);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_comes_back_under_new_addresses_finds_itself() {
    let mut cluster = Cluster::start(3).await;
    create_topic(&cluster.broker(1), "orders", 3).await;
    for id in cluster.ids() {
        cluster.stop_node(id).await;
        cluster.move_node(id);
    }
    for id in (1..=3).map(NodeId) {
        cluster.start_node(id).await;
    }
    cluster.ready().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_finds_a_controller_that_moved_while_it_was_away() {
    let mut cluster = Cluster::start(3).await;
    create_topic(&cluster.broker(1), "orders", 3).await;
    let (other, moved, away) = (NodeId(1), NodeId(2), NodeId(3));
    cluster.stop_node(away).await;
    cluster.stop_node(moved).await;
    cluster.move_node(moved);
    cluster.start_node(moved).await;
    eventually("the node that moved to be the controller", async || {
        let controller = cluster.broker(moved.0).controller();
        if controller == Some(other) {
            let mut replicas = cluster.broker(other.0).replicas().into_iter();
            let metadata = replicas.find(|one| one.id() == RaftGroupId::METADATA);
            drop(metadata.unwrap().transfer_to(moved).await);
        }
        controller == Some(moved)
    })
    .await;
    cluster.start_node(away).await;
    cluster.ready().await;
    cluster.stop().await;
}

/// Only the other one can lead, and only with the node that it does not find where it registered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_moved_with_less_metadata_is_found_while_a_third_is_away() {
    let mut cluster = Cluster::start(3).await;
    let (other, moved, away) = (NodeId(1), NodeId(2), NodeId(3));
    let broker = cluster.broker(other.0);
    eventually("the other one to be the controller", async || {
        let leaders = [moved, away].map(|node| cluster.broker(node.0));
        for replica in leaders.iter().flat_map(Broker::replicas) {
            if replica.id() == RaftGroupId::METADATA {
                drop(replica.transfer_to(other).await);
            }
        }
        broker.controller() == Some(other)
    })
    .await;
    cluster.stop_node(away).await;
    cluster.deafen(moved);
    let log_end = || {
        let mut replicas = broker.replicas().into_iter();
        let metadata = replicas.find(|one| one.id() == RaftGroupId::METADATA);
        metadata.unwrap().log().last_log_id()
    };
    let before = log_end();
    let unanswered = tokio::spawn({
        let broker = broker.clone();
        async move { create_topic(&broker, "orders", 1).await }
    });
    eventually("metadata that the deaf one does not have", async || {
        log_end() > before
    })
    .await;
    unanswered.abort();
    cluster.stop_node(moved).await;
    cluster.heal();
    cluster.move_node(moved);
    cluster.start_node(moved).await;
    create_topic(&broker, "parcels", 1).await;
    cluster.start_node(away).await;
    cluster.ready().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_node_is_a_new_replica_and_gets_everything_again() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 2).await;
    let key = key_of(&topic, 0);
    cluster.produce(key, &batch(&["a"], None)).await;
    let wiped = NodeId(1);
    cluster.stop_node(wiped).await;
    cluster.produce(key, &batch(&["b"], None)).await;
    cluster.wipe(wiped);
    cluster.start_node(wiped).await;
    cluster.ready().await;
    let broker = cluster.broker(1);
    eventually("the new replica has both records", || async {
        let status = broker.status();
        status.partitions.len() == 2
            && status
                .partitions
                .iter()
                .any(|one| one.high_watermark == Offset(2))
    })
    .await;
    // It counts: with another node away, it is one of the two that must agree.
    cluster.stop_node(NodeId(2)).await;
    assert_eq!(cluster.produce(key, &batch(&["c"], None)).await, Offset(2));
    assert_eq!(read_all(&cluster, key).await.len(), 3);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_nodes_never_share_a_directory_or_a_port() {
    let mut cluster = Cluster::start(1).await;
    let env = Env::real().unwrap();
    let mut config = cluster.config(NodeId(1));
    let taken = start_node(config.clone(), env.clone()).await.err().unwrap();
    assert!(matches!(taken, StartError::Listen { .. }), "{taken}");
    config.peer_listen = "127.0.0.1:0".to_owned();
    let in_use = start_node(config.clone(), env.clone()).await.err().unwrap();
    assert!(matches!(in_use, StartError::Store { .. }), "{in_use}");
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    produce(&cluster.broker(1), key_of(&topic, 0), batch(&["a"], None))
        .await
        .unwrap();
    cluster.stop_node(NodeId(1)).await;
    config.node_id = NodeId(2);
    config.seeds = Vec::new();
    let foreign = start_node(config, env).await.err().unwrap();
    assert!(matches!(foreign, StartError::Store { .. }), "{foreign}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_no_seed_joins_and_takes_replicas() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "before", 1).await;
    let mut config = cluster.config(NodeId(1));
    config.node_id = NodeId(4);
    config.data_dir.set_file_name("4");
    config.peer_listen = "127.0.0.1:0".to_owned();
    let fourth = start_node(config, Env::real().unwrap()).await.unwrap();
    let broker = fourth.broker();
    eventually("the fourth is ready", || async {
        broker.readiness().is_empty()
    })
    .await;
    assert_eq!(broker.describe_cluster().await.unwrap().nodes.len(), 4);
    let missed = produce(&broker, key_of(&topic, 0), batch(&["a"], None))
        .await
        .unwrap_err();
    assert!(
        missed.leader().is_some(),
        "it knows topics from before it came"
    );
    create_topic(&broker, "after", 8).await;
    // The other replicas can elect the leaders before this node has opened its own.
    let has_replicas = async || !broker.status().partitions.is_empty();
    eventually("replicas on the fourth, too", has_replicas).await;
    fourth
        .shutdown(std::time::Duration::from_secs(9))
        .await
        .unwrap();
    cluster.stop().await;
}
