//! Fetches one partition, and skips the records of aborted transactions as Kafka's clients do.

use std::collections::BTreeSet;

use floe_jepsen::{Key, Value};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{AbortedTransaction, FetchPartition, FetchRequest, FetchTopic};
use floe_model::{Offset, TransactionOutcome};
use floe_record::{StampedBatch, read_marker, records};

use super::router::{Router, Target};
use super::{Place, index_of, key_of};
use crate::book::Book;
use crate::workload::contents::value_in;
use crate::workload::kafka::fetch::{LIMITS, batches};

const VERSION: i16 = 12;

/// The isolation level of a fetch, with its number in the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Up to the high watermark.
    Uncommitted = 0,
    /// Up to the last stable offset.
    Committed = 1,
}

/// A successful response for one partition.
pub struct Fetched {
    key: Key,
    from: Offset,
    /// The batches, including markers and aborted batches.
    pub batches: Vec<StampedBatch>,
    aborted: Vec<AbortedTransaction>,
    /// The last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub high: Offset,
}

/// Fetches from `from` on without waiting long for new records. Returns `None` if no replica answers, or if the leader
/// redirects the client to a follower.
pub async fn fetch(
    router: &mut Router<'_>,
    place: Place,
    from: Offset,
    isolation: Isolation,
    bytes_max: i32,
) -> Option<Fetched> {
    let request = FetchRequest {
        isolation_level: isolation as i8,
        max_wait_ms: router.wait_ms,
        min_bytes: router.wait_ms.min(1),
        rack_id: router.rack.clone(),
        topics: vec![FetchTopic {
            topic: place.0.to_owned(),
            partitions: vec![FetchPartition {
                partition: index_of(place),
                fetch_offset: from.0,
                partition_max_bytes: bytes_max,
                ..FetchPartition::default()
            }],
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    };
    let response = router.call(Target::Leader(place), VERSION, &request, |response| {
        Some(response.responses.first()?.partitions.first()?.error_code)
    });
    let answer = response.await?.responses.pop()?.partitions.pop()?;
    if let Ok(node) = u32::try_from(answer.preferred_read_replica) {
        router.prefer(place, node);
        return None;
    }
    let (key, error) = (key_of(place), answer.error_code);
    let is_listed = answer.aborted_transactions.is_some();
    let wrong = match batches(&answer.records.unwrap_or_default()) {
        // A deposed leader may not have the offset yet.
        _ if error == KafkaError::OFFSET_OUT_OF_RANGE && from.0 >= answer.high_watermark => {
            return None;
        }
        _ if error != KafkaError::NONE => error.to_string(),
        _ if is_listed != (isolation == Isolation::Committed) => {
            format!("the list of aborted transactions does not fit {isolation:?}")
        }
        None => "the batches are malformed".to_owned(),
        Some(batches) => {
            return Some(Fetched {
                key,
                from,
                batches,
                aborted: answer.aborted_transactions.unwrap_or_default(),
                stable: Offset(answer.last_stable_offset),
                high: Offset(answer.high_watermark),
            });
        }
    };
    router
        .book
        .trouble(format!("a fetch of {key} at {from}: {wrong}"));
    None
}

impl Fetched {
    /// The offset at which the next fetch starts.
    pub fn next_offset(&self) -> Offset {
        self.batches
            .last()
            .map_or(self.from, StampedBatch::next_offset)
    }

    /// The values that a `read_committed` consumer returns to its application.
    pub fn committed_values(&self, book: &Book) -> Vec<(Offset, Value)> {
        let key = &self.key;
        let mut listed = self.aborted.iter().peekable();
        let mut aborting = BTreeSet::new();
        let mut values = Vec::new();
        for batch in &self.batches {
            while let Some(begun) = listed.next_if(|one| one.first_offset < batch.next_offset().0) {
                aborting.insert(begun.producer_id);
            }
            let header = batch.header();
            if read_marker(batch).is_some_and(|marker| marker.outcome == TransactionOutcome::Abort)
            {
                aborting.remove(&header.producer_id.0);
            }
            if header.is_control() || aborting.contains(&header.producer_id.0) {
                continue;
            }
            let Ok(records) = records(batch, &LIMITS) else {
                book.trouble(format!("unreadable batch at {key}@{}", batch.base_offset()));
                continue;
            };
            for (offset, record) in records.into_iter().filter(|(at, _)| *at >= self.from) {
                match value_in(record.key.as_ref(), record.value.as_ref(), &record.headers) {
                    Some(value) => values.push((offset, value)),
                    None => book.trouble(format!("unexpected or altered record at {key}@{offset}")),
                }
            }
        }
        values
    }
}
