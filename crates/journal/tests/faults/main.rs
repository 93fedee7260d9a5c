//! Single faults and bounds, each with what must follow.
#![allow(clippy::unwrap_used)]

mod backlog;
mod bounds;
mod compaction;
mod damage;
mod deletion;
mod direct_writes;
mod emptied;
mod first_steps;
mod gaps;
mod healing;
mod lagging_consumer;
mod lost_journal;
mod lost_writes;
mod point_reads;
mod pressure;
mod reads;
mod real_threads;
mod refusals;
mod refusing_disk;
mod renewal;
mod reserve;
mod restart;
mod steady_writes;
mod watched_disk;
mod write_through;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{Env, RealNet, Rng, SimClock, SimVfs, Spawn};
use floe_journal::{Journal, JournalConfig, LogKind, RaftGroupLog, StoreError};
use floe_model::{LogId, LogIndex, NodeId, Offset, RaftGroupId, Term};
use floe_record::{BatchBuilder, Compression, Entry, EntryBody, Record, StampedBatch};
use floe_testkit::eventually_within;

const GROUP: RaftGroupId = RaftGroupId(1000);

fn disk() -> SimVfs {
    SimVfs::new(Rng::from_seed(7), 64 << 20)
}

fn life(vfs: &SimVfs, work: impl AsyncFnOnce(&Env)) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        let rng = Rng::from_seed(3);
        let spawn = Spawn::sim(rng.fork(), Duration::from_micros(50));
        let env = Env {
            net: Arc::new(RealNet),
            vfs: Arc::new(vfs.clone()),
            clock: Arc::new(SimClock::new(1_000_000)),
            rng,
            spawn: spawn.with_disk(vfs.clone()),
        };
        work(&env).await;
    });
}

fn config() -> JournalConfig {
    JournalConfig {
        journal_bytes: 8 * (32 << 10),
        journal_segment_bytes: 32 << 10,
        partition_segment_bytes: 8 << 10,
        tail_bytes: 256 << 10,
        uncommitted_group_bytes: 16 << 10,
        disk_reserve_bytes: 64 << 10,
        checkpoint_interval_ms: 50,
        ..JournalConfig::new("/data")
    }
}

/// A store for entries of hundreds of kilobytes. Segment writes are due once 512 KiB have been committed.
fn config_for_large_entries() -> JournalConfig {
    JournalConfig {
        journal_bytes: 16 << 20,
        journal_segment_bytes: 4 << 20,
        partition_segment_bytes: 64 << 20,
        tail_bytes: 4 << 20,
        uncommitted_group_bytes: 1 << 20,
        ..config()
    }
}

async fn open(env: &Env) -> Journal {
    Journal::open(config(), NodeId(1), env).await.unwrap()
}

async fn create(journal: &Journal, id: RaftGroupId) -> RaftGroupLog {
    journal
        .create_group(id, LogKind::Data, Bytes::new())
        .await
        .unwrap()
}

fn entry(index: u64, value_bytes: usize) -> Entry {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        timestamp_ms: i64::try_from(index).unwrap(),
        key: None,
        value: Some(Bytes::from(vec![b'v'; value_bytes])),
        headers: Vec::new(),
    });
    Entry {
        term: Term(1),
        index: LogIndex(index),
        base_offset: Offset(-1),
        appended_at_ms: 5,
        body: EntryBody::Data(vec![StampedBatch::split(builder.build()).unwrap()]),
    }
}

fn id(index: u64) -> LogId {
    LogId {
        term: Term(1),
        index: LogIndex(index),
    }
}

/// Appends and waits for the disk.
async fn append(log: &RaftGroupLog, index: u64, value_bytes: usize) -> Result<(), StoreError> {
    let (done, answer) = tokio::sync::oneshot::channel();
    let done = Box::new(move |result| drop(done.send(result)));
    log.append(vec![entry(index, value_bytes)], done).unwrap();
    answer.await.unwrap().map(drop)
}

/// An entry as a follower receives it, in a log in which every entry has one record.
fn replicated_entry(index: u64, value_bytes: usize) -> Entry {
    let mut entry = entry(index, value_bytes);
    entry.stamp_offsets(Offset(index.cast_signed()));
    entry
}

/// Appends as a follower, and returns whether the entry has become durable.
async fn replicate(log: &RaftGroupLog, index: u64, value_bytes: usize) -> bool {
    let (done, answer) = tokio::sync::oneshot::channel();
    let done = Box::new(move |result| drop(done.send(result)));
    let entries = vec![replicated_entry(index, value_bytes)];
    log.append(entries, done).is_ok() && answer.await.unwrap().is_ok()
}

/// Saves a vote and waits for the disk.
async fn vote(log: &RaftGroupLog, vote: &str) {
    let (done, saved) = tokio::sync::oneshot::channel();
    let done = Box::new(move |result| drop(done.send(result)));
    log.save_vote(Bytes::from(vote.to_owned()), done).unwrap();

    let saved = tokio::time::timeout(Duration::from_secs(50), saved).await;
    saved.unwrap().unwrap().unwrap();
}

/// Waits for a checkpoint that covers what has happened so far.
async fn checkpoint(journal: &Journal, log: &RaftGroupLog) {
    for _ in 0..2 {
        let before = journal.metrics().checkpoints;
        log.request_checkpoint();
        until(|| journal.metrics().checkpoints > before).await;
    }
}

fn applied(log: &RaftGroupLog, index: u64) {
    log.applied(id(index), &mut || Bytes::from_static(b"state"));
}

/// A node gives up its leaderships by this measure, wherever the writer hangs.
#[test]
fn the_time_that_an_append_waits_for_a_hanging_disk_is_reported() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        append(&log, 0, 100).await.unwrap();
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(journal.writing_for(), Duration::ZERO);

        vfs.set_stall(Duration::from_secs(1_000_000));
        let waited = Duration::from_secs(6);
        let appended = tokio::time::timeout(waited, append(&log, 1, 100)).await;
        assert!(appended.is_err());
        assert!(journal.writing_for() >= waited);
    });
}

/// Waits in virtual time until `holds`.
async fn until(mut holds: impl FnMut() -> bool) {
    let limit = Duration::from_secs(50);
    eventually_within(limit, "the expected state", async || holds()).await;
}
