//! The read-only view of committed offsets that lag monitors consume.

use std::time::{Duration, Instant};

use bytes::Buf as _;
use floe_access::{Operation, Resource};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::*;
use floe_record::{Limits, Record, StampedBatch, records};
use floe_testkit::eventually;

use crate::access::allow;
use crate::server::{Client, Server, batch, fetch_request};

const TOPIC: &str = "__consumer_offsets";

async fn commit(client: &mut Client, group: &str, committed_offset: i64) {
    let partition = OffsetCommitRequestPartition {
        committed_offset,
        committed_metadata: Some("m".to_owned()),
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        topics: vec![OffsetCommitRequestTopic {
            name: "t".to_owned(),
            partitions: vec![partition],
        }],
        ..Default::default()
    };
    let is_done = async || {
        client.call(8, &request).await.topics[0].partitions[0].error_code == KafkaError::NONE
    };
    eventually("the commit", is_done).await;
}

async fn end_of(client: &mut Client, partition_index: i32) -> ListOffsetsPartitionResponse {
    let partitions = vec![ListOffsetsPartition {
        partition_index,
        timestamp: -1,
        ..Default::default()
    }];
    let request = ListOffsetsRequest {
        topics: vec![ListOffsetsTopic {
            name: TOPIC.to_owned(),
            partitions,
        }],
        ..Default::default()
    };
    client.call(7, &request).await.topics[0]
        .partitions
        .remove(0)
}

/// A reader's position in each partition.
#[derive(Default)]
struct Monitor([i64; 8]);

impl Monitor {
    /// A fetch that has room for one record per partition.
    fn request(&self) -> FetchRequest {
        let mut request = fetch_request(TOPIC, 0);
        let part = |(partition, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 1,
            ..Default::default()
        };
        request.topics[0].partitions = (0..).zip(self.0).map(part).collect();
        request
    }

    fn take(&mut self, topic: &FetchTopicResponse) -> Vec<Record> {
        let limits = Limits {
            batch_bytes_max: 1024,
            decompressed_bytes_max: 1024,
        };
        let mut found = Vec::new();
        for (position, partition) in self.0.iter_mut().zip(&topic.partitions) {
            assert_eq!(partition.error_code, KafkaError::NONE);
            let bytes = bytes::Bytes::from(partition.records.as_ref().unwrap().slices().concat());
            if bytes.has_remaining() {
                let batch = StampedBatch::split(bytes).unwrap();
                assert!(batch.crc_is_valid() && batch.base_offset().0 >= *position);
                *position = batch.next_offset().0;
                found.push(records(&batch, &limits).unwrap().remove(0).1);
            }
        }
        found
    }

    /// Reads all new records, and checks that they lead to the end offsets.
    async fn read(&mut self, client: &mut Client) -> Vec<Record> {
        for index in 0..8 {
            eventually("a leader", async || {
                end_of(client, index).await.error_code == KafkaError::NONE
            })
            .await;
        }
        let mut all = Vec::new();
        loop {
            let response = client.call(12, &self.request()).await;
            let found = self.take(&response.responses[0]);
            if found.is_empty() {
                break;
            }
            all.extend(found);
        }
        for (index, position) in (0..).zip(self.0) {
            assert_eq!(end_of(client, index).await.offset, position);
        }
        all
    }
}

fn offsets(records: &[Record]) -> Vec<i64> {
    let values = records.iter().map(|one| one.value.clone().unwrap());
    values.map(|value| value.slice(2..).get_i64()).collect()
}

async fn start() -> (Server, Client) {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let client = server.connect().await;
    (server, client)
}

#[tokio::test]
async fn a_monitor_follows_commits_and_deletions_across_a_restart() {
    let (server, mut client) = start().await;
    let mut monitor = Monitor::default();
    commit(&mut client, "g", 3).await;
    commit(&mut client, "g", 4).await;
    let found = monitor.read(&mut client).await;
    assert_eq!(offsets(&found), [4]);
    let key = &b"\0\x01\0\x01g\0\x01t\0\0\0\0"[..];
    let value = b"\0\x03\0\0\0\0\0\0\0\x04\xff\xff\xff\xff\0\x01m";
    let value = [&value[..], &found[0].timestamp_ms.to_be_bytes()].concat();
    assert_eq!(found[0].key.as_deref(), Some(key));
    assert_eq!(found[0].value.as_deref(), Some(&value[..]));

    commit(&mut client, "g", 5).await;
    let server = server.restart().await;
    let mut client = server.connect().await;
    assert_eq!(offsets(&monitor.read(&mut client).await), [5]);

    let groups_names = vec!["g".to_owned()];
    let request = DeleteGroupsRequest { groups_names };
    eventually("the deletion", async || {
        client.call(2, &request).await.results[0].error_code == KafkaError::NONE
    })
    .await;
    let found = monitor.read(&mut client).await;
    let keys: Vec<_> = found.iter().filter_map(|one| one.key.as_deref()).collect();
    assert_eq!(keys, [key, b"\0\x02\0\x01g"]);
    assert!(found.iter().all(|one| one.value.is_none()));

    for offset in [i64::MIN, i64::MAX] {
        let response = client.call(12, &fetch_request(TOPIC, offset)).await;
        assert_eq!(
            response.responses[0].partitions[0].error_code,
            KafkaError::OFFSET_OUT_OF_RANGE
        );
    }
    server.stop().await;
}

#[tokio::test]
async fn the_view_shares_the_size_limit_of_a_response() {
    let (server, mut client) = start().await;
    client.produce("t", batch(&["x"])).await;
    for group in ["a", "b", "c", "d"] {
        commit(&mut client, group, 1).await;
    }
    assert_eq!(Monitor::default().read(&mut client).await.len(), 4);

    let mut request = Monitor::default().request();
    request.topics.extend(fetch_request("t", 0).topics);
    request.max_bytes = 1;
    for first_topic in [TOPIC, "t"] {
        let mut served = Vec::new();
        for topic in client.call(12, &request).await.responses {
            let records = topic.partitions.iter().flat_map(|one| &one.records);
            let filled = records.filter(|records| !records.is_empty());
            served.extend(filled.map(|_| topic.topic.clone()));
        }
        assert_eq!(served, [first_topic]);
        request.topics.reverse();
    }
    server.stop().await;
}

#[tokio::test]
async fn a_long_poll_waits_for_a_commit_or_a_record_of_another_topic() {
    let (server, mut client) = start().await;
    let (mut monitor, mut other) = (Monitor::default(), server.connect().await);
    monitor.read(&mut client).await;
    let (began, mut request) = (Instant::now(), monitor.request());
    request.max_wait_ms = 50;
    client.call(12, &request).await;
    assert!(began.elapsed() >= Duration::from_millis(50));
    for is_commit in [true, false] {
        let mut request = fetch_request("t", 0);
        request.topics.extend(monitor.request().topics);
        request.max_wait_ms = 60_000;
        client.send(12, &request).await;
        match is_commit {
            true => commit(&mut other, "g", 1).await,
            false => assert_eq!(other.produce("t", batch(&["x"])).await.1, 0),
        }
        let topics = client.answer::<FetchRequest>(12).await.1.responses;
        assert_eq!(
            topics[0].partitions[0].high_watermark,
            i64::from(!is_commit)
        );
        assert_eq!(monitor.take(&topics[1]).len(), usize::from(is_commit));
    }
    server.stop().await;
}

#[tokio::test]
async fn a_reader_needs_read_on_the_topic_and_sees_only_groups_that_it_may_describe() {
    let (server, mut client) = start().await;
    for number in 0..20 {
        commit(&mut client, &format!("g{number}"), number).await;
    }
    assert_eq!(Monitor::default().read(&mut client).await.len(), 20);
    let metadata = |topic| MetadataRequest {
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let named = metadata(MetadataRequestTopic {
        name: Some(TOPIC.to_owned()),
        ..Default::default()
    });
    let topic_id = client.call(12, &named).await.topics[0].topic_id;
    server.close(&["ann"]).await;
    let mut ann = server.connect_as("ann").await;
    let denied = KafkaError::TOPIC_AUTHORIZATION_FAILED;
    for request in [
        named,
        metadata(MetadataRequestTopic {
            topic_id,
            name: None,
        }),
    ] {
        assert_eq!(ann.call(12, &request).await.topics[0].error_code, denied);
    }
    let resources = [Resource::Group("g2"), Resource::Topic(TOPIC)];
    server
        .alter(
            resources
                .map(|one| allow("ann", Operation::Describe, one))
                .into(),
        )
        .await;
    let mut request = fetch_request(TOPIC, 0);
    request.topics[0].topic_id = topic_id;
    for version in [12, 17] {
        let response = ann.call(version, &request).await;
        assert_eq!(response.responses[0].partitions[0].error_code, denied);
    }
    server
        .alter(vec![allow("ann", Operation::Read, Resource::Topic(TOPIC))])
        .await;
    assert_eq!(offsets(&Monitor::default().read(&mut ann).await), [2]);
    server.stop().await;
}

#[tokio::test]
async fn the_view_is_not_listed_and_cannot_be_written() {
    let (server, mut client) = start().await;
    let all = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    assert_eq!(client.call(12, &all).await.topics.len(), 1);
    let (error, _) = client.produce(TOPIC, batch(&["x"])).await;
    assert_eq!(error, KafkaError::INVALID_TOPIC_EXCEPTION);
    assert_eq!(
        end_of(&mut client, 8).await.error_code,
        KafkaError::UNKNOWN_TOPIC_OR_PARTITION
    );
    server.stop().await;
}
