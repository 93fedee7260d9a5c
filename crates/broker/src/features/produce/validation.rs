//! Validates every record of a produced batch, and converts the batch to the form that the topic stores.
//!
//! Normally a batch is stored exactly as it arrived. It is rewritten only if the topic requires another
//! compression, or if its header misstates the largest timestamp.
//!
//! Invariants:
//! - The leader rewrites a batch before proposing it, so all replicas store the same bytes.
//! - Records are examined one at a time, so memory depends only on the size of the decompressed payload.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use floe_record::{
    BatchError, BatchRecords, BatchSummary, Compression, Limits, StampedBatch, StoredRecord,
    TimestampType, validate_and_observe, validate_and_summarize,
};

use super::schema_ids::SchemaRules;
use super::work::{OverBudget, WorkBudget};
use crate::config::memory::MemoryBound;
use crate::error::{BatchFault, Error, RecordFault};
use crate::partition::BatchIdentity;
use crate::partition::produce_policy::ProducePolicy;

/// The timestamp that producers send for a record that has none.
const NO_TIMESTAMP: i64 = -1;
/// An error names at most this many records of a batch, which bounds the size of the response.
pub(super) const RECORDS_REPORTED_MAX: usize = 16_384;

/// Why validation has not returned a batch.
#[derive(Debug)]
pub(super) enum Interruption {
    Invalid(Error),
    /// The batch must be validated again with another budget.
    OverBudget,
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Self {
        Self::Invalid(error)
    }
}

impl From<OverBudget> for Interruption {
    fn from(_: OverBudget) -> Self {
        Self::OverBudget
    }
}

/// Validates the batches of one request against the settings of one topic.
pub(crate) struct BatchValidator {
    policy: Arc<ProducePolicy>,
    limits: Limits,
    /// The cluster's time when the request arrived.
    now_ms: i64,
    /// The size of the buffer that the request's batches are slices of.
    buffer_bytes: usize,
    /// Batches up to this size have buffers of their own instead.
    pub(super) separate_bytes_max: usize,
    /// `None` unless the topic requires a schema.
    pub(super) schema_rules: Option<Box<SchemaRules>>,
}

/// The result of the pass over the records of a well-formed batch.
struct Scanned {
    summary: BatchSummary,
    breaks_schema_rules: bool,
}

impl BatchValidator {
    pub(crate) fn new(policy: Arc<ProducePolicy>, now_ms: i64, buffer_bytes: usize) -> Self {
        Self {
            limits: policy.limits,
            policy,
            now_ms,
            buffer_bytes,
            separate_bytes_max: 0,
            schema_rules: None,
        }
    }

    /// Also refuses the batches that are too large for this node's memory.
    pub(crate) fn within(mut self, memory: MemoryBound) -> Self {
        self.limits.batch_bytes_max = self.limits.batch_bytes_max.min(memory.batch_bytes_max());
        self
    }

    /// Whether the topic uses `LogAppendTime`.
    pub(super) fn stamps_append_time(&self) -> bool {
        self.policy.stamps_append_time
    }

    /// The timestamps that the topic accepts, if it limits them.
    fn timestamps_ms(&self) -> Option<RangeInclusive<i64>> {
        let (before, after) = self.policy.timestamp_bounds_ms?;
        let earliest = before.map_or(i64::MIN, |bound| self.now_ms.saturating_sub(bound));
        let latest = after.map_or(i64::MAX, |bound| self.now_ms.saturating_add(bound));
        Some(earliest..=latest)
    }

    /// Validates a batch and returns it in the form in which it is stored. `index` is the batch's position in the
    /// request, and is used in error messages.
    pub(super) fn validate_within(
        &self,
        index: usize,
        batch: Bytes,
        work: &mut WorkBudget,
    ) -> Result<(StampedBatch, Option<BatchIdentity>), Interruption> {
        let batch = StampedBatch::split(batch).map_err(|error| invalid(index, error.into()))?;
        let stated = batch.header();
        // An unknown codec is reported after the CRC has been checked.
        let compression = stated.compression().unwrap_or_default();
        let Scanned {
            summary,
            breaks_schema_rules,
        } = self.scan(index, &batch, compression, work)?;

        let header = summary.header;
        if header.is_control() || (header.is_transactional() && !header.has_producer()) {
            return Err(invalid(index, BatchFault::Transactional).into());
        }
        if header.timestamp_type() == TimestampType::LogAppendTime {
            return Err(invalid(index, BatchFault::LogAppendTime).into());
        }

        if breaks_schema_rules {
            work.begin_decoding(summary.decompressed_bytes, None)?;
            return Err(self.explain_schema_fault(index, &batch).into());
        }

        let mut batch = if batch.size_bytes() <= self.separate_bytes_max {
            batch
        } else {
            batch.held_in(self.buffer_bytes)
        };
        if stated.max_timestamp_ms != header.max_timestamp_ms {
            // The header's largest timestamp is wrong. Correct it, because retention and searches by timestamp rely on
            // that field.
            batch = batch.with_max_timestamp(header.max_timestamp_ms);
        }

        let recompress = self
            .policy
            .compression
            .filter(|&wanted| wanted != compression);
        if recompress.is_some() || self.may_break_rules(&summary, compression) {
            work.begin_decoding(summary.decompressed_bytes, recompress)?;
            batch = self.check_records(index, batch, recompress)?;
        }
        Ok((batch, BatchIdentity::of(&header)))
    }

    /// Checks the format of the batch and of all its records, and their schema ids.
    fn scan(
        &self,
        index: usize,
        batch: &StampedBatch,
        compression: Compression,
        work: &mut WorkBudget,
    ) -> Result<Scanned, Interruption> {
        let affordable_bytes = work.begin_batch(batch, compression)?;
        let limits = Limits {
            decompressed_bytes_max: self.limits.decompressed_bytes_max.min(affordable_bytes),
            ..self.limits
        };

        let mut breaks_schema_rules = false;
        let outcome = match &self.schema_rules {
            None => validate_and_summarize(batch, &limits),
            Some(rules) => {
                let mut check = rules.check();
                let outcome = validate_and_observe(batch, &limits, &mut check);
                work.note_schema_lookups(check.lookups());
                breaks_schema_rules = check.has_failed();
                outcome
            }
        };

        let summary = outcome.map_err(|error| {
            work.exhaust();
            match error {
                // Only the budget has lowered the limit, so the batch may still be valid.
                BatchError::DecompressedTooLarge { .. } if limits != self.limits => {
                    Interruption::OverBudget
                }
                error => invalid(index, error.into()).into(),
            }
        })?;

        if compression != Compression::None {
            work.note_decompressed(summary.decompressed_bytes);
        }
        Ok(Scanned {
            summary,
            breaks_schema_rules,
        })
    }

    /// Decodes a batch that breaks the schema rules, to name the records at fault.
    fn explain_schema_fault(&self, index: usize, batch: &StampedBatch) -> Error {
        let fault = match BatchRecords::open(batch, &self.limits) {
            Ok(records) => self
                .schema_rules
                .as_ref()
                .and_then(|rules| rules.find_faults(records)),
            Err(error) => Some(error.into()),
        };

        debug_assert!(fault.is_some(), "both passes apply the same rules");
        fault.map_or(Error::Internal, |fault| invalid(index, fault))
    }

    /// Whether the summary leaves it possible that a record breaks a rule of the topic.
    fn may_break_rules(&self, summary: &BatchSummary, compression: Compression) -> bool {
        let lacks_key = self.policy.requires_keys && summary.has_null_key;
        let limits_sizes =
            self.policy.decompressed_record_bytes_max.is_some() && compression != Compression::None;
        let is_out_of_bounds = self.timestamps_ms().is_some_and(|accepted| {
            summary.earliest_ms < *accepted.start()
                || summary.header.max_timestamp_ms > *accepted.end()
        });

        lacks_key || limits_sizes || is_out_of_bounds
    }

    /// Decodes the records, checks them against the topic's rules, and compresses them again if `recompress` is set.
    fn check_records(
        &self,
        index: usize,
        batch: StampedBatch,
        recompress: Option<Compression>,
    ) -> Result<StampedBatch, Error> {
        let refused = |error: BatchError| invalid(index, error.into());
        let records = BatchRecords::open(&batch, &self.limits).map_err(refused)?;

        let is_compressed = batch.header().compression() != Ok(Compression::None);
        self.check_topic_rules(&records, is_compressed)
            .map_err(|fault| invalid(index, fault))?;

        match recompress {
            Some(compression) => records
                .recompressed(compression, &self.limits)
                .map_err(refused),
            None => Ok(batch),
        }
    }

    fn check_topic_rules(
        &self,
        records: &BatchRecords,
        is_compressed: bool,
    ) -> Result<(), BatchFault> {
        if let Some(accepted) = self.timestamps_ms() {
            refuse_records(records, RecordFault::Timestamp, |record| {
                record.timestamp_ms != NO_TIMESTAMP && !accepted.contains(&record.timestamp_ms)
            })?;
        }

        if self.policy.requires_keys {
            refuse_records(records, RecordFault::MissingKey, |record| {
                record.key.is_none()
            })?;
        }

        if is_compressed && let Some(bytes_max) = self.policy.decompressed_record_bytes_max {
            refuse_records(records, RecordFault::TooLarge, |record| {
                record.size_bytes_max() > bytes_max
            })?;
        }
        Ok(())
    }
}

/// Fails with `fault` and the indexes of the records at fault, if there are any.
fn refuse_records(
    records: &BatchRecords,
    fault: RecordFault,
    is_at_fault: impl Fn(&StoredRecord) -> bool,
) -> Result<(), BatchFault> {
    let mut indexes = Vec::new();
    for (index, record) in (0..).zip(records.clone()) {
        if is_at_fault(&record) {
            indexes.push(index);
        }
        if indexes.len() == RECORDS_REPORTED_MAX {
            break;
        }
    }

    if indexes.is_empty() {
        return Ok(());
    }
    Err(BatchFault::Records { fault, indexes })
}

fn invalid(index: usize, fault: BatchFault) -> Error {
    let fault = Box::new(fault);
    Error::InvalidBatch { index, fault }
}

#[cfg(test)]
mod tests;
