//! How the live nodes make librdkafka's share consumer give up a failed one.

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::*;
use floe_model::TopicId;

use crate::cluster::{Client, Cluster, eventually};
use crate::share_groups::{fetch, join, ranges};

const LIBRDKAFKA: &str = "confluent-kafka-python";
const JAVA: &str = "apache-kafka-java";

async fn connect(cluster: &Cluster, node: u32, software: &str) -> Client {
    let request = ApiVersionsRequest {
        client_software_name: software.to_owned(),
        client_software_version: "1".to_owned(),
    };
    let mut client = cluster.connect(node).await;
    client.call(3, &request).await;
    client
}

/// The topics that a response assigns, if it has an assignment.
fn assigned(response: ShareGroupHeartbeatResponse) -> Option<Vec<TopicId>> {
    let topics = response.assignment?.topic_partitions;
    Some(topics.iter().map(|it| it.topic_id).collect())
}

/// A member that looks for its coordinator on nodes 1 and 2.
struct Member {
    clients: Vec<Client>,
    beat: ShareGroupHeartbeatRequest,
}

impl Member {
    async fn new(cluster: &Cluster, software: &str) -> Self {
        let mut clients = Vec::new();
        for node in [1, 2] {
            clients.push(connect(cluster, node, software).await);
        }
        let beat = join(software, "emails");
        Self { clients, beat }
    }

    async fn beat(&mut self) -> Option<Vec<TopicId>> {
        let mut topics = None;
        eventually("a coordinator", async || {
            let response = self.clients[0].call(1, &self.beat).await;
            if response.error_code != KafkaError::NONE {
                self.clients.reverse();
                return false;
            }
            (self.beat.member_epoch, self.beat.subscribed_topic_names) =
                (response.member_epoch, None);
            topics = assigned(response);
            true
        })
        .await;
        topics
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_failure_one_assignment_makes_librdkafka_ask_for_the_live_nodes() {
    let mut cluster = Cluster::start(3).await;
    cluster.at_newest_level().await;
    cluster.make("emails", 1).await;
    let topic = cluster.leader("emails", 0).await.0.topic_id;
    cluster.kill_node(3).await;
    let mut java = Member::new(&cluster, JAVA).await;
    let mut member = Member::new(&cluster, LIBRDKAFKA).await;
    let mut unknown = None;
    eventually("the prompt", async || {
        assert!(java.beat().await.is_none_or(|topics| topics == [topic]));
        unknown = member
            .beat()
            .await
            .and_then(|topics| topics.into_iter().find(|it| *it != topic));
        unknown.is_some()
    })
    .await;
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            topic_id: unknown.unwrap(),
            name: None,
        }]),
        ..MetadataRequest::default()
    };
    let response = member.clients[0].call(12, &request).await;
    assert_eq!(response.topics[0].error_code, KafkaError::UNKNOWN_TOPIC_ID);
    assert!(response.brokers.iter().all(|it| it.node_id != 3));
    eventually("the real assignment", async || {
        member.beat().await == Some(vec![topic])
    })
    .await;
    eventually("a plain response", async || member.beat().await.is_none()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_failure_only_idle_share_connections_of_librdkafka_without_locks_are_closed() {
    let mut cluster = Cluster::start(3).await;
    cluster.at_newest_level().await;
    cluster.make("emails", 1).await;
    cluster.kill_node(3).await;
    let (key, leader) = cluster.leader("emails", 0).await;
    let open = async |client: &mut Client, group: &str| {
        client
            .call(2, &fetch(group, 0, ranges(key.topic_id, &[])))
            .await
    };
    let mut holder = connect(&cluster, leader, LIBRDKAFKA).await;
    let reset = AlterShareGroupOffsetsRequest {
        group_id: "mailer".to_owned(),
        topics: vec![AlterShareOffsetsTopic {
            topic_name: "emails".to_owned(),
            partitions: vec![AlterShareOffsetsPartition::default()],
        }],
    };
    let mut nodes = [1, 2].into_iter().cycle();
    eventually("the coordinator", async || {
        let mut client = cluster.connect(nodes.next().unwrap()).await;
        client.call(0, &reset).await.error_code == KafkaError::NONE
    })
    .await;
    let mut other = connect(&cluster, leader, LIBRDKAFKA).await;
    other.call(0, &ListGroupsRequest::default()).await;
    cluster.produce("emails", 0, 0, 1).await;
    eventually("a lock", async || {
        let topics = open(&mut holder, "mailer").await.responses;
        topics
            .iter()
            .any(|it| !it.partitions[0].acquired_records.is_empty())
    })
    .await;
    let mut java = connect(&cluster, leader, JAVA).await;
    let mut waiting = connect(&cluster, leader, LIBRDKAFKA).await;
    for client in [&mut other, &mut java, &mut waiting] {
        open(client, "idle").await;
    }
    assert!(waiting.is_closed().await);
    // Two further rounds take longer than the longest idle check of the other connections.
    for _ in 0..2 {
        assert!(
            connect(&cluster, leader, LIBRDKAFKA)
                .await
                .is_closed()
                .await
        );
    }
    for client in [&mut holder, &mut other, &mut java] {
        let versions = client.call(0, &ApiVersionsRequest::default()).await;
        assert_eq!(versions.error_code, KafkaError::NONE);
    }
}

async fn coordinator(client: &mut Client, group: &str) -> Option<u32> {
    let request = FindCoordinatorRequest {
        key: group.to_owned(),
        ..FindCoordinatorRequest::default()
    };
    client.call(2, &request).await.node_id.try_into().ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_whose_only_leader_is_its_coordinator_gets_another_node_that_relays() {
    let mut cluster = Cluster::start(3).await;
    cluster.at_newest_level().await;
    cluster.make("emails", 1).await;
    let (mut names, mut found) = ((0..).map(|number| format!("mailer-{number}")), None);
    eventually(
        "a relay for a group that the leader coordinates",
        async || {
            let ((key, leader), group) = (cluster.leader("emails", 0).await, names.next().unwrap());
            let mut client = connect(&cluster, leader, LIBRDKAFKA).await;
            if coordinator(&mut client, &group).await != Some(leader) {
                return false;
            }
            let joined = client.call(1, &join(&group, "emails")).await;
            let beat = ShareGroupHeartbeatRequest {
                member_epoch: joined.member_epoch,
                ..join(&group, "emails")
            };
            client
                .call(2, &fetch(&group, 0, ranges(key.topic_id, &[])))
                .await;
            let codes = [
                client.call(1, &beat).await.error_code,
                client.call(1, &beat).await.error_code,
            ];
            let relay = coordinator(&mut client, &group)
                .await
                .filter(|node| *node != leader);
            // An administrative client must still find the real coordinator.
            let mut admin = connect(&cluster, leader, LIBRDKAFKA).await;
            let is_direct = coordinator(&mut admin, &group).await == Some(leader);
            found = relay.map(|relay| (leader, relay, beat));
            codes.contains(&KafkaError::NOT_COORDINATOR)
                && codes.contains(&KafkaError::NONE)
                && is_direct
                && found.is_some()
        },
    )
    .await;
    let (leader, relay, beat) = found.unwrap();
    let mut client = connect(&cluster, relay, LIBRDKAFKA).await;
    eventually("the relay, from a node without a session", async || {
        coordinator(&mut client, &beat.group_id).await == Some(relay)
    })
    .await;
    let unknown = ShareGroupHeartbeatRequest {
        member_id: "other".to_owned(),
        ..beat.clone()
    };
    eventually("a relayed refusal", async || {
        client.call(1, &unknown).await.error_code == KafkaError::UNKNOWN_MEMBER_ID
    })
    .await;
    cluster.kill_node(leader).await;
    eventually("the prompt", async || {
        assigned(client.call(1, &beat).await).is_some_and(|topics| topics.len() == 2)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn librdkafka_sends_heartbeats_often_while_its_queue_has_one_leader() {
    let cluster = Cluster::start(3).await;
    cluster.at_newest_level().await;
    cluster.make("emails", 1).await;
    for (software, expected_ms) in [(LIBRDKAFKA, 500), (JAVA, 5000)] {
        let (mut beat, mut nodes) = (join(software, "emails"), [1, 2, 3].into_iter().cycle());
        eventually("the interval", async || {
            let (key, leader) = cluster.leader("emails", 0).await;
            let open = fetch(software, 0, ranges(key.topic_id, &[]));
            let mut fetcher = connect(&cluster, leader, software).await;
            fetcher.call(2, &open).await;
            let mut client = connect(&cluster, nodes.next().unwrap(), software).await;
            let response = client.call(1, &beat).await;
            beat.member_epoch = response.member_epoch;
            response.heartbeat_interval_ms == expected_ms
        })
        .await;
    }
}
