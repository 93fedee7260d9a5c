//! DescribeCluster, DescribeQuorum, DescribeTopicPartitions, DescribeLogDirs, reassignments.

use floe_broker::Broker;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    AlterPartitionReassignmentsRequest, ApiVersionsRequest, DescribableLogDirTopic,
    DescribeClusterRequest, DescribeLogDirsRequest, DescribeQuorumPartition, DescribeQuorumRequest,
    DescribeQuorumTopic, DescribeTopicPartitionsCursor, DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsTopic, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsTopic, MetadataRequest, MetadataRequestTopic,
    OngoingPartitionReassignment, OngoingTopicReassignment, QuorumReplicaState,
    ReassignablePartition, ReassignableTopic,
};
use floe_model::TopicName;

use crate::cluster::{Client, Cluster, eventually};

#[tokio::test]
async fn the_cluster_is_described_to_clients_and_not_to_controllers() {
    let cluster = Cluster::start(3).await;
    let mut client = cluster.connect(2).await;
    for version in 0..=2 {
        let request = DescribeClusterRequest {
            include_cluster_authorized_operations: version > 0,
            ..DescribeClusterRequest::default()
        };
        let found = client.call(version, &request).await;
        let ids: Vec<_> = found.brokers.iter().map(|one| one.broker_id).collect();
        assert_eq!(ids, [1, 2, 3]);
        assert!((1..=3).contains(&found.controller_id));
        assert!(!found.cluster_id.is_empty());
        assert_eq!(
            found.cluster_authorized_operations == i32::MIN,
            version == 0
        );
    }
    for (endpoint_type, code) in [
        (2, KafkaError::MISMATCHED_ENDPOINT_TYPE),
        (9, KafkaError::UNSUPPORTED_ENDPOINT_TYPE),
    ] {
        let request = DescribeClusterRequest {
            endpoint_type,
            ..DescribeClusterRequest::default()
        };
        assert_eq!(client.call(1, &request).await.error_code, code);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_dead_node_is_shown_as_fenced_to_those_who_ask_for_such() {
    let mut cluster = Cluster::start(3).await;
    cluster.stop_node(3).await;
    let client = tokio::sync::Mutex::new(cluster.connect(1).await);
    let shown = async |include_fenced_brokers| {
        let request = DescribeClusterRequest {
            include_fenced_brokers,
            ..DescribeClusterRequest::default()
        };
        let brokers = client.lock().await.call(2, &request).await.brokers;
        let brokers = brokers
            .into_iter()
            .map(|one| (one.broker_id, one.is_fenced));
        brokers.collect::<Vec<_>>()
    };
    eventually("a dead node", async || {
        shown(false).await == [(1, false), (2, false)]
    })
    .await;
    assert_eq!(shown(true).await, [(1, false), (2, false), (3, true)]);
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_that_has_just_failed_is_listed_only_with_named_topics_and_not_for_java() {
    let mut cluster = Cluster::start(3).await;
    cluster.stop_node(3).await;
    let client = tokio::sync::Mutex::new(cluster.connect(1).await);
    let listed = async |topics| {
        let request = MetadataRequest {
            topics: Some(topics),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let brokers = client.lock().await.call(9, &request).await.brokers;
        brokers.iter().map(|one| one.node_id).collect::<Vec<_>>()
    };
    eventually("a dead node", async || listed(Vec::new()).await == [1, 2]).await;
    let named = MetadataRequestTopic {
        name: Some("orders".to_owned()),
        ..MetadataRequestTopic::default()
    };
    assert_eq!(listed(vec![named.clone()]).await, [1, 2, 3]);
    let java = ApiVersionsRequest {
        client_software_name: "apache-kafka-java".to_owned(),
        client_software_version: "4.4.0".to_owned(),
        ..Default::default()
    };
    client.lock().await.call(4, &java).await;
    assert_eq!(listed(vec![named]).await, [1, 2]);
    cluster.stop().await;
}

#[tokio::test]
async fn every_node_tells_how_far_the_replicas_of_the_metadata_are() {
    let cluster = Cluster::start(4).await;
    cluster.make("topic", 1).await;
    let request = |topic_name: &str| DescribeQuorumRequest {
        topics: vec![DescribeQuorumTopic {
            topic_name: topic_name.to_owned(),
            partitions: vec![DescribeQuorumPartition { partition_index: 0 }],
        }],
    };
    for (node, version) in [(1, 0), (2, 1), (3, 2), (4, 2)] {
        let client = tokio::sync::Mutex::new(cluster.connect(node).await);
        eventually("replicas that have everything", async || {
            let mut client = client.lock().await;
            let found = client.call(version, &request("__cluster_metadata")).await;
            assert_eq!(found.error_code, KafkaError::NONE);
            let group = &found.topics[0].partitions[0];
            assert!(group.leader_epoch > 0 && group.high_watermark > 0);
            let ids = |replicas: &[QuorumReplicaState]| {
                let ids = replicas.iter().map(|one| one.replica_id);
                ids.collect::<Vec<_>>()
            };
            assert!(ids(&group.current_voters).contains(&group.leader_id));
            ids(&group.current_voters) == [1, 2, 3]
                && ids(&group.observers) == [4]
                && [&group.current_voters[..], &group.observers]
                    .concat()
                    .iter()
                    .all(|one| one.log_end_offset >= group.high_watermark)
        })
        .await;
    }
    let other = cluster.connect(1).await.call(2, &request("topic")).await;
    assert_eq!(other.error_code, KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
    cluster.stop().await;
}

#[tokio::test]
async fn topics_are_described_page_by_page_with_nothing_left_out_or_repeated() {
    let cluster = Cluster::start(1).await;
    for (name, partitions) in [("b", 3), ("a", 2), ("c", 2)] {
        cluster.make(name, partitions).await;
    }
    let mut client = cluster.connect(1).await;
    for limit in 1..=8 {
        let mut request = DescribeTopicPartitionsRequest {
            response_partition_limit: limit,
            ..DescribeTopicPartitionsRequest::default()
        };
        let mut seen = Vec::new();
        loop {
            let page = client.call(0, &request).await;
            let before = seen.len();
            for topic in page.topics {
                let name = topic.name.unwrap();
                let indexes = topic.partitions.iter().map(|one| one.partition_index);
                seen.extend(indexes.map(|index| (name.clone(), index)));
            }
            assert!(seen.len() - before <= usize::try_from(limit).unwrap());
            request.cursor = page.next_cursor;
            if request.cursor.is_none() {
                break;
            }
        }
        let named: Vec<_> = seen
            .iter()
            .map(|(name, index)| (name.as_str(), *index))
            .collect();
        let all = [
            ("a", 0),
            ("a", 1),
            ("b", 0),
            ("b", 1),
            ("b", 2),
            ("c", 0),
            ("c", 1),
        ];
        assert_eq!(named, all, "{limit}");
    }
    let request = DescribeTopicPartitionsRequest {
        topics: ["none", "b"]
            .map(|name| DescribeTopicPartitionsTopic {
                name: name.to_owned(),
            })
            .into(),
        ..DescribeTopicPartitionsRequest::default()
    };
    let topics = client.call(0, &request).await.topics;
    let codes: Vec<_> = topics.iter().map(|one| one.error_code).collect();
    assert_eq!(
        codes,
        [KafkaError::NONE, KafkaError::UNKNOWN_TOPIC_OR_PARTITION]
    );
    let partition = &topics[0].partitions[0];
    assert_eq!(partition.leader_id, 1);
    // The Java client fails on a null.
    assert_eq!(partition.eligible_leader_replicas, Some(Vec::new()));
    assert_eq!(partition.last_known_elr, Some(Vec::new()));
    cluster.stop().await;
}

#[tokio::test]
async fn a_cursor_outside_the_requested_topics_is_refused() {
    let cluster = Cluster::start(1).await;
    cluster.make("a", 2).await;
    let mut client = cluster.connect(1).await;
    for (topic, partition_index, expected) in [
        ("a", 1, KafkaError::NONE),
        ("b", 0, KafkaError::INVALID_REQUEST),
        ("a", -1, KafkaError::INVALID_REQUEST),
    ] {
        let request = DescribeTopicPartitionsRequest {
            topics: vec![DescribeTopicPartitionsTopic {
                name: "a".to_owned(),
            }],
            cursor: Some(DescribeTopicPartitionsCursor {
                topic_name: topic.to_owned(),
                partition_index,
            }),
            ..DescribeTopicPartitionsRequest::default()
        };
        let topics = client.call(0, &request).await.topics;
        let codes: Vec<_> = topics.iter().map(|one| one.error_code).collect();
        assert_eq!(codes, [expected], "{topic} {partition_index}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn the_data_directory_shows_each_partition_and_its_size() {
    let cluster = Cluster::start(1).await;
    cluster.make("topic", 2).await;
    cluster.produce("topic", 1, 0, 10).await;
    let mut client = cluster.connect(1).await;
    let wanted = |partitions: Vec<i32>| DescribeLogDirsRequest {
        topics: Some(vec![DescribableLogDirTopic {
            topic: "topic".to_owned(),
            partitions,
        }]),
    };
    for version in 1..=4 {
        let request = DescribeLogDirsRequest { topics: None };
        let dir = client.call(version, &request).await.results.remove(0);
        assert_eq!(dir.error_code, KafkaError::NONE);
        assert!(!dir.log_dir.is_empty());
        assert_eq!(dir.usable_bytes > 0, version >= 4);
        assert_eq!(dir.topics[0].partitions.len(), 2);
    }
    // The records count although they are still only in the journal.
    let dir = client.call(4, &wanted(vec![1, 7])).await.results.remove(0);
    let partitions = &dir.topics[0].partitions;
    assert_eq!(partitions.len(), 1);
    assert_eq!(partitions[0].partition_index, 1);
    assert!(partitions[0].partition_size > 0);
    cluster.stop().await;
}

/// A request for the first topic's partition of this index.
fn reassign(
    partition_index: i32,
    replicas: Option<Vec<i32>>,
) -> AlterPartitionReassignmentsRequest {
    AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: "topic".to_owned(),
            partitions: vec![ReassignablePartition {
                partition_index,
                replicas,
            }],
        }],
        ..AlterPartitionReassignmentsRequest::default()
    }
}

/// The moves under way in the partitions of these topics; of all for `None`.
async fn ongoing(
    client: &mut Client,
    topics: Option<Vec<(&str, Vec<i32>)>>,
) -> Vec<OngoingTopicReassignment> {
    let named = |(name, partition_indexes): (&str, _)| ListPartitionReassignmentsTopic {
        name: name.to_owned(),
        partition_indexes,
    };
    let request = ListPartitionReassignmentsRequest {
        topics: topics.map(|topics| topics.into_iter().map(named).collect()),
        ..ListPartitionReassignmentsRequest::default()
    };
    let listed = client.call(0, &request).await;
    assert_eq!(listed.error_code, KafkaError::NONE);
    listed.topics
}

#[tokio::test]
async fn replicas_move_to_other_nodes_and_the_move_is_listed_until_it_is_over() {
    let cluster = Cluster::start(4).await;
    cluster.make("topic", 1).await;
    let mut client = cluster.connect(1).await;
    let name = TopicName::new("topic").unwrap();
    let replicas = |broker: Broker| {
        let info = broker.topic_named(&name).unwrap();
        let nodes = info.partitions[0].replicas.iter();
        nodes.map(|node| node.0 as i32).collect::<Vec<_>>()
    };
    let home = replicas(cluster.broker(1));
    let away = (1..=4).find(|id| !home.contains(id)).unwrap();
    let invalid = KafkaError::INVALID_REPLICA_ASSIGNMENT;
    for (partition_index, replicas, code) in [
        (0, Some(home.clone()), KafkaError::NONE),
        (0, Some(vec![]), invalid),
        (0, Some(vec![9]), invalid),
        (0, Some(vec![-1]), invalid),
        (0, Some(vec![1, 1]), invalid),
        (0, None, KafkaError::NO_REASSIGNMENT_IN_PROGRESS),
        (5, Some(vec![1]), KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
    ] {
        let answer = client.call(0, &reassign(partition_index, replicas)).await;
        let partition = &answer.responses[0].partitions[0];
        assert_eq!(partition.error_code, code);
        assert_eq!(partition.error_message.is_none(), code == KafkaError::NONE);
    }
    let mut same_count = reassign(0, Some(home[..2].to_vec()));
    same_count.allow_replication_factor_change = false;
    let answer = client.call(1, &same_count).await;
    assert_eq!(
        answer.responses[0].partitions[0].error_code,
        KafkaError::INVALID_REPLICATION_FACTOR
    );
    assert!(!answer.allow_replication_factor_change);
    assert_eq!(ongoing(&mut client, None).await, []);
    let target = vec![away, home[1], home[0]];
    let mut moving = reassign(0, Some(target.clone()));
    moving.allow_replication_factor_change = false;
    let answer = client.call(1, &moving).await;
    assert_eq!(
        answer.responses[0].partitions[0].error_code,
        KafkaError::NONE
    );
    let client = tokio::sync::Mutex::new(client);
    eventually("the end of the move", async || {
        let mut client = client.lock().await;
        let elsewhere = vec![("topic", vec![1]), ("none", vec![0])];
        assert_eq!(ongoing(&mut client, Some(elsewhere)).await, []);
        let here = Some(vec![("topic", vec![0, 1])]);
        let Some(topic) = ongoing(&mut client, here).await.pop() else {
            return true;
        };
        let mut all = target.clone();
        all.push(home[2]);
        let expected = OngoingPartitionReassignment {
            partition_index: 0,
            replicas: all,
            adding_replicas: vec![away],
            removing_replicas: vec![home[2]],
        };
        assert_eq!(topic.partitions, [expected]);
        false
    })
    .await;
    assert_eq!(replicas(cluster.broker(1)), target);
    cluster.stop().await;
}
