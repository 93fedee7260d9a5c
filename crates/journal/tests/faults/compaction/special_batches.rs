//! Compaction of batches that end up without records, and of batches that cannot be rewritten.

use bytes::Bytes;
use floe_env::CrashPlan;
use floe_journal::{CleanerRequest, RaftGroupLog};
use floe_model::Offset;
use floe_record::{Compression, Limits, Record, StampedBatch, visit_keys};

use super::history::{append, clean, everything};
use super::try_open;
use crate::{disk, life};

/// A batch of `KEY=VALUE` records. A key without a value is a tombstone.
fn batch(texts: &[&'static str]) -> StampedBatch {
    let record = |text: &&'static str| {
        let mut parts = text.split('=').map(Bytes::from);
        Record {
            key: parts.next(),
            value: parts.next(),
            ..Record::default()
        }
    };
    let records: Vec<_> = texts.iter().map(record).collect();
    floe_testkit::batch_of(Compression::None, &records)
}

/// Adds a byte after the last record, so that decoding the batch fails at its end.
fn with_trailing_byte(batch: &StampedBatch) -> StampedBatch {
    let mut bytes = [&batch.prefix()[..], &batch.body()[..], &[0]].concat();
    let length = u32::try_from(bytes.len() - 12).unwrap();
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    StampedBatch::split(bytes.into()).unwrap()
}

async fn append_all(log: &RaftGroupLog, batches: Vec<StampedBatch>) {
    for batch in batches {
        let index = log.last_log_id().map_or(0, |last| last.index.0 + 1);
        append(log, index, batch).await.unwrap();
    }
}

/// The offsets of the records that one fetch at `from` returns.
async fn fetched(log: &RaftGroupLog, from: i64) -> Vec<i64> {
    let limits = Limits {
        batch_bytes_max: 1 << 20,
        decompressed_bytes_max: 1 << 20,
    };
    let batches = log.fetch(Offset(from), 1 << 20, log.high_watermark());
    let mut offsets = Vec::new();
    for batch in batches.await.unwrap() {
        // The records before a trailing byte are still visited.
        drop(visit_keys(&batch, &limits, |one| {
            offsets.push(one.offset.0)
        }));
    }
    offsets.retain(|offset| *offset >= from);
    offsets
}

/// Some clients advance their position only by records.
#[test]
fn a_fetch_reaches_a_record_beyond_batches_that_have_none_left() {
    life(&disk(), async |env| {
        let (_journal, log) = try_open(env).await.unwrap();
        append_all(&log, vec![batch(&["a=1", "b=1"]), batch(&["b"])]).await;
        clean(&log, everything(&log)).await.unwrap();
        append_all(&log, vec![batch(&["c=1"])]).await;
        assert_eq!(fetched(&log, 0).await, [0]);
        for from in 1..=3 {
            assert_eq!(fetched(&log, from).await, [3], "from {from}");
        }
    });
}

#[test]
fn a_batch_that_cannot_be_rewritten_stays_whole_and_keeps_the_later_tombstones() {
    let vfs = disk();
    life(&vfs, async |env| {
        let (journal, log) = try_open(env).await.unwrap();
        let whole = with_trailing_byte(&batch(&["b=1", "c=1"]));
        let batches = [batch(&["a=1", "a"]), whole, batch(&["b", "d=1", "d=2"])];
        append_all(&log, batches.into()).await;
        clean(&log, everything(&log)).await.unwrap();
        // Without the tombstone at offset 4, the value at offset 2 would be the newest of its key again.
        assert_eq!(fetched(&log, 0).await, [2, 3, 4, 6]);
        assert_eq!(log.compaction_status().first_tombstone, None);
        journal.shutdown().await.unwrap();
    });
    vfs.crash(CrashPlan::LoseUnsynced);
    life(&vfs, async |env| {
        let (_journal, log) = try_open(env).await.unwrap();
        crate::applied(&log, 2);
        append_all(&log, vec![batch(&["d=3"])]).await;
        let request = CleanerRequest {
            segment_bytes: 1 << 20,
            ..everything(&log)
        };
        clean(&log, request).await.unwrap();
        assert_eq!(fetched(&log, 0).await, [2, 3, 4, 7]);
    });
}
