//! Point reads return the same batch as a fetch, and verify that batch without reading its neighbours.

use std::path::Path;

use bytes::Bytes;
use floe_env::{OpenMode, SimVfs, Vfs as _};
use floe_journal::{Journal, RaftGroupLog, ReadError};
use floe_model::{LogIndex, NodeId, Offset};
use floe_record::{
    BATCH_HEADER_BYTES, BatchBuilder, Compression, Entry, EntryBody, Record, StampedBatch,
};

use crate::{GROUP, applied, config_for_large_entries, create, disk, entry, life, until};

const ENTRIES: u64 = 900;

fn batch(record_count: u64, value_bytes: usize) -> StampedBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    for _ in 0..record_count {
        builder.push(&Record {
            value: Some(Bytes::from(vec![b'v'; value_bytes])),
            ..Record::default()
        });
    }
    StampedBatch::split(builder.build()).unwrap()
}

/// Writes long runs of small entries between large entries of three batches, and some entries without records.
async fn fill(log: &RaftGroupLog) {
    log.set_roll(Some(2 << 20), None);
    for index in 0..ENTRIES {
        let body = match index % 150 {
            0 => EntryBody::Data(vec![batch(3, 100 << 10); 3]),
            7 => EntryBody::Blank,
            _ => EntryBody::Data(vec![batch(1 + index % 3, 300)]),
        };
        let (done, answer) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        let entries = vec![Entry {
            body,
            ..entry(index, 0)
        }];
        until(|| log.admit(entries[0].encoded_len() as u64).is_ok()).await;
        log.append(entries, done).unwrap();
        answer.await.unwrap().unwrap();
        applied(log, index);
    }
    until(|| !log.is_in_memory(LogIndex(0))).await;
}

async fn compare_with_fetches(log: &RaftGroupLog) {
    let (mut from, end) = (Offset::ZERO, log.high_watermark());
    let mut batches = Vec::new();
    while from < end {
        batches.extend(log.fetch(from, 1 << 20, end).await.unwrap());
        from = batches.last().unwrap().next_offset();
    }
    assert!(batches.len() > 900, "{}", batches.len());
    for batch in batches {
        for offset in [batch.base_offset().0, batch.next_offset().0 - 1] {
            let read = log.batch_at(Offset(offset)).await.unwrap();
            assert!(read.as_ref() == Some(&batch), "{offset}");
        }
    }
    assert_eq!(log.batch_at(end).await.unwrap(), None);
}

#[test]
fn a_point_read_returns_the_batch_of_a_fetch_also_after_a_restart() {
    let vfs = disk();
    for is_first_life in [true, false] {
        life(&vfs, async |env| {
            let config = config_for_large_entries();
            let journal = Journal::open(config, NodeId(1), env).await.unwrap();
            let log = create(&journal, GROUP).await;
            if is_first_life {
                fill(&log).await;
            }
            // After the restart, the active segment has no index points until a fetch has passed through it.
            let last = Offset(log.high_watermark().0 - 1);
            let read = log.batch_at(last).await.unwrap().unwrap();
            assert_eq!(read.next_offset(), log.high_watermark());
            compare_with_fetches(&log).await;
            journal.shutdown().await.unwrap();
        });
    }
}

/// Inverts a bit of the log's second batch, at this distance from the batch's start.
fn damage_second_batch(vfs: &SimVfs, second: &StampedBatch, distance_bytes: usize) {
    let groups = Path::new("/data/p");
    let dir = groups.join(&vfs.list(groups).unwrap()[0].name);
    let paths = vfs.list(&dir).unwrap().into_iter();
    let paths = paths.map(|file| dir.join(file.name));
    let segments = paths.filter(|path| path.extension().is_some_and(|end| end == "log"));
    let file = vfs.open(&segments.min().unwrap(), OpenMode::WRITE).unwrap();
    let bytes = file.read_vec(1 << 20, 0).unwrap();
    let prefix = second.prefix();
    let start = bytes.windows(prefix.len()).position(|one| one == prefix);
    let position = start.unwrap() + distance_bytes;
    file.write_at(&[bytes[position] ^ 1], position as u64)
        .unwrap();
}

#[test]
fn a_point_read_reports_damage_to_its_own_batch_only() {
    // The base offset, the length, the leader epoch and a record.
    for distance_bytes in [7, 11, 15, BATCH_HEADER_BYTES + 100] {
        let vfs = disk();
        life(&vfs, async |env| {
            let config = config_for_large_entries();
            let journal = Journal::open(config, NodeId(1), env).await.unwrap();
            let log = create(&journal, GROUP).await;
            fill(&log).await;
            let second = log.batch_at(Offset(3)).await.unwrap().unwrap();
            damage_second_batch(&vfs, &second, distance_bytes);
            let first = log.batch_at(Offset(2)).await.unwrap().unwrap();
            assert_eq!(first.base_offset(), Offset::ZERO);
            let read = log.batch_at(Offset(3)).await;
            let is_damaged = matches!(read, Err(ReadError::Damaged(_)));
            assert!(is_damaged, "{distance_bytes}");
        });
    }
}
