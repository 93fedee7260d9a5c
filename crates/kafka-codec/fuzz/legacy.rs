//! What must hold of the converter of message formats 0 and 1 for any bytes.
//!
//! The input is a sequence of messages. Their checksums are corrected, or damage would be refused before it reaches the
//! fields. The input is also tried as the content of wrappers, because damage rarely survives decompression.

use std::io::Write as _;

use bytes::{BufMut as _, Bytes};
use floe_model::Offset;
use floe_record::{LegacyConverter, Limits, StampedBatch, records};

use crate::memory;

const LIMITS: Limits = Limits {
    batch_bytes_max: 1 << 20,
    decompressed_bytes_max: 4 << 20,
};
/// The content of a wrapper in a vector that is doubling, and the buffers of its codec.
const MEMORY_BYTES_MAX: usize = 5 * LIMITS.decompressed_bytes_max;
const CRC_AT: usize = 12;
const MAGIC_AT: usize = 16;
const SNAPPY: u8 = 2;
const LOG_APPEND_TIME: u8 = 1 << 3;

/// Returns whether any record of the input itself was converted. Panics on a violation.
pub(crate) fn run(input: &[u8]) -> bool {
    let messages = with_checksums(input);

    let packed = compressed(SNAPPY, &messages.concat());
    for (magic, attributes) in [(0, SNAPPY), (1, SNAPPY), (1, SNAPPY | LOG_APPEND_TIME)] {
        convert(vec![message(magic, attributes, 1 << 40, &packed)]);
    }

    convert(messages)
}

/// Valid inputs of both formats, with each codec.
pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let mut seeds = Vec::new();
    for magic in [0, 1] {
        let plain = [0, 1, 5]
            .map(|offset| message(magic, 0, offset, b"value value value"))
            .concat();
        for codec in 1..=3 {
            let wrapper = message(magic, codec, 5, &compressed(codec, &plain));
            seeds.push((format!("{magic}-{codec}"), wrapper));
        }
        seeds.push((format!("{magic}-0"), plain));
    }
    seeds
}

fn converted(from: Offset, messages: Vec<Vec<u8>>) -> Vec<StampedBatch> {
    let mut converter = LegacyConverter::new(from, &LIMITS);
    for message in messages {
        if converter.push(Bytes::from(message)).is_err() {
            break;
        }
    }
    converter.finish()
}

fn convert(messages: Vec<Vec<u8>>) -> bool {
    let mut next = Offset(1);
    let batches = memory::within(MEMORY_BYTES_MAX, || converted(next, messages));

    for batch in &batches {
        assert!(batch.base_offset() >= next);
        next = batch.next_offset();

        let read = records(batch, &LIMITS).expect("a converted batch can be read");
        assert_eq!(read.first().map(|it| it.0), Some(batch.base_offset()));
        assert_eq!(read.last().map(|it| it.0.0 + 1), Some(next.0));

        let newest_ms = read.iter().map(|it| it.1.timestamp_ms).max();
        assert_eq!(newest_ms, Some(batch.header().max_timestamp_ms));
    }
    !batches.is_empty()
}

fn with_checksums(mut input: &[u8]) -> Vec<Vec<u8>> {
    let mut messages = Vec::new();
    while let Some(&[.., a, b, c, d]) = input.first_chunk::<CRC_AT>() {
        let size_bytes = CRC_AT + u32::from_be_bytes([a, b, c, d]) as usize;
        let (message, rest) = input.split_at(size_bytes.min(input.len()));
        messages.push(with_checksum(message.to_vec()));
        input = rest;
    }
    messages.push(input.to_vec());
    messages
}

fn with_checksum(mut message: Vec<u8>) -> Vec<u8> {
    if let Some(covered) = message.get(MAGIC_AT..) {
        let mut crc = flate2::Crc::new();
        crc.update(covered);
        message[CRC_AT..MAGIC_AT].copy_from_slice(&crc.sum().to_be_bytes());
    }
    message
}

fn message(magic: u8, attributes: u8, offset: i64, value: &[u8]) -> Vec<u8> {
    let mut fields = vec![0, 0, 0, 0, magic, attributes];
    if magic == 1 {
        fields.put_i64(1_400_000_000_000);
    }
    fields.put_i32(-1);
    fields.put_u32(value.len() as u32);
    fields.put_slice(value);

    let mut message = offset.to_be_bytes().to_vec();
    message.put_u32(fields.len() as u32);
    message.put_slice(&fields);
    with_checksum(message)
}

fn compressed(codec: u8, plain: &[u8]) -> Vec<u8> {
    const IN_MEMORY: &str = "compressing in memory cannot fail";
    match codec {
        1 => {
            let mut encoder =
                flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            encoder.write_all(plain).expect(IN_MEMORY);
            encoder.finish().expect(IN_MEMORY)
        }
        SNAPPY => snap::raw::Encoder::new()
            .compress_vec(plain)
            .expect(IN_MEMORY),
        _ => {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
            encoder.write_all(plain).expect(IN_MEMORY);
            encoder.finish().expect(IN_MEMORY)
        }
    }
}
