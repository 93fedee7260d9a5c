//! A failing disk, a full disk, a full journal.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use floe_env::{CrashPlan, Vfs as _};
use floe_journal::{
    AppendError, Journal, JournalConfig, LogKind, OpenError, RaftGroupLog, ReadError, StoreError,
    StoreStatus,
};
use floe_model::{LogIndex, NodeId, Offset, RaftGroupId};

use crate::refusing_disk::asking;
use crate::{GROUP, append, applied, config, create, disk, entry, id, life, open, until};

#[test]
fn after_a_failed_write_everything_is_refused_and_reads_go_on() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        append(&log, 0, 10).await.unwrap();
        until(|| journal.metrics().free_journal_segments >= 2).await;
        vfs.set_budget(Some(0));
        let refused = append(&log, 1, 10).await;
        assert!(
            matches!(refused, Err(StoreError::Poisoned(_))),
            "{refused:?}"
        );
        vfs.set_budget(None);
        let again = log.append(vec![entry(2, 10)], Box::new(|_| {}));
        assert!(matches!(again, Err(AppendError::Poisoned(_))), "{again:?}");
        let vote = log.save_vote(Bytes::new(), Box::new(|_| {}));
        assert!(matches!(vote, Err(AppendError::Poisoned(_))));
        assert!(matches!(
            *journal.status().borrow(),
            StoreStatus::Poisoned { .. }
        ));
        let read = log.read_entries(LogIndex(0)..LogIndex(1), 1).await.unwrap();
        assert_eq!((read.len(), log.durable_log_id()), (1, Some(id(0))));
        assert!(matches!(
            journal.shutdown().await,
            Err(StoreError::Poisoned(_))
        ));
    });
}

#[test]
fn a_failed_checkpoint_sync_poisons() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        append(&log, 0, 10).await.unwrap();
        until(|| journal.metrics().free_journal_segments >= 2).await;
        vfs.set_fail_syncs(true);
        applied(&log, 0);
        until(|| matches!(*journal.status().borrow(), StoreStatus::Poisoned { .. })).await;
    });
}

/// The kernel drops what it could not write back; the journal has it still.
#[test]
fn what_a_failed_checkpoint_dropped_is_no_damage() {
    let vfs = disk();
    let nothing_in_memory = JournalConfig {
        tail_bytes: 1,
        ..config()
    };
    life(&vfs, async |env| {
        let opened = Journal::open(nothing_in_memory, NodeId(1), env).await;
        let journal = opened.unwrap();
        let log = create(&journal, GROUP).await;
        append(&log, 0, 1000).await.unwrap();
        applied(&log, 0);
        until(|| journal.metrics().checkpoints > 0).await;
        append(&log, 1, 1000).await.unwrap();
        vfs.set_fail_syncs(true);
        applied(&log, 1);
        until(|| matches!(*journal.status().borrow(), StoreStatus::Poisoned { .. })).await;
        let read = log.read_entries(LogIndex(1)..LogIndex(2), 1).await;
        assert!(matches!(read, Err(ReadError::Io { .. })), "{read:?}");
        assert_eq!(log.is_damaged(), None);
    });
    vfs.crash(CrashPlan::Process);
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        let read = log.read_entries(LogIndex(1)..LogIndex(2), 1).await;
        assert_eq!(read.unwrap().len(), 1);
    });
}

#[test]
fn a_full_disk_refuses_produce_keeps_votes_and_heals_by_itself() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        until(|| journal.metrics().free_journal_segments >= 2).await;
        // Past the first segment, which grows, into one that was written ahead.
        for index in 0..12 {
            append(&log, index, 1000).await.unwrap();
        }
        vfs.set_capacity(1);
        (0..12).for_each(|index| applied(&log, index));
        until(|| {
            matches!(
                *journal.status().borrow(),
                StoreStatus::Full { disk: true, .. }
            )
        })
        .await;
        assert!(matches!(log.admit(10), Err(AppendError::Full)));
        // The entry that makes room arrives behind records that a leader was allowed to append.
        assert!(log.has_space_for_replicated(10));
        let too_much = config().tail_bytes + 1;
        assert!(!log.has_space_for_replicated(too_much), "memory is bounded");
        append(&log, 12, 10).await.unwrap();
        let (done, voted) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        log.save_vote(Bytes::from_static(b"vote"), done).unwrap();
        voted.await.unwrap().unwrap();
        assert_eq!(log.fetch(Offset(0), 1, Offset(1)).await.unwrap().len(), 1);
        vfs.set_capacity(64 << 20);
        until(|| matches!(*journal.status().borrow(), StoreStatus::Healthy)).await;
        log.admit(10).unwrap();
        until(|| !log.segments().is_empty()).await;
        journal.shutdown().await.unwrap();
    });
}

/// Openraft appends nothing when it learns of direct commits, and takes no other command until that returns.
#[test]
fn a_barrier_is_accepted_while_entries_are_refused() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;

        // Nothing is written meanwhile, because this task does not yield.
        let count = config().tail_bytes / 8000 + 2;
        let entries = Vec::from_iter((0..count).map(|index| entry(index, 8000)));
        log.append(entries, Box::new(|_| {})).unwrap();
        (0..count).for_each(|index| applied(&log, index));

        let refused = log.append(vec![entry(count, 1)], Box::new(|_| {}));
        assert!(matches!(refused, Err(AppendError::Full)), "{refused:?}");

        let (done, synced) = tokio::sync::oneshot::channel();
        log.append(Vec::new(), Box::new(move |result| drop(done.send(result))))
            .unwrap();
        synced.await.unwrap().unwrap();
        assert_eq!(log.durable_log_id(), Some(id(count - 1)));
    });
}

#[test]
fn a_full_disk_that_cannot_even_overwrite_holds_writes_back_until_there_is_room() {
    for refuses_direct in [false, true] {
        let vfs = disk();
        vfs.set_copies_on_write(true);
        vfs.set_refuses_direct(refuses_direct);
        life(&vfs, async |env| {
            let journal = open(env).await;
            let log = create(&journal, GROUP).await;
            until(|| journal.metrics().free_journal_segments >= 2).await;
            // Past the first segment, which grows, into one that was written ahead.
            for index in 0..12 {
                append(&log, index, 1000).await.unwrap();
            }
            vfs.set_capacity(1);
            let mut held = std::pin::pin!(append(&log, 12, 10));
            let waited = tokio::time::timeout(Duration::from_secs(5), &mut held).await;
            assert!(waited.is_err(), "{waited:?}");
            let status = journal.status().borrow().clone();
            assert!(
                matches!(status, StoreStatus::Full { disk: true, .. }),
                "{status:?}"
            );
            assert!(matches!(log.admit(10), Err(AppendError::Full)));
            vfs.set_capacity(64 << 20);
            held.await.unwrap();
            until(|| matches!(*journal.status().borrow(), StoreStatus::Healthy)).await;
            append(&log, 13, 10).await.unwrap();
            vfs.crash(CrashPlan::LoseUnsynced);
        });
        life(&vfs, async |env| {
            let journal = open(env).await;
            let log = journal.group(GROUP).unwrap();
            let read = log.read_entries(LogIndex(0)..LogIndex(14), 1 << 20).await;
            assert_eq!(read.unwrap().len(), 14);
        });
    }
}

#[test]
fn votes_go_on_when_the_disk_fills_before_the_first_segment_is_full() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        until(|| journal.metrics().free_journal_segments >= 2).await;
        vfs.set_capacity(1);
        let (done, voted) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        log.save_vote(Bytes::from_static(b"vote"), done).unwrap();
        let voted = tokio::time::timeout(Duration::from_secs(10), voted).await;
        voted.unwrap().unwrap().unwrap();
    });
}

#[test]
fn votes_on_a_full_disk_do_not_wait_for_the_next_checkpoint() {
    const CAPACITY_BYTES: u64 = 64 << 20;
    let vfs = disk();
    life(&vfs, async |env| {
        let unhurried = JournalConfig {
            journal_bytes: 64 * (32 << 10),
            partition_segment_bytes: 1 << 20,
            checkpoint_interval_ms: 3_600_000,
            ..config()
        };
        let journal = Journal::open(unhurried, NodeId(1), env).await.unwrap();
        let log = create(&journal, GROUP).await;
        until(|| journal.metrics().free_journal_segments >= 2).await;
        // Room for checkpoints, not for another journal segment.
        let available = vfs.available_bytes(Path::new("/")).unwrap();
        vfs.set_capacity(CAPACITY_BYTES - available + (20 << 10));
        // More than there is room for at once.
        for _ in 0..100 {
            let (done, voted) = tokio::sync::oneshot::channel();
            let done = Box::new(move |result| drop(done.send(result)));
            log.save_vote(Bytes::from_static(b"vote"), done).unwrap();
            let voted = tokio::time::timeout(Duration::from_secs(10), voted).await;
            voted.unwrap().unwrap().unwrap();
        }
    });
}

/// What pins the journal is queued again behind what waits for room, once and not with every try.
#[test]
fn a_journal_without_room_tries_again_only_now_and_then() {
    const CAPACITY_BYTES: u64 = 64 << 20;
    let vfs = disk();
    life(&vfs, async |env| {
        let smallest = JournalConfig {
            journal_bytes: 4 * (32 << 10),
            checkpoint_interval_ms: 3_600_000,
            ..config()
        };
        let journal = Journal::open(smallest, NodeId(1), env).await.unwrap();
        let log = create(&journal, GROUP).await;
        until(|| journal.metrics().free_journal_segments >= 1).await;
        let available = vfs.available_bytes(Path::new("/")).unwrap();
        vfs.set_capacity(CAPACITY_BYTES - available + (20 << 10));
        // Never applied: no checkpoint lets them go.
        let filling = async {
            for index in 0..u64::MAX {
                append(&log, index, 1000).await.unwrap();
            }
        };
        let filled = tokio::time::timeout(Duration::from_secs(5), filling).await;
        assert!(filled.is_err(), "there is no room for ever");
        let before = journal.metrics();
        tokio::time::sleep(Duration::from_secs(10)).await;
        let after = journal.metrics();
        let tries = after.checkpoints - before.checkpoints;
        let queued = after.frames_reappended - before.frames_reappended;
        assert!(tries <= 101 && queued <= 100, "{tries} {queued}");
        vfs.set_capacity(CAPACITY_BYTES);
        let (done, voted) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        log.save_vote(Bytes::from_static(b"vote"), done).unwrap();
        voted.await.unwrap().unwrap();
    });
}

#[test]
fn a_full_disk_without_a_reserve_is_looked_at_again_only_now_and_then() {
    let vfs = disk();
    life(&vfs, async |env| {
        let config = floe_journal::JournalConfig {
            disk_reserve_bytes: 0,
            ..crate::config()
        };
        let journal = floe_journal::Journal::open(config, floe_model::NodeId(1), env)
            .await
            .unwrap();
        let log = create(&journal, GROUP).await;
        until(|| journal.metrics().free_journal_segments >= 2).await;
        for index in 0..12 {
            append(&log, index, 1000).await.unwrap();
        }
        vfs.set_capacity(1);
        let mut status = journal.status();
        let counting = async {
            let mut changes = 0;
            while status.changed().await.is_ok() {
                changes += 1;
                assert!(changes < 100, "found full and free in turn");
            }
        };
        (0..12).for_each(|index| applied(&log, index));
        let watched = tokio::time::timeout(Duration::from_secs(5), counting).await;
        assert!(watched.is_err(), "the journal ended");
        vfs.set_capacity(64 << 20);
        until(|| matches!(*journal.status().borrow(), StoreStatus::Healthy)).await;
        journal.shutdown().await.unwrap();
    });
}

#[test]
fn a_fast_producer_leaves_most_of_the_disk_reserve_free() {
    const RESERVE_BYTES: u64 = 8 << 20;
    let vfs = disk();
    life(&vfs, async |env| {
        let config = JournalConfig {
            disk_reserve_bytes: RESERVE_BYTES,
            ..crate::config_for_large_entries()
        };
        let journal = Journal::open(config, NodeId(1), env).await.unwrap();
        let log = create(&journal, GROUP).await;
        let status = journal.status();
        let is_full = || matches!(*status.borrow(), StoreStatus::Full { disk: true, .. });
        let mut index = 0;
        while !is_full() {
            if log.admit(100_000).is_ok() {
                append(&log, index, 100_000).await.unwrap();
                applied(&log, index);
                index += 1;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
        let free_bytes = env
            .vfs
            .available_bytes(std::path::Path::new("/data"))
            .unwrap();
        assert!(free_bytes > RESERVE_BYTES / 2, "{free_bytes}");
    });
}

#[test]
fn a_disk_on_which_no_node_could_begin_is_refused_with_the_sizes() {
    let vfs = disk();
    vfs.set_capacity(90 << 10);
    life(&vfs, async |env| {
        let refused = Journal::open(config(), NodeId(1), env).await.err().unwrap();
        let OpenError::DiskTooSmall {
            available_bytes,
            needed_bytes,
            ..
        } = refused
        else {
            panic!("{refused}")
        };
        assert_eq!((available_bytes, needed_bytes), (90 << 10, 96 << 10));
    });
    vfs.set_capacity(64 << 20);
    life(&vfs, async |env| drop(open(env).await));
}

/// More is free than the reserve, and less than a segment of the journal.
#[test]
fn a_disk_without_room_for_the_journal_is_full_until_there_is_room() {
    let vfs = disk();
    life(&vfs, async |env| {
        let without_reserve = JournalConfig {
            disk_reserve_bytes: 1 << 10,
            prewrite: false,
            ..config()
        };
        let opened = Journal::open(without_reserve, NodeId(1), env).await;
        let journal = opened.unwrap();
        vfs.set_capacity(16 << 10);
        let mut status = journal.status();
        let creating = journal.create_group(GROUP, LogKind::Data, Bytes::new());
        let mut creating = Box::pin(creating);
        let waited = tokio::time::timeout(Duration::from_secs(30), &mut creating).await;
        assert!(waited.is_err(), "there is no journal to make it in");
        assert!(matches!(
            *status.borrow_and_update(),
            StoreStatus::Full { disk: true, .. }
        ));
        let waited = tokio::time::timeout(Duration::from_secs(30), status.changed()).await;
        assert!(waited.is_err(), "found full and free in turn");
        drop(waited);
        vfs.set_capacity(64 << 20);
        creating.await.unwrap();
        until(|| matches!(*journal.status().borrow(), StoreStatus::Healthy)).await;
    });
}

/// Fills the journal several times over through `log`, applying as it goes.
pub(crate) async fn wrap_journal(log: &RaftGroupLog, from: u64) -> u64 {
    let count = 4 * 8 * (32 << 10) / 4000;
    for index in from..from + count {
        while log.admit(2000).is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        append(log, index, 2000).await.unwrap();
        applied(log, index);
    }
    from + count
}

#[test]
fn groups_that_stay_idle_after_a_kill_do_not_pin_the_journal() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        for place in 0..20 {
            let log = create(&journal, RaftGroupId(1000 + place)).await;
            append(&log, 0, 100).await.unwrap();
            applied(&log, 0);
        }
        // Written to segments, not synced by a checkpoint yet.
        tokio::time::sleep(Duration::from_millis(30)).await;
    });
    vfs.crash(CrashPlan::Process);
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        let next = tokio::time::timeout(Duration::from_secs(60), wrap_journal(&log, 1)).await;
        assert!(next.is_ok(), "the journal is full for ever");
        assert!(journal.metrics().used_journal_segments <= 8);
    });
    vfs.crash(CrashPlan::LoseUnsynced);
    life(&vfs, async |env| {
        let journal = open(env).await;
        for place in 0..20 {
            let log = journal.group(RaftGroupId(1000 + place)).unwrap();
            assert_eq!(log.is_damaged(), None);
            assert!(log.applied_floor() >= Some(id(0)));
        }
    });
}

#[test]
fn a_group_without_quorum_does_not_pin_the_journal_and_keeps_its_entries() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let stuck = create(&journal, GROUP).await;
        let busy = create(&journal, RaftGroupId(1001)).await;
        let mut next = 0;
        for index in 0..12 {
            append(&stuck, index, 1000).await.unwrap();
            append(&busy, next, 7000).await.unwrap();
            applied(&busy, next);
            next += 1;
        }
        let wrapped = tokio::time::timeout(Duration::from_secs(60), wrap_journal(&busy, next));
        assert!(wrapped.await.is_ok(), "the journal is full for ever");
        assert!(
            journal.metrics().frames_reappended > 12,
            "more than one round"
        );
    });
    vfs.crash(CrashPlan::LoseUnsynced);
    life(&vfs, async |env| {
        let journal = open(env).await;
        let stuck = journal.group(GROUP).unwrap();
        assert_eq!(
            (stuck.is_damaged(), stuck.last_log_id()),
            (None, Some(id(11)))
        );
        assert_eq!(stuck.applied_floor(), None);
        let read = stuck
            .read_entries(LogIndex(0)..LogIndex(12), 1 << 20)
            .await
            .unwrap();
        assert_eq!(read.len(), 12);
    });
}

/// ext4 and XFS show what a failed sync did not write, and call it clean.
#[test]
fn what_only_the_page_cache_has_after_a_failed_sync_survives_a_power_cut() {
    recover_after_a_failed_sync(false);
}

/// Clean pages can go at any time, also between two looks of a recovery.
#[test]
fn what_the_page_cache_drops_during_a_recovery_comes_from_the_journal() {
    recover_after_a_failed_sync(true);
}

fn recover_after_a_failed_sync(evicts: bool) {
    let vfs = disk();
    vfs.set_shows_lost(true);
    vfs.set_evicts(evicts);
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        append(&log, 0, 1000).await.unwrap();
        applied(&log, 0);
        until(|| journal.metrics().checkpoints > 0).await;
        append(&log, 1, 1000).await.unwrap();
        vfs.set_fail_syncs(true);
        applied(&log, 1);
        until(|| matches!(*journal.status().borrow(), StoreStatus::Poisoned { .. })).await;
    });
    vfs.crash(CrashPlan::Process);
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        // Enough for the journal segments of the first life to be freed and written over.
        for index in 2..40 {
            let before = journal.metrics().checkpoints;
            append(&log, index, 1000).await.unwrap();
            applied(&log, index);
            until(|| journal.metrics().checkpoints > before).await;
        }
    });
    vfs.crash(CrashPlan::LoseUnsynced);
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        assert_eq!(log.is_damaged(), None);
        for index in 0..40 {
            let range = LogIndex(index)..LogIndex(index + 1);
            assert_eq!(log.read_entries(range, 1).await.unwrap().len(), 1);
        }
    });
}

/// Journal segments that only the image before needs are written over as soon as one is believed.
#[test]
fn an_image_that_only_the_page_cache_has_is_written_again_before_it_is_relied_on() {
    let vfs = disk();
    vfs.set_shows_lost(true);
    vfs.set_evicts(true);
    // Neither a full journal nor a full partition segment asks for another checkpoint.
    let roomy = JournalConfig {
        journal_bytes: 64 * (32 << 10),
        partition_segment_bytes: 1 << 20,
        ..config()
    };
    let mut next = 1;
    life(&vfs, async |env| {
        let (disk, is_last) = (vfs.clone(), Arc::new(AtomicBool::new(false)));
        let fails = is_last.clone();
        let env = asking(env, move |path| {
            let is_image = path.file_stem().is_some_and(|stem| stem == "ckpt");
            if is_image && fails.load(Ordering::Relaxed) {
                disk.set_fail_syncs(true);
            }
            Ok(())
        });
        let opened = Journal::open(roomy.clone(), NodeId(1), &env).await;
        let journal = opened.unwrap();
        let log = create(&journal, GROUP).await;
        append(&log, 0, 1000).await.unwrap();
        applied(&log, 0);
        until(|| journal.metrics().checkpoints > 0).await;
        while journal.metrics().used_journal_segments < 2 {
            append(&log, next, 1000).await.unwrap();
            next += 1;
        }
        is_last.store(true, Ordering::Relaxed);
        (1..next).for_each(|index| applied(&log, index));
        until(|| matches!(*journal.status().borrow(), StoreStatus::Poisoned { .. })).await;
    });
    vfs.crash(CrashPlan::Process);
    life(&vfs, async |env| {
        let without_checkpoint = JournalConfig {
            checkpoint_interval_ms: 3_600_000,
            ..roomy
        };
        let opened = Journal::open(without_checkpoint, NodeId(1), env).await;
        let journal = opened.unwrap();
        let used = journal.metrics().used_journal_segments;
        assert_eq!(used, 2, "the image lets the first segment go");
        let log = journal.group(GROUP).unwrap();
        while journal.metrics().used_journal_segments < 6 {
            append(&log, next, 1000).await.unwrap();
            next += 1;
        }
        until(|| journal.metrics().free_journal_segments >= 2).await;
        assert_eq!(journal.metrics().checkpoints, 0);
    });
    vfs.crash(CrashPlan::LoseUnsynced);
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        assert_eq!(
            (log.is_damaged(), log.last_log_id()),
            (None, Some(id(next - 1)))
        );
    });
}

#[test]
fn what_only_the_page_cache_has_of_a_buffered_journal_survives_a_power_cut() {
    recover_a_buffered_journal(1);
}

#[test]
fn a_buffered_segment_that_only_the_page_cache_has_is_not_missed_after_a_power_cut() {
    recover_a_buffered_journal(0);
}

/// The sync of a vote and an entry fails, after `before` groups in the same journal segment.
fn recover_a_buffered_journal(before: u64) {
    let vfs = disk();
    vfs.set_refuses_direct(true);
    vfs.set_shows_lost(true);
    vfs.set_evicts(true);
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        append(&log, 0, 1000).await.unwrap();
    });
    vfs.crash(CrashPlan::Process);
    let last = before + 1;
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        for index in 1..last {
            append(&log, index, 1000).await.unwrap();
        }
        until(|| journal.metrics().free_journal_segments >= 2).await;
        vfs.set_fail_syncs(true);
        log.save_vote(Bytes::from_static(b"vote"), Box::new(|_| {}))
            .unwrap();
        let refused = append(&log, last, 6000).await;
        assert!(
            matches!(refused, Err(StoreError::Poisoned(_))),
            "{refused:?}"
        );
    });
    vfs.crash(CrashPlan::Process);
    let vote = Some(Bytes::from_static(b"vote"));
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        assert_eq!((log.is_damaged(), log.vote()), (None, vote.clone()));
        assert_eq!(log.last_log_id(), Some(id(last)));
        append(&log, last + 1, 1000).await.unwrap();
    });
    vfs.crash(CrashPlan::LoseUnsynced);
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        assert_eq!((log.is_damaged(), log.vote()), (None, vote));
        assert_eq!(log.last_log_id(), Some(id(last + 1)));
    });
}

/// Only a node that runs can remove what fills its disk.
#[test]
fn a_node_starts_again_and_again_on_a_full_disk() {
    const CAPACITY_BYTES: u64 = 64 << 20;
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        append(&log, 0, 1000).await.unwrap();
    });
    for _ in 0..3 {
        vfs.crash(CrashPlan::Process);
        let available = vfs.available_bytes(Path::new("/")).unwrap();
        vfs.set_capacity(CAPACITY_BYTES - available);
        life(&vfs, async |env| {
            let journal = open(env).await;
            let log = journal.group(GROUP).unwrap();
            assert_eq!(log.last_log_id(), Some(id(0)));
        });
        vfs.set_capacity(CAPACITY_BYTES);
    }
}

#[test]
fn a_log_that_begins_anew_keeps_its_settings() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        log.set_roll(Some(2000), None);
        append(&log, 0, 1000).await.unwrap();
        let state = Bytes::from_static(b"state");
        log.reset(id(4), Offset(5), state).await.unwrap();
        for index in 5..15 {
            append(&log, index, 1000).await.unwrap();
            applied(&log, index);
        }
        until(|| log.segments().len() >= 4).await;
    });
}

/// The peers may be in the same state, and need this node to commit their entries.
#[test]
fn a_journal_full_of_uncommitted_entries_still_replicates_and_then_shrinks() {
    life(&disk(), async |env| {
        let smallest = JournalConfig {
            journal_bytes: 4 * (32 << 10),
            ..config()
        };
        let journal = Journal::open(smallest, NodeId(1), env).await.unwrap();
        let mut logs = Vec::new();
        for nth in 0..30 {
            logs.push(create(&journal, RaftGroupId(GROUP.0 + nth)).await);
        }
        for log in &logs {
            until(|| log.has_space_for_replicated(7000)).await;
            assert!(crate::replicate(log, 0, 7000).await);
        }
        assert!(matches!(logs[0].admit(10), Err(AppendError::Full)));
        for log in &logs {
            applied(log, 0);
        }
        until(|| logs[0].admit(10).is_ok()).await;
        assert!(journal.metrics().used_journal_segments <= 4);
    });
}
