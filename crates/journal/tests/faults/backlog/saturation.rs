//! While large journal writes saturate the disk, the other threads keep their bursts away from it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use floe_env::{Clock, Env, OpenMode, SimVfs, Vfs as _};
use floe_journal::{FetchKind, Journal, JournalConfig, RaftGroupLog};
use floe_model::{LogIndex, NodeId, Offset, RaftGroupId};
use futures::future::join_all;

use crate::watched_disk::watched;
use crate::{GROUP, applied, config, create, disk, life, replicate, until};

/// A round has about 1 MB, in entries that are too small for direct writes on a fast disk.
const GROUPS: u64 = 25;
const VALUE_BYTES: usize = 40_000;
const SLOW_OPERATION: Duration = Duration::from_millis(40);
const JOURNAL_BYTES: u64 = 256 << 20;

/// Opens a store on a disk of `capacity_bytes`, and waits until its journal files are preallocated.
async fn open(env: &Env, vfs: &SimVfs, capacity_bytes: u64) -> (Journal, Vec<RaftGroupLog>) {
    vfs.set_capacity(capacity_bytes);
    let config = JournalConfig {
        journal_bytes: JOURNAL_BYTES,
        journal_segment_bytes: 4 << 20,
        partition_segment_bytes: 64 << 20,
        tail_bytes: 256 << 20,
        uncommitted_group_bytes: 1 << 20,
        write_through_bytes: u64::MAX,
        checkpoint_interval_ms: 3_600_000,
        ..config()
    };
    let journal = Journal::open(config, NodeId(1), env).await.unwrap();
    let mut logs = Vec::new();
    for nth in 0..GROUPS {
        let id = RaftGroupId(GROUP.0 + nth);
        logs.push(match journal.group(id) {
            Some(log) => log,
            None => create(&journal, id).await,
        });
    }
    until(|| journal.metrics().free_journal_segments == 2).await;
    (journal, logs)
}

/// Appends an entry to every log in each of `rounds`, without applying it.
async fn flood(logs: &[RaftGroupLog], rounds: u64) {
    for index in 0..rounds {
        let appends = logs.iter().map(|log| replicate(log, index, VALUE_BYTES));
        assert!(!join_all(appends).await.contains(&false));
    }
}

#[test]
fn small_chunks_bypass_the_page_cache_only_while_the_disk_is_saturated() {
    for is_saturated in [true, false] {
        let vfs = disk();
        life(&vfs, async |env| {
            let (env, cache) = watched(env);
            let (journal, logs) = open(&env, &vfs, 1 << 30).await;
            vfs.set_stall(SLOW_OPERATION);
            flood(&logs, 12).await;
            vfs.set_stall(Duration::ZERO);
            if !is_saturated {
                tokio::time::sleep(Duration::from_secs(7 * 86_400)).await;
            }
            for index in 0..4 {
                logs.iter().for_each(|log| applied(log, index));
            }
            journal.shutdown().await.unwrap();
            let cached_bytes = cache.cached_segment_bytes.load(Ordering::Relaxed);
            let cached_share = cached_bytes as f64 / (4 * GROUPS) as f64 / VALUE_BYTES as f64;
            match is_saturated {
                true => assert!(cached_share < 0.1, "{cached_share}"),
                false => assert!(cached_share > 0.9, "{cached_share}"),
            }
        });
    }
}

#[test]
fn journal_files_are_preallocated_after_the_saturation_unless_space_is_short() {
    for (capacity_bytes, is_postponed) in [(1 << 30, true), (JOURNAL_BYTES, false)] {
        let vfs = disk();
        life(&vfs, async |env| {
            let (journal, logs) = open(env, &vfs, capacity_bytes).await;
            let free_files = || journal.metrics().free_journal_segments;
            vfs.set_stall(SLOW_OPERATION);
            flood(&logs, 40).await;
            // This is time enough to preallocate a file, and less than a saturation is remembered.
            vfs.set_stall(Duration::ZERO);
            tokio::time::sleep(Duration::from_millis(1500)).await;
            assert_eq!(free_files() == 0, is_postponed);
            until(|| free_files() == 2).await;
        });
    }
}

#[test]
fn a_new_node_leaves_its_growing_journal_file_once_preallocated_ones_are_ready() {
    let vfs = disk();
    life(&vfs, async |env| {
        let (journal, logs) = open(env, &vfs, 1 << 30).await;
        let sizes = || {
            let files = vfs.list(Path::new("/data/journal")).unwrap().into_iter();
            let path = |name| Path::new("/data/journal").join(name);
            let files = files.map(|file| vfs.open(&path(file.name), OpenMode::READ).unwrap());
            files
                .map(|file| file.len_bytes().unwrap())
                .collect::<Vec<_>>()
        };
        tokio::time::sleep(Duration::from_secs(5)).await;
        let first_bytes = sizes()[0];
        assert!(first_bytes < 1 << 20);
        assert!(replicate(&logs[0], 0, 100).await);
        until(|| journal.metrics().free_journal_segments == 2).await;
        assert_eq!(sizes(), [first_bytes, 4 << 20, 4 << 20, 4 << 20]);
    });
}

#[test]
fn a_saturated_disk_serves_four_reads_at_once_and_no_concurrent_fetches() {
    const READ_LATENCY: Duration = Duration::from_millis(10);
    let vfs = disk();
    life(&vfs, async |env| {
        let (journal, logs) = open(env, &vfs, 1 << 30).await;
        for index in 0..32 {
            assert!(replicate(&logs[0], index, 2 * VALUE_BYTES).await);
            applied(&logs[0], index);
        }
        journal.shutdown().await.unwrap();
    });
    life(&vfs, async |env| {
        let (journal, logs) = open(env, &vfs, 1 << 30).await;
        let log = &logs[0];
        // This completes the index.
        log.fetch(Offset(31), 1, Offset(32)).await.unwrap();
        vfs.set_read_latency(READ_LATENCY);
        let read_all = async || {
            vfs.drop_page_cache();
            let began = env.clock.now();
            let reads = (0..32).map(|at| log.read_entries(LogIndex(at)..LogIndex(at + 1), 1));
            assert!(join_all(reads).await.iter().all(Result::is_ok));
            env.clock.now() - began
        };
        assert!(read_all().await < 4 * READ_LATENCY);
        assert_eq!(log.fetch_kind(Offset(0), 1 << 20), FetchKind::Concurrent);

        vfs.set_stall(SLOW_OPERATION);
        flood(&logs[1..], 40).await;
        vfs.set_stall(Duration::ZERO);
        assert!(journal.is_saturated());

        assert!(read_all().await >= 8 * READ_LATENCY);
        assert_eq!(log.fetch_kind(Offset(0), 1 << 20), FetchKind::Sequential);
    });
}

/// A clock that advances with each reading. Simulated reads take no time, so they would never count as slow.
struct SteppingClock {
    inner: Arc<dyn Clock>,
    step_ms: AtomicU64,
    ahead_ms: AtomicU64,
}

impl Clock for SteppingClock {
    fn now(&self) -> Duration {
        let step_ms = self.step_ms.load(Ordering::Relaxed);
        let ahead_ms = self.ahead_ms.fetch_add(step_ms, Ordering::Relaxed);
        self.inner.now() + Duration::from_millis(ahead_ms)
    }

    fn wall_ms(&self) -> i64 {
        self.inner.wall_ms()
    }
}

#[test]
fn a_consumer_pauses_after_a_slow_read_from_a_saturated_disk_and_a_replica_does_not() {
    let took = read_times_after(40, SLOW_OPERATION);
    assert!(
        took[0] < SLOW_OPERATION && took[1] > SLOW_OPERATION,
        "{took:?}"
    );
}

#[test]
fn a_single_stall_of_the_disk_pauses_no_consumer() {
    let took = read_times_after(1, Duration::from_secs(1));
    assert!(took[1] < SLOW_OPERATION, "{took:?}");
}

/// How long a replica's and a consumer's slow read take after `rounds` of writes that were each delayed by `stall`.
fn read_times_after(rounds: u64, stall: Duration) -> [Duration; 2] {
    let mut took = [Duration::ZERO; 2];
    let vfs = disk();
    life(&vfs, async |env| {
        let (journal, logs) = open(env, &vfs, 1 << 30).await;
        for index in 0..100 {
            assert!(replicate(&logs[0], index, VALUE_BYTES).await);
            applied(&logs[0], index);
        }
        journal.shutdown().await.unwrap();
    });
    life(&vfs, async |env| {
        let clock = Arc::new(SteppingClock {
            inner: env.clock.clone(),
            step_ms: AtomicU64::new(0),
            ahead_ms: AtomicU64::new(0),
        });
        let mut stepping = env.clone();
        stepping.clock = clock.clone();
        let (journal, logs) = open(&stepping, &vfs, 1 << 30).await;
        vfs.set_stall(stall);
        flood(&logs[1..], rounds).await;
        vfs.set_stall(Duration::ZERO);
        assert!(journal.is_saturated());
        clock.step_ms.store(20, Ordering::Relaxed);

        let began = env.clock.now();
        let entries = logs[0].read_entries(LogIndex(0)..LogIndex(100), 8 << 20);
        assert_eq!(entries.await.unwrap().len(), 100);
        let replicated = env.clock.now();
        let batches = logs[0].fetch(Offset(0), 8 << 20, Offset(100));
        assert!(!batches.await.unwrap().is_empty());
        took = [replicated - began, env.clock.now() - replicated];
    });
    took
}
