//! Topics, identities and leaders as clients see them.

use std::collections::BTreeMap;

use floe_broker::NodeConfig;
use floe_broker::api::{CreateTopic, Error, TopicsRequest};
use floe_kafka::GatewayLimits;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{MetadataRequest, MetadataRequestTopic};
use floe_model::{TopicId, TopicName};

use crate::server::Server;

pub(crate) fn named(name: &str, auto_create: bool) -> MetadataRequest {
    MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some(name.to_owned()),
            ..MetadataRequestTopic::default()
        }]),
        allow_auto_topic_creation: auto_create,
        ..MetadataRequest::default()
    }
}

#[tokio::test]
async fn all_none_and_named_topics_in_every_version() {
    let server = Server::start().await;
    let topic_id = server.topic("t", 2, &[]).await;
    let mut client = server.connect().await;
    for version in 0..=12 {
        let everything = MetadataRequest {
            topics: (version == 0).then(Vec::new),
            ..MetadataRequest::default()
        };
        let all = client.call(version, &everything).await;
        let topic = &all.topics[0];
        assert_eq!(
            (topic.name.as_deref(), topic.partitions.len()),
            (Some("t"), 2)
        );
        assert_eq!(
            topic.topic_id,
            if version >= 10 {
                topic_id
            } else {
                TopicId::default()
            }
        );
        assert!(topic.partitions.iter().all(|one| one.leader_id == 1));
        let one = client.call(version, &named("t", false)).await;
        assert_eq!(one.topics[0].error_code, KafkaError::NONE);
        if version > 0 {
            let nothing = MetadataRequest {
                topics: Some(Vec::new()),
                ..MetadataRequest::default()
            };
            assert!(client.call(version, &nothing).await.topics.is_empty());
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn a_topic_that_is_named_twice_is_described_once() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let mut request = named("t", false);
    for topics in request.topics.iter_mut() {
        topics.extend_from_within(..);
    }
    assert_eq!(client.call(12, &request).await.topics.len(), 1);
    server.stop().await;
}

/// With one round trip to the controller for each name, the response would take longer than the client waits.
#[tokio::test]
async fn thousands_of_missing_topics_are_confirmed_together() {
    let server = Server::start().await;
    server.topic("t-0", 1, &[]).await;
    let mut client = server.connect().await;
    let mut request = named("", false);
    let topics = (0..8_000).flat_map(|index| named(&format!("t-{index}"), false).topics.unwrap());
    request.topics = Some(topics.collect());
    let topics = client.call(12, &request).await.topics;
    assert_eq!(topics[0].error_code, KafkaError::NONE);
    let missing = topics
        .iter()
        .filter(|one| one.error_code == KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(missing.count(), 7_999);
    server.stop().await;
}

#[tokio::test]
async fn no_topic_can_take_the_id_of_the_offsets_view() {
    let server = Server::start().await;
    let request = CreateTopic {
        name: TopicName::new("t").unwrap(),
        partitions: 1,
        replication: None,
        configs: BTreeMap::new(),
        if_not_exists: false,
        timeout_ms: 30_000,
        topic_id: Some(TopicId(*b"consumer_offsets")),
    };
    let outcome = server.broker().create_topic(request).await;
    assert!(matches!(outcome, Err(Error::InvalidRequest(_))));
    assert!(server.broker().all_topics().is_empty());
    server.stop().await;
}

#[tokio::test]
async fn an_id_wins_over_the_empty_name_that_comes_with_it() {
    let server = Server::start().await;
    let topic_id = server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let mut request = named("", false);
    for topic in request.topics.iter_mut().flatten() {
        topic.topic_id = topic_id;
    }
    let found = client.call(12, &request).await.topics.remove(0);
    assert_eq!(
        (found.error_code, found.name.as_deref()),
        (KafkaError::NONE, Some("t"))
    );
    server.stop().await;
}

#[tokio::test]
async fn a_missing_topic_is_made_only_where_the_client_wants_it() {
    let server = Server::start().await;
    let mut client = server.connect().await;
    let unwanted = client.call(9, &named("new", false)).await;
    assert_eq!(
        unwanted.topics[0].error_code,
        KafkaError::UNKNOWN_TOPIC_OR_PARTITION
    );
    // Who has it made hears that there was none, and finds it when it asks again.
    let wanted = client.call(9, &named("new", true)).await;
    assert_eq!(
        wanted.topics[0].error_code,
        KafkaError::UNKNOWN_TOPIC_OR_PARTITION
    );
    assert!(wanted.topics[0].partitions.is_empty());
    let again = client.call(9, &named("new", true)).await;
    assert_eq!(again.topics[0].error_code, KafkaError::NONE);
    assert_eq!(again.topics[0].partitions[0].leader_id, 1);
    let bad = client.call(9, &named("no spaces", true)).await;
    assert_eq!(
        bad.topics[0].error_code,
        KafkaError::INVALID_TOPIC_EXCEPTION
    );
    server.stop().await;
}

/// Who does not say gets what users of each kind of client expect.
#[tokio::test]
async fn asking_makes_a_topic_for_kafka_clients_unless_it_is_off_and_for_native_ones_if_it_is_on() {
    for (setting, for_kafka, for_native) in [
        (None, true, false),
        (Some(true), true, true),
        (Some(false), false, false),
    ] {
        let tune = |config: &mut NodeConfig| config.auto_create_topics = setting;
        let server = Server::tuned(GatewayLimits::default(), tune).await;
        let mut client = server.connect().await;
        client.call(9, &named("kafka", true)).await;
        let names = vec![TopicName::new("native").unwrap()];
        let request = TopicsRequest {
            names: Some(names),
            auto_create: true,
        };
        server.broker().topics(request).await.unwrap();
        let made = server.broker().all_topics();
        let made: Vec<_> = made.iter().map(|topic| topic.name.as_str()).collect();
        let expected = [("kafka", for_kafka), ("native", for_native)];
        let expected = expected.into_iter().filter(|(_, is_made)| *is_made);
        assert_eq!(made, expected.map(|(name, _)| name).collect::<Vec<_>>());
        server.stop().await;
    }
}

#[tokio::test]
async fn asking_for_the_topics_of_a_broker_s_own_state_never_makes_them() {
    let server = Server::start().await;
    let mut client = server.connect().await;
    for (name, code) in [
        ("__consumer_offsets", KafkaError::NONE),
        (
            "__transaction_state",
            KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
        ),
    ] {
        for version in [0, 12] {
            let found = client.call(version, &named(name, true)).await;
            assert_eq!(found.topics[0].error_code, code);
        }
    }
    assert!(server.broker().all_topics().is_empty());
    server.stop().await;
}

#[tokio::test]
async fn a_topic_made_again_has_another_id_and_the_old_one_is_unknown() {
    let server = Server::start().await;
    let old = server.topic("t", 1, &[]).await;
    let name = floe_model::TopicName::new("t").unwrap();
    server.broker().delete_topic(name).await.unwrap();
    let new = server.topic("t", 1, &[]).await;
    assert_ne!(old, new);
    let by_id = |topic_id| MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            topic_id,
            name: None,
        }]),
        ..MetadataRequest::default()
    };
    let mut client = server.connect().await;
    let gone = client.call(12, &by_id(old)).await;
    assert_eq!(gone.topics[0].error_code, KafkaError::UNKNOWN_TOPIC_ID);
    let there = client.call(12, &by_id(new)).await;
    assert_eq!(there.topics[0].name.as_deref(), Some("t"));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_cluster_makes_the_client_reconnect() {
    let mut nodes = floe_test_cluster::Cluster::stopped_on(tempfile::tempdir().unwrap(), 3, |_| {});
    let config = nodes.config(floe_model::NodeId(1));
    let env = floe_env::Env::real().unwrap();
    let limits = floe_kafka::GatewayLimits::default();
    let gateway = crate::server::start_with_gateway(&mut nodes, config, env, limits).await;

    let mut client = crate::server::Client::connect(&gateway).await;
    client.send(12, &MetadataRequest::default()).await;

    assert!(client.frame().await.is_none());
    nodes.stop().await;
}
