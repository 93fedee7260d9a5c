//! Whole nodes in this process: one and three of them, produce and fetch, stop and start.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod authorization;
mod availability;
mod balancing;
mod bootstrap;
mod classic_groups;
mod clocks;
mod compaction;
mod consumer_groups;
mod coordinators;
mod damage;
mod deaf;
mod degraded;
mod distance;
mod fetch_sessions;
mod findings;
mod follower_reads;
mod freeing;
mod groups;
mod growth;
mod health;
mod heavy_batches;
mod initial_level;
mod lagging_fetches;
mod latest;
mod leaders;
mod levels;
mod limits;
mod listeners;
mod lone_node;
mod lost_disks;
mod members;
mod metrics_page;
mod moves;
mod new_replicas;
mod nodes;
mod offset_expiry;
mod overload;
mod parsed_texts;
mod producer_budget;
mod producer_limit;
mod queues;
mod rack_outages;
mod recreated_topics;
mod released;
mod restarts;
mod restored;
mod retention;
mod rust_client;
mod scale;
mod schema_ids;
mod sessions;
mod slow_disks;
mod state_limits;
mod stopping;
mod survival;
mod tiered;
mod tokens;
mod topics;
mod transactions;
mod unreachable;
mod wrong_places;

use std::time::Duration;

use floe_broker::NodeConfig;
use floe_model::{Acks, ErrorCode, Offset};
use floe_rpc::FetchPart;
use floe_test_cluster as harness;
use harness::{
    Cluster, PATIENCE, batch, code, create_topic, end_of, eventually, fetch, fetch_request, key_of,
    produce, produce_with, read_all,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_alone_forms_and_serves() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 2).await;
    assert_eq!(topic.partitions.len(), 2);
    let key = key_of(&topic, 1);
    assert_eq!(
        produce(&broker, key, batch(&["a", "b"], None))
            .await
            .unwrap(),
        Offset(0)
    );
    assert_eq!(
        produce(&broker, key, batch(&["c"], None)).await.unwrap(),
        Offset(2)
    );
    let found = fetch(&broker, key, Offset(1), 0).await.unwrap();
    assert_eq!(
        found,
        [(Offset(1), "b".to_owned()), (Offset(2), "c".to_owned())]
    );
    assert_eq!(fetch(&broker, key, Offset(3), 0).await.unwrap(), []);
    assert_eq!(
        code(fetch(&broker, key, Offset(4), 0).await),
        ErrorCode::OffsetOutOfRange
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_form_replicate_and_answer_with_the_leader() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(2), "orders", 3).await;
    for partition in 0..3 {
        let key = key_of(&topic, partition);
        let (leader, broker) = cluster.leader(key).await;
        assert_eq!(
            produce(&broker, key, batch(&["x"], None)).await.unwrap(),
            Offset(0)
        );
        for id in cluster.ids().into_iter().filter(|&id| id != leader) {
            let follower = cluster.broker(id.0);
            // The majority that took the record need not hold this one.
            eventually("the follower to name the leader", async || {
                let failure = produce(&follower, key, batch(&["y"], None)).await;
                let failure = failure.unwrap_err();
                assert_eq!(failure.code(), ErrorCode::NotLeader);
                failure.leader().is_some_and(|hint| hint.node == leader)
            })
            .await;
        }
        assert_eq!(read_all(&cluster, key).await, [(Offset(0), "x".to_owned())]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_poll_ends_with_the_record_it_waits_for() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 1).await;
    let key = key_of(&topic, 0);
    let waiting = tokio::spawn({
        let broker = broker.clone();
        async move { fetch(&broker, key, Offset(0), 30_000).await.unwrap() }
    });
    produce(&broker, key, batch(&["late"], None)).await.unwrap();
    let found = tokio::time::timeout(Duration::from_secs(10), waiting)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(found, [(Offset(0), "late".to_owned())]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_poll_of_several_partitions_ends_with_a_record_in_any_of_them() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 3).await;
    let mut request = fetch_request(key_of(&topic, 0), Offset(0), 30_000);
    let part = request.parts.remove(0);
    request.parts = (0..3)
        .map(|partition| FetchPart {
            key: key_of(&topic, partition),
            ..part.clone()
        })
        .collect();
    for written in [2, 1, 0] {
        let mut waiting = std::pin::pin!(broker.fetch(request.clone().into()));
        let early = tokio::time::timeout(Duration::from_millis(200), &mut waiting).await;
        assert!(early.is_err(), "there is nothing to answer with");
        let key = key_of(&topic, written);
        produce(&broker, key, batch(&["late"], None)).await.unwrap();
        let answered = tokio::time::timeout(Duration::from_secs(10), waiting).await;
        let replies = answered.expect("sooner than its end").unwrap();
        for (partition, reply) in (0..).zip(&replies) {
            let found = reply.outcome.as_ref().unwrap().len();
            assert_eq!(found, usize::from(partition == written), "{partition}");
        }
        request.parts[written as usize].offset = Offset(1);
    }
    cluster.stop().await;
}

/// As where its process was paused: its fence does not fall.
fn unfenced(config: &mut NodeConfig) {
    harness::production_timeouts(config);
    config.raft.fence_after = PATIENCE;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_was_cut_off_does_not_name_the_end_that_it_knows() {
    let cluster = Cluster::start_with(3, unfenced).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    cluster.produce(key, &batch(&["a"], None)).await;
    let (id, former) = cluster.leader(key).await;
    cluster.cut_off(id);
    let others = cluster.ids().into_iter().filter(|&other| other != id);
    let others: Vec<_> = others.map(|other| cluster.broker(other.0)).collect();
    let gone_on = async {
        loop {
            for broker in &others {
                if let Ok(offset) = produce(broker, key, batch(&["b"], None)).await {
                    return offset;
                }
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let gone_on = tokio::time::timeout(PATIENCE, gone_on).await;
    assert_eq!(gone_on.unwrap(), Offset(1));
    let end = former.list_offset(end_of(key)).await;
    assert!(
        code(end).is_retriable(),
        "its client is to look for another"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_goes_and_the_partition_goes_on() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    cluster.produce(key, &batch(&["a"], None)).await;
    let (leader, _) = cluster.leader(key).await;
    cluster.stop_node(leader).await;
    assert_eq!(cluster.produce(key, &batch(&["b"], None)).await, Offset(1));
    let all = [(Offset(0), "a".to_owned()), (Offset(1), "b".to_owned())];
    assert_eq!(read_all(&cluster, key).await, all);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_sent_again_is_answered_with_its_first_offset_also_by_the_next_leader() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    let identity = cluster.broker(1).init_producer().await.unwrap();
    let first = batch(&["a", "b"], Some((identity, 0)));
    let second = batch(&["c"], Some((identity, 2)));
    assert_eq!(cluster.produce(key, &first).await, Offset(0));
    assert_eq!(cluster.produce(key, &second).await, Offset(2));
    assert_eq!(cluster.produce(key, &first).await, Offset(0));
    let (leader, _) = cluster.leader(key).await;
    cluster.stop_node(leader).await;
    assert_eq!(cluster.produce(key, &first).await, Offset(0));
    assert_eq!(cluster.produce(key, &second).await, Offset(2));
    assert_eq!(read_all(&cluster, key).await.len(), 3);
    let (_, broker) = cluster.leader(key).await;
    let gap = produce(&broker, key, batch(&["z"], Some((identity, 9)))).await;
    assert_eq!(code(gap), ErrorCode::OutOfOrderSequence);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_level_of_acks_answers_and_the_records_are_there() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    let (_, leader) = cluster.leader(key).await;
    for (place, acks) in [Acks::Leader, Acks::Leader, Acks::Quorum]
        .into_iter()
        .enumerate()
    {
        let offset = produce_with(&leader, key, batch(&["v"], None), acks)
            .await
            .unwrap();
        assert_eq!(offset, Offset(i64::try_from(place).unwrap()));
    }
    let unknown = produce_with(&leader, key, batch(&["v"], None), Acks::None)
        .await
        .unwrap();
    assert_eq!(unknown, Offset(-1));
    eventually("all four are committed", || async {
        read_all(&cluster, key).await.len() == 4
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_is_refused_and_leaves_nothing() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 1).await;
    let key = key_of(&topic, 0);
    let mut corrupt = batch(&["value"], None).to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    assert_eq!(
        code(produce(&broker, key, corrupt.into()).await),
        ErrorCode::CorruptBatch
    );
    let short = batch(&["value"], None).slice(..30);
    assert_eq!(
        code(produce(&broker, key, short).await),
        ErrorCode::CorruptBatch
    );
    let nowhere = key_of(&topic, 7);
    let lost = produce(&broker, nowhere, batch(&["value"], None)).await;
    assert_eq!(code(lost), ErrorCode::UnknownTopicOrPartition);
    assert_eq!(read_all(&cluster, key).await, []);
    cluster.stop().await;
}
