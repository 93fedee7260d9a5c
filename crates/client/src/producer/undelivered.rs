//! Records that could not be delivered, kept for whoever closes the producer.

use std::collections::VecDeque;

use bytes::Bytes;
use floe_model::limits;
use floe_record::{Limits, StampedBatch, records};

use super::partition_queue::SealedBatch;
use crate::{Error, Record};

/// Records that could not be delivered and whose senders were not told.
#[derive(Debug, thiserror::Error)]
#[error("{} records were not delivered{}", .records.len() as u64 + .forgotten, FirstRecordText(.records))]
pub struct Undelivered {
    /// By time of failure; the records of one partition are in the order of their enqueue.
    pub records: Vec<UndeliveredRecord>,
    /// Records that failed before these and were not kept: together they were larger than
    /// [`buffer_bytes`](crate::ProducerBuilder::buffer_bytes).
    pub forgotten: u64,
}

/// One record that could not be delivered.
#[derive(Clone, Debug)]
pub struct UndeliveredRecord {
    /// The record, with its partition and time filled in.
    pub record: Record,
    /// Why. See [`Error::is_outcome_unknown`]: it may have been committed all the same.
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

/// Batches that failed, up to a number of bytes; beyond it the oldest are forgotten.
#[derive(Debug, Default)]
pub(super) struct FailedBatches {
    batches: VecDeque<FailedBatch>,
    bytes: usize,
    /// Records of the forgotten batches whose senders had not been told.
    forgotten: u64,
}

#[derive(Debug)]
struct FailedBatch {
    sealed: SealedBatch,
    error: Error,
}

impl FailedBatches {
    /// Keeps a batch, and forgets older ones if there is no room for all.
    pub(super) fn keep(&mut self, sealed: SealedBatch, error: Error, bytes_max: usize) {
        self.bytes += sealed.batch.len();
        self.batches.push_back(FailedBatch { sealed, error });
        while self.bytes > bytes_max
            && self.batches.len() > 1
            && let Some(FailedBatch { sealed, .. }) = self.batches.pop_front()
        {
            self.bytes -= sealed.batch.len();
            let untold = (0..sealed.record_count).filter(|&index| !sealed.slot.was_reported(index));
            self.forgotten += untold.count() as u64;
        }
    }

    /// Every record whose sender was not told; `Ok` when there is none.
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
