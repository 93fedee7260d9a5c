//! Log compaction under crashes, damage and concurrent reads: each key keeps its newest value, and no deleted key
//! returns.

pub(crate) mod history;
mod special_batches;
mod transactions;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{CrashPlan, Env, SimVfs, Vfs as _};
use floe_journal::{
    CleanerRequest, CompactionError, Journal, LogKind, RaftGroupLog, ReadError, StoreError,
};
use floe_model::{NodeId, Offset};

use self::history::{
    DIR, check_no_leftovers, check_seeks, check_table, clean, everything, files, fill,
    install_snapshot, live, purge, read, table, written,
};
use crate::{GROUP, config, create, disk, life, open, until};

const PLANS: [CrashPlan; 3] = [
    CrashPlan::Process,
    CrashPlan::LoseUnsynced,
    CrashPlan::KeepRandomSectors,
];

/// Opens the store and its one log. Returns `None` if the disk fails.
async fn try_open(env: &Env) -> Option<(Journal, RaftGroupLog)> {
    let journal = Journal::open(config(), NodeId(1), env).await.ok()?;
    let log = journal
        .create_group(GROUP, LogKind::Data, Bytes::new())
        .await
        .ok()?;
    Some((journal, log))
}

/// Opens a second store on its own disk.
async fn second_store(env: &Env) -> (Journal, RaftGroupLog) {
    let env = Env {
        vfs: Arc::new(disk()),
        ..env.clone()
    };
    try_open(&env).await.unwrap()
}

/// A stopped node's disk with 60 compacted entries.
fn compacted_disk() -> SimVfs {
    let vfs = disk();
    life(&vfs, async |env| {
        let (journal, log) = try_open(env).await.unwrap();
        live(&log, 60).await.unwrap();
        journal.shutdown().await.unwrap();
    });
    vfs.crash(CrashPlan::Process);
    vfs
}

#[test]
fn only_the_newest_record_of_each_key_remains_and_every_offset_can_be_fetched() {
    let vfs = disk();
    life(&vfs, async |env| {
        let (_journal, log) = try_open(env).await.unwrap();
        fill(&log, 50).await.unwrap();
        let keeping = CleanerRequest {
            tombstones_before: Offset::ZERO,
            ..everything(&log)
        };
        assert!(
            clean(&log, keeping).await.unwrap() > 2,
            "the keys fit in one map"
        );
        let kept = read(&log, Offset::ZERO).await;
        assert_eq!(kept.len(), 12, "one record per key");
        assert!(kept.iter().any(|(_, record)| record.value.is_none()));
        // The Raft log still has all records at first, and none of them may show.
        for count in [50, 57, 80] {
            fill(&log, count).await.unwrap();
            check_table(&log, "").await;
            check_seeks(&log).await;
            purge(&log).await.unwrap();
        }
        assert!(log.log_start().is_some());
        assert_eq!(log.first_offset(), Offset::ZERO);
        clean(&log, everything(&log)).await.unwrap();
        assert_eq!(read(&log, Offset::ZERO).await, table(&written(&log)));
        check_no_leftovers(&vfs, &log).await;
    });
}

/// In some rounds the last record is an expired tombstone, so that only an empty batch leads a reader to the end.
#[test]
fn a_reader_reaches_the_end_after_every_round_and_the_disk_stays_flat() {
    let vfs = disk();
    life(&vfs, async |env| {
        let (_journal, log) = try_open(env).await.unwrap();
        for count in 1..200 {
            fill(&log, count).await.unwrap();
            clean(&log, everything(&log)).await.unwrap();
            purge(&log).await.unwrap();
            assert_eq!(read(&log, Offset::ZERO).await, table(&written(&log)));
            assert!(log.size_bytes() < 24 << 10 && files(&vfs).len() < 12);
        }
    });
}

#[test]
fn a_crash_at_any_write_boundary_of_compaction_keeps_every_key() {
    for plan in PLANS {
        let boundaries = (0..).take_while(|boundary| !crash_while_cleaning(plan, *boundary));
        assert!(boundaries.count() > 100, "the budget was never the limit");
    }
}

/// Returns `true` if `boundary` changes of the disk were enough for the whole round.
fn crash_while_cleaning(plan: CrashPlan, boundary: u64) -> bool {
    let (vfs, mut is_finished) = (disk(), false);
    life(&vfs, async |env| {
        let (_journal, log) = try_open(env).await.unwrap();
        fill(&log, 10).await.unwrap();
        vfs.set_budget(Some(boundary));
        is_finished = live(&log, 20).await.is_some() && fill(&log, 21).await.is_some();
    });
    // The second crash loses whatever the recovery from the first one relied on without syncing it.
    for (plan, count) in [(plan, 0), (CrashPlan::LoseUnsynced, 24)] {
        vfs.crash(plan);
        life(&vfs, async |env| {
            let (_journal, log) = try_open(env).await.unwrap();
            let context = format!("{plan:?} at boundary {boundary}");
            fill(&log, count).await.unwrap();
            check_table(&log, &context).await;
            check_no_leftovers(&vfs, &log).await;
            if count > 0 {
                clean(&log, everything(&log)).await.unwrap();
                assert!(
                    read(&log, Offset::ZERO).await == table(&written(&log)),
                    "{context}"
                );
            }
        });
    }
    is_finished
}

/// The follower has compacted values of keys whose tombstones the leader has already removed.
#[test]
fn a_crash_at_any_write_boundary_of_a_transfer_revives_no_key() {
    for plan in PLANS {
        let boundaries = (0..).take_while(|boundary| !crash_while_receiving(plan, *boundary));
        assert!(boundaries.count() > 10, "the budget was never the limit");
    }
}

fn crash_while_receiving(plan: CrashPlan, boundary: u64) -> bool {
    let (vfs, mut is_finished) = (disk(), false);
    let leader = async |env: &Env| {
        let (journal, log) = second_store(env).await;
        fill(&log, 40).await.unwrap();
        clean(
            &log,
            CleanerRequest {
                key_map_bytes: 1 << 20,
                ..everything(&log)
            },
        )
        .await
        .unwrap();
        purge(&log).await.unwrap();
        (journal, log)
    };
    life(&vfs, async |env| {
        let (_journal, log) = try_open(env).await.unwrap();
        fill(&log, 8).await.unwrap();
        clean(&log, everything(&log)).await.unwrap();
        let (_other, leader) = leader(env).await;
        vfs.set_budget(Some(boundary));
        is_finished = install_snapshot(&leader, &log).await.is_some();
    });
    vfs.crash(plan);
    life(&vfs, async |env| {
        let (_journal, log) = try_open(env).await.unwrap();
        let (_other, leader) = leader(env).await;
        // After a crash in the middle, the next leader may send either a snapshot or the missing entries.
        if boundary.is_multiple_of(2) {
            install_snapshot(&leader, &log).await.unwrap();
        }
        fill(&log, 45).await.unwrap();
        check_table(&log, &format!("{plan:?} at boundary {boundary}")).await;
        check_no_leftovers(&vfs, &log).await;
    });
    is_finished
}

#[test]
fn a_reader_never_fails_while_segments_are_replaced_and_purged() {
    let vfs = disk();
    life(&vfs, async |env| {
        let (_journal, log) = try_open(env).await.unwrap();
        fill(&log, 5).await.unwrap();
        let mut readings = 0;
        let reading = async {
            loop {
                let found = read(&log, Offset::ZERO).await;
                let written = written(&log);
                assert!(found.iter().all(|one| written[one.0.0 as usize] == *one));
                readings += 1;
                tokio::time::sleep(std::time::Duration::from_millis(3)).await;
            }
        };
        tokio::select! {
            lived = live(&log, 100) => lived.unwrap(),
            () = reading => {}
        }
        assert!(readings > 50);
        check_table(&log, "").await;
    });
}

#[test]
fn a_full_disk_fails_one_pass_and_not_the_next() {
    let vfs = compacted_disk();
    life(&vfs, async |env| {
        let (_journal, log) = try_open(env).await.unwrap();
        fill(&log, 70).await.unwrap();
        vfs.set_capacity(0);
        let failed = clean(&log, everything(&log)).await;
        assert!(
            matches!(failed, Err(CompactionError::Store(StoreError::Full))),
            "{failed:?}"
        );
        check_table(&log, "while full").await;
        vfs.set_capacity(64 << 20);
        clean(&log, everything(&log)).await.unwrap();
        assert_eq!(read(&log, Offset::ZERO).await, table(&written(&log)));
        check_no_leftovers(&vfs, &log).await;
    });
}

#[test]
fn the_log_start_offset_may_lie_anywhere() {
    for start in (0..=140).step_by(7).map(Offset) {
        let vfs = compacted_disk();
        life(&vfs, async |env| {
            let (_journal, log) = try_open(env).await.unwrap();
            fill(&log, 71).await.unwrap();
            clean(
                &log,
                CleanerRequest {
                    log_start_offset: start,
                    ..everything(&log)
                },
            )
            .await
            .unwrap();
            purge(&log).await.unwrap();
            let mut expected = table(&written(&log));
            expected.retain(|(offset, _)| *offset >= start);
            assert_eq!(read(&log, start).await, expected, "from {start}");
            check_no_leftovers(&vfs, &log).await;
        });
    }
}

#[test]
fn a_flipped_bit_is_found_and_never_sent_and_a_repair_keeps_the_rest() {
    let (last, len_bytes) = files(&compacted_disk()).pop().unwrap();
    let places = [0, 30, len_bytes - 50, len_bytes - 1].map(|byte| (last.as_str(), byte));
    for (name, byte) in places.into_iter().chain([("manifest", 30)]) {
        let vfs = compacted_disk();
        assert!(vfs.flip_bit(&Path::new(DIR).join(name), byte, 3));
        life(&vfs, async |env| {
            let journal = open(env).await;
            let log = create(&journal, GROUP).await;
            if let Some(mut sender) = log.send_compacted() {
                sender.select((0..100).collect());
                let failure = loop {
                    match sender.next_chunk(700).await {
                        Ok(chunk) => assert!(chunk.is_some(), "{name}:{byte} was sent"),
                        Err(error) => break error,
                    }
                };
                assert!(matches!(failure, ReadError::Damaged(_)));
            }
            assert!(log.is_damaged().is_some(), "{name}:{byte}");
            until(|| journal.damaged_groups() == [(GROUP, true)]).await;
        });
        vfs.crash(CrashPlan::Process);
        // A repair may need space for a journal segment of the default size.
        vfs.set_capacity(1 << 30);
        life(&vfs, async |env| {
            let repaired = floe_journal::repair::repair(Path::new("/data"), env)
                .await
                .unwrap();
            assert!(repaired.len() == 1 && !repaired[0].is_beyond_repair);
        });
        vfs.crash(CrashPlan::LoseUnsynced);
        life(&vfs, async |env| {
            let (_journal, log) = try_open(env).await.unwrap();
            fill(&log, 61).await.unwrap();
            let (found, written) = (read(&log, Offset::ZERO).await, written(&log));
            assert!(found.len() > 3 && found.iter().all(|one| written[one.0.0 as usize] == *one));
            if name == "manifest" {
                check_table(&log, "after the loss of the manifest").await;
            }
        });
    }
}

#[test]
fn a_missing_file_is_damage() {
    let (first, _) = files(&compacted_disk()).remove(0);
    for name in [first.as_str(), "manifest"] {
        let vfs = compacted_disk();
        vfs.remove_file(&Path::new(DIR).join(name)).unwrap();
        let left = files(&vfs);
        life(&vfs, async |env| {
            let journal = open(env).await;
            until(|| journal.damaged_groups() == [(GROUP, true)]).await;
            assert_eq!(files(&vfs), left, "a repair needs the other files");
        });
    }
}
