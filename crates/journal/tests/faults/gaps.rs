//! A repair gives up only what is unreadable, and reports exactly that.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use floe_env::{CrashPlan, Env, SimVfs, Vfs as _};
use floe_journal::repair::{GapPolicy, GivenUp, LogPlan, RepairError, inspect, repair_with};
use floe_journal::{Journal, LogKind};
use floe_model::{Level, LogIndex, NodeId, Offset};

use crate::damage::sealed_segments;
use crate::{GROUP, append, applied, config, create, disk, id, life, open, until};

const DIR: &str = "/data/p/00000000000003e8";
/// The number of records that `sealed_segments` writes, one per entry.
const RECORDS: i64 = 40;

/// The segments of the log, each with its length.
fn segments(vfs: &SimVfs) -> Vec<(PathBuf, u64)> {
    let mut files = vfs.list(Path::new(DIR)).unwrap();
    files.retain(|file| file.name.ends_with(".log"));
    files.sort_by(|one, other| one.name.cmp(&other.name));
    let paths = files
        .iter()
        .map(|file| (Path::new(DIR).join(&file.name), file.len_bytes));
    paths.collect()
}

async fn repair(env: &Env) -> Result<Vec<GivenUp>, RepairError> {
    let dir = Path::new("/data");
    let plan = LogPlan {
        gaps: GapPolicy::Anywhere,
        ..LogPlan::default()
    };
    let damages = inspect(dir, env).await?.damages;
    repair_with(dir, env, damages, BTreeMap::from([(GROUP, plan)])).await
}

/// Repairs the disk, checks that exactly the reported records are gone, and returns their offsets.
fn lost_in_repair(vfs: &SimVfs, records: i64) -> Vec<i64> {
    let mut reported = Vec::new();
    life(vfs, async |env| {
        let given_up = repair(env).await.unwrap().remove(0);
        assert!(!given_up.is_beyond_repair);
        reported.extend(given_up.gaps.iter().flat_map(|gap| gap.start.0..gap.end.0));
    });
    vfs.crash(CrashPlan::LoseUnsynced);
    life(vfs, async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        assert_eq!(
            (log.is_damaged(), log.next_offset()),
            (None, Offset(records))
        );
        assert!(reported.is_empty() || journal.level() == Level::BUDGETS_AND_REPAIR);
        let end = records.cast_unsigned();
        append(&log, end, 10).await.unwrap();
        applied(&log, end);
        for offset in 0..records {
            let batch = log.batch_at(Offset(offset)).await.unwrap().unwrap();
            assert_eq!(batch.is_gap(), reported.contains(&offset), "{offset}");
            let index = LogIndex(offset.cast_unsigned());
            let entry = log.read_entries(index..index.next(), 1).await.unwrap();
            assert_eq!(entry[0].is_gap(), batch.is_gap());
        }
        let first = (0..).find(|offset| !reported.contains(offset));
        let found = log.offset_for_timestamp(0).await.unwrap();
        assert_eq!(found.map(|(offset, _)| offset.0), first);
    });
    reported
}

#[test]
fn a_flipped_bit_costs_at_most_its_own_record() {
    let intact = disk();
    sealed_segments(&intact);
    let files = segments(&intact);
    for (path, len_bytes) in [&files[0], &files[2], files.last().unwrap()] {
        // The segment's header, the headers of an entry and of its batch, a record, and the last byte.
        for position in [3, 64, 68, 81, 90, 130, 143, 600, len_bytes - 1] {
            let vfs = intact.snapshot();
            assert!(vfs.flip_bit(path, position, 1));
            let lost = lost_in_repair(&vfs, RECORDS);
            assert_eq!(
                lost.len(),
                usize::from(position >= 64),
                "{path:?} {position}"
            );
        }
    }
}

#[test]
fn missing_segments_and_bad_sectors_become_gaps() {
    let intact = disk();
    sealed_segments(&intact);
    let files = segments(&intact);
    let first_of = |nth: usize| match files.get(nth) {
        Some((path, _)) => path.file_stem().unwrap().to_str().unwrap().parse().unwrap(),
        None => RECORDS,
    };
    for missing in [0..1, 1..3, files.len() - 1..files.len(), 0..files.len()] {
        for extensions in [&["log"][..], &["log", "idx"]] {
            let vfs = intact.snapshot();
            for (path, _) in &files[missing.clone()] {
                for extension in extensions {
                    // The last segment has no index file.
                    drop(vfs.remove_file(&path.with_extension(extension)));
                }
            }
            let expected: Vec<i64> = (first_of(missing.start)..first_of(missing.end)).collect();
            assert_eq!(lost_in_repair(&vfs, RECORDS), expected);
        }
    }
    let vfs = intact.snapshot();
    assert!(vfs.set_unreadable(&files[1].0, 4200..4300));
    let lost = lost_in_repair(&vfs, RECORDS);
    assert!(
        (1..=5).contains(&lost.len()) && lost[0] > first_of(1),
        "{lost:?}"
    );
}

#[test]
fn the_entries_after_a_damaged_one_in_the_journal_are_kept() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        for index in 0..3 {
            append(&log, index, 1000).await.unwrap();
        }
    });
    vfs.crash(CrashPlan::Process);
    // The file's header, the creation and the first entry take one block each.
    assert!(vfs.flip_bit(Path::new("/data/journal/0000.seg"), 3 * 4096 + 500, 1));
    assert_eq!(lost_in_repair(&vfs, 3), [1]);
}

#[test]
fn an_interrupted_repair_is_finished_by_the_next_one() {
    let damaged = disk();
    sealed_segments(&damaged);
    let (last, _) = segments(&damaged).pop().unwrap();
    assert!(damaged.flip_bit(&last, 600, 1));
    let expected = lost_in_repair(&damaged.snapshot(), RECORDS);
    for operations in 0.. {
        let (vfs, mut is_finished) = (damaged.snapshot(), false);
        vfs.set_budget(Some(operations));
        life(&vfs, async |env| is_finished = repair(env).await.is_ok());
        vfs.set_budget(None);
        vfs.crash(CrashPlan::LoseUnsynced);
        let is_unfinished = vfs
            .list(Path::new("/data"))
            .unwrap()
            .iter()
            .any(|file| file.name == "repairing");
        if is_unfinished {
            life(&vfs, async |env| {
                assert!(Journal::open(config(), NodeId(1), env).await.is_err())
            });
        }
        assert_eq!(lost_in_repair(&vfs, RECORDS), expected, "{operations}");
        if is_finished {
            break;
        }
    }
}

#[test]
fn a_log_without_records_keeps_what_follows_its_snapshot_and_gets_no_gap() {
    for (position, last) in [(600, 5), (4 * 1150 + 600, 3)] {
        let vfs = disk();
        life(&vfs, async |env| {
            let journal = open(env).await;
            let log = journal.create_group(GROUP, LogKind::State, bytes::Bytes::new());
            let log = log.await.unwrap();
            for index in 0..6 {
                append(&log, index, 1000).await.unwrap();
                applied(&log, index);
            }
            log.save_state(id(2), "state".into()).await.unwrap();
            journal.shutdown().await.unwrap();
        });
        assert!(vfs.flip_bit(&segments(&vfs)[0].0, position, 1));
        life(&vfs, async |env| {
            assert!(repair(env).await.unwrap()[0].gaps.is_empty())
        });
        life(&vfs, async |env| {
            let journal = open(env).await;
            let log = journal.group(GROUP).unwrap();
            assert_eq!(
                (log.log_start(), log.last_log_id()),
                (Some(id(2)), Some(id(last)))
            );
            assert_eq!(journal.level(), Level::FIRST);
        });
    }
}

#[test]
fn a_bad_sector_in_a_partly_purged_segment_does_not_fail_the_repair() {
    // The first block holds only purged entries, and the second one all that follow them.
    for (unreadable, last) in [(4200..4300, 3), (0..100, 5)] {
        let vfs = disk();
        life(&vfs, async |env| {
            let journal = open(env).await;
            let log = journal.create_group(GROUP, LogKind::State, bytes::Bytes::new());
            let log = log.await.unwrap();
            for index in 0..6 {
                append(&log, index, 1000).await.unwrap();
                applied(&log, index);
            }
            until(|| journal.metrics().unwritten_bytes == 0).await;

            log.save_state(id(3), "state".into()).await.unwrap();
            log.purge(id(3)).unwrap();
            journal.shutdown().await.unwrap();
        });
        assert!(vfs.set_unreadable(&segments(&vfs)[0].0, unreadable));

        life(&vfs, async |env| {
            assert!(!repair(env).await.unwrap()[0].is_beyond_repair);
        });
        vfs.crash(CrashPlan::LoseUnsynced);

        life(&vfs, async |env| {
            let journal = open(env).await;
            let log = journal.group(GROUP).unwrap();
            assert_eq!(log.log_start(), Some(id(3)));
            assert_eq!(log.last_log_id(), Some(id(last)));
            append(&log, last + 1, 10).await.unwrap();
        });
    }
}

#[test]
fn a_bad_sector_after_the_end_of_a_truncated_log_does_not_fail_the_repair() {
    let vfs = disk();
    sealed_segments(&vfs);
    let files = segments(&vfs);
    assert!(vfs.flip_bit(&files[0].0, 1500, 1));
    assert!(vfs.set_unreadable(&files[1].0, 4200..4300));

    life(&vfs, async |env| {
        let given_up = floe_journal::repair::repair(Path::new("/data"), env).await;
        assert_eq!(given_up.unwrap()[0].lost_from, Some(Offset(1)));
    });

    life(&vfs, async |env| {
        let journal = open(env).await;
        append(&journal.group(GROUP).unwrap(), 1, 10).await.unwrap();
    });
}
