//! Builds requests, and sends them directly to a broker.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use floe_broker::api::{
    Error, Isolation, ListOffset, OffsetSought, Produce, ProducePart, ProducePartReply,
};
use floe_broker::{Broker, ProduceAdmission};
use floe_model::{Acks, ErrorCode, LeaderEpoch, Offset, PartitionIndex, Sequence, TopicName};
use floe_record::{BatchBuilder, Compression, Limits, Record, records};
use floe_rpc::{CreateTopic, Fetch, FetchPart, PartitionKey, ProducerIdentity, TopicInfo};
use futures::future::BoxFuture;

use crate::Cluster;

/// Parses a valid topic name.
pub fn topic_name(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

/// Creates a topic with default settings, and waits for its leaders.
pub fn create_topic<'a>(
    broker: &'a Broker,
    name: &'a str,
    partitions: u32,
) -> BoxFuture<'a, TopicInfo> {
    Box::pin(async move {
        let request = CreateTopic {
            name: topic_name(name),
            partitions,
            replication: None,
            configs: BTreeMap::new(),
            if_not_exists: false,
            timeout_ms: 30_000,
            topic_id: None,
        };
        broker.create_topic(request).await.unwrap()
    })
}

/// The key of one partition of a topic.
pub fn key_of(topic: &TopicInfo, partition: u32) -> PartitionKey {
    PartitionKey {
        topic_id: topic.topic_id,
        partition: PartitionIndex(partition),
    }
}

/// A batch of records with these values.
pub fn batch(values: &[&str], producer: Option<(ProducerIdentity, i32)>) -> Bytes {
    batch_of(1_000, values, producer)
}

/// A batch of records that were made at `timestamp_ms`.
pub fn batch_of(
    timestamp_ms: i64,
    values: &[&str],
    producer: Option<(ProducerIdentity, i32)>,
) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    if let Some((identity, sequence)) = producer {
        let (id, epoch) = (identity.producer_id, identity.producer_epoch);
        builder.producer(id, epoch, Sequence(sequence));
    }
    for value in values {
        let value = Some(Bytes::copy_from_slice(value.as_bytes()));
        builder.push(&Record {
            timestamp_ms,
            key: None,
            value,
            headers: Vec::new(),
        });
    }
    builder.build()
}

/// One attempt on one node.
pub fn produce(
    broker: &Broker,
    key: PartitionKey,
    batch: Bytes,
) -> BoxFuture<'_, Result<Offset, Error>> {
    Box::pin(async move { produce_with(broker, key, batch, Acks::Quorum).await })
}

/// Like [`produce`], with the given acknowledgement level.
pub fn produce_with(
    broker: &Broker,
    key: PartitionKey,
    batch: Bytes,
    acks: Acks,
) -> BoxFuture<'_, Result<Offset, Error>> {
    Box::pin(async move {
        let parts = vec![ProducePart {
            key,
            batches: vec![batch],
        }];
        let request = Produce {
            acks,
            timeout_ms: 5_000,
            parts,
            transaction: None,
        };
        let mut replies = send_produce(broker, request).await?;
        Ok(replies.remove(0).outcome?.base_offsets[0])
    })
}

/// Sends a request as a new connection would: waits for memory, then produces.
pub fn send_produce(
    broker: &Broker,
    request: Produce,
) -> BoxFuture<'_, Result<Vec<ProducePartReply>, Error>> {
    Box::pin(async move {
        let admission = admit(broker, &request).await;
        broker.produce(request, admission).await
    })
}

/// Waits for the memory that a produce request needs.
pub fn admit<'a>(broker: &'a Broker, request: &'a Produce) -> BoxFuture<'a, ProduceAdmission> {
    Box::pin(async move {
        let size_bytes = request
            .parts
            .iter()
            .flat_map(|part| &part.batches)
            .map(Bytes::len)
            .sum();
        let account = Arc::default();
        broker
            .admit_produce(&account, size_bytes, request.timeout_ms, || usize::MAX)
            .await
    })
}

/// A request for the high watermark.
pub fn end_of(key: PartitionKey) -> ListOffset {
    ListOffset {
        key,
        current_epoch: None,
        sought: OffsetSought::End,
        isolation: Isolation::ReadUncommitted,
    }
}

/// A request to read one partition.
pub fn fetch_request(key: PartitionKey, offset: Offset, wait_ms_max: u32) -> Fetch {
    Fetch {
        wait_ms_max,
        min_bytes: 1,
        bytes_max: 8 << 20,
        parts: vec![FetchPart {
            key,
            offset,
            bytes_max: 1 << 20,
            owner: None,
        }],
    }
}

/// One attempt on one node: offsets and values from `offset` on.
pub fn fetch(
    broker: &Broker,
    key: PartitionKey,
    offset: Offset,
    wait_ms_max: u32,
) -> BoxFuture<'_, Result<Vec<(Offset, String)>, Error>> {
    Box::pin(async move {
        let mut replies = broker
            .fetch(fetch_request(key, offset, wait_ms_max).into())
            .await?;
        let limits = Limits {
            batch_bytes_max: 8 << 20,
            decompressed_bytes_max: 64 << 20,
        };
        let mut found = Vec::new();
        for batch in replies.remove(0).outcome? {
            for (at, record) in records(&batch, &limits).unwrap() {
                if at >= offset {
                    let value =
                        String::from_utf8(record.value.unwrap_or_default().to_vec()).unwrap();
                    found.push((at, value));
                }
            }
        }
        Ok(found)
    })
}

/// Everything in a partition, from its leader.
pub fn read_all(cluster: &Cluster, key: PartitionKey) -> BoxFuture<'_, Vec<(Offset, String)>> {
    Box::pin(async move {
        let mut all: Vec<(Offset, String)> = Vec::new();
        loop {
            let (_, broker) = cluster.leader(key).await;
            let next = all.last().map_or(Offset(0), |(offset, _)| *offset + 1);
            match fetch(&broker, key, next, 0).await {
                Ok(more) if more.is_empty() => return all,
                Ok(more) => all.extend(more),
                Err(failure) if failure.is_retriable() => {}
                Err(failure) => panic!("fetch failed: {failure:?}"),
            }
        }
    })
}

/// The error code of a request that must have failed.
pub fn code<T: std::fmt::Debug>(outcome: Result<T, Error>) -> ErrorCode {
    outcome.unwrap_err().code()
}

/// The value that stands for an unknown leader epoch.
pub fn no_epoch() -> LeaderEpoch {
    LeaderEpoch(-1)
}
