//! A restart needs no free disk space, and only bounded memory, and it reads the journal from the disk once.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{CrashPlan, Env, Vfs as _};
use floe_journal::{Journal, JournalConfig, LogKind};
use floe_model::{Level, LogIndex, NodeId, RaftGroupId};
use futures::future::join_all;

use crate::{
    GROUP, append, applied, checkpoint, config, create, disk, id, life, replicated_entry, until,
    vote,
};

const TAIL_BYTES: u64 = 256 << 10;

/// Opens a store that takes checkpoints only on request.
async fn open(env: &Env) -> Journal {
    let config = JournalConfig {
        journal_bytes: 64 << 20,
        journal_segment_bytes: 1 << 20,
        partition_segment_bytes: 1 << 20,
        checkpoint_interval_ms: 3_600_000,
        tail_bytes: TAIL_BYTES,
        ..config()
    };
    let journal = Journal::open(config, NodeId(1), env).await.unwrap();
    if journal.level() < Level::CHECKPOINT_RESERVE {
        journal.seal(Level::CHECKPOINT_RESERVE).await.unwrap();
        until(|| journal.metrics().checkpoints > 0 && journal.metrics().free_journal_segments >= 2)
            .await;
    }
    journal
}

#[test]
fn every_start_on_a_full_disk_can_vote_append_and_take_checkpoints() {
    let vfs = disk();
    life(&vfs, async |env| {
        drop(create(&open(env).await, GROUP).await)
    });
    vfs.crash(CrashPlan::LoseUnsynced);
    vfs.set_capacity(0);

    let plans = [
        CrashPlan::LoseUnsynced,
        CrashPlan::Process,
        CrashPlan::KeepRandomSectors,
    ];
    for (start, plan) in (0_u64..30).zip(plans.into_iter().cycle()) {
        life(&vfs, async |env| {
            let journal = open(env).await;
            let log = journal.group(GROUP).unwrap();
            assert_eq!(log.last_log_id(), start.checked_sub(1).map(id));

            vote(&log, &format!("term {start}")).await;
            append(&log, start, 10).await.unwrap();
            applied(&log, start);
            checkpoint(&journal, &log).await;

            if start % 2 == 0 {
                journal.shutdown().await.unwrap();
            }
        });
        vfs.crash(plan);
    }

    life(&vfs, async |env| {
        open(env).await.delete_group(GROUP).await.unwrap()
    });
}

#[test]
fn the_entries_that_a_power_failure_took_from_the_segments_do_not_fill_the_memory() {
    // A single entry has no successor that shows it to be committed.
    for (count, value_bytes) in [(20, 5000), (1, 100_000)] {
        let vfs = disk();
        let ids = || (1000..1020).map(RaftGroupId);
        life(&vfs, async |env| {
            let journal = open(env).await;
            for id in ids() {
                let log = create(&journal, id).await;
                vote(&log, "vote").await;
                for index in 0..count {
                    append(&log, index, value_bytes).await.unwrap();
                    applied(&log, index);
                }
                until(|| journal.metrics().unwritten_bytes == 0).await;
            }
            assert_eq!(journal.metrics().checkpoints, 1);
        });

        // The third start relies on the checkpoint of the second.
        for start in 0..3 {
            vfs.crash(CrashPlan::LoseUnsynced);
            life(&vfs, async |env| {
                let journal = open(env).await;
                assert!(journal.metrics().tail_bytes < TAIL_BYTES);

                for log in ids().map(|id| journal.group(id).unwrap()) {
                    for index in (0..count).map(LogIndex) {
                        let read = log.read_entries(index..index.next(), 1).await.unwrap();
                        assert_eq!(read, [replicated_entry(index.0, value_bytes)]);
                    }
                }
                if start == 1 {
                    journal.shutdown().await.unwrap();
                }
            });
        }
    }
}

#[test]
fn the_entries_are_restored_from_what_the_scan_of_the_journal_has_read() {
    const ENTRIES: u32 = 1000;
    const READ_LATENCY: Duration = Duration::from_secs(1);
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        for index in 0..u64::from(ENTRIES) {
            append(&log, index, 10_000).await.unwrap();
            applied(&log, index);
        }
    });

    vfs.crash(CrashPlan::LoseUnsynced);
    vfs.set_read_latency(READ_LATENCY);
    life(&vfs, async |env| {
        let began_at = env.clock.now();
        let journal = open(env).await;
        let took = env.clock.now() - began_at;

        let last = journal.group(GROUP).unwrap().last_log_id();
        assert_eq!(last, Some(id(u64::from(ENTRIES) - 1)));
        assert!(
            (READ_LATENCY..READ_LATENCY * ENTRIES / 4).contains(&took),
            "{took:?}"
        );
    });
}

#[test]
fn checkpoints_stop_growing_with_the_deleted_groups() {
    let vfs = disk();
    let first = RaftGroupId::PARTITIONS_FIRST.0;
    let kept = RaftGroupId(first + 1);
    let image_bytes = || {
        let files = vfs.list(Path::new("/data")).unwrap();
        files
            .iter()
            .find(|file| file.name == "ckpt.0")
            .unwrap()
            .len_bytes
    };
    // The other ids belong to partitions on other nodes.
    let ids =
        |round: u64| (1500 * round..1500 * (round + 1)).map(|nth| RaftGroupId(first + 2 * nth));

    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, kept).await;

        let mut sizes = Vec::new();
        for round in 0..3 {
            join_all(ids(round).map(|id| create(&journal, id))).await;
            join_all(ids(round).map(|id| journal.delete_group(id))).await;
            checkpoint(&journal, &log).await;
            sizes.push(image_bytes());
        }
        assert_eq!(sizes[0], sizes[2]);
    });
    vfs.crash(CrashPlan::LoseUnsynced);

    let moved_here = RaftGroupId(first + 3);
    life(&vfs, async |env| {
        let journal = open(env).await;
        assert!((0..3).flat_map(ids).all(|id| journal.is_deleted(id)));
        assert!(!journal.is_deleted(kept) && !journal.is_deleted(RaftGroupId(first + 8997)));

        journal
            .renew_group(moved_here, LogKind::Data, Bytes::from_static(b"new"))
            .await
            .unwrap();
    });
    vfs.crash(CrashPlan::LoseUnsynced);

    life(&vfs, async |env| {
        assert_eq!(open(env).await.groups(), [kept, moved_here])
    });
}
