//! Includes in a transaction a topic that is trimmed or deleted before the transaction ends.
//!
//! The topic is not part of the history. The rest of the transaction must commit all the same, and a trim makes lagging
//! replicas install a snapshot with an open transaction, whose state the oracle compares.

use floe_env::Rng;
use floe_jepsen::Value;
use floe_kafka_codec::messages::{
    CreatableTopic, CreateTopicsRequest, DeleteRecordsPartition, DeleteRecordsRequest,
    DeleteRecordsTopic, DeleteTopicsRequest,
};

use super::router::Target;
use super::session::{Instance, Session};
use crate::workload::REPLICATION;

/// The topic, which has one partition.
pub const TOPIC: &str = "txn-scratch";
const TIMEOUT_MS: i32 = 1_000;
/// The offset that stands for the high watermark in DeleteRecords.
const HIGH_WATERMARK: i64 = -1;

/// Writes one record, and then may trim or delete the topic. Returns `None` if the write fails.
pub async fn write(
    session: &mut Session<'_>,
    instance: &mut Instance,
    value: Value,
    rng: &Rng,
) -> Option<()> {
    create(session).await;
    session.send(instance, (TOPIC, 0), &[value]).await?;
    match rng.below(4) {
        0 => {
            delete(session).await;
            if rng.chance(0.5) {
                create(session).await;
            }
        }
        1 | 2 => trim(session).await,
        _ => {}
    }
    Some(())
}

async fn create(session: &mut Session<'_>) {
    let replication = REPLICATION.min(session.router.wire.nodes);
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: TOPIC.to_owned(),
            num_partitions: 1,
            replication_factor: i16::try_from(replication).unwrap_or(1),
            ..CreatableTopic::default()
        }],
        timeout_ms: TIMEOUT_MS,
        validate_only: false,
    };
    // The topic usually exists. If it is still missing, the write fails.
    session.router.wire.ask(7, &request).await;
}

async fn delete(session: &mut Session<'_>) {
    let request = DeleteTopicsRequest {
        topic_names: vec![TOPIC.to_owned()],
        timeout_ms: TIMEOUT_MS,
        ..DeleteTopicsRequest::default()
    };
    session.router.wire.ask(5, &request).await;
    // The next topic of this name expects the sequence numbers of a new epoch.
    session.router.has_stray_write = true;
}

async fn trim(session: &mut Session<'_>) {
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: TOPIC.to_owned(),
            partitions: vec![DeleteRecordsPartition {
                partition_index: 0,
                offset: HIGH_WATERMARK,
            }],
        }],
        timeout_ms: TIMEOUT_MS,
    };
    let trimmed = session
        .router
        .call(Target::Leader((TOPIC, 0)), 2, &request, |response| {
            Some(response.topics.first()?.partitions.first()?.error_code)
        });
    trimmed.await;
}
