//! A protected topic, as Kafka's tools see it.

use floe_kafka_codec::messages::DeleteTopicsRequest;

use super::*;
use crate::admin::partitions::delete as delete_records;

const PROTECTION: &str = "deletion.protection";
const REFUSED: KafkaError = KafkaError::POLICY_VIOLATION;

async fn delete_topic(client: &mut Client) -> KafkaError {
    let request = DeleteTopicsRequest {
        topic_names: vec!["topic".to_owned()],
        timeout_ms: 10_000,
        ..DeleteTopicsRequest::default()
    };
    client.call(5, &request).await.responses[0].error_code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_refuses_to_delete_as_soon_as_one_has_acknowledged_the_protection() {
    let cluster = Cluster::start(3).await;
    cluster.make("topic", 1).await;
    cluster.produce("topic", 0, 0, 5).await;
    let (_, leader_id) = cluster.leader("topic", 0).await;
    let leader = &mut cluster.connect(leader_id).await;
    let other = &mut cluster.connect(leader_id % 3 + 1).await;

    let protecting = [(PROTECTION, 0, Some("true"))];
    assert_eq!(edit(other, &protecting, false).await.1, "");
    assert_eq!(delete_records(leader, "topic", 0, 2).await, (REFUSED, -1));

    for id in 1..=3 {
        let client = &mut cluster.connect(id).await;
        assert_eq!(delete_topic(client).await, REFUSED);

        for validate_only in [true, false] {
            for change in [
                ("retention.ms", 0, Some("1")),
                ("cleanup.policy", 2, Some("compact")),
                (PROTECTION, 1, None),
            ] {
                let (code, text) = edit(client, &[change], validate_only).await;
                assert_eq!(code, REFUSED, "{text}");
                assert!(text.contains(PROTECTION), "{text}");
            }
        }
    }

    let lifting = [(PROTECTION, 0, Some("false"))];
    assert_eq!(edit(other, &lifting, false).await.1, "");
    let trimmed = delete_records(leader, "topic", 0, 2).await;
    assert_eq!(trimmed, (KafkaError::NONE, 2));
    assert_eq!(delete_topic(leader).await, KafkaError::NONE);
    cluster.stop().await;
}

#[tokio::test]
async fn settings_that_are_omitted_or_written_back_keep_the_protection() {
    let cluster = Cluster::start(1).await;
    cluster.make("topic", 1).await;
    let client = &mut cluster.connect(1).await;

    for (kind, name) in [(BROKER, ""), (TOPIC, "topic")] {
        for configs in [&[(PROTECTION, Some("true"))][..], &[]] {
            let answer = client.call(2, &replace(kind, name, configs)).await;
            assert_eq!(answer.responses[0].error_message, None);
        }
        assert_eq!(delete_topic(client).await, REFUSED);
    }
    assert_eq!(one(client, PROTECTION).await.synonyms.len(), 3);

    let all = describe(client, TOPIC, "topic", None).await.configs;
    let echo = all.iter().map(|it| (it.name.as_str(), it.value.as_deref()));
    let request = replace(TOPIC, "topic", &Vec::from_iter(echo));
    let answer = client.call(2, &request).await;
    assert_eq!(answer.responses[0].error_message, None);
    assert_eq!(delete_topic(client).await, REFUSED);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_learn_of_a_protection_deletes_no_records() {
    let mut cluster = Cluster::start(3).await;
    let plan = floe_broker::api::TopicPlan {
        name: floe_model::TopicName::new("topic").unwrap(),
        partitions: None,
        replication: None,
        nodes: Some(vec![vec![floe_model::NodeId(1)]]),
        configs: [].into(),
    };
    let limit = std::time::Duration::from_secs(60);
    let intent = floe_broker::api::Intent::CarryOut { limit };
    cluster.broker(1).make_topic(plan, intent).await.unwrap();
    cluster.produce("topic", 0, 0, 5).await;

    cluster.kill_node(2).await;
    cluster.kill_node(3).await;

    let client = &mut cluster.connect(1).await;
    let retriable = (KafkaError::LEADER_NOT_AVAILABLE, -1);
    assert_eq!(delete_records(client, "topic", 0, 2).await, retriable);
    cluster.stop().await;
}
