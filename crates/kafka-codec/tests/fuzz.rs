//! The fuzz targets on stable Rust: the corpus replayed, and a bounded number of damaged frames of it.
//! The example `fuzz` does the same with millions.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

#[path = "../fuzz/batch.rs"]
mod batch;
#[path = "../fuzz/corpus.rs"]
mod corpus;
#[path = "../fuzz/legacy.rs"]
mod legacy;
#[path = "../fuzz/memory.rs"]
mod memory;
#[path = "../fuzz/mutation.rs"]
mod mutation;
#[path = "../fuzz/target.rs"]
mod target;

use bytes::Bytes;
use floe_kafka_codec::APIS;
use floe_record::{BatchBuilder, Compression, HEADERS_MAX, Header, Record, StampedBatch, records};

use mutation::Mutator;
use target::{Outcome, TARGETS};

/// Of each target.
const INPUTS: usize = 30_000;

#[test]
fn there_is_a_target_for_every_request_decoder() {
    let targets: Vec<_> = TARGETS.iter().map(|target| target.api).collect();
    let served: Vec<_> = APIS.iter().map(|api| api.key).collect();
    assert_eq!(targets, served);
}

#[test]
fn every_frame_of_the_corpus_is_survived_by_every_target() {
    let corpus = corpus::all().unwrap();
    for target in TARGETS {
        let own = target.api.number().to_be_bytes();
        for (name, frame) in &corpus {
            let outcome = target.run(frame);
            if !name.starts_with("bad_") && frame.starts_with(&own) {
                assert_eq!(outcome, Outcome::Decoded, "{name}");
            }
        }
    }
}

#[test]
fn damaged_frames_of_the_corpus_give_requests_or_errors() {
    let corpus = corpus::all().unwrap();
    for target in TARGETS {
        let own = corpus::of(target.api, &corpus);
        let mut mutator = Mutator::new(&own, &corpus, 1);
        let mut decoded = 0;
        for _ in 0..INPUTS {
            decoded += usize::from(target.run(&mutator.input()) == Outcome::Decoded);
        }
        // Damage that is always refused at once would test nothing behind the first field.
        assert!(decoded > INPUTS / 50, "{:?}: {decoded}", target.api);
        assert!(decoded < INPUTS * 49 / 50, "{:?}: {decoded}", target.api);
    }
}

#[test]
fn damaged_record_batches_give_records_or_errors() {
    let seeds = corpus::batches();
    let bodies: Vec<_> = seeds.iter().map(|(_, body)| body.clone()).collect();
    assert!(bodies.iter().all(|body| batch::run(body)));
    let mut mutator = Mutator::new(&bodies, &seeds, 1);
    let readable = (0..INPUTS).filter(|_| batch::run(&mutator.input())).count();
    assert!(readable > INPUTS / 50, "{readable}");
    assert!(readable < INPUTS * 49 / 50, "{readable}");
}

#[test]
fn batches_of_empty_records_or_headers_are_read_without_building_them() {
    let header = Header {
        key: Bytes::new(),
        value: None,
    };
    let wide = Record {
        headers: vec![header; HEADERS_MAX],
        ..Record::default()
    };

    for (record, count) in [(wide, 1), (Record::default(), 300_000)] {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        (0..count).for_each(|_| builder.push(&record));
        let batch = StampedBatch::split(builder.build()).unwrap();
        assert!(batch::run(batch.body()));

        // A reader that builds them all would fail the check.
        let (built, bytes) = memory::peak_bytes(|| records(&batch, &batch::LIMITS));
        assert_eq!(built.unwrap().len(), count);
        assert!(bytes > batch::MEMORY_BYTES_MAX, "{bytes}");
    }
}

#[test]
fn damaged_messages_of_old_formats_give_readable_batches_or_errors() {
    let seeds = legacy::seeds();
    let inputs: Vec<_> = seeds.iter().map(|(_, input)| input.clone()).collect();
    assert!(inputs.iter().all(|input| legacy::run(input)));

    // Each input is converted four times.
    let count = INPUTS / 4;
    let mut mutator = Mutator::new(&inputs, &seeds, 1);
    let converted = (0..count).filter(|_| legacy::run(&mutator.input())).count();
    assert!(
        (count / 50..count * 49 / 50).contains(&converted),
        "{converted}"
    );
}
