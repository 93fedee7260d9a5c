//! While committed entries pile up, a checkpoint syncs several groups together and leaders bypass the page cache.

mod checkpoints;
mod fast_disk;
mod saturation;

use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_env::{CrashPlan, Env};
use floe_journal::{Journal, JournalConfig, RaftGroupLog, StoreStatus};
use floe_model::{LogIndex, NodeId, Offset, RaftGroupId};
use futures::future::join_all;

use super::watched_disk::watched;
use super::{
    GROUP, append, applied, config, config_for_large_entries, create, disk, entry, life,
    replicated_entry, until,
};

const GROUPS: u64 = 6;
const ROUNDS: u64 = 8;
const VALUE_BYTES: usize = 9_000;

/// Opens a store in which a few entries are a backlog, and which takes one checkpoint after the other.
async fn open(env: &Env) -> Journal {
    let config = JournalConfig {
        journal_bytes: 256 << 10,
        // Several groups are written together.
        tail_bytes: 512 << 10,
        checkpoint_interval_ms: 1,
        ..config()
    };
    Journal::open(config, NodeId(1), env).await.unwrap()
}

/// Appends entry `index` as the leader, and returns whether it has become durable.
async fn lead(log: &RaftGroupLog, index: u64) -> bool {
    let (done, answer) = tokio::sync::oneshot::channel();
    let done = Box::new(move |result| drop(done.send(result)));
    log.append(vec![entry(index, VALUE_BYTES)], done).is_ok() && answer.await.unwrap().is_ok()
}

/// Appends one entry to every group and then commits them all at once, for several rounds. Returns the number of
/// entries of each group that have become durable.
async fn flood(journal: &Journal, logs: &[RaftGroupLog]) -> Vec<u64> {
    let mut acknowledged = vec![0; logs.len()];
    for index in 0..ROUNDS {
        let is_poisoned = || matches!(*journal.status().borrow(), StoreStatus::Poisoned { .. });
        let has_room = || logs[0].admit(VALUE_BYTES as u64).is_ok();
        until(|| has_room() || is_poisoned()).await;
        let are_durable = join_all(logs.iter().map(|log| lead(log, index))).await;
        for (count, is_durable) in acknowledged.iter_mut().zip(&are_durable) {
            *count += u64::from(*is_durable);
        }
        if are_durable.contains(&false) {
            break;
        }
        logs.iter().for_each(|log| applied(log, index));
    }
    acknowledged
}

#[test]
fn a_power_cut_during_overlapping_syncs_loses_no_acknowledged_entry() {
    let ids = || (0..GROUPS).map(|nth| RaftGroupId(GROUP.0 + nth));
    for operations in 0.. {
        let vfs = disk();
        let (mut acknowledged, mut is_complete, mut most_overlapped) = (Vec::new(), false, 0);
        life(&vfs, async |env| {
            let (env, cache) = watched(env);
            let journal = open(&env).await;
            let mut logs = Vec::new();
            for id in ids() {
                logs.push(create(&journal, id).await);
            }
            vfs.set_budget(Some(operations));
            acknowledged = flood(&journal, &logs).await;
            is_complete = journal.shutdown().await.is_ok() && acknowledged.last() == Some(&ROUNDS);
            most_overlapped = cache.most_overlapped.load(Ordering::Relaxed);
        });
        vfs.crash(CrashPlan::KeepRandomSectors);
        vfs.set_budget(None);
        life(&vfs, async |env| {
            let journal = open(env).await;
            for (id, count) in ids().zip(&acknowledged) {
                let log = journal.group(id).unwrap();
                assert_eq!(log.is_damaged(), None, "after {operations} operations");
                for index in 0..*count {
                    let read = log.read_entries(LogIndex(index)..LogIndex(index + 1), 1);
                    let is_intact = read.await.unwrap() == [replicated_entry(index, VALUE_BYTES)];
                    assert!(is_intact, "after {operations} operations");
                }
            }
        });
        if is_complete {
            assert!(most_overlapped > 1, "no syncs overlapped");
            break;
        }
    }
}

#[test]
fn a_leader_with_a_backlog_fills_the_page_cache_only_for_a_lagging_consumer() {
    const BURST: u64 = 9;
    for has_consumer in [false, true] {
        life(&disk(), async |env| {
            let (env, cache) = watched(env);
            let config = config_for_large_entries();
            let journal = Journal::open(config, NodeId(1), &env).await.unwrap();
            let log = create(&journal, GROUP).await;
            let burst = async |nth: u64| {
                let indexes = nth * BURST..(nth + 1) * BURST;
                for index in indexes.clone() {
                    append(&log, index, 100_000).await.unwrap();
                }
                indexes.for_each(|index| applied(&log, index));
                until(|| journal.metrics().unwritten_bytes == 0).await;
            };
            burst(0).await;
            burst(1).await;
            if has_consumer {
                assert!(!log.is_in_memory(LogIndex(0)));
                log.fetch(Offset(0), 1, Offset(1)).await.unwrap();
            }
            cache.cached_segment_bytes.store(0, Ordering::Relaxed);
            burst(2).await;
            let cached_bytes = cache.cached_segment_bytes.load(Ordering::Relaxed);
            match has_consumer {
                true => assert!(cached_bytes > 900_000, "{cached_bytes}"),
                false => assert!(cached_bytes < 10_000, "{cached_bytes}"),
            }
        });
    }
}

#[test]
fn producers_that_outrun_the_segment_writes_are_slowed_down_and_never_refused() {
    let vfs = disk();
    vfs.set_capacity(1 << 30);
    life(&vfs, async |env| {
        let config = JournalConfig {
            journal_bytes: 256 << 20,
            checkpoint_interval_ms: 3_600_000,
            prewrite: false,
            ..config_for_large_entries()
        };
        let journal = Journal::open(config, NodeId(1), env).await.unwrap();
        let mut logs = Vec::new();
        for nth in 0..100 {
            logs.push(create(&journal, RaftGroupId(GROUP.0 + nth)).await);
        }
        // The journal takes 40 groups in one disk operation, but each segment needs its own.
        vfs.set_stall(Duration::from_millis(5));
        let mut turns = (0..).flat_map(|index| logs.iter().map(move |log| (log, index)));
        for round in 0..60 {
            let batch: Vec<_> = turns.by_ref().take(40).collect();
            let admitted = batch[0].0.admit(VALUE_BYTES as u64);
            assert!(admitted.is_ok(), "round {round}: {admitted:?}");
            let are_durable = join_all(batch.iter().map(|(log, index)| lead(log, *index))).await;
            assert!(!are_durable.contains(&false));
            for (log, index) in batch {
                applied(log, index);
            }
        }
    });
}

#[test]
fn a_journal_file_that_the_writer_has_filled_is_reused_without_zeroing_another() {
    let vfs = disk();
    let config = JournalConfig {
        journal_segment_bytes: 256 << 10,
        write_through_bytes: u64::MAX,
        ..config_for_large_entries()
    };
    life(&vfs, async |env| {
        let journal = Journal::open(config.clone(), NodeId(1), env).await.unwrap();
        let log = create(&journal, GROUP).await;
        // The first file is needed before any is preallocated.
        let files = || env.vfs.list(&config.dir.join("journal")).unwrap();
        let first_files = files();
        for index in 0..200 {
            assert!(lead(&log, index).await);
            applied(&log, index);
            if index % 20 == 0 {
                let checkpoints = journal.metrics().checkpoints;
                until(|| journal.metrics().checkpoints > checkpoints).await;
            }
        }
        assert!(
            first_files
                .iter()
                .all(|file| files().iter().any(|it| it.name == file.name))
        );
    });
    vfs.crash(CrashPlan::KeepRandomSectors);
    life(&vfs, async |env| {
        let journal = Journal::open(config.clone(), NodeId(1), env).await.unwrap();
        let log = journal.group(GROUP).unwrap();
        assert_eq!(log.is_damaged(), None);
        assert_eq!(log.last_log_id(), Some(super::id(199)));
    });
}
