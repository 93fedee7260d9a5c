//! The assignment of a share group's members, and Kafka's errors for what does not exist.

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::*;
use floe_model::{GroupName, Level, TopicId};

use crate::cluster::{Cluster, eventually};
use crate::server::Server;
use crate::share_groups::{fetch, join, ranges};
use crate::share_sessions::{GROUP, TOPIC, try_create_group};

struct Member {
    beat: ShareGroupHeartbeatRequest,
    partitions: Vec<i32>,
}

impl Member {
    fn new(id: u32) -> Self {
        let mut beat = join(GROUP, TOPIC);
        beat.member_id = id.to_string();
        Self {
            beat,
            partitions: Vec::new(),
        }
    }

    /// Sends a heartbeat to each of the nodes in turn, until one accepts it.
    async fn beat(&mut self, cluster: &Cluster, nodes: &[u32]) {
        let mut nodes = nodes.iter().cycle();
        let mut response = ShareGroupHeartbeatResponse::default();
        eventually("a coordinator", async || {
            let mut client = cluster.connect(*nodes.next().unwrap()).await;
            response = client.call(1, &self.beat).await;
            response.error_code == KafkaError::NONE
        })
        .await;

        self.beat.member_epoch = response.member_epoch;
        self.beat.subscribed_topic_names = None;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.partitions = topics.flat_map(|it| it.partitions).collect();
        }
    }
}

async fn beat_all(members: &mut [Member], cluster: &Cluster, nodes: &[u32]) -> Vec<Vec<i32>> {
    let mut assignments = Vec::new();
    for member in members {
        member.beat(cluster, nodes).await;
        assignments.push(member.partitions.clone());
    }
    assignments
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_spread_and_keep_their_partitions_when_the_coordinator_fails() {
    let mut cluster = Cluster::start(3).await;
    cluster.make(TOPIC, 3).await;
    let mut nodes = vec![1, 2, 3];
    let mut members = [3, 1, 2].map(Member::new);

    eventually("one partition for each member", async || {
        let mut assignments = beat_all(&mut members, &cluster, &nodes).await;
        assignments.sort();
        assignments == [[0], [1], [2]]
    })
    .await;
    let before = beat_all(&mut members, &cluster, &nodes).await;

    let group = GroupName::new(GROUP).unwrap();
    let coordinator = cluster.broker(1).coordinator_of(group).await.unwrap().0;
    cluster.kill_node(coordinator).await;
    nodes.retain(|node| *node != coordinator);
    assert_eq!(beat_all(&mut members, &cluster, &nodes).await, before);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_level_16_members_have_all_partitions_and_every_node_relays_heartbeats() {
    let cluster = Cluster::start_with(3, |config| config.level_newest = Level::SCHEMAS).await;
    cluster.make(TOPIC, 2).await;
    let mut members = [1, 2].map(Member::new);

    for node in 1..=3 {
        eventually("all partitions", async || {
            beat_all(&mut members, &cluster, &[node]).await == [[0, 1], [0, 1]]
        })
        .await;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_session_continues_on_any_connection_and_ends_with_the_one_that_opened_it() {
    let server = Server::start().await;
    let mut opener = server.connect().await;
    let mut other = server.connect().await;
    let request = |epoch| fetch(GROUP, epoch, Vec::new());

    assert_eq!(
        opener.call(2, &request(0)).await.error_code,
        KafkaError::NONE
    );
    assert_eq!(
        other.call(2, &request(1)).await.error_code,
        KafkaError::NONE
    );
    let repeated = opener.call(2, &request(1)).await;
    assert_eq!(repeated.error_code, KafkaError::INVALID_SHARE_SESSION_EPOCH);

    drop(opener);
    eventually("the end of the session", async || {
        other.call(2, &request(1)).await.error_code == KafkaError::SHARE_SESSION_NOT_FOUND
    })
    .await;
    server.stop().await;
}

#[tokio::test]
async fn unknown_partitions_are_reported_and_take_nothing_from_the_budget() {
    let server = Server::start().await;
    let topic = server.topic(TOPIC, 1, &[]).await;
    let mut client = server.connect().await;

    for (topic_id, expected) in [
        (topic, KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
        (TopicId([7; 16]), KafkaError::UNKNOWN_TOPIC_ID),
    ] {
        let mut topics = ranges(topic_id, &[]);
        topics[0].partitions[0].partition_index = 1;
        let response = client.call(2, &fetch(GROUP, 0, topics)).await;
        assert_eq!(response.responses[0].partitions[0].error_code, expected);

        let unused = "floe_budget_used{kind=\"share_session_partitions\"} 0\n";
        assert!(server.broker().metrics_text().contains(unused));
    }
    server.stop().await;
}

#[tokio::test]
async fn a_heartbeat_distinguishes_an_unknown_group_from_an_unknown_member() {
    let server = Server::start().await;
    server.topic(TOPIC, 1, &[]).await;
    let mut client = server.connect().await;
    let mut beat = join(GROUP, TOPIC);
    beat.member_epoch = 1;

    eventually("the refusal", async || {
        client.call(1, &beat).await.error_code == KafkaError::GROUP_ID_NOT_FOUND
    })
    .await;

    eventually("the group", async || try_create_group(&mut client).await).await;
    assert_eq!(
        client.call(1, &beat).await.error_code,
        KafkaError::UNKNOWN_MEMBER_ID
    );
    server.stop().await;
}

#[tokio::test]
async fn offsets_that_a_queue_does_not_have_can_be_neither_committed_nor_deleted() {
    let server = Server::start().await;
    server.topic(TOPIC, 1, &[]).await;
    let mut client = server.connect().await;
    eventually("the group", async || try_create_group(&mut client).await).await;

    for generation in [-1, 1] {
        let commit = OffsetCommitRequest {
            group_id: GROUP.to_owned(),
            generation_id_or_member_epoch: generation,
            topics: vec![OffsetCommitRequestTopic {
                name: TOPIC.to_owned(),
                partitions: vec![OffsetCommitRequestPartition::default()],
            }],
            ..OffsetCommitRequest::default()
        };
        let response = client.call(9, &commit).await;
        assert_eq!(
            response.topics[0].partitions[0].error_code,
            KafkaError::GROUP_ID_NOT_FOUND
        );
    }

    let delete = OffsetDeleteRequest {
        group_id: GROUP.to_owned(),
        topics: Vec::new(),
    };
    assert_eq!(
        client.call(0, &delete).await.error_code,
        KafkaError::GROUP_ID_NOT_FOUND
    );

    let unsubscribe = DeleteShareGroupOffsetsRequest {
        group_id: GROUP.to_owned(),
        topics: vec![DeleteShareOffsetsTopic {
            topic_name: TOPIC.to_owned(),
        }],
    };
    for expected in [KafkaError::NONE, KafkaError::UNKNOWN_TOPIC_OR_PARTITION] {
        assert_eq!(
            client.call(0, &unsubscribe).await.responses[0].error_code,
            expected
        );
    }
    server.stop().await;
}
