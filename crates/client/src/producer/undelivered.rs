//! Keeps records that could not be delivered, so that `Producer::close` can return them.

use std::collections::VecDeque;

use bytes::Bytes;
use floe_model::limits;
use floe_record::{Limits, StampedBatch, records};

use super::partition_queue::SealedBatch;
use crate::{Error, Record};

/// The error of [`Producer::close`](crate::Producer::close): records that failed, and whose failure
/// was not reported through their [`Delivery`](crate::Delivery).
#[derive(Debug, thiserror::Error)]
#[error("{} records were not delivered{}", .records.len() as u64 + .forgotten, FirstRecordText(.records))]
pub struct Undelivered {
    /// The records, ordered by time of failure. Within a partition they are in enqueue order.
    pub records: Vec<UndeliveredRecord>,
    /// The number of earlier failed records that were discarded, because the failed records
    /// together exceeded [`buffer_bytes`](crate::ProducerBuilder::buffer_bytes).
    pub forgotten: u64,
}

/// One record that could not be delivered.
#[derive(Clone, Debug)]
pub struct UndeliveredRecord {
    /// The record, with its partition and timestamp filled in.
    pub record: Record,
    /// The reason. If [`Error::is_outcome_unknown`] is true, the record may still have been
    /// committed.
    pub error: Error,
}

struct FirstRecordText<'a>(&'a [UndeliveredRecord]);

impl std::fmt::Display for FirstRecordText<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0.first() {
            Some(first) => write!(f, ": {}", first.error),
            None => Ok(()),
        }
    }
}

/// Failed batches, up to a size limit. The oldest are discarded when the limit is exceeded.
#[derive(Debug, Default)]
pub(super) struct FailedBatches {
    batches: VecDeque<FailedBatch>,
    bytes: usize,
    /// The number of records in discarded batches whose failure was never reported.
    forgotten: u64,
}

#[derive(Debug)]
struct FailedBatch {
    sealed: SealedBatch,
    error: Error,
}

impl FailedBatches {
    /// Stores a failed batch, and discards older ones if the total exceeds `bytes_max`.
    pub(super) fn keep(&mut self, sealed: SealedBatch, error: Error, bytes_max: usize) {
        self.bytes += sealed.batch.len();
        self.batches.push_back(FailedBatch { sealed, error });
        while self.bytes > bytes_max
            && self.batches.len() > 1
            && let Some(FailedBatch { sealed, .. }) = self.batches.pop_front()
        {
            self.bytes -= sealed.batch.len();
            let unreported =
                (0..sealed.record_count).filter(|&index| !sealed.slot.was_reported(index));
            self.forgotten += unreported.count() as u64;
        }
    }

    /// Takes over the failed batches of another producer.
    pub(super) fn append(&mut self, other: Self, bytes_max: usize) {
        self.forgotten += other.forgotten;
        for FailedBatch { sealed, error } in other.batches {
            self.keep(sealed, error, bytes_max);
        }
    }

    /// Whether no batch has ever failed.
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Returns every record whose failure was not reported, or `Ok` if there are none.
    pub(super) fn into_result(self) -> Result<(), Undelivered> {
        let mut undelivered = Vec::new();
        for FailedBatch { sealed, error } in self.batches {
            for (index, mut record) in (0..).zip(decode(&sealed.batch)) {
                if !sealed.slot.was_reported(index) {
                    record.partition = Some(sealed.partition);
                    undelivered.push(UndeliveredRecord {
                        record,
                        error: error.clone(),
                    });
                }
            }
        }
        match (undelivered.len(), self.forgotten) {
            (0, 0) => Ok(()),
            (_, forgotten) => Err(Undelivered {
                records: undelivered,
                forgotten,
            }),
        }
    }
}

/// The records of a batch that this producer built.
pub(super) fn decode(batch: &Bytes) -> Vec<Record> {
    let limits = Limits {
        batch_bytes_max: usize::MAX,
        decompressed_bytes_max: 2 * limits::BATCH_BYTES_MAX,
    };
    let decoded = StampedBatch::split(batch.clone()).and_then(|batch| records(&batch, &limits));
    let decoded = decoded.expect("a batch that the builder made is valid");
    let records = decoded.into_iter().map(|(_, record)| Record {
        key: record.key,
        value: record.value,
        headers: record.headers,
        timestamp_ms: Some(record.timestamp_ms),
        partition: None,
    });
    records.collect()
}
