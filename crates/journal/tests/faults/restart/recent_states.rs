//! A restart replays a partition from a recent state, whatever the size of that state.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use floe_env::{CrashPlan, Env, SimVfs, Vfs as _};
use floe_journal::repair::{GapPolicy, LogPlan, inspect, repair_with};
use floe_journal::{Journal, JournalConfig, LogKind, RaftGroupLog};
use floe_model::{Level, LogId, LogIndex, NodeId, Offset};

use crate::{
    GROUP, append, checkpoint, config_for_large_entries, create, disk, id, life, replicated_entry,
    until,
};

const SMALL_BYTES: usize = 100;
const LARGE_BYTES: usize = 100_000;
const VALUE_BYTES: usize = 100_000;
const FOLDER: &str = "/data/p/00000000000003e8";

async fn open(env: &Env, level: Level) -> Journal {
    let config = JournalConfig {
        checkpoint_interval_ms: 3_600_000,
        ..config_for_large_entries()
    };
    let journal = Journal::open(config, NodeId(1), env).await.unwrap();
    journal.seal(level).await.unwrap();
    journal
}

fn state_after(index: u64, size_bytes: usize) -> Bytes {
    vec![index as u8; size_bytes].into()
}

/// Appends and applies the entries `0..count`, and waits until they are in their segment.
async fn fill(journal: &Journal, count: u64, state_bytes: usize) -> RaftGroupLog {
    let log = create(journal, GROUP).await;
    for index in 0..count {
        append(&log, index, VALUE_BYTES).await.unwrap();
        log.applied(id(index), &mut || state_after(index, state_bytes));
    }

    until(|| journal.metrics().unwritten_bytes == 0).await;
    log
}

fn state_after_restart(vfs: &SimVfs, level: Level) -> Option<(LogId, Bytes)> {
    let mut state = None;
    life(vfs, async |env| {
        let journal = open(env, level).await;
        let log = journal.group(GROUP).unwrap();
        assert_eq!(log.is_damaged(), None);
        state = log
            .reading_states(RaftGroupLog::latest_state)
            .await
            .unwrap();
    });
    state
}

/// Stops a store cleanly whose last entry has the index 39.
fn stop_with_state(vfs: &SimVfs, level: Level, state_bytes: usize) {
    life(vfs, async |env| {
        let journal = open(env, level).await;
        let log = fill(&journal, 40, state_bytes).await;
        log.keep_state(id(39), &state_after(39, state_bytes));
        journal.shutdown().await.unwrap();
    });
    vfs.crash(CrashPlan::LoseUnsynced);
}

#[test]
fn a_clean_stop_leaves_nothing_to_replay_and_later_stops_keep_that() {
    for state_bytes in [SMALL_BYTES, LARGE_BYTES] {
        let vfs = disk();
        stop_with_state(&vfs, Level::NEWEST, state_bytes);

        for _ in 0..3 {
            let state = state_after_restart(&vfs, Level::NEWEST);
            assert_eq!(state, Some((id(39), state_after(39, state_bytes))));
            life(&vfs, async |env| {
                open(env, Level::NEWEST).await.shutdown().await.unwrap();
            });
        }
    }
}

#[test]
fn a_power_cut_leaves_at_most_16_times_the_state_to_replay_before_the_checkpoint() {
    for (state_bytes, saved_index) in [(SMALL_BYTES, 39), (LARGE_BYTES, 32)] {
        let vfs = disk();
        life(&vfs, async |env| {
            let journal = open(env, Level::NEWEST).await;
            let log = fill(&journal, 40, state_bytes).await;
            checkpoint(&journal, &log).await;
        });
        vfs.crash(CrashPlan::LoseUnsynced);

        let expected = (id(saved_index), state_after(saved_index, state_bytes));
        assert_eq!(state_after_restart(&vfs, Level::NEWEST), Some(expected));

        let files = vfs.list(Path::new(FOLDER)).unwrap();
        assert_eq!(files.len(), 1 + usize::from(state_bytes == LARGE_BYTES));
    }
}

#[test]
fn a_crash_at_any_point_of_a_stop_leaves_a_true_state_or_none() {
    for operations in 0.. {
        let vfs = disk();
        let mut is_complete = false;
        life(&vfs, async |env| {
            let journal = open(env, Level::NEWEST).await;
            let log = fill(&journal, 3, LARGE_BYTES).await;
            checkpoint(&journal, &log).await;

            log.keep_state(id(2), &state_after(2, LARGE_BYTES));
            vfs.set_budget(Some(operations));
            is_complete = journal.shutdown().await.is_ok();
        });
        vfs.crash(CrashPlan::KeepRandomSectors);
        vfs.set_budget(None);

        let (last, state) = state_after_restart(&vfs, Level::NEWEST).unwrap();
        assert_eq!(state, state_after(last.index.0, LARGE_BYTES));
        if is_complete {
            assert_eq!(last, id(2));
            break;
        }
    }
}

#[test]
fn a_damaged_file_only_lengthens_the_replay() {
    let vfs = disk();
    stop_with_state(&vfs, Level::NEWEST, LARGE_BYTES);

    assert!(vfs.flip_bit(&Path::new(FOLDER).join("recent"), 5000, 1));
    assert_eq!(state_after_restart(&vfs, Level::NEWEST), None);
}

#[test]
fn the_file_of_a_log_that_a_snapshot_has_replaced_is_ignored() {
    let vfs = disk();
    stop_with_state(&vfs, Level::NEWEST, LARGE_BYTES);

    let snapshot = Bytes::from_static(b"the leader's");
    life(&vfs, async |env| {
        let journal = open(env, Level::NEWEST).await;
        let log = journal.group(GROUP).unwrap();
        let reset = log.reset(id(50), Offset(51), snapshot.clone());
        reset.await.unwrap();
    });

    let state = state_after_restart(&vfs, Level::NEWEST);
    assert_eq!(state, Some((id(50), snapshot)));
}

/// A restored log can repeat the terms and indexes of its predecessor with other records.
#[test]
fn a_log_does_not_inherit_the_file_of_its_deleted_predecessor() {
    let vfs = disk();
    stop_with_state(&vfs, Level::NEWEST, LARGE_BYTES);

    life(&vfs, async |env| {
        let journal = open(env, Level::NEWEST).await;
        journal.delete_group(GROUP).await.unwrap();

        let renewal = journal.renew_group(GROUP, LogKind::Data, Bytes::from_static(b"restored"));
        let log = renewal.await.unwrap();
        for index in 0..41 {
            append(&log, index, 1).await.unwrap();
            log.applied(id(index), &mut || state_after(index, SMALL_BYTES));
        }
    });
    vfs.crash(CrashPlan::LoseUnsynced);

    let state = state_after_restart(&vfs, Level::NEWEST);
    assert!(state.is_none_or(|(_, bytes)| bytes.len() == SMALL_BYTES));
}

#[test]
fn the_replay_of_unsynced_entries_reads_none_of_their_synced_predecessors() {
    const SYNCED: u64 = 3;
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env, Level::NEWEST).await;
        let log = create(&journal, GROUP).await;
        for index in 0..SYNCED + 2 {
            append(&log, index, 200).await.unwrap();
            log.applied(id(index), &mut || state_after(index, SMALL_BYTES));
            until(|| journal.metrics().unwritten_bytes == 0).await;
            if index + 1 == SYNCED {
                checkpoint(&journal, &log).await;
            }
        }
    });
    vfs.crash(CrashPlan::Process);

    life(&vfs, async |env| {
        let journal = open(env, Level::NEWEST).await;
        let log = journal.group(GROUP).unwrap();

        // A read that passed the first entry would fail now.
        let segment = Path::new(FOLDER).join("00000000000000000000.log");
        (100..300).for_each(|at| assert!(vfs.flip_bit(&segment, at, 1)));

        let first = LogIndex(SYNCED);
        let read = log.read_entries(first..first.next(), 1).await.unwrap();
        assert_eq!(read, [replicated_entry(SYNCED, 200)]);
    });
}

#[test]
fn a_repair_keeps_a_state_only_if_it_keeps_the_end_of_the_log() {
    let segment = Path::new(FOLDER).join("00000000000000000000.log");
    let dir = Path::new("/data");

    for state_bytes in [SMALL_BYTES, LARGE_BYTES] {
        for gaps in [GapPolicy::Anywhere, GapPolicy::default()] {
            let vfs = disk();
            stop_with_state(&vfs, Level::NEWEST, state_bytes);
            assert!(vfs.flip_bit(&segment, 20 * VALUE_BYTES as u64, 1));

            let mut keeps_end = false;
            life(&vfs, async |env| {
                let plan = LogPlan {
                    gaps,
                    ..LogPlan::default()
                };
                let damages = inspect(dir, env).await.unwrap().damages;
                let given_up = repair_with(dir, env, damages, BTreeMap::from([(GROUP, plan)]));
                keeps_end = given_up.await.unwrap()[0].lost_from.is_none();
            });

            assert_eq!(keeps_end, matches!(gaps, GapPolicy::Anywhere));
            let expected = keeps_end.then(|| (id(39), state_after(39, state_bytes)));
            assert_eq!(state_after_restart(&vfs, Level::NEWEST), expected);
        }
    }
}

#[test]
fn a_directory_that_an_older_release_may_open_gets_no_file() {
    let vfs = disk();
    let level = Level::LARGE_RECENT_STATES.previous();
    stop_with_state(&vfs, level, LARGE_BYTES);

    assert_eq!(state_after_restart(&vfs, level), None);
    assert_eq!(vfs.list(Path::new(FOLDER)).unwrap().len(), 1);
}

#[test]
fn new_states_do_not_keep_a_full_disk_from_taking_checkpoints() {
    const STATE_BYTES: usize = 60_000;
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env, Level::NEWEST).await;
        let log = fill(&journal, 1, SMALL_BYTES).await;
        checkpoint(&journal, &log).await;

        vfs.set_capacity(0);
        log.keep_state(id(0), &state_after(0, STATE_BYTES));
        checkpoint(&journal, &log).await;
    });
}
