//! Fetches each of a member's partitions from its leader.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use floe_jepsen::{Key, PolledValues, Value};
use floe_kafka_codec::messages::{
    FetchPartition, FetchPartitionResponse, FetchRequest, FetchTopic,
};
use floe_kafka_codec::{KafkaError, RecordSlices};
use floe_model::Offset;
use floe_record::{Limits, StampedBatch, records};

use super::fetch_session::FetchSession;
use super::wire::{TIMEOUT, Wire};
use crate::signals::Phase;
use crate::workload::Workload;
use crate::workload::contents::value_in;

/// The last Fetch version that identifies topics by name.
const VERSION: i16 = 12;
/// How long a leader waits for a record.
const WAIT: Duration = Duration::from_millis(100);
/// This is small, so that faults often meet a member in the middle of a backlog.
const PARTITION_BYTES_MAX: i32 = 64 << 10;
/// Kafka's default. With the small limit, a member whose coordinator is slow needs too many turns to read its backlog
/// within the time limit of the liveness phase.
const LIVENESS_PARTITION_BYTES_MAX: i32 = 1 << 20;
/// The end of a batch's length field. The length counts only the bytes after it.
const LENGTH_END: usize = 12;
/// The limits for decoding a batch.
pub const LIMITS: Limits = Limits {
    batch_bytes_max: 16 << 20,
    decompressed_bytes_max: 16 << 20,
};

/// Fetches the records from `positions` on, and advances the positions.
pub async fn fetch(
    workload: &Workload,
    wire: &mut Wire<'_>,
    sessions: &mut BTreeMap<u32, FetchSession>,
    positions: &mut BTreeMap<u32, Offset>,
) -> PolledValues {
    let topic = &workload.topic;
    let mut of_leaders: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for &partition in positions.keys() {
        if let Some(leader) = wire.leader(topic.name, partition).await {
            of_leaders.entry(leader).or_default().push(partition);
        }
    }
    let mut polled = PolledValues::new();
    for (leader, partitions) in of_leaders {
        let mut request = request(workload, &partitions, positions);
        let mut session = sessions.remove(&leader).unwrap_or_default();
        // The other nodes get full requests, as from librdkafka.
        if leader % 2 == 1 {
            session.shorten(&mut request);
        }

        let Ok(response) = wire.call(leader, VERSION, &request, TIMEOUT).await else {
            for partition in partitions {
                wire.is_not_leader(partition, None);
            }
            continue;
        };
        sessions.insert(leader, session.answered(response.session_id));

        let topics = response.responses.into_iter();
        for answer in topics.flat_map(|topic| topic.partitions) {
            let partition = u32::try_from(answer.partition_index).unwrap_or(u32::MAX);
            let Some(position) = positions.get_mut(&partition) else {
                continue;
            };
            let key = topic.key(partition);
            match answer.error_code {
                KafkaError::NONE => {
                    let read = take(workload, &key, answer, position);
                    if !read.is_empty() {
                        polled.insert(key, read);
                    }
                }
                KafkaError::OFFSET_OUT_OF_RANGE | KafkaError::CORRUPT_MESSAGE => {
                    let error = answer.error_code;
                    let what = format!("{error} for the record at {position} of {key}");
                    workload.book.trouble(what);
                }
                _ => wire.is_not_leader(partition, Some(&answer.current_leader)),
            }
        }
    }
    polled
}

fn request(
    workload: &Workload,
    partitions: &[u32],
    positions: &BTreeMap<u32, Offset>,
) -> FetchRequest {
    let partition_max_bytes = match workload.signals.phase() {
        Phase::Liveness => LIVENESS_PARTITION_BYTES_MAX,
        _ => PARTITION_BYTES_MAX,
    };

    let partitions = partitions.iter().map(|partition| FetchPartition {
        partition: i32::try_from(*partition).unwrap_or(0),
        fetch_offset: positions.get(partition).map_or(0, |offset| offset.0),
        partition_max_bytes,
        ..FetchPartition::default()
    });
    FetchRequest {
        max_wait_ms: i32::try_from(WAIT.as_millis()).unwrap_or(0),
        min_bytes: 1,
        max_bytes: 1 << 20,
        topics: vec![FetchTopic {
            topic: workload.topic.name.to_owned(),
            partitions: partitions.collect(),
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    }
}

/// Extracts the values from `position` on, and advances the position.
fn take(
    workload: &Workload,
    key: &Key,
    answer: FetchPartitionResponse,
    position: &mut Offset,
) -> Vec<(Offset, Value)> {
    let slices = answer.records.unwrap_or_default();
    let mut read = Vec::new();
    let Some(batches) = batches(&slices) else {
        let what = format!("what was read of {key} at {position} are no batches");
        workload.book.trouble(what);
        return read;
    };
    for batch in batches {
        if batch.header().is_control() {
            *position = batch.next_offset().max(*position);
            continue;
        }
        let records = match records(&batch, &LIMITS) {
            Ok(records) => records,
            Err(error) => {
                let at = batch.base_offset();
                workload.book.trouble(format!("{key}@{at}: {error}"));
                return read;
            }
        };
        // A batch is sent whole, also when only its end was asked for.
        for (offset, record) in records.into_iter().filter(|(at, _)| at >= position) {
            match value_in(record.key.as_ref(), record.value.as_ref(), &record.headers) {
                Some(value) => read.push((offset, value)),
                None => workload
                    .book
                    .trouble(format!("unexpected or altered record at {key}@{offset}")),
            }
        }
        *position = batch.next_offset().max(*position);
    }
    read
}

/// Parses consecutive batches. Returns `None` if the bytes are malformed.
pub fn batches(slices: &RecordSlices) -> Option<Vec<StampedBatch>> {
    let mut rest = Bytes::from(slices.slices().concat());
    let mut batches = Vec::new();
    while !rest.is_empty() {
        let length = i32::from_be_bytes(rest.get(LENGTH_END - 4..LENGTH_END)?.try_into().ok()?);
        let size = LENGTH_END + usize::try_from(length).ok()?;
        if size > rest.len() {
            return None;
        }
        batches.push(StampedBatch::split(rest.split_to(size)).ok()?);
    }
    Some(batches)
}
