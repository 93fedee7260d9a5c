use bytes::BufMut as _;
use proptest::prelude::*;
use twox_hash::XxHash32;

use super::*;
use crate::{TimestampType, records};

const LIMITS: Limits = Limits {
    batch_bytes_max: 1 << 20,
    decompressed_bytes_max: 2 << 20,
};
const CODECS: [Compression; 3] = [Compression::Gzip, Compression::Snappy, Compression::Lz4];
const STAMPED: u8 = 1 << 3;

fn record(timestamp_ms: i64, value: impl Into<Bytes>) -> Record {
    Record {
        timestamp_ms,
        value: Some(value.into()),
        ..Record::default()
    }
}

fn message(magic: u8, attributes: u8, offset: i64, record: &Record) -> Vec<u8> {
    let mut fields = vec![magic, attributes];
    if magic == 1 {
        fields.put_i64(record.timestamp_ms);
    }
    for field in [&record.key, &record.value] {
        fields.put_i32(field.as_ref().map_or(-1, |it| it.len() as i32));
        fields.put_slice(field.as_deref().unwrap_or_default());
    }

    let mut crc = flate2::Crc::new();
    crc.update(&fields);

    let mut encoded = offset.to_be_bytes().to_vec();
    encoded.put_u32(fields.len() as u32 + 4);
    encoded.put_u32(crc.sum());
    encoded.put_slice(&fields);
    encoded
}

fn plain(magic: u8, offset: i64) -> Vec<u8> {
    message(magic, 0, offset, &record(5, "value"))
}

fn wrapper(magic: u8, codec: Compression, offset: i64, inner: &[Vec<u8>]) -> Vec<u8> {
    message(
        magic,
        codec as u8,
        offset,
        &record(9, codec.compress(inner.concat())),
    )
}

fn convert(from: i64, messages: Vec<Vec<u8>>) -> Result<Vec<StampedBatch>, LegacyError> {
    let mut converter = LegacyConverter::new(Offset(from), &LIMITS);
    for message in messages {
        converter.push(message.into())?;
    }
    Ok(converter.finish())
}

fn decoded(batches: &[StampedBatch]) -> Vec<(Offset, Record)> {
    batches
        .iter()
        .flat_map(|it| records(it, &LIMITS).unwrap())
        .collect()
}

proptest! {
    #[test]
    fn records_keep_their_offsets_and_content(
        magic in 0..2_u8,
        codec in prop::sample::select(Compression::ALL[..4].to_vec()),
        from in 990..1020_i64,
        shapes in prop::collection::vec(
            (
                prop::sample::select(vec![1, 1, 1, 3, i64::from(i32::MAX), 1 << 40]),
                any::<i64>(),
                any::<[Option<Vec<u8>>; 2]>(),
            ),
            1..12,
        ),
    ) {
        let is_relative = magic == 1 && codec != Compression::None;
        let mut offset = 1000;
        let mut messages = Vec::new();
        let mut expected = Vec::new();
        for (step, timestamp_ms, [key, value]) in shapes {
            let record = Record {
                timestamp_ms: if magic == 1 { timestamp_ms } else { -1 },
                key: key.map(Bytes::from),
                value: value.map(Bytes::from),
                headers: Vec::new(),
            };
            offset += step;
            messages.push(message(magic, 0, if is_relative { offset - 1001 } else { offset }, &record));
            expected.push((Offset(offset), record));
        }
        if codec != Compression::None {
            messages = vec![wrapper(magic, codec, offset, &messages)];
        }

        let batches = convert(from, messages).unwrap();
        expected.retain(|it| it.0 >= Offset(from));
        prop_assert_eq!(decoded(&batches), expected);
        prop_assert!(batches.iter().all(|it| it.header().compression() == Ok(codec)));
    }
}

#[test]
fn the_append_time_of_a_wrapper_replaces_the_timestamps_in_it() {
    let packed = Compression::Gzip.compress([plain(1, 0), plain(1, 1), plain(0, 2)].concat());
    let messages = vec![
        message(1, STAMPED | 1, 12, &record(70, packed)),
        message(1, STAMPED, 13, &record(71, "")),
        message(1, STAMPED, 14, &record(72, "")),
        plain(1, 15),
    ];

    let batches = convert(0, messages).unwrap();
    let times: Vec<_> = decoded(&batches)
        .iter()
        .map(|it| it.1.timestamp_ms)
        .collect();
    assert_eq!(times, [70, 70, -1, 71, 72, 5]);

    let is_stamped =
        |it: &StampedBatch| it.header().timestamp_type() == TimestampType::LogAppendTime;
    assert_eq!(
        Vec::from_iter(batches.iter().map(is_stamped)),
        [true, false, true, true, false]
    );
}

#[test]
fn only_format_0_may_have_the_wrong_lz4_checksum() {
    for magic in [0, 1] {
        let mut packed = Compression::Lz4.compress(plain(magic, 0));
        let wrong = XxHash32::oneshot(0, &packed[..6]).to_le_bytes()[1];
        assert_ne!(std::mem::replace(&mut packed[6], wrong), wrong);

        let converted = convert(0, vec![message(magic, 3, 0, &record(9, packed))]);
        assert_eq!(converted.is_ok(), magic == 0);
    }
}

#[test]
fn a_corrupt_wrapper_contributes_no_record() {
    let mut flipped = plain(1, 1);
    *flipped.last_mut().unwrap() ^= 1;

    for codec in CODECS {
        let nested = wrapper(1, codec, 1, &[plain(1, 0)]);
        for second in [
            flipped.clone(),
            nested,
            plain(1, 0),
            plain(1, 51),
            plain(2, 1),
        ] {
            let mut converter = LegacyConverter::new(Offset::ZERO, &LIMITS);
            converter.push(plain(0, 3).into()).unwrap();

            let outcome = converter.push(wrapper(1, codec, 50, &[plain(1, 0), second]).into());
            assert_eq!(outcome, Err(LegacyError::Corrupt));
            assert_eq!(
                decoded(&converter.finish()),
                [(Offset(3), record(-1, "value"))]
            );
        }
        assert_eq!(
            convert(0, vec![wrapper(1, codec, 5, &[])]),
            Err(LegacyError::Corrupt)
        );
    }
}

#[test]
fn small_messages_share_batches_and_large_ones_are_limited() {
    let small = (0..100).map(|offset| message(1, 0, offset, &record(5, vec![0; 1000])));
    assert_eq!(convert(0, small.collect()).unwrap().len(), 2);

    let large = |offset| message(1, 0, offset, &record(5, vec![0; LIMITS.batch_bytes_max]));
    let packed = |inner: &[Vec<u8>]| vec![wrapper(1, Compression::Snappy, 7, inner)];
    assert_eq!(convert(0, vec![large(0)]), Err(LegacyError::TooLarge));
    assert_eq!(convert(0, packed(&[large(0)])).unwrap().len(), 1);
    assert_eq!(
        convert(0, packed(&[large(0), large(1)])),
        Err(LegacyError::TooLarge)
    );
}

#[test]
fn a_wrapper_whose_records_need_a_batch_each_is_converted_in_parts() {
    let offsets: Vec<i64> = (0..16_000).map(|number| number << 31).collect();
    let inner: Vec<_> = offsets.iter().map(|&offset| plain(0, offset)).collect();
    let sparse = Bytes::from(wrapper(0, Compression::Snappy, offsets[15_999], &inner));

    let mut converted: Vec<i64> = Vec::new();
    for expected in [Err(LegacyError::Full), Ok(())] {
        let from = converted.last().map_or(0, |last| last + 1);
        let mut converter = LegacyConverter::new(Offset(from), &LIMITS);
        assert_eq!(converter.push(sparse.clone()), expected);

        converted.extend(decoded(&converter.finish()).iter().map(|it| it.0.0));
    }
    assert_eq!(converted, offsets);
}
