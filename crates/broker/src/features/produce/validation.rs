//! Validates every record of a produced batch, and converts the batch to the form that the topic stores.
//!
//! Normally a batch is stored exactly as it arrived. It is rewritten only if the topic requires another
//! compression, or if its header misstates the largest timestamp.
//!
//! Invariant: the leader rewrites a batch before proposing it, so all replicas store the same bytes.

use std::sync::Arc;

use bytes::Bytes;
use floe_record::{
    BatchBuilder, BatchError, BatchHeader, BatchSummary, Compression, Limits, Record, StampedBatch,
    TimestampType, records, validate_and_observe, validate_and_summarize,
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

    /// The earliest and the latest timestamp that the topic accepts, if it limits them.
    fn timestamps_ms(&self) -> Option<(i64, i64)> {
        let (before, after) = self.policy.timestamp_bounds_ms?;
        let earliest = before.map_or(i64::MIN, |bound| self.now_ms.saturating_sub(bound));
        let latest = after.map_or(i64::MAX, |bound| self.now_ms.saturating_add(bound));
        Some((earliest, latest))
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

        let mut batch = batch.held_in(self.buffer_bytes);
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
            batch = self.check_records(index, batch, &header, recompress)?;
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

    fn explain_schema_fault(&self, index: usize, batch: &StampedBatch) -> Error {
        let fault = match records(batch, &self.limits) {
            Ok(records) => self
                .schema_rules
                .as_ref()
                .and_then(|it| it.find_faults(&records)),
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
        let is_out_of_bounds = self
            .timestamps_ms()
            .is_some_and(|(earliest_ms, latest_ms)| {
                summary.earliest_ms < earliest_ms || summary.header.max_timestamp_ms > latest_ms
            });

        lacks_key || limits_sizes || is_out_of_bounds
    }

    fn check_records(
        &self,
        index: usize,
        batch: StampedBatch,
        header: &BatchHeader,
        recompress: Option<Compression>,
    ) -> Result<StampedBatch, Error> {
        let refused = |error: BatchError| invalid(index, error.into());
        let records = records(&batch, &self.limits).map_err(refused)?;
        let times = self.timestamps_ms();
        let times = times.map_or(i64::MIN..=i64::MAX, |(earliest, latest)| earliest..=latest);
        let check = |fault, is_at_fault: &dyn Fn(&Record) -> bool| {
            let numbered = (0..).zip(&records);
            let at_fault = numbered.filter(|(_, (_, record))| is_at_fault(record));
            let indexes = at_fault.map(|(index, _)| index).take(RECORDS_REPORTED_MAX);
            let indexes: Vec<u32> = indexes.collect();
            match indexes.is_empty() {
                true => Ok(()),
                false => Err(invalid(index, BatchFault::Records { fault, indexes })),
            }
        };
        check(RecordFault::Timestamp, &|record| {
            record.timestamp_ms != NO_TIMESTAMP && !times.contains(&record.timestamp_ms)
        })?;
        check(RecordFault::MissingKey, &|record| {
            self.policy.requires_keys && record.key.is_none()
        })?;
        let is_compressed = header.compression().ok() != Some(Compression::None);
        let largest = self.policy.decompressed_record_bytes_max;
        let largest = largest.filter(|_| is_compressed).unwrap_or(usize::MAX);
        check(RecordFault::TooLarge, &|record| {
            record.size_bytes_max() > largest
        })?;
        let Some(compression) = recompress else {
            return Ok(batch);
        };
        let mut builder = BatchBuilder::new(compression);
        builder.producer(
            header.producer_id,
            header.producer_epoch,
            header.base_sequence,
        );
        if header.is_transactional() {
            builder.transactional();
        }
        for (_, record) in &records {
            builder.push(record);
        }
        let stored = builder.build();
        let (size_bytes, limit_bytes) = (stored.len(), self.limits.batch_bytes_max);
        if size_bytes > limit_bytes {
            return Err(refused(BatchError::TooLarge {
                size_bytes,
                limit_bytes,
            }));
        }
        StampedBatch::split(stored).map_err(refused)
    }
}

fn invalid(index: usize, fault: BatchFault) -> Error {
    let fault = Box::new(fault);
    Error::InvalidBatch { index, fault }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::collections::BTreeMap;

    use floe_metadata::TopicConfig;
    use floe_model::{ErrorCode, Level, ProducerEpoch, ProducerId, Sequence};

    use super::*;

    const NOW_MS: i64 = 1_700_000_000_000;

    impl BatchValidator {
        fn validate(
            &self,
            index: usize,
            batch: Bytes,
        ) -> Result<(StampedBatch, Option<BatchIdentity>), Error> {
            let outcome = self.validate_within(index, batch, &mut WorkBudget::whole_batches(1));
            outcome.map_err(|interruption| match interruption {
                Interruption::Invalid(error) => error,
                Interruption::OverBudget => panic!("the first batch is always completed"),
            })
        }
    }

    fn validator(settings: &[(&str, &str)]) -> BatchValidator {
        let overrides: BTreeMap<_, _> = settings
            .iter()
            .map(|&(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        let policy = ProducePolicy::of(&TopicConfig::new(overrides, 3, Level::NEWEST).unwrap());
        BatchValidator::new(Arc::new(policy), NOW_MS, 0)
    }

    fn batch(key: Option<&'static str>, timestamp_ms: i64, compression: Compression) -> Bytes {
        let mut builder = BatchBuilder::new(compression);
        builder.push(&Record {
            timestamp_ms,
            key: key.map(Bytes::from),
            value: Some(Bytes::from("v")),
            headers: Vec::new(),
        });
        builder.build()
    }

    fn refused(validator: &BatchValidator, batch: Bytes) -> ErrorCode {
        validator.validate(0, batch).unwrap_err().code()
    }

    /// How many copies of a batch of `value_bytes` zeroes a strict budget of half a millisecond covers.
    fn affordable(
        validator: &BatchValidator,
        compression: Compression,
        value_bytes: usize,
    ) -> usize {
        let mut builder = BatchBuilder::new(compression);
        builder.push(&Record {
            value: Some(vec![0; value_bytes].into()),
            ..Record::default()
        });
        let sent = builder.build();

        let mut work = WorkBudget::strict(500_000);
        let outcomes =
            (0..2_000).map(|index| validator.validate_within(index, sent.clone(), &mut work));
        outcomes
            .take_while(|it| !matches!(it, Err(Interruption::OverBudget)))
            .count()
    }

    #[test]
    fn the_budget_counts_what_batches_expand_to_and_how_many_there_are() {
        let ordinary = validator(&[]);
        for compression in Compression::ALL.into_iter().skip(1) {
            assert!((50..1_000).contains(&affordable(&ordinary, compression, 100)));
            assert!((5..=10).contains(&affordable(&ordinary, compression, 100_000)));
            assert_eq!(affordable(&ordinary, compression, 1_100_000), 0);
        }

        let recompressing = validator(&[("compression.type", "gzip")]);
        assert!(affordable(&ordinary, Compression::None, 1_000_000) > 1);
        assert_eq!(affordable(&recompressing, Compression::None, 100_000), 0);
    }

    #[test]
    fn a_small_node_refuses_the_batches_that_would_exceed_its_bound() {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record {
            timestamp_ms: 5,
            key: None,
            value: Some(vec![0; 9 << 20].into()),
            headers: Vec::new(),
        });
        let large = builder.build();
        for (bound_mib, fits) in [(256, false), (512, true)] {
            let mut config = crate::NodeConfig::single(floe_model::NodeId(1), "data".into());
            config.bound_memory(bound_mib << 20);
            let validator = validator(&[("max.message.bytes", "16777216")]).within(config.memory);
            assert_eq!(validator.validate(0, large.clone()).is_ok(), fits);
        }
    }

    #[test]
    fn an_ordinary_topic_stores_the_bytes_as_they_came() {
        let sent = batch(None, 5, Compression::Zstd);
        let (stored, _) = validator(&[]).validate(0, sent.clone()).unwrap();
        assert_eq!(stored.to_bytes(), sent);
    }

    #[test]
    fn a_batch_answers_for_the_request_it_is_a_slice_of_or_leaves_it() {
        let policy = || Arc::new(ProducePolicy::of(&TopicConfig::default()));
        let sent = batch(None, 5, Compression::None);
        let held = |buffer_bytes| {
            let validator = BatchValidator::new(policy(), NOW_MS, buffer_bytes);
            validator.validate(0, sent.clone()).unwrap().0.held_bytes()
        };
        assert_eq!(held(2 * sent.len()), 2 * sent.len());
        assert!(held(1 << 20) < sent.len());
    }

    #[test]
    fn a_compacted_topic_takes_no_record_without_a_key() {
        let compacted = validator(&[("cleanup.policy", "compact")]);
        let bare = batch(None, NOW_MS, Compression::Gzip);
        assert_eq!(refused(&compacted, bare), ErrorCode::InvalidRecord);
        let keyed = batch(Some("k"), NOW_MS, Compression::Gzip);
        assert!(compacted.validate(0, keyed).is_ok());
    }

    #[test]
    fn a_refused_batch_names_the_records_at_fault() {
        let compacted = validator(&[("cleanup.policy", "compact")]);
        let mut builder = BatchBuilder::new(Compression::None);
        for key in [Some("k"), None, Some("k"), None] {
            builder.push(&Record {
                timestamp_ms: NOW_MS,
                key: key.map(Bytes::from),
                value: None,
                headers: Vec::new(),
            });
        }
        let failure = compacted.validate(0, builder.build()).unwrap_err();
        let (fault, indexes) = (RecordFault::MissingKey, vec![1, 3]);
        assert_eq!(failure, invalid(0, BatchFault::Records { fault, indexes }));
    }

    #[test]
    fn log_append_time_stamps_the_batch_and_its_checksum_holds() {
        let stamping = validator(&[("message.timestamp.type", "LogAppendTime")]);
        let sent = batch(None, 5, Compression::Lz4);
        let (stored, _) = stamping.validate(0, sent).unwrap();
        assert!(stamping.stamps_append_time());
        let stored = stored.with_append_time(NOW_MS);
        assert!(stored.crc_is_valid());
        let header = stored.header();
        assert_eq!(header.timestamp_type(), TimestampType::LogAppendTime);
        assert_eq!(header.max_timestamp_ms, NOW_MS);
        assert_eq!(header.compression().unwrap(), Compression::Lz4);
        let limits = Limits {
            batch_bytes_max: 1 << 20,
            decompressed_bytes_max: 1 << 20,
        };
        assert_eq!(records(&stored, &limits).unwrap()[0].1.timestamp_ms, NOW_MS);
    }

    #[test]
    fn producers_may_not_claim_append_time() {
        let sent = batch(None, 5, Compression::None);
        let claimed = StampedBatch::split(sent).unwrap().with_append_time(7);
        let claimed = claimed.to_bytes();
        assert_eq!(
            refused(&validator(&[]), claimed),
            ErrorCode::InvalidTimestamp
        );
    }

    #[test]
    fn timestamps_outside_the_bounds_are_refused() {
        let bounded = validator(&[
            ("message.timestamp.before.max.ms", "1000"),
            ("message.timestamp.after.max.ms", "1000"),
        ]);
        for (delta_ms, is_taken) in [(-1001, false), (-1000, true), (1000, true), (1001, false)] {
            let sent = batch(None, NOW_MS + delta_ms, Compression::None);
            assert_eq!(bounded.validate(0, sent).is_ok(), is_taken, "{delta_ms}");
        }
    }

    #[test]
    fn a_record_without_a_time_is_within_all_bounds() {
        let bounded = validator(&[("message.timestamp.before.max.ms", "1000")]);
        let sent = batch(None, -1, Compression::None);
        assert!(bounded.validate(0, sent).is_ok());
    }

    #[test]
    fn a_batch_that_misstates_its_largest_timestamp_is_stored_with_the_right_one() {
        let sent = StampedBatch::split(batch(None, 5, Compression::Gzip)).unwrap();
        for claimed in [-1, 4, i64::MAX] {
            let claimed = sent.with_max_timestamp(claimed).to_bytes();
            let (stored, _) = validator(&[]).validate(0, claimed).unwrap();
            assert!(stored.crc_is_valid());
            assert_eq!(stored.to_bytes(), sent.to_bytes());
        }
    }

    #[test]
    fn a_batch_that_gets_too_large_by_the_compression_of_its_topic_is_refused() {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        builder.push(&Record {
            timestamp_ms: 5,
            key: None,
            value: Some(Bytes::from(vec![0; 2 << 20])),
            headers: Vec::new(),
        });
        let sent = builder.build();
        assert!(validator(&[]).validate(0, sent.clone()).is_ok());
        let plain = validator(&[("compression.type", "uncompressed")]);
        assert_eq!(refused(&plain, sent), ErrorCode::BatchTooLarge);
    }

    #[test]
    fn a_compressed_record_that_gets_too_large_is_refused_and_a_plain_one_is_not() {
        let bounded = validator(&[("max.decompressed.message.bytes", "5000")]);
        let of = |length, compression| -> Bytes {
            let mut builder = BatchBuilder::new(compression);
            for length in [1, length] {
                builder.push(&Record {
                    timestamp_ms: 5,
                    key: None,
                    value: Some(Bytes::from(vec![0; length])),
                    headers: Vec::new(),
                });
            }
            builder.build()
        };
        let refused = bounded
            .validate(0, of(5000, Compression::Zstd))
            .unwrap_err();
        assert_eq!(refused.code(), ErrorCode::InvalidRecord);
        assert!(refused.to_string().contains("record 1"), "{refused}");
        assert!(bounded.validate(0, of(4900, Compression::Zstd)).is_ok());
        assert!(bounded.validate(0, of(5000, Compression::None)).is_ok());
    }

    #[test]
    fn a_transactional_batch_needs_a_producer_and_stays_transactional_when_it_is_rewritten() {
        let of = |id| {
            let mut builder = BatchBuilder::new(Compression::Gzip);
            builder.producer(id, ProducerEpoch(0), Sequence(0));
            builder.transactional().push(&Record::default());
            builder.build()
        };
        let rewriting = validator(&[
            ("compression.type", "zstd"),
            ("message.timestamp.type", "LogAppendTime"),
        ]);
        let (stored, identity) = rewriting.validate(0, of(ProducerId(7))).unwrap();
        assert_eq!(stored.header().compression().unwrap(), Compression::Zstd);
        assert!(stored.header().is_transactional() && identity.unwrap().is_transactional);
        let failure = rewriting.validate(0, of(ProducerId::NONE)).unwrap_err();
        assert_eq!(failure, invalid(0, BatchFault::Transactional));
    }

    #[test]
    fn a_topic_with_a_compression_of_its_own_stores_that() {
        let zstd = validator(&[("compression.type", "zstd")]);
        let (stored, _) = zstd
            .validate(0, batch(Some("k"), 5, Compression::Gzip))
            .unwrap();
        assert_eq!(stored.header().compression().unwrap(), Compression::Zstd);
        let same = batch(Some("k"), 5, Compression::Zstd);
        let (stored, _) = zstd.validate(0, same.clone()).unwrap();
        assert_eq!(stored.to_bytes(), same);
    }
}
