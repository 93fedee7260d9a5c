//! Large entries are written only to their segment, before they are committed.

use std::path::Path;
use std::time::Duration;

use floe_env::{CrashPlan, Env, SimVfs, Vfs as _};
use floe_journal::{Journal, JournalConfig, RaftGroupLog, repair};
use floe_model::{Level, LogIndex, NodeId, Offset, Term};
use floe_record::Entry;

use super::{
    GROUP, applied, config, config_for_large_entries, create, disk, id, life, replicate,
    replicated_entry, until,
};

const LARGE_BYTES: usize = 5_000;
const DIR: &str = "/data/p/00000000000003e8";
const SEGMENT: &str = "/data/p/00000000000003e8/00000000000000000000.log";

async fn open_with(env: &Env, level: Level, partition_segment_bytes: u64) -> Journal {
    let config = JournalConfig {
        partition_segment_bytes,
        write_through_bytes: 4 << 10,
        journal_bytes: 4 << 20,
        journal_segment_bytes: 256 << 10,
        checkpoint_interval_ms: 60_000,
        ..config()
    };
    let journal = Journal::open(config, NodeId(1), env).await.unwrap();
    journal.seal(level).await.unwrap();
    journal
}

async fn open(env: &Env) -> Journal {
    open_with(env, Level::WRITE_ONCE, 8 << 20).await
}

/// A log of `count` large entries, of which the first `committed` are applied.
async fn filled(journal: &Journal, count: u64, committed: u64) -> RaftGroupLog {
    let log = create(journal, GROUP).await;
    for index in 0..count {
        assert!(replicate(&log, index, LARGE_BYTES).await);
        if index < committed {
            applied(&log, index);
        }
    }
    log
}

async fn read(log: &RaftGroupLog, index: u64) -> Entry {
    let read = log.read_entries(LogIndex(index)..LogIndex(index + 1), 1);
    read.await.unwrap().remove(0)
}

/// The disk of a node that has crashed with 20 entries, of which the last 5 are uncommitted.
fn crashed_disk() -> SimVfs {
    let vfs = disk();
    vfs.set_capacity(1 << 30);
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = filled(&journal, 20, 15).await;
        assert!(journal.metrics().bytes_written_once > 12 * LARGE_BYTES as u64);
        log.request_checkpoint();
        tokio::time::sleep(Duration::from_secs(1)).await;
    });
    vfs.crash(CrashPlan::LoseUnsynced);
    vfs
}

#[test]
fn large_entries_are_written_once_from_feature_level_12_on() {
    for (level, percents) in [(Level::TOPIC_DEFAULTS, 0..1), (Level::WRITE_ONCE, 90..100)] {
        let vfs = disk();
        life(&vfs, async |env| {
            let journal = open_with(env, level, 1 << 20).await;
            let log = filled(&journal, 600, 600).await;
            tokio::time::sleep(Duration::from_secs(7 * 24 * 3600)).await;
            let (metrics, size_bytes) = (journal.metrics(), log.size_bytes());
            assert!(
                percents.contains(&(100 * metrics.bytes_written_once / size_bytes)),
                "{metrics:?}"
            );
            assert!(metrics.segment_bytes_written < size_bytes * 21 / 20);
            assert_eq!((metrics.unwritten_bytes, log.segment_count()), (0, 3));
            // A restart verifies what no checkpoint covers, so bytes that bypass the journal cause checkpoints too.
            assert!(metrics.checkpoints > 3);
            let files = vfs.list(Path::new(DIR)).unwrap();
            let markers = files.iter().filter(|it| it.name.ends_with(".uncommitted"));
            assert_eq!(markers.count(), usize::from(level == Level::WRITE_ONCE));
        });
    }
}

#[test]
fn only_a_lasting_saturation_lowers_the_threshold() {
    for (slow_rounds, is_lowered) in [(1, false), (12, true)] {
        let vfs = disk();
        vfs.set_capacity(1 << 30);
        life(&vfs, async |env| {
            let config = JournalConfig {
                write_through_bytes: 1 << 20,
                tail_bytes: 64 << 20,
                ..config_for_large_entries()
            };
            let journal = Journal::open(config, NodeId(1), env).await.unwrap();
            journal.seal(Level::WRITE_ONCE).await.unwrap();
            let log = create(&journal, GROUP).await;
            for index in 0..slow_rounds + 3 {
                let stall_ms = if index < slow_rounds { 400 } else { 0 };
                vfs.set_stall(Duration::from_millis(stall_ms));
                assert!(replicate(&log, index, 300 << 10).await);
                applied(&log, index);
            }
            assert_eq!(journal.large_append_bytes() > 0, is_lowered);
        });
    }
}

#[test]
fn a_power_cut_at_any_disk_operation_loses_no_acknowledged_entry() {
    // Every third entry is small, so the log switches between the two ways of writing.
    let value_bytes = |index: u64| [LARGE_BYTES, 100, 7_777][index as usize % 3];
    for refuses_direct in [false, true] {
        for operations in 0.. {
            let vfs = disk();
            vfs.set_refuses_direct(refuses_direct);
            let (mut acknowledged, mut is_complete) = (0, false);
            life(&vfs, async |env| {
                let journal = open_with(env, Level::WRITE_ONCE, 60 << 10).await;
                let log = create(&journal, GROUP).await;
                vfs.set_budget(Some(operations));
                while acknowledged < 30
                    && replicate(&log, acknowledged, value_bytes(acknowledged)).await
                {
                    applied(&log, acknowledged.saturating_sub(2));
                    acknowledged += 1;
                }
                let bytes_written_once = journal.metrics().bytes_written_once;
                is_complete = journal.shutdown().await.is_ok() && acknowledged == 30;
                assert!(!is_complete || bytes_written_once > 30_000);
            });
            vfs.crash(CrashPlan::KeepRandomSectors);
            life(&vfs, async |env| {
                let journal = open(env).await;
                let log = journal.group(GROUP).unwrap();
                assert_eq!(log.is_damaged(), None, "after {operations} operations");
                assert!(log.applied_floor() <= Some(id(acknowledged.saturating_sub(3))));
                for index in 0..acknowledged {
                    assert!(read(&log, index).await == replicated_entry(index, value_bytes(index)));
                }
            });
            if is_complete {
                break;
            }
        }
    }
}

#[test]
fn uncommitted_entries_in_a_segment_stay_hidden_and_can_be_replaced() {
    let vfs = crashed_disk();
    let mut replacement = Entry {
        term: Term(2),
        ..replicated_entry(15, 10)
    };
    replacement.stamp_offsets(Offset(15));
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        assert_eq!(
            (log.last_log_id(), log.high_watermark()),
            (Some(id(19)), Offset(15))
        );
        log.truncate_from(LogIndex(15)).unwrap();
        log.append(vec![replacement.clone()], Box::new(drop))
            .unwrap();
        log.applied(replacement.log_id(), &mut Default::default);
        journal.shutdown().await.unwrap();
    });
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        assert_eq!(log.last_log_id(), Some(replacement.log_id()));
        assert!(read(&log, 15).await == replacement);
    });
}

#[test]
fn a_flipped_bit_in_the_last_entry_is_damage_and_a_repair_reports_its_loss() {
    let vfs = crashed_disk();
    let entry_bytes = replicated_entry(0, LARGE_BYTES).encoded_len() as u64;
    assert!(vfs.flip_bit(Path::new(SEGMENT), 20 * entry_bytes, 1));
    life(&vfs.snapshot(), async |env| {
        assert!(open(env).await.group(GROUP).unwrap().is_damaged().is_some());
    });
    life(&vfs, async |env| {
        let given_up = repair::repair(Path::new("/data"), env).await.unwrap();
        assert_eq!(given_up[0].lost_from, Some(Offset(19)));
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        assert_eq!((log.is_damaged(), log.high_watermark()), (None, Offset(15)));
        assert!(read(&log, 18).await == replicated_entry(18, LARGE_BYTES));
    });
}

#[test]
fn a_repair_keeps_the_entries_behind_a_damaged_header() {
    let vfs = crashed_disk();
    life(&vfs, async |env| open(env).await.shutdown().await.unwrap());
    assert!(vfs.flip_bit(Path::new(SEGMENT), 20, 1));
    life(&vfs, async |env| {
        let journal = open(env).await;
        assert!(journal.group(GROUP).unwrap().is_damaged().is_some());
        journal.shutdown().await.unwrap();
    });
    life(&vfs, async |env| {
        repair::repair(Path::new("/data"), env).await.unwrap();
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        assert_eq!(
            (log.last_log_id(), log.high_watermark()),
            (Some(id(19)), Offset(15))
        );
    });
}

#[test]
fn a_flipped_bit_in_a_committed_entry_costs_only_that_entry_even_before_a_checkpoint() {
    let vfs = disk();
    life(&vfs, async |env| {
        drop(filled(&open(env).await, 20, 20).await)
    });
    vfs.crash(CrashPlan::Process);
    let entry_bytes = replicated_entry(0, LARGE_BYTES).encoded_len() as u64;
    assert!(vfs.flip_bit(Path::new(SEGMENT), 11 * entry_bytes, 1));
    life(&vfs.snapshot(), async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        assert_eq!((log.is_damaged(), log.last_log_id()), (None, Some(id(19))));
    });
    life(&vfs, async |env| {
        let dir = Path::new("/data");
        let damages = repair::inspect(dir, env).await.unwrap().damages;
        let plan = repair::LogPlan {
            gaps: repair::GapPolicy::InSegments,
            ..Default::default()
        };
        let repaired = repair::repair_with(dir, env, damages, [(GROUP, plan)].into());
        let given_up = repaired.await.unwrap().remove(0);
        assert_eq!((given_up.gaps.len(), given_up.lost_from), (1, None));
        assert_eq!(given_up.gaps[0], Offset(10)..Offset(11));
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        assert!(read(&log, 19).await == replicated_entry(19, LARGE_BYTES));
    });
}

#[test]
fn a_repair_without_the_journal_keeps_the_entries_but_does_not_commit_them() {
    let vfs = crashed_disk();
    vfs.remove_dir_all(Path::new("/data/journal")).unwrap();
    life(&vfs, async |env| {
        repair::repair(Path::new("/data"), env).await.unwrap();
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        assert_eq!((log.is_damaged(), log.high_watermark()), (None, Offset(15)));
        assert!(read(&log, 19).await == replicated_entry(19, LARGE_BYTES));
    });
}

#[test]
fn the_journal_takes_large_entries_while_the_disk_is_full() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = filled(&journal, 100, 100).await;
        let before_bytes = journal.metrics().bytes_written_once;
        let switches = journal.metrics().write_switches;
        vfs.set_capacity(1);
        for index in 100..105 {
            assert!(replicate(&log, index, LARGE_BYTES).await);
            applied(&log, index);
        }
        assert_eq!(journal.metrics().bytes_written_once, before_bytes);
        assert_eq!(journal.metrics().write_switches, switches + 1);
        vfs.set_capacity(64 << 20);
        until(|| journal.metrics().unwritten_bytes == 0 && log.admit(1).is_ok()).await;
        assert!(replicate(&log, 105, LARGE_BYTES).await);
        assert!(journal.metrics().bytes_written_once > before_bytes);
        assert_eq!(journal.metrics().write_switches, switches + 2);
    });
}
