//! A follower keeps receiving records while its disk is full.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{CrashPlan, Env, SimVfs, Vfs as _};
use floe_journal::{Journal, JournalConfig, RaftGroupLog};
use floe_model::{LogIndex, NodeId, Offset};

use super::{GROUP, applied, config_for_large_entries, create, disk, id, life, replicate, until};

const PATIENCE: Duration = Duration::from_secs(10);

#[test]
fn a_followers_backlog_leaves_half_of_the_reserve_for_compaction() {
    const RESERVE_BYTES: u64 = 2 << 20;
    let vfs = disk();
    let free_bytes = || vfs.available_bytes(Path::new("/data")).unwrap();
    life(&vfs, async |env| {
        let config = JournalConfig {
            disk_reserve_bytes: RESERVE_BYTES,
            ..config_for_large_entries()
        };
        let journal = Journal::open(config, NodeId(1), env).await.unwrap();
        until(|| journal.metrics().free_journal_segments >= 2).await;
        let log = create(&journal, GROUP).await;
        until(|| journal.metrics().free_journal_segments >= 2).await;
        vfs.set_capacity((64 << 20) - free_bytes() + RESERVE_BYTES);
        for index in 0..30 {
            assert!(replicate(&log, index, 100_000).await);
            applied(&log, index);
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert!(free_bytes() > RESERVE_BYTES * 2 / 5, "{}", free_bytes());
        vfs.set_capacity(64 << 20);
        until(|| journal.metrics().unwritten_bytes == 0 && log.admit(1).is_ok()).await;
    });
}

#[test]
fn a_backlog_leaves_journal_space_for_a_snapshot_even_after_a_restart() {
    let config = || JournalConfig {
        journal_bytes: 64 << 20,
        tail_bytes: 64 << 20,
        disk_reserve_bytes: 8 << 20,
        ..config_for_large_entries()
    };
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = Journal::open(config(), NodeId(1), env).await.unwrap();
        let log = create(&journal, GROUP).await;
        until(|| journal.metrics().free_journal_segments >= 2).await;
        for index in (0..1000).take_while(|_| log.has_space_for_replicated_records(100_000)) {
            if index == 100 {
                tokio::time::sleep(PATIENCE).await;
                // Less than one journal file stays free.
                let free_bytes = vfs.available_bytes(Path::new("/data")).unwrap();
                vfs.set_capacity((64 << 20) - free_bytes + (3 << 20));
            }
            let stored = tokio::time::timeout(PATIENCE, replicate(&log, index, 100_000)).await;
            assert_eq!(stored, Ok(true), "entry {index}");
            applied(&log, index);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(journal.metrics().free_journal_segments, 0);
        assert!(log.has_space_for_replicated(100), "commands are accepted");
    });
    vfs.crash(CrashPlan::Process);
    life(&vfs, async |env| {
        let journal = Journal::open(config(), NodeId(1), env).await.unwrap();
        let log = journal.group(GROUP).unwrap();
        until(|| log.admit(1).is_err() && log.has_space_for_snapshot(100)).await;
        assert!(!log.has_space_for_snapshot(3 << 20));
        let reset = log.reset(id(2000), Offset(2001), Bytes::from_static(b"state"));
        tokio::time::timeout(PATIENCE, reset)
            .await
            .unwrap()
            .unwrap();
        until(|| log.admit(1).is_ok()).await;
    });
}

/// Opens a store that has no spare journal files.
async fn open_without_spares(env: &Env) -> Journal {
    let config = JournalConfig {
        journal_bytes: 64 << 20,
        tail_bytes: 64 << 20,
        disk_reserve_bytes: 16 << 20,
        prewrite: false,
        ..config_for_large_entries()
    };
    Journal::open(config, NodeId(1), env).await.unwrap()
}

fn leave_less_than_a_journal_file(vfs: &SimVfs) {
    let free_bytes = vfs.available_bytes(Path::new("/data")).unwrap();
    vfs.set_capacity((64 << 20) - free_bytes + (7 << 19));
}

async fn store(log: &RaftGroupLog, index: u64) {
    let stored = tokio::time::timeout(PATIENCE, replicate(log, index, 100_000)).await;
    assert_eq!(stored, Ok(true), "entry {index}");
}

#[test]
fn the_only_journal_file_gets_a_successor_on_a_full_disk() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open_without_spares(env).await;
        let log = create(&journal, GROUP).await;
        for index in 0..45 {
            if index == 38 {
                tokio::time::sleep(PATIENCE).await;
                leave_less_than_a_journal_file(&vfs);
            }
            store(&log, index).await;
            applied(&log, index);
        }
    });
}

#[test]
fn uncommitted_entries_do_not_block_an_election_after_a_restart_on_a_full_disk() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open_without_spares(env).await;
        store(&create(&journal, GROUP).await, 0).await;
    });
    vfs.crash(CrashPlan::Process);
    leave_less_than_a_journal_file(&vfs);
    life(&vfs, async |env| {
        let journal = open_without_spares(env).await;
        let log = journal.group(GROUP).unwrap();
        let (done, saved) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        log.save_vote(Bytes::from_static(b"vote"), done).unwrap();
        let saved = tokio::time::timeout(PATIENCE, saved).await;
        saved.unwrap().unwrap().unwrap();
        log.truncate_from(LogIndex(0)).unwrap();
        store(&log, 0).await;
    });
}

#[test]
fn records_leave_a_growing_journal_file_the_space_for_a_deletion() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open_without_spares(env).await;
        let log = create(&journal, GROUP).await;
        leave_less_than_a_journal_file(&vfs);
        for index in (0..100).take_while(|_| log.has_space_for_replicated_records(100_000)) {
            store(&log, index).await;
            applied(&log, index);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let deleted = tokio::time::timeout(PATIENCE, journal.delete_group(GROUP)).await;
        deleted.unwrap().unwrap();
    });
}

#[test]
fn a_segment_write_without_space_does_not_hold_up_checkpoints() {
    let vfs = disk();
    life(&vfs, async |env| {
        let config = JournalConfig {
            disk_reserve_bytes: 0,
            ..config_for_large_entries()
        };
        let journal = Journal::open(config, NodeId(1), env).await.unwrap();
        let log = create(&journal, GROUP).await;
        store(&log, 0).await;
        tokio::time::sleep(PATIENCE).await;
        let free_bytes = vfs.available_bytes(Path::new("/data")).unwrap();
        vfs.set_capacity((64 << 20) - free_bytes + 50_000);
        applied(&log, 0);
        tokio::time::sleep(PATIENCE).await;
        let before = journal.metrics().checkpoints;
        log.request_checkpoint();
        until(|| journal.metrics().checkpoints > before).await;
        assert!(journal.metrics().unwritten_bytes > 0);
    });
}
