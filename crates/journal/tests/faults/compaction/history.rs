//! A fixed history of keyed records, the operations that compact it, and the checks against it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{Rng, SimVfs, Vfs as _};
use floe_journal::{CleanerRequest, CompactionError, RaftGroupLog};
use floe_model::{LogIndex, Offset, Term};
use floe_record::{Compression, Entry, EntryBody, Limits, Record, StampedBatch, records};

use crate::{applied, id, until};

pub(crate) const DIR: &str = "/data/p/00000000000003e8";
const KEYS: u64 = 12;
const LIMITS: Limits = Limits {
    batch_bytes_max: 1 << 20,
    decompressed_bytes_max: 1 << 20,
};

/// The records of the entry at `index`. Some are tombstones, and their timestamps are out of order.
fn records_of(index: u64) -> Vec<Record> {
    let rng = Rng::from_seed(index);
    let record = |_| Record {
        timestamp_ms: (10 * index + rng.below(200)).cast_signed(),
        key: Some(Bytes::from(vec![b'k'; rng.below(KEYS) as usize])),
        value: (rng.below(4) > 0).then(|| (0..20).flat_map(|_| rng.bytes16()).collect()),
        headers: Vec::new(),
    };
    (0..=index % 3).map(record).collect()
}

/// Appends and applies entries until the log has `count`. Returns `None` if the store fails.
pub(crate) async fn fill(log: &RaftGroupLog, count: u64) -> Option<()> {
    let first = log.last_log_id().map_or(0, |last| last.index.0 + 1);
    log.last_log_id().inspect(|last| applied(log, last.index.0));
    for index in first..count {
        let compression = Compression::ALL[index as usize % Compression::ALL.len()];
        append(
            log,
            index,
            floe_testkit::batch_of(compression, &records_of(index)),
        )
        .await?;
    }
    Some(())
}

/// Appends and applies one batch as the entry at `index`. Returns `None` if the store fails.
pub(crate) async fn append(log: &RaftGroupLog, index: u64, batch: StampedBatch) -> Option<()> {
    let entry = Entry {
        term: Term(1),
        index: LogIndex(index),
        base_offset: Offset(-1),
        appended_at_ms: 1000 + index.cast_signed(),
        body: EntryBody::Data(vec![batch]),
    };
    let (done, answer) = tokio::sync::oneshot::channel();
    log.append(vec![entry], Box::new(move |result| drop(done.send(result))))
        .ok()?;
    answer.await.ok()?.ok()?;
    applied(log, index);
    Some(())
}

/// A request for everything up to the high watermark, with all tombstones expired. The map holds about half the keys.
pub(crate) fn everything(log: &RaftGroupLog) -> CleanerRequest {
    CleanerRequest {
        before: log.high_watermark(),
        tombstones_before: log.high_watermark(),
        log_start_offset: Offset::ZERO,
        segment_bytes: 1500,
        merge_span_ms: i64::MAX,
        key_map_bytes: 300,
    }
}

/// Runs passes until nothing is left to do, and returns their number.
pub(crate) async fn clean(
    log: &RaftGroupLog,
    request: CleanerRequest,
) -> Result<u32, CompactionError> {
    let mut passes = 0;
    while log.needs_cleaning(&request) {
        let mut pass = log.clean(request);
        pass.set_urgent(passes % 2 == 1);
        while pass.step(5000).await?.is_some() {}
        passes += 1;
        assert!(passes < 500, "the passes make no progress");
    }
    Ok(passes)
}

/// Waits for a checkpoint, and then purges the Raft log behind the compacted segments.
pub(crate) async fn purge(log: &RaftGroupLog) -> Option<()> {
    tokio::time::sleep(Duration::from_millis(300)).await;
    match log.advance_log_start(log.compaction_status().end) {
        Some(upto) => log.purge(upto).ok(),
        None => Some(()),
    }
}

/// Writes, compacts and purges in rounds of 20 entries until the log has `count`. Returns `None` if the store fails.
pub(crate) async fn live(log: &RaftGroupLog, count: u64) -> Option<()> {
    for end in (20..=count).step_by(20) {
        fill(log, end).await?;
        clean(log, everything(log)).await.ok()?;
        purge(log).await?;
    }
    Some(())
}

/// All batches from `from` on. Fails unless a consumer's position reaches the high watermark.
async fn batches(log: &RaftGroupLog, mut from: Offset) -> Vec<StampedBatch> {
    let (mut all, end) = (Vec::new(), log.high_watermark());
    while from < end {
        all.extend(log.fetch(from, 1000, end).await.unwrap());
        let next = all.last().map(StampedBatch::next_offset);
        assert!(next > Some(from), "the reader is stuck at {from}");
        from = next.unwrap();
    }
    all
}

pub(crate) async fn read(log: &RaftGroupLog, from: Offset) -> Vec<(Offset, Record)> {
    let all = batches(log, from).await;
    let all = all
        .iter()
        .flat_map(|batch| records(batch, &LIMITS).unwrap());
    all.filter(|(offset, _)| *offset >= from).collect()
}

/// Everything that was written to the log so far.
pub(crate) fn written(log: &RaftGroupLog) -> Vec<(Offset, Record)> {
    let all = (0..).map(Offset).zip((0..).flat_map(records_of));
    all.take_while(|(offset, _)| *offset < log.high_watermark())
        .collect()
}

/// The newest record of each key that is not deleted, in offset order.
pub(crate) fn table(records: &[(Offset, Record)]) -> Vec<(Offset, Record)> {
    let newest: BTreeMap<_, _> = records
        .iter()
        .map(|one| (one.1.key.clone(), one.clone()))
        .collect();
    let mut live: Vec<_> = newest
        .into_values()
        .filter(|(_, record)| record.value.is_some())
        .collect();
    live.sort_by_key(|(offset, _)| *offset);
    live
}

/// Checks that the log holds only written records, and gives each key its newest value.
pub(crate) async fn check_table(log: &RaftGroupLog, context: &str) {
    assert_eq!(log.is_damaged(), None, "{context}");
    let (found, written) = (read(log, Offset::ZERO).await, written(log));
    assert!(found.is_sorted_by(|one, next| one.0 < next.0), "{context}");
    assert!(
        found.iter().all(|one| written[one.0.0 as usize] == *one),
        "{context}"
    );
    assert!(
        table(&found) == table(&written),
        "{context}: a key has the wrong value"
    );
}

/// Checks a fetch at every offset, and a search for every timestamp.
pub(crate) async fn check_seeks(log: &RaftGroupLog) {
    let (all, end) = (batches(log, Offset::ZERO).await, log.high_watermark());
    for from in (0..end.0).map(Offset) {
        let next = all.iter().find(|batch| batch.next_offset() > from);
        assert_eq!(
            log.fetch(from, 1, end).await.unwrap().first(),
            next,
            "at {from}"
        );
    }
    let found = read(log, Offset::ZERO).await;
    for from in (0..=found.last().unwrap().0.0).map(Offset) {
        let fetched = log.fetch(from, 1 << 20, end).await.unwrap();
        let mut records = fetched
            .iter()
            .flat_map(|batch| records(batch, &LIMITS).unwrap());
        assert!(
            records.any(|(offset, _)| offset >= from),
            "no record at or after {from}"
        );
    }
    for at_ms in written(log).iter().map(|(_, record)| record.timestamp_ms) {
        let mut times = found
            .iter()
            .map(|(offset, record)| (*offset, record.timestamp_ms));
        let first = times.find(|(_, timestamp_ms)| *timestamp_ms >= at_ms);
        assert_eq!(
            log.offset_for_timestamp(at_ms).await.unwrap(),
            first,
            "at {at_ms} ms"
        );
    }
}

/// The names and sizes of the compacted segment files.
pub(crate) fn files(vfs: &SimVfs) -> Vec<(String, u64)> {
    let all = vfs.list(DIR.as_ref()).unwrap_or_default().into_iter();
    let compacted = all.filter(|entry| entry.name.ends_with(".compacted"));
    compacted
        .map(|entry| (entry.name, entry.len_bytes))
        .collect()
}

/// Waits until the only compacted segment files are those in use.
pub(crate) async fn check_no_leftovers(vfs: &SimVfs, log: &RaftGroupLog) {
    let on_disk = || {
        files(vfs)
            .iter()
            .map(|(_, len_bytes)| len_bytes)
            .sum::<u64>()
    };
    until(|| on_disk() == log.compaction_status().size_bytes).await;
}

/// Installs the snapshot at the start of `leader`'s log.
pub(crate) async fn install_snapshot(leader: &RaftGroupLog, follower: &RaftGroupLog) -> Option<()> {
    let start = leader.log_start().unwrap();
    let offsets: usize = (0..=start.index.0)
        .map(|index| records_of(index).len())
        .sum();
    let log_start = Offset(offsets as i64);
    let mut sender = leader.send_compacted().unwrap();
    if let Some(wanted) = follower
        .receive_offer((1, 1), &sender.manifest(), log_start)
        .await
        .ok()?
    {
        sender.select(wanted);
        while let Some(chunk) = sender.next_chunk(700).await.ok()? {
            follower.receive_chunk((1, 1), chunk).await.ok()?;
        }
        follower.commit_received((1, 1)).await.ok()?;
    }
    if follower.log_start() < Some(start) {
        follower
            .reset(id(start.index.0), log_start, Bytes::new())
            .await
            .ok()?;
    }
    Some(())
}
