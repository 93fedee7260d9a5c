//! Offset commits that a client sends without waiting for the responses.

use floe_kafka_codec::Request;

use super::*;
use crate::cluster::eventually;

/// Requests that are sent with one write, so that the gateway finds them waiting behind each other.
#[derive(Default)]
struct Burst {
    bytes: Vec<u8>,
    count: i32,
}

impl Burst {
    fn add<R: Request>(&mut self, version: i16, request: &R) {
        let frame = request.to_frame(version, self.count, Some("test")).unwrap();
        self.bytes.extend_from_slice(&frame.to_bytes());
        self.count += 1;
    }

    async fn send(self, client: &mut Client) -> Responses<'_> {
        client.send_bytes(&self.bytes).await;
        Responses { client, count: 0 }
    }
}

/// Reads the responses to a [`Burst`], and checks their order.
struct Responses<'a> {
    client: &'a mut Client,
    count: i32,
}

impl Responses<'_> {
    async fn next<R: Request>(&mut self, version: i16) -> R::Response {
        let (correlation_id, response) = self.client.answer::<R>(version).await;
        assert_eq!(correlation_id, self.count);
        self.count += 1;
        response
    }

    async fn commits(&mut self, count: usize) -> Vec<KafkaError> {
        let mut errors = Vec::new();
        for _ in 0..count {
            let response = self.next::<OffsetCommitRequest>(9).await;
            errors.push(response.topics[0].partitions[0].error_code);
        }
        errors
    }

    async fn heartbeat(&mut self) -> ConsumerGroupHeartbeatResponse {
        self.next::<ConsumerGroupHeartbeatRequest>(1).await
    }

    async fn offsets(&mut self) -> Vec<i64> {
        let response = self.next::<OffsetFetchRequest>(5).await;
        let partitions = response.topics[0].partitions.iter();
        partitions.map(|it| it.committed_offset).collect()
    }
}

fn commit_at(member_id: &str, epoch: i32, partition: i32, offset: i64) -> OffsetCommitRequest {
    let mut request = commit(member_id, epoch);
    request.topics[0].partitions[0].partition_index = partition;
    request.topics[0].partitions[0].committed_offset = offset;
    request
}

fn fetch_both() -> OffsetFetchRequest {
    OffsetFetchRequest {
        group_id: GROUP.to_owned(),
        topics: Some(vec![OffsetFetchRequestTopic {
            name: "orders".to_owned(),
            partition_indexes: vec![0, 1],
        }]),
        ..OffsetFetchRequest::default()
    }
}

/// The number of entries in all offsets partitions of node 1.
fn entries(cluster: &Cluster) -> u64 {
    let broker = cluster.broker(1);
    let state = broker.metadata_state();
    let groups: Vec<_> = (0..)
        .map_while(|index| state.offsets_partition(index))
        .map(|partition| partition.replica_set.raft_group)
        .collect();

    let mut replicas = broker.replicas();
    replicas.retain(|replica| groups.contains(&replica.id()));
    let last_ids = replicas.iter().filter_map(|it| it.log().progress().last);
    last_ids.map(|id| id.index.0).sum()
}

async fn node_with_topic() -> (Cluster, Client) {
    let cluster = Cluster::start(1).await;
    cluster.make("orders", 2).await;
    let client = coordinator(&cluster).await;
    (cluster, client)
}

#[tokio::test]
async fn waiting_commits_share_entries_and_later_requests_come_after_them() {
    const COMMITS: usize = 300;
    let (cluster, mut client) = node_with_topic().await;
    said(&mut client, &join("a")).await;
    let before = entries(&cluster);

    // The offsets descend, so that the last one is not also the highest.
    let mut burst = Burst::default();
    for offset in (0..COMMITS).rev() {
        let partition = i32::try_from(offset % 2).unwrap();
        let offset = i64::try_from(offset).unwrap();
        burst.add(9, &commit_at("a", 1, partition, offset));
    }
    burst.add(1, &beat("a", 1));
    burst.add(5, &fetch_both());
    for offset in 500..510 {
        burst.add(9, &commit_at("a", 1, 0, offset));
    }
    burst.add(1, &beat("a", -1));
    burst.add(9, &commit_at("a", 1, 0, 999));
    burst.add(5, &fetch_both());

    let mut responses = burst.send(&mut client).await;
    assert_eq!(
        responses.commits(COMMITS).await,
        [KafkaError::NONE; COMMITS]
    );
    assert_eq!(responses.heartbeat().await.error_code, KafkaError::NONE);
    assert_eq!(responses.offsets().await, [0, 1]);
    assert_eq!(responses.commits(10).await, [KafkaError::NONE; 10]);
    assert_eq!(responses.heartbeat().await.member_epoch, -1);
    assert_eq!(responses.commits(1).await, [KafkaError::UNKNOWN_MEMBER_ID]);
    assert_eq!(responses.offsets().await, [509, 1]);

    let written = entries(&cluster) - before;
    assert!((2..=COMMITS as u64 / 8).contains(&written), "{written}");
    cluster.stop().await;
}

#[tokio::test]
async fn a_refused_commit_does_not_affect_those_around_it() {
    let (cluster, mut client) = node_with_topic().await;
    let joined = said(&mut client, &join("a")).await;
    said(&mut client, &join("b")).await;
    let told = said(&mut client, &confirm(&joined)).await;
    let kept = held(&told)[0];
    let revoked = 1 - kept;
    let release = confirm(&told);

    let mut burst = Burst::default();
    for offset in 1..=5 {
        burst.add(9, &commit_at("a", 1, revoked, offset));
    }
    burst.add(1, &release);
    burst.add(9, &commit_at("a", 1, kept, 6));
    burst.add(9, &commit_at("a", 1, revoked, 7));
    burst.add(9, &commit_at("a", 1, kept, 8));
    burst.add(9, &commit_at("a", 1, 2, 9));
    burst.add(9, &commit_at("a", 2, kept, 10));
    burst.add(9, &commit_at("z", 2, kept, 11));
    burst.add(5, &fetch_both());

    let mut responses = burst.send(&mut client).await;
    assert_eq!(responses.commits(5).await, [KafkaError::NONE; 5]);
    assert_eq!(responses.heartbeat().await.member_epoch, 2);
    let expected = [
        KafkaError::NONE,
        KafkaError::STALE_MEMBER_EPOCH,
        KafkaError::NONE,
        KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
        KafkaError::NONE,
        KafkaError::UNKNOWN_MEMBER_ID,
    ];
    assert_eq!(responses.commits(6).await, expected);

    let expected = if kept == 0 { [10, 5] } else { [5, 10] };
    assert_eq!(responses.offsets().await, expected);
    cluster.stop().await;
}

#[tokio::test]
async fn a_reset_keeps_its_place_and_a_malformed_commit_ends_the_connection() {
    let (cluster, mut client) = node_with_topic().await;
    eventually("the coordinator", async || {
        committed(&mut client, 9, &commit_at("", -1, 0, 1)).await == KafkaError::NONE
    })
    .await;

    let mut burst = Burst::default();
    for offset in [10, 11, 12, 3, 4, 5] {
        burst.add(9, &commit_at("", -1, 0, offset));
    }
    // A header of OffsetCommit version 2 without a client id and without a body.
    burst
        .bytes
        .extend([0, 0, 0, 10, 0, 8, 0, 2, 0, 0, 0, 6, 255, 255]);
    burst.add(9, &commit_at("", -1, 0, 99));

    let mut responses = burst.send(&mut client).await;
    assert_eq!(responses.commits(6).await, [KafkaError::NONE; 6]);
    assert!(client.is_closed().await);

    let mut other = coordinator(&cluster).await;
    assert_eq!(fetched(&mut other, None, -1).await, (KafkaError::NONE, 5));
    cluster.stop().await;
}

#[tokio::test]
async fn without_a_majority_no_commit_of_a_batch_succeeds() {
    let mut cluster = Cluster::start(3).await;
    cluster.make("orders", 2).await;
    let (node, mut client) = joined_at(&cluster, "a").await;
    for other in (1..=3).filter(|id| *id != node) {
        cluster.kill_node(other).await;
    }

    let mut burst = Burst::default();
    for offset in 0..20 {
        burst.add(9, &commit_at("a", 1, 0, offset));
    }

    let retriable = [
        KafkaError::NOT_COORDINATOR,
        KafkaError::COORDINATOR_NOT_AVAILABLE,
    ];
    for error in burst.send(&mut client).await.commits(20).await {
        assert!(retriable.contains(&error), "{error}");
    }
    cluster.kill_node(node).await;
}
