//! Every change reaches a consumer whose partitions the node has stopped reading because they were quiet.

use floe_access::{AccessEdit, Acl, Operation, Resource};
use floe_broker::api::{PartitionKey, Trim};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    FetchPartition, FetchPartitionResponse, FetchRequest, FetchResponse, MetadataRequest,
};
use floe_model::{Offset, PartitionIndex, TopicName};

use crate::access::{ADMIN, allow, password};
use crate::cluster::{Cluster, eventually};
use crate::quotas::{entity, limit};
use crate::server::{Client, Server, batch, fetch_request, produce_request, produced};

/// How a consumer fetches, and whether it has a long poll in progress when something changes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Case {
    has_session: bool,
    is_waiting: bool,
}

pub(crate) fn cases() -> impl Iterator<Item = Case> {
    [true, false].into_iter().flat_map(|has_session| {
        [false, true].map(|is_waiting| Case {
            has_session,
            is_waiting,
        })
    })
}

/// A consumer of the first two partitions of a topic.
pub(crate) struct Reader {
    client: Client,
    case: Case,
    pub(crate) request: FetchRequest,
    /// The positions that the session has.
    sent: Vec<FetchPartition>,
}

impl Reader {
    pub(crate) fn new(client: Client, topic: &str, case: Case) -> Self {
        let mut request = fetch_request(topic, 0);
        let partitions = &mut request.topics[0].partitions;
        partitions.push(FetchPartition {
            partition: 1,
            ..partitions[0].clone()
        });
        request.session_epoch = if case.has_session { 0 } else { -1 };

        Self {
            client,
            case,
            request,
            sent: Vec::new(),
        }
    }

    fn seek(&mut self, index: usize, offset: i64) {
        self.request.topics[0].partitions[index].fetch_offset = offset;
    }

    async fn send(&mut self, max_wait_ms: i32) {
        let mut request = FetchRequest {
            max_wait_ms,
            ..self.request.clone()
        };
        if self.case.has_session {
            request.topics[0]
                .partitions
                .retain(|it| !self.sent.contains(it));
            self.sent.clone_from(&self.request.topics[0].partitions);
            self.request.session_epoch += 1;
        }
        self.client.send(12, &request).await;
    }

    async fn receive(&mut self) -> FetchResponse {
        let (_, response) = self.client.answer::<FetchRequest>(12).await;
        assert_eq!(response.error_code, KafkaError::NONE);
        assert_eq!(response.session_id != 0, self.case.has_session);
        self.request.session_id = response.session_id;
        response
    }

    async fn fetch(&mut self) -> FetchResponse {
        self.send(0).await;
        self.receive().await
    }

    /// Fetches until both partitions are quiet, and then begins the long poll if the case has one. The node shares this
    /// thread, so the poll has begun after round trips on the `other` connection.
    pub(crate) async fn settle(&mut self, other: &mut Client) {
        let listed = if self.case.has_session { 0 } else { 2 };
        eventually("quiet partitions", async || {
            let all = partitions(self.fetch().await);
            all.len() == listed
                && all
                    .iter()
                    .all(|it| it.high_watermark >= 0 && !has_records(it))
        })
        .await;

        if self.case.is_waiting {
            self.send(60_000).await;
            for _ in 0..3 {
                other.call(12, &MetadataRequest::default()).await;
            }
        }
    }

    /// The response to the long poll, or to one fetch that does not wait.
    async fn next(&mut self) -> FetchResponse {
        match self.case.is_waiting {
            true => self.receive().await,
            false => self.fetch().await,
        }
    }

    /// What the next response says about partition 0.
    pub(crate) async fn news(&mut self) -> FetchPartitionResponse {
        let mut all = partitions(self.next().await).into_iter();
        let first = all.find(|it| it.partition_index == 0);
        first.unwrap_or_else(|| panic!("no news with {:?}", self.case))
    }
}

fn partitions(response: FetchResponse) -> Vec<FetchPartitionResponse> {
    let topics = response.responses.into_iter();
    topics.flat_map(|topic| topic.partitions).collect()
}

fn has_records(response: &FetchPartitionResponse) -> bool {
    response.records.as_ref().is_some_and(|all| !all.is_empty())
}

fn with_records(response: FetchResponse) -> Vec<i32> {
    let served = partitions(response).into_iter().filter(has_records);
    served.map(|it| it.partition_index).collect()
}

async fn produce(client: &mut Client, index: i32, value: &str) {
    let mut request = produce_request("t", -1, batch(&[value]));
    request.topic_data[0].partition_data[0].index = index;
    assert_eq!(
        produced(&client.call(12, &request).await).0,
        KafkaError::NONE
    );
}

/// A node with the topic `t`, a reader of it, and another connection.
async fn start(case: Case) -> (Server, Reader, Client) {
    let server = Server::start().await;
    server.alter(password("somebody", "x")).await;
    server.topic("t", 2, &[]).await;

    let reader = Reader::new(server.connect().await, "t", case);
    let other = server.connect().await;
    (server, reader, other)
}

#[tokio::test]
async fn records_arrive_and_are_repeated_until_the_position_moves() {
    for case in cases() {
        let (server, mut reader, mut other) = start(case).await;
        for offset in 0..3 {
            reader.seek(1, offset);
            reader.settle(&mut other).await;
            produce(&mut other, 1, "a").await;
            assert_eq!(with_records(reader.next().await), [1], "{case:?}");
            assert_eq!(with_records(reader.fetch().await), [1], "{case:?}");
        }
        server.stop().await;
    }
}

#[tokio::test]
async fn a_removed_acl_denies_the_quiet_partitions_too() {
    for case in cases() {
        let (server, mut reader, _) = start(case).await;
        server.close(&["alice"]).await;
        server
            .alter(vec![allow("alice", Operation::Read, Resource::Topic("t"))])
            .await;
        reader.client = server.connect_as("alice").await;
        let mut admin = server.connect_as(ADMIN).await;
        reader.settle(&mut admin).await;

        let access = server.broker().access();
        let rules = access.acls().filter_map(Acl::into_rule);
        server
            .alter(rules.map(AccessEdit::RemoveRule).collect())
            .await;
        produce(&mut admin, 1, "secret").await;

        let all = partitions(reader.next().await);
        let errors: Vec<_> = all.iter().map(|it| it.error_code).collect();
        assert_eq!(errors, [KafkaError::TOPIC_AUTHORIZATION_FAILED; 2]);
        assert!(!all.iter().any(has_records));
        server.stop().await;
    }
}

#[tokio::test]
async fn a_session_gives_another_user_no_access() {
    let case = Case {
        has_session: true,
        is_waiting: false,
    };
    let (server, mut reader, mut other) = start(case).await;
    server.close(&["alice"]).await;
    reader.client = server.connect_as(ADMIN).await;
    reader.settle(&mut other).await;

    reader.client = server.connect_as("alice").await;
    assert_eq!(
        reader.news().await.error_code,
        KafkaError::TOPIC_AUTHORIZATION_FAILED
    );
    server.stop().await;
}

#[tokio::test]
async fn a_deleted_topic_fails_and_its_successor_is_read() {
    for case in cases() {
        let (server, mut reader, mut other) = start(case).await;
        reader.settle(&mut other).await;

        let name = TopicName::new("t").unwrap();
        server.broker().delete_topic(name).await.unwrap();
        let all = partitions(reader.next().await);
        let unknown = KafkaError::UNKNOWN_TOPIC_OR_PARTITION;
        assert!(all.iter().any(|it| it.error_code == unknown), "{all:?}");

        server.topic("t", 2, &[]).await;
        reader.settle(&mut other).await;
        produce(&mut other, 0, "new").await;
        assert!(has_records(&reader.news().await), "{case:?}");
        server.stop().await;
    }
}

#[tokio::test]
async fn a_new_log_start_offset_is_reported() {
    for case in cases() {
        let (server, mut reader, mut other) = start(case).await;
        produce(&mut other, 0, "old").await;
        reader.seek(0, 1);
        reader.settle(&mut other).await;

        let key = PartitionKey {
            topic_id: server.broker().all_topics()[0].topic_id,
            partition: PartitionIndex(0),
        };
        let parts = vec![(key, Offset(1))];
        server.broker().trim(Trim { parts }).await.unwrap();
        produce(&mut other, 1, "ends the wait").await;

        assert_eq!(reader.news().await.log_start_offset, 1, "{case:?}");
        server.stop().await;
    }
}

#[tokio::test]
async fn min_bytes_adds_up_over_partitions() {
    for case in cases() {
        let (server, mut reader, mut other) = start(case).await;
        reader.request.min_bytes = 1500;
        reader.settle(&mut other).await;

        for index in [1, 0] {
            produce(&mut other, index, &"x".repeat(1000)).await;
        }
        assert_eq!(with_records(reader.next().await), [0, 1], "{case:?}");
        server.stop().await;
    }
}

#[tokio::test]
async fn partitions_take_turns_in_small_responses() {
    for case in cases() {
        let (server, mut reader, mut other) = start(case).await;
        reader.request.max_bytes = 1;
        reader.settle(&mut other).await;
        for index in [0, 1] {
            produce(&mut other, index, "a").await;
        }

        assert_eq!(with_records(reader.next().await), [0]);
        for index in [1, 0, 1] {
            // Without a session, the client chooses the order.
            reader.request.topics[0].partitions.reverse();
            assert_eq!(with_records(reader.fetch().await), [index], "{case:?}");
        }
        server.stop().await;
    }
}

/// The size of a batch with the value `a`.
fn small_batch_bytes() -> i32 {
    i32::try_from(batch(&["a"]).len()).unwrap()
}

#[tokio::test]
async fn a_batch_that_exceeds_a_limit_waits_until_it_is_the_first_of_a_response() {
    let bytes = small_batch_bytes();
    let limits = [(2 * bytes - 1, 1 << 20), (1 << 20, bytes - 1), (1 << 20, 0)];

    for case in cases() {
        let (server, _, mut other) = start(case).await;
        for (end, (max_bytes, partition_max_bytes)) in (0..).zip(limits) {
            let mut reader = Reader::new(server.connect().await, "t", case);
            reader.request.max_bytes = max_bytes;
            for partition in &mut reader.request.topics[0].partitions {
                partition.partition_max_bytes = partition_max_bytes;
                partition.fetch_offset = end;
            }
            reader.settle(&mut other).await;
            for index in [0, 1] {
                produce(&mut other, index, "a").await;
            }
            assert_eq!(with_records(reader.next().await), [0], "{case:?}");

            // Both partitions keep their batches, and have no further news.
            for index in [1, 0, 1] {
                reader.request.topics[0].partitions.reverse();
                reader.send(60_000).await;
                assert_eq!(with_records(reader.receive().await), [index], "{case:?}");
            }
        }
        server.stop().await;
    }
}

#[tokio::test]
async fn batches_that_fit_exactly_share_a_response_and_a_full_one_does_not_wait() {
    for case in cases().filter(|case| !case.is_waiting) {
        let (server, mut reader, mut other) = start(case).await;
        for index in [0, 1] {
            produce(&mut other, index, "a").await;
        }
        reader.request.max_bytes = 2 * small_batch_bytes();
        assert_eq!(with_records(reader.fetch().await), [0, 1], "{case:?}");

        reader.request.max_bytes = 1 << 20;
        reader.request.min_bytes = 1 << 10;
        reader.request.topics[0].partitions[1].partition_max_bytes = 1;
        reader.send(i32::MAX).await;
        assert_eq!(with_records(reader.receive().await), [0], "{case:?}");
        server.stop().await;
    }
}

#[tokio::test]
async fn a_new_quota_throttles_and_loses_no_news() {
    for case in cases() {
        let (server, mut reader, mut other) = start(case).await;
        reader.settle(&mut other).await;

        let whom = || entity("client-id", Some("test"));
        limit(&mut other, whom(), "consumer_byte_rate", 77_000.0).await;
        produce(&mut other, 0, &"x".repeat(1_000_000)).await;
        assert!(reader.next().await.throttle_time_ms > 0, "{case:?}");

        // A throttled connection is paused, so continue on new ones.
        reader.seek(0, 1);
        produce(&mut other, 1, "a").await;
        reader.client = server.connect().await;
        assert_eq!(reader.fetch().await.responses, []);

        limit(&mut other, whom(), "consumer_byte_rate", 1e9).await;
        reader.client = server.connect().await;
        assert_eq!(with_records(reader.fetch().await), [1], "{case:?}");
        server.stop().await;
    }
}

/// Three nodes in three racks, of which node 1 leads the topic `t`, and a settled reader on `node` for each case.
async fn start_cluster(node: u32, rack: &str) -> (Cluster, Vec<Reader>) {
    let cluster = Cluster::start_with(3, |it| it.rack = Some(it.node_id.0.to_string())).await;
    cluster.make("t", 2).await;
    for index in 0..2 {
        cluster.move_leader("t", index, 1).await;
    }

    let mut readers = Vec::new();
    for case in cases() {
        let mut reader = Reader::new(cluster.connect(node).await, "t", case);
        reader.request.rack_id = rack.to_owned();
        reader.settle(&mut cluster.connect(node).await).await;
        readers.push(reader);
    }
    (cluster, readers)
}

/// Waits until a node's replica of partition 0 fulfils a condition.
async fn await_replica(
    cluster: &Cluster,
    node: u32,
    condition: fn(floe_broker::api::LogEnds) -> bool,
) {
    let (key, _) = cluster.leader("t", 0).await;
    eventually("the replica", async || {
        cluster.broker(node).log_ends(key).is_some_and(condition)
    })
    .await;
}

#[tokio::test]
async fn a_former_leader_refuses_its_quiet_partition() {
    let (cluster, readers) = start_cluster(1, "").await;
    cluster.move_leader("t", 0, 2).await;
    await_replica(&cluster, 1, |log| log.serving_epoch.is_none()).await;

    for mut reader in readers {
        assert_eq!(
            reader.news().await.error_code,
            KafkaError::NOT_LEADER_OR_FOLLOWER
        );
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_follower_keeps_the_size_limit_and_names_the_leader_of_a_newer_epoch() {
    let (cluster, readers) = start_cluster(2, "2").await;
    for index in 0..2 {
        cluster.produce("t", index, 0, 1).await;
    }
    for mut reader in readers.into_iter().filter(|it| !it.case.is_waiting) {
        eventually("both records", async || {
            with_records(reader.fetch().await).len() == 2
        })
        .await;

        reader.request.max_bytes = 2 * small_batch_bytes();
        assert_eq!(with_records(reader.fetch().await).len(), 1);
    }

    // The first epoch that a client can name as outdated is 1.
    for node in [3, 1] {
        cluster.move_leader("t", 0, node).await;
    }
    let (key, _) = cluster.leader("t", 0).await;
    let epoch = cluster.broker(1).log_ends(key).unwrap().serving_epoch;
    let epoch = epoch.unwrap().0;

    let mut request = fetch_request("t", 0);
    request.rack_id = "2".to_owned();
    request.max_wait_ms = 500;
    request.topics[0].topic_id = key.topic_id;
    request.topics[0].partitions[0].current_leader_epoch = epoch - 1;
    for node in [1, 2] {
        let mut client = cluster.connect(node).await;
        let mut response = FetchResponse::default();
        eventually("a fenced fetch", async || {
            response = client.call(16, &request).await;
            response.responses[0].partitions[0].error_code == KafkaError::FENCED_LEADER_EPOCH
        })
        .await;

        let leader = &response.responses[0].partitions[0].current_leader;
        assert_eq!((leader.leader_id, leader.leader_epoch), (1, epoch));
        let endpoints = response.node_endpoints.iter();
        assert_eq!(endpoints.map(|it| it.node_id).collect::<Vec<_>>(), [1]);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_follower_serves_new_records_until_it_loses_its_lease() {
    let (mut cluster, mut readers) = start_cluster(2, "2").await;
    cluster.produce("t", 0, 0, 1).await;
    await_replica(&cluster, 2, |log| log.high_watermark == Offset(1)).await;
    for reader in &mut readers {
        assert!(has_records(&reader.news().await));
        reader.seek(0, 1);
        reader.settle(&mut cluster.connect(2).await).await;
    }

    cluster.kill_node(3).await;
    cluster.kill_node(1).await;
    eventually("the end of the leases", async || {
        cluster
            .broker(2)
            .metrics_text()
            .contains("floe_read_leases 0\n")
    })
    .await;
    for mut reader in readers {
        let all = partitions(reader.next().await);
        assert!(all.iter().any(|it| it.high_watermark == -1), "{all:?}");
    }
    cluster.stop().await;
}
