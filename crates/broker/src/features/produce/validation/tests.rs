#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use floe_metadata::TopicConfig;
use floe_model::{ErrorCode, Level, ProducerEpoch, ProducerId, Sequence};
use floe_record::{BatchBuilder, Record, records};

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
fn affordable(validator: &BatchValidator, compression: Compression, value_bytes: usize) -> usize {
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
fn a_batch_with_its_own_buffer_is_neither_copied_nor_charged_for_its_request() {
    let policy = Arc::new(ProducePolicy::of(&TopicConfig::default()));
    let sent = batch(None, 5, Compression::None);
    let mut validator = BatchValidator::new(policy, NOW_MS, 1 << 20);
    validator.separate_bytes_max = sent.len();

    let (stored, _) = validator.validate(0, sent.clone()).unwrap();
    assert_eq!(stored.body().as_ptr_range().end, sent.as_ptr_range().end);
    assert_eq!(stored.held_bytes(), stored.body().len());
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
