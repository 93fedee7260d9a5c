//! Fetching from the replica in the consumer's rack (KIP-392), as a Kafka client sees it.

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    FetchPartition, FetchPartitionResponse, FetchRequest, FetchTopic,
};

use crate::cluster::{Cluster, eventually};

const TOPIC: &str = "orders";

/// Three nodes in three racks, and a partition with three records. Returns its leader and a follower too.
async fn start() -> (Cluster, u32, u32) {
    let cluster = Cluster::start_with(3, |config| config.rack = Some(rack(config.node_id.0))).await;
    cluster.make(TOPIC, 1).await;
    cluster.produce(TOPIC, 0, 0, 3).await;
    let (_, leader) = cluster.leader(TOPIC, 0).await;
    (cluster, leader, leader % 3 + 1)
}

fn rack(node: u32) -> String {
    format!("zone-{node}")
}

fn request(rack: &str, offset: i64) -> FetchRequest {
    FetchRequest {
        max_wait_ms: 100,
        min_bytes: 1,
        rack_id: rack.to_owned(),
        topics: vec![FetchTopic {
            topic: TOPIC.to_owned(),
            partitions: vec![FetchPartition {
                fetch_offset: offset,
                partition_max_bytes: 1 << 20,
                ..FetchPartition::default()
            }],
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    }
}

async fn fetch(cluster: &Cluster, node: u32, request: &FetchRequest) -> FetchPartitionResponse {
    let mut response = cluster.connect(node).await.call(12, request).await;
    response.responses.remove(0).partitions.remove(0)
}

/// Waits until `node` redirects the request to `target`. The node may not know the leader at first.
async fn await_redirect(cluster: &Cluster, node: u32, request: &FetchRequest, target: u32) {
    eventually("a redirect", async || {
        let response = fetch(cluster, node, request).await;
        assert_ne!(response.error_code, KafkaError::OFFSET_OUT_OF_RANGE);
        assert!(!has_records(&response));
        response.error_code == KafkaError::NONE
            && response.preferred_read_replica == target.cast_signed()
    })
    .await;
}

fn has_records(response: &FetchPartitionResponse) -> bool {
    response.records.as_ref().is_some_and(|all| !all.is_empty())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_redirects_a_consumer_and_the_follower_serves_it() {
    let (cluster, leader, follower) = start().await;
    let nearby = request(&rack(follower), 0);
    eventually("a redirect", async || {
        let response = fetch(&cluster, leader, &nearby).await;
        let is_redirect = response.preferred_read_replica == follower.cast_signed();
        assert_eq!(response.error_code, KafkaError::NONE);
        assert_eq!(has_records(&response), !is_redirect);
        assert_eq!(response.high_watermark, 3);
        is_redirect
    })
    .await;
    eventually("all records from the follower", async || {
        let response = fetch(&cluster, follower, &nearby).await;
        assert!(!has_records(&response) || response.preferred_read_replica == -1);
        has_records(&response) && response.high_watermark == 3
    })
    .await;

    // A consumer that validates its position with every fetch (KIP-320) stays with the follower.
    let (key, _) = cluster.leader(TOPIC, 0).await;
    let epoch = cluster.broker(leader).log_ends(key).unwrap().serving_epoch;
    let mut validating = request(&rack(follower), 1);
    let partition = &mut validating.topics[0].partitions[0];
    partition.current_leader_epoch = epoch.unwrap().0;
    partition.last_fetched_epoch = epoch.unwrap().0;
    assert!(has_records(&fetch(&cluster, follower, &validating).await));
    validating.topics[0].partitions[0].current_leader_epoch += 1;
    let response = fetch(&cluster, follower, &validating).await;
    assert_eq!(response.error_code, KafkaError::UNKNOWN_LEADER_EPOCH);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_without_a_follower_in_their_rack_read_from_the_leader() {
    let (cluster, leader, follower) = start().await;
    for rack in ["", "elsewhere", rack(leader).as_str()] {
        let response = fetch(&cluster, leader, &request(rack, 0)).await;
        assert!(has_records(&response), "{rack}");
        assert_eq!(response.preferred_read_replica, -1);
    }
    let response = fetch(&cluster, follower, &request("", 0)).await;
    assert_eq!(response.error_code, KafkaError::NOT_LEADER_OR_FOLLOWER);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_redirects_to_the_leader_unless_the_metadata_is_outdated() {
    let (cluster, leader, follower) = start().await;
    let mut misplaced = request(&rack(leader), 0);
    await_redirect(&cluster, follower, &misplaced, leader).await;
    let (key, _) = cluster.leader(TOPIC, 0).await;
    let epoch = cluster.broker(leader).log_ends(key).unwrap().serving_epoch;
    misplaced.topics[0].partitions[0].current_leader_epoch = epoch.unwrap().0;
    await_redirect(&cluster, follower, &misplaced, leader).await;

    misplaced.topics[0].partitions[0].current_leader_epoch += 1;
    let response = fetch(&cluster, follower, &misplaced).await;
    assert_eq!(response.error_code, KafkaError::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(response.preferred_read_replica, -1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_that_returns_without_progress_is_served_by_the_leader() {
    let (cluster, leader, follower) = start().await;
    let nearby = rack(follower);
    await_redirect(&cluster, leader, &request(&nearby, 3), follower).await;
    let mut client = cluster.connect(leader).await;
    for (offset, is_redirected) in [(0, true), (1, true), (1, false), (2, false)] {
        let response = client.call(12, &request(&nearby, offset)).await;
        let partition = &response.responses[0].partitions[0];
        assert_eq!(partition.preferred_read_replica >= 0, is_redirected);
        assert_eq!(has_records(partition), !is_redirected);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_leader_reports_an_offset_as_out_of_range() {
    let (cluster, leader, follower) = start().await;
    for offset in [-5, 1_000] {
        let outside = request(&rack(follower), offset);
        await_redirect(&cluster, follower, &outside, leader).await;
        let response = fetch(&cluster, leader, &outside).await;
        assert_eq!(response.error_code, KafkaError::OFFSET_OUT_OF_RANGE);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redirect_is_not_omitted_from_an_incremental_response() {
    let (cluster, leader, follower) = start().await;
    let mut client = cluster.connect(leader).await;
    let opening = FetchRequest {
        session_epoch: 0,
        ..request("", 3)
    };
    let mut incremental = FetchRequest {
        session_id: client.call(12, &opening).await.session_id,
        topics: Vec::new(),
        ..request(&rack(follower), 3)
    };
    for session_epoch in 1..=300 {
        incremental.session_epoch = session_epoch;
        let response = client.call(12, &incremental).await;
        assert_eq!(response.error_code, KafkaError::NONE);
        if let Some(topic) = response.responses.first() {
            let preferred = topic.partitions[0].preferred_read_replica;
            assert_eq!(preferred, follower.cast_signed());
            return cluster.stop().await;
        }
    }
    panic!("the session never reported a redirect");
}
