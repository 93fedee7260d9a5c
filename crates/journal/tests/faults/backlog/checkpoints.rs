//! A checkpoint syncs only the groups that it is needed for, and every group is still synced in time.

use std::time::Duration;

use bytes::Bytes;
use floe_env::{CrashPlan, Env};
use floe_journal::{Journal, JournalConfig, RaftGroupLog};
use floe_model::{Level, LogIndex, NodeId, RaftGroupId};
use futures::future::join_all;

use crate::{GROUP, applied, config, create, disk, id, life, replicate, replicated_entry, until};

const INTERVAL: Duration = Duration::from_secs(30);
const JOURNAL_BYTES: u64 = 16 << 20;
const SMALL_BYTES: usize = 4000;
const LARGE_BYTES: usize = 200 << 10;

async fn open(env: &Env) -> Journal {
    let config = JournalConfig {
        journal_bytes: JOURNAL_BYTES,
        journal_segment_bytes: JOURNAL_BYTES / 16,
        partition_segment_bytes: 64 << 20,
        tail_bytes: 4 << 20,
        uncommitted_group_bytes: 256 << 10,
        write_through_bytes: 32 << 10,
        checkpoint_interval_ms: INTERVAL.as_secs() * 1000,
        ..config()
    };

    let journal = Journal::open(config, NodeId(1), env).await.unwrap();
    journal.seal(Level::WRITE_ONCE).await.unwrap();
    journal
}

/// Creates `count` logs that each have one entry in an unsynced segment.
async fn unsynced_logs(journal: &Journal, count: u64) -> Vec<RaftGroupLog> {
    let ids = (1..=count).map(|nth| RaftGroupId(GROUP.0 + nth));
    let logs = join_all(ids.map(|id| create(journal, id))).await;

    let appends = logs.iter().map(|log| replicate(log, 0, 100));
    assert!(!join_all(appends).await.contains(&false));
    for log in &logs {
        applied(log, 0);
    }

    until(|| journal.metrics().unwritten_bytes == 0).await;
    assert_eq!(journal.metrics().checkpoint_syncs, 0);
    logs
}

#[test]
fn a_partition_that_is_written_through_syncs_no_quiet_one_before_its_time() {
    const QUIET: u64 = 50;
    life(&disk(), async |env| {
        let journal = open(env).await;
        unsynced_logs(&journal, QUIET).await;
        let busy = create(&journal, GROUP).await;
        let began_at = env.clock.now();

        let mut syncs_before_interval = 0;
        for index in 0..100 {
            assert!(replicate(&busy, index, LARGE_BYTES).await);
            applied(&busy, index);
            if env.clock.now() < began_at + INTERVAL / 2 {
                syncs_before_interval = journal.metrics().checkpoint_syncs;
            }
            tokio::time::sleep(INTERVAL / 100).await;
        }

        assert!(
            (3..QUIET / 2).contains(&syncs_before_interval),
            "{syncs_before_interval}"
        );
        // The checkpoints of the busy partition have not postponed the periodic one.
        assert!(journal.metrics().checkpoint_syncs >= syncs_before_interval + QUIET);
    });
}

#[test]
fn the_request_of_one_log_syncs_only_that_log() {
    life(&disk(), async |env| {
        let journal = open(env).await;
        let logs = unsynced_logs(&journal, 10).await;
        let checkpoints = journal.metrics().checkpoints;

        logs[3].request_checkpoint();
        until(|| journal.metrics().checkpoints > checkpoints).await;

        assert_eq!(journal.metrics().checkpoint_syncs, 1);
    });
}

#[test]
fn under_load_a_partition_is_synced_once_per_pass_through_the_journal() {
    const LOGS: u64 = 400;
    const ROUNDS: u64 = 16;
    let vfs = disk();
    vfs.set_capacity(1 << 30);

    life(&vfs, async |env| {
        let journal = open(env).await;
        let logs = unsynced_logs(&journal, LOGS).await;

        // The worker cannot keep up with the journal, which needs one step for many entries.
        vfs.set_stall(Duration::from_millis(5));
        for index in 1..=ROUNDS {
            for some in logs.chunks(40) {
                until(|| some[0].admit(SMALL_BYTES as u64).is_ok()).await;
                let appends = some.iter().map(|log| replicate(log, index, SMALL_BYTES));
                assert!(!join_all(appends).await.contains(&false));
                for log in some {
                    applied(log, index);
                }
            }
        }

        // A checkpoint for space begins when three of the 16 files are full.
        let metrics = journal.metrics();
        let passes = metrics.journal_bytes_written / (3 * JOURNAL_BYTES / 16);
        assert!(metrics.checkpoint_syncs > LOGS, "{metrics:?}");
        assert!(metrics.checkpoint_syncs <= passes * LOGS, "{metrics:?}");
    });

    vfs.crash(CrashPlan::LoseUnsynced);
    vfs.set_stall(Duration::ZERO);
    life(&vfs, async |env| {
        let journal = open(env).await;
        for nth in 1..=LOGS {
            let log = journal.group(RaftGroupId(GROUP.0 + nth)).unwrap();
            for index in 1..=ROUNDS {
                let read = log.read_entries(LogIndex(index)..LogIndex(index + 1), 1);
                assert_eq!(read.await.unwrap(), [replicated_entry(index, SMALL_BYTES)]);
            }
        }
    });
}

#[test]
fn a_late_checkpoint_that_frees_nothing_is_not_followed_by_one_of_all_groups() {
    const PINNING: u64 = 200;
    const QUIET: u64 = 50;
    let vfs = disk();

    life(&vfs, async |env| {
        let journal = open(env).await;
        let ids = (1..=PINNING).map(|nth| RaftGroupId(GROUP.0 + nth));
        let logs = join_all(ids.map(|id| create(&journal, id))).await;
        join_all(logs.iter().map(|log| replicate(log, 0, 100))).await;

        // No sync frees the file that holds the first log's uncommitted entry.
        for log in &logs[1..] {
            applied(log, 0);
        }

        let busy = create(&journal, GROUP).await;
        let mut indexes = 0..;
        let mut fill_to = async |used_files| {
            while journal.metrics().used_journal_segments < used_files {
                let index = indexes.next().unwrap();
                assert!(replicate(&busy, index, 30_000).await);
                applied(&busy, index);
            }
        };
        fill_to(2).await;

        let ids = (1..=QUIET).map(|nth| RaftGroupId(GROUP.0 + PINNING + nth));
        for log in join_all(ids.map(|id| create(&journal, id))).await {
            assert!(replicate(&log, 0, 100).await);
            applied(&log, 0);
        }
        fill_to(3).await;
        until(|| journal.metrics().unwritten_bytes < 1000).await;

        // The periodic checkpoint becomes due while the first one syncs, and the journal falls behind.
        vfs.set_stall(Duration::from_millis(100));
        fill_to(6).await;
        assert!(journal.metrics().checkpoint_is_running);
        vfs.set_stall(Duration::from_secs(20));
        tokio::time::sleep(INTERVAL).await;
        vfs.set_stall(Duration::from_millis(100));

        until(|| journal.metrics().used_journal_segments < 6).await;
        let syncs = journal.metrics().checkpoint_syncs;
        assert!(syncs < PINNING + QUIET / 2, "{syncs}");
    });
}

#[test]
fn a_crash_during_a_long_checkpoint_leaves_its_progress_and_recent_states() {
    const LOGS: u64 = 200;
    let state = || Bytes::from_static(b"state");
    let vfs = disk();

    life(&vfs, async |env| {
        let journal = open(env).await;
        let logs = unsynced_logs(&journal, LOGS).await;
        let busy = create(&journal, GROUP).await;
        let checkpoints = journal.metrics().checkpoints;

        vfs.set_stall(Duration::from_millis(100));
        until(|| journal.metrics().checkpoint_is_running).await;
        for log in &logs {
            log.keep_state(id(0), &state());
        }

        let enough_bytes = journal.metrics().journal_bytes_written + JOURNAL_BYTES / 12;
        let mut indexes = 0..;
        while journal.metrics().journal_bytes_written < enough_bytes {
            let index = indexes.next().unwrap();
            assert!(replicate(&busy, index, 30_000).await);
            applied(&busy, index);
        }

        let syncs = journal.metrics().checkpoint_syncs;
        until(|| journal.metrics().checkpoint_syncs > syncs + 2).await;
        assert_eq!(journal.metrics().checkpoints, checkpoints);
    });

    vfs.crash(CrashPlan::LoseUnsynced);
    vfs.set_stall(Duration::ZERO);
    life(&vfs, async |env| {
        let journal = open(env).await;
        for nth in 1..=LOGS {
            let log = journal.group(RaftGroupId(GROUP.0 + nth)).unwrap();
            assert_eq!(log.latest_state(), Some((id(0), state())));

            let read = log.read_entries(LogIndex(0)..LogIndex(1), 1);
            assert_eq!(read.await.unwrap(), [replicated_entry(0, 100)]);
        }
    });
}
