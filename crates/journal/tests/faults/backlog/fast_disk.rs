//! On a fast disk, large batches of many partitions are written once, in rounds that use most of the disk's rate.

use std::sync::Arc;
use std::time::Duration;

use floe_env::{Clock, DiskSpeed, Env, Rng, SimVfs};
use floe_journal::{Journal, JournalConfig, RaftGroupLog};
use floe_model::{Level, LogIndex, NodeId, Offset, RaftGroupId};
use floe_record::{Entry, EntryBody};
use futures::future::join_all;

use crate::{GROUP, applied, create, entry, life};

const DISK_BYTES_PER_S: f64 = 2e9;
/// Tokio's timers count whole milliseconds, so the disk and the store's clock run this many times slower than they do.
const SLOWDOWN: u32 = 100;

struct SlowClock(Arc<dyn Clock>);

impl Clock for SlowClock {
    fn now(&self) -> Duration {
        self.0.now() / SLOWDOWN
    }

    fn wall_ms(&self) -> i64 {
        self.0.wall_ms()
    }
}

/// Each partition appends entries one after the other.
#[derive(Clone, Copy)]
struct Load {
    partitions: u64,
    entries: u64,
    batches_per_entry: usize,
    batch_bytes: usize,
    write_through_bytes: u64,
}

#[derive(Debug, Default)]
struct Outcome {
    share_of_rate: f64,
    share_written_once: f64,
    longest_wait: Duration,
}

fn typical_load() -> Load {
    Load {
        partitions: 24,
        entries: 4,
        batches_per_entry: 1,
        batch_bytes: 125 << 10,
        write_through_bytes: JournalConfig::default().write_through_bytes,
    }
}

/// Appends and applies `entries` as a follower, and returns the longest wait.
async fn replicate_all(env: &Env, log: &RaftGroupLog, entries: &[Entry]) -> Duration {
    let mut longest_wait = Duration::ZERO;
    for entry in entries {
        let began_at = env.clock.now();
        let (done, answer) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        log.append(vec![entry.clone()], done).unwrap();
        answer.await.unwrap().unwrap();

        applied(log, entry.index.0);
        longest_wait = longest_wait.max(env.clock.now() - began_at);
    }
    longest_wait
}

impl Load {
    fn entries(self, count: u64) -> Vec<Entry> {
        let batch = entry(0, self.batch_bytes).batches()[0].clone();
        let nth_entry = |index: u64| {
            let mut entry = Entry {
                index: LogIndex(index),
                body: EntryBody::Data(vec![batch.clone(); self.batches_per_entry]),
                ..entry(0, 0)
            };
            entry.stamp_offsets(Offset(
                (index * self.batches_per_entry as u64).cast_signed(),
            ));
            entry
        };
        (0..count).map(nth_entry).collect()
    }

    async fn measure(self, env: &Env, vfs: &SimVfs) -> Outcome {
        /// These entries create the segments and let the rounds grow.
        const WARM_UP: usize = 2;

        let config = JournalConfig {
            write_through_bytes: self.write_through_bytes,
            prewrite: false,
            ..JournalConfig::new("/data")
        };
        let journal = Journal::open(config, NodeId(1), env).await.unwrap();
        journal.seal(Level::WRITE_ONCE).await.unwrap();
        let ids = (0..self.partitions).map(|nth| RaftGroupId(GROUP.0 + nth));
        let logs = join_all(ids.map(|id| create(&journal, id))).await;

        let entries = self.entries(WARM_UP as u64 + self.entries);
        let run = |entries| join_all(logs.iter().map(move |log| replicate_all(env, log, entries)));
        run(&entries[..1]).await;
        // The worker marks the segments meanwhile.
        tokio::time::sleep(Duration::from_secs(10)).await;
        vfs.set_speed(DiskSpeed {
            bytes_per_s: DISK_BYTES_PER_S / f64::from(SLOWDOWN),
            sync_latency: Duration::from_micros(300) * SLOWDOWN,
        });
        run(&entries[1..WARM_UP]).await;

        let began_at = env.clock.now();
        let once_bytes_before = journal.metrics().bytes_written_once;
        let waits = run(&entries[WARM_UP..]).await;

        let took = env.clock.now() - began_at;
        let size_bytes = (self.partitions * self.entries) as f64 * entries[0].encoded_len() as f64;
        let once_bytes = journal.metrics().bytes_written_once - once_bytes_before;
        Outcome {
            share_of_rate: size_bytes / took.as_secs_f64() / DISK_BYTES_PER_S,
            share_written_once: once_bytes as f64 / size_bytes,
            longest_wait: waits.into_iter().max().unwrap(),
        }
    }

    fn run(self) -> Outcome {
        let vfs = SimVfs::new(Rng::from_seed(7), 16 << 30);
        let mut outcome = Outcome::default();
        life(&vfs, async |env| {
            let env = Env {
                clock: Arc::new(SlowClock(env.clock.clone())),
                ..env.clone()
            };
            outcome = self.measure(&env, &vfs).await;
        });
        outcome
    }
}

#[test]
fn typical_batches_in_many_partitions_reach_four_fifths_of_a_fast_disk() {
    let load = Load {
        partitions: 288,
        entries: 6,
        ..typical_load()
    };
    let outcome = load.run();
    println!("{outcome:?}");
    assert!(outcome.share_of_rate > 0.8, "{outcome:?}");
    assert!(outcome.share_written_once > 0.95, "{outcome:?}");
    assert!(outcome.longest_wait.as_millis() < 50, "{outcome:?}");
}

#[test]
fn only_large_batches_of_several_partitions_count_together() {
    let small_batches = Load {
        batches_per_entry: 8,
        batch_bytes: 15 << 10,
        ..typical_load()
    };
    let one_partition = Load {
        partitions: 1,
        ..typical_load()
    };
    let higher_setting = Load {
        write_through_bytes: 1 << 20,
        ..typical_load()
    };

    assert!(typical_load().run().share_written_once > 0.95);
    for load in [small_batches, one_partition, higher_setting] {
        let outcome = load.run();
        assert!(outcome.share_written_once < 0.01, "{outcome:?}");
    }
}
