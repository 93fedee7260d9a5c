//! Share fetches visit only the partitions that have changed, and miss no change.

use floe_access::{Operation, Resource};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::*;
use floe_model::TopicId;
use floe_testkit::eventually;
use futures::future::join_all;

use crate::access::{ADMIN, allow};
use crate::cluster::Cluster;
use crate::server::{Client, Server, batch};
use crate::share_groups::fetch;

pub(crate) const GROUP: &str = "mailer";
pub(crate) const TOPIC: &str = "emails";
/// A fetch that misses its wake-up ends without records after this time.
const WAIT_MS: i32 = 10_000;

/// Makes the group read from the start. Returns false unless the client's node is its coordinator.
pub(crate) async fn try_create_group(client: &mut Client) -> bool {
    let reset = AlterShareGroupOffsetsRequest {
        group_id: GROUP.to_owned(),
        topics: vec![AlterShareOffsetsTopic {
            topic_name: TOPIC.to_owned(),
            partitions: vec![AlterShareOffsetsPartition::default()],
        }],
    };
    client.call(0, &reset).await.error_code == KafkaError::NONE
}

/// A member that takes one record at a time.
struct Worker {
    client: Client,
    request: ShareFetchRequest,
}

impl Worker {
    async fn open(mut client: Client, id: u32, topic_id: TopicId, count: i32) -> Self {
        let partition = |partition_index| SharePartition {
            partition_index,
            acknowledgement_batches: Vec::new(),
        };
        let partitions = (0..count).map(partition).collect();
        let mut request = fetch(
            GROUP,
            0,
            vec![ShareTopic {
                topic_id,
                partitions,
            }],
        );
        request.member_id = Some(id.to_string());
        request.max_records = 1;
        request.share_acquire_mode = 1;

        assert_eq!(client.call(2, &request).await.error_code, KafkaError::NONE);
        request.topics.clear();
        Self { client, request }
    }

    async fn fetch(&mut self, wait_ms: i32) -> Vec<ShareFetchPartitionResponse> {
        self.request.share_session_epoch += 1;
        self.request.max_wait_ms = wait_ms;
        let topics = self.client.call(2, &self.request).await.responses;
        topics.into_iter().flat_map(|it| it.partitions).collect()
    }

    async fn next_offset(&mut self) -> i64 {
        self.fetch(WAIT_MS).await[0].acquired_records[0].first_offset
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_members_get_every_record_without_examining_idle_partitions() {
    let server = Server::start().await;
    let broker = server.broker();
    let topic = server.topic(TOPIC, 60, &[]).await;
    let mut producer = server.connect().await;
    eventually("the group", async || try_create_group(&mut producer).await).await;

    let mut workers = Vec::new();
    for id in 0..3 {
        workers.push(Worker::open(server.connect().await, id, topic, 60).await);
    }
    eventually("a fetch that examines nothing", async || {
        let before = broker.examined();
        workers[0].fetch(0).await;
        broker.examined() == before
    })
    .await;

    let before = broker.examined();
    for first in (0..150).step_by(3) {
        let fetching = join_all(workers.iter_mut().map(Worker::next_offset));
        let producing = producer.produce(TOPIC, batch(&["a", "b", "c"]));
        let (mut offsets, _) = tokio::join!(fetching, producing);
        offsets.sort_unstable();
        assert_eq!(offsets, [first, first + 1, first + 2]);
    }
    let per_fetch = (broker.examined() - before) / 150;
    assert!(per_fetch <= 5, "{per_fetch}");

    // The records of the members that leave become deliverable without an append.
    workers.truncate(1);
    assert!(workers[0].next_offset().await < 150);
    server.stop().await;
}

#[tokio::test]
async fn a_session_without_read_on_its_topic_gets_records_as_soon_as_it_is_allowed() {
    let server = Server::start().await;
    let topic = server.topic(TOPIC, 1, &[]).await;
    server.close(&["alice"]).await;
    let read = |resource| vec![allow("alice", Operation::Read, resource)];
    server.alter(read(Resource::Group(GROUP))).await;
    let mut admin = server.connect_as(ADMIN).await;
    eventually("the group", async || try_create_group(&mut admin).await).await;

    let _allowed = Worker::open(server.connect_as(ADMIN).await, 0, topic, 1).await;
    let mut alice = Worker::open(server.connect_as("alice").await, 1, topic, 1).await;
    admin.produce(TOPIC, batch(&["a"])).await;
    let denied = alice.fetch(WAIT_MS).await.remove(0);
    assert_eq!(denied.error_code, KafkaError::TOPIC_AUTHORIZATION_FAILED);
    assert!(denied.acquired_records.is_empty());

    server.alter(read(Resource::Topic(TOPIC))).await;
    assert_eq!(alice.next_offset().await, 0);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_follows_an_idle_partition_whose_leader_leaves_and_returns() {
    let cluster = Cluster::start(3).await;
    cluster.make(TOPIC, 1).await;
    let mut node = 0;
    eventually("the group", async || {
        node = node % 3 + 1;
        try_create_group(&mut cluster.connect(node).await).await
    })
    .await;
    let (key, leader) = cluster.leader(TOPIC, 0).await;
    let mut worker = Worker::open(cluster.connect(leader).await, 0, key.topic_id, 1).await;

    let moving = cluster.move_leader(TOPIC, 0, leader % 3 + 1);
    let (parts, ()) = tokio::join!(worker.fetch(WAIT_MS), moving);
    assert_eq!(parts[0].error_code, KafkaError::NOT_LEADER_OR_FOLLOWER);

    cluster.move_leader(TOPIC, 0, leader).await;
    let (offset, ()) = tokio::join!(worker.next_offset(), cluster.produce(TOPIC, 0, 0, 1));
    assert_eq!(offset, 0);
    cluster.stop().await;
}
