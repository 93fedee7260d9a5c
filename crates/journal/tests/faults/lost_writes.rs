//! The kernel's background write of a file fails once, and only the descriptors that were open then are told.

use std::path::Path;

use bytes::Bytes;
use floe_env::{CrashPlan, Env, LostPages, SimVfs};
use floe_journal::{Journal, JournalConfig, RaftGroupLog, StoreStatus};
use floe_model::{Level, LogIndex, NodeId, RaftGroupId};

use crate::{
    GROUP, applied, checkpoint, config, create, disk, id, life, replicate, replicated_entry, until,
};

const GROUPS_DIR: &str = "/data/p";
const VALUE_BYTES: usize = 900;
const LARGE_BYTES: usize = 9_000;
const ALL_PAGES: [LostPages; 3] = [LostPages::Cached, LostPages::Evicted, LostPages::Unreadable];
/// With the second limit, no descriptor can be held.
const FILE_LIMITS: [usize; 2] = [512, 1];

/// Opens a store that takes checkpoints only on request.
async fn open(env: &Env, segment_files_open: usize) -> Journal {
    let journal = try_open(env, segment_files_open).await;
    journal.unwrap()
}

async fn try_open(env: &Env, segment_files_open: usize) -> Option<Journal> {
    let config = JournalConfig {
        journal_bytes: 32 << 20,
        journal_segment_bytes: 1 << 20,
        partition_segment_bytes: 32 << 10,
        write_through_bytes: 8 << 10,
        tail_bytes: 64 << 20,
        checkpoint_interval_ms: 3_600_000,
        segment_files_open,
        ..config()
    };
    Journal::open(config, NodeId(1), env).await.ok()
}

/// Commits entries up to `count`, and waits until they are written to their segments.
async fn fill(journal: &Journal, log: &RaftGroupLog, count: u64) {
    let first = log.last_log_id().map_or(0, |last| last.index.0 + 1);
    for index in first..count {
        assert!(replicate(log, index, VALUE_BYTES).await);
        applied(log, index);
    }
    until(|| journal.metrics().unwritten_bytes == 0).await;
}

fn is_poisoned(journal: &Journal) -> bool {
    matches!(*journal.status().borrow(), StoreStatus::Poisoned { .. })
}

/// Loses the unsynced writes to the files that end with `suffix`, and checks that the next checkpoint stops the store.
async fn lose_writes(vfs: &SimVfs, journal: &Journal, suffix: &str, pages: LostPages) {
    assert!(vfs.fail_writeback(Path::new(GROUPS_DIR), suffix, pages) > 0);

    let before = journal.metrics().checkpoints;
    journal.group(GROUP).unwrap().request_checkpoint();
    until(|| is_poisoned(journal) || journal.metrics().checkpoints > before).await;
    assert!(is_poisoned(journal), "{suffix}, {pages:?}");
}

/// Checks that the log has all its entries, also after a checkpoint and a power failure.
fn assert_recovered(vfs: &SimVfs, count: u64, value_bytes: fn(u64) -> usize) {
    for _ in 0..2 {
        life(vfs, async |env| {
            let journal = open(env, 512).await;
            let log = journal.group(GROUP).unwrap();
            assert_eq!(log.is_damaged(), None);
            assert_eq!(log.last_log_id(), Some(id(count - 1)));

            for index in (0..count).map(LogIndex) {
                let read = log.read_entries(index..index.next(), 1).await.unwrap();
                assert!(read == [replicated_entry(index.0, value_bytes(index.0))]);
            }
            for (id, _) in log.state_files() {
                assert_eq!(log.read_state_file(id), Some(Bytes::from_static(b"state")));
            }
            journal.shutdown().await.unwrap();
        });
        vfs.crash(CrashPlan::LoseUnsynced);
    }
}

/// A disk whose process has crashed with 10 synced entries, and 70 unsynced ones in three segments.
fn crashed_disk() -> SimVfs {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env, 512).await;
        let log = create(&journal, GROUP).await;
        fill(&journal, &log, 10).await;
        checkpoint(&journal, &log).await;
        fill(&journal, &log, 80).await;
        assert_eq!(log.segment_count(), 3);
    });
    vfs.crash(CrashPlan::Process);
    vfs
}

#[test]
fn no_checkpoint_covers_a_lost_write() {
    let closed = "00000000000000000000.log";
    let cases = [
        (closed, 512),
        (closed, 1),
        (".log", 512),
        (".log", 1),
        (".idx", 512),
        (".state", 512),
    ];

    for (suffix, files_max) in cases {
        for pages in ALL_PAGES {
            let vfs = disk();
            life(&vfs, async |env| {
                let journal = open(env, files_max).await;
                let log = create(&journal, GROUP).await;
                fill(&journal, &log, 50).await;
                lose_writes(&vfs, &journal, suffix, pages).await;
            });
            vfs.crash(CrashPlan::Process);
            assert_recovered(&vfs, 50, |_| VALUE_BYTES);
        }
    }
}

#[test]
fn an_index_or_state_file_whose_descriptor_cannot_be_held_is_synced_at_once() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env, 1).await;
        let log = create(&journal, GROUP).await;
        fill(&journal, &log, 50).await;

        let unsynced =
            |suffix| vfs.fail_writeback(Path::new(GROUPS_DIR), suffix, LostPages::Evicted);
        assert_eq!([".idx", ".state", ".log"].map(unsynced), [0, 0, 2]);
    });
}

#[test]
fn no_checkpoint_covers_a_lost_write_of_the_recovery() {
    for (files_max, pages) in FILE_LIMITS
        .into_iter()
        .flat_map(|max| ALL_PAGES.map(|it| (max, it)))
    {
        let vfs = crashed_disk();
        life(&vfs, async |env| {
            let journal = open(env, files_max).await;
            lose_writes(&vfs, &journal, ".log", pages).await;
        });
        vfs.crash(CrashPlan::Process);
        assert_recovered(&vfs, 80, |_| VALUE_BYTES);
    }
}

#[test]
fn no_checkpoint_covers_a_lost_write_of_entries_that_did_not_fit_in_memory() {
    for segment_files_open in FILE_LIMITS {
        let vfs = crashed_disk();
        vfs.crash(CrashPlan::LoseUnsynced);
        life(&vfs, async |env| {
            let config = JournalConfig {
                journal_bytes: 32 << 20,
                journal_segment_bytes: 1 << 20,
                checkpoint_interval_ms: 3_600_000,
                segment_files_open,
                ..config()
            };
            let journal = Journal::open(config, NodeId(1), env).await.unwrap();
            lose_writes(&vfs, &journal, ".log", LostPages::Evicted).await;
        });
        vfs.crash(CrashPlan::Process);
        assert_recovered(&vfs, 80, |_| VALUE_BYTES);
    }
}

#[test]
fn more_dirty_partitions_than_descriptors_cost_neither_descriptors_nor_syncs() {
    const FILES_MAX: usize = 16;
    const GROUPS: u64 = 100;

    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env, FILES_MAX).await;
        let mut logs = Vec::new();
        for nth in 0..GROUPS {
            logs.push(create(&journal, RaftGroupId(GROUP.0 + nth)).await);
        }

        for index in 0..3 {
            for log in &logs {
                assert!(replicate(log, index, 100).await);
                applied(log, index);
            }
            until(|| journal.metrics().unwritten_bytes == 0).await;
            assert_eq!(vfs.open_files(Path::new(GROUPS_DIR)), FILES_MAX);
        }
        assert_eq!(journal.metrics().checkpoint_syncs, 0);

        journal.clone().shutdown().await.unwrap();
        assert_eq!(journal.metrics().checkpoint_syncs, GROUPS);
    });
}

#[test]
fn a_checkpoint_reads_nothing_while_the_descriptors_suffice() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env, 512).await;
        let log = create(&journal, GROUP).await;
        fill(&journal, &log, 80).await;

        let before_bytes = vfs.bytes_read();
        checkpoint(&journal, &log).await;
        assert_eq!(vfs.bytes_read(), before_bytes);

        // The cache keeps the active segment.
        assert_eq!(vfs.open_files(Path::new(GROUPS_DIR)), 1);
    });
}

#[test]
fn recovery_rewrites_the_unsynced_end_without_reading_it() {
    let vfs = crashed_disk();
    assert_eq!(
        vfs.fail_writeback(Path::new(GROUPS_DIR), ".log", LostPages::Unreadable),
        3
    );

    assert_recovered(&vfs, 80, |_| VALUE_BYTES);
    assert_eq!(vfs.failed_reads(), 0);
}

#[test]
fn a_crash_at_any_step_of_that_recovery_loses_nothing() {
    for plan in [CrashPlan::Process, CrashPlan::KeepRandomSectors] {
        for operations in 0.. {
            let vfs = crashed_disk();
            vfs.fail_writeback(Path::new(GROUPS_DIR), "", LostPages::Unreadable);

            let mut is_complete = false;
            vfs.set_budget(Some(operations));
            life(&vfs, async |env| {
                is_complete = try_open(env, 512).await.is_some()
            });
            vfs.crash(plan);

            assert_recovered(&vfs, 80, |_| VALUE_BYTES);
            if is_complete {
                break;
            }
        }
    }
}

#[test]
fn a_lost_write_before_an_entry_that_was_written_through_is_recovered() {
    let value_bytes = |index| match index {
        ..2 | 12.. => LARGE_BYTES,
        _ => VALUE_BYTES,
    };

    for pages in ALL_PAGES {
        let vfs = disk();
        life(&vfs, async |env| {
            let journal = open(env, 512).await;
            journal.seal(Level::WRITE_ONCE).await.unwrap();
            let log = create(&journal, GROUP).await;

            for index in 0..13 {
                if index == 12 {
                    assert_eq!(vfs.fail_writeback(Path::new(GROUPS_DIR), ".log", pages), 1);
                }
                assert!(replicate(&log, index, value_bytes(index)).await);
                applied(&log, index);
                until(|| journal.metrics().unwritten_bytes == 0).await;
            }
            assert!(pages != LostPages::Cached || journal.metrics().bytes_written_once > 0);
        });
        vfs.crash(CrashPlan::Process);
        assert_recovered(&vfs, 13, value_bytes);
    }
}
