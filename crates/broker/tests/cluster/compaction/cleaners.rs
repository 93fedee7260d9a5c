//! Compaction grows with the machine, and its cleaners share the node's memory, rate limit and disk. The node runs in
//! simulated time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use floe_broker::{Broker, Machine, MemoryBound, NodeConfig};
use floe_env::{Env, Rng, SimClock, SimVfs, Spawn, Vfs as _};
use floe_journal::RaftGroupLog;
use floe_model::NodeId;
use tokio::time::Instant;

use super::{builder, rows, set};
use crate::distance::net::DelayedNet;
use crate::harness::{Cluster, create_topic, key_of};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const DISK_BYTES: u64 = 1 << 40;
const START_MS: i64 = 1_800_000_000_000;
/// The tests divide the memory for key maps by this. The default then holds about 400 keys.
const SCALE: usize = 4096;
/// What each operation of a delaying disk takes on average.
const DISK_DELAY: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(300);

/// The records of each partition. Every key is written once.
#[derive(Clone, Copy)]
struct Load {
    keys: usize,
    value_bytes: usize,
}

/// 4 MiB whose keys fit into one share of the memory.
const FEW_KEYS: Load = Load {
    keys: 32,
    value_bytes: 128 << 10,
};
/// 4 MiB whose keys need all shares of the default memory.
const MANY_KEYS: Load = Load {
    keys: 360,
    value_bytes: 11 << 10,
};

/// One node with one topic, which is not compacted yet.
struct Table {
    cluster: Cluster,
    config: NodeConfig,
    env: Env,
    disk: SimVfs,
}

/// How long each partition took from the start of the first pass, in ascending order.
#[derive(Debug)]
struct Times(Vec<Duration>);

impl Times {
    fn total(&self) -> Duration {
        *self.0.last().unwrap()
    }

    fn took_turns(&self) -> bool {
        self.0[0] < self.total() / 2
    }
}

impl Table {
    async fn start(total_bytes: u64, cores: usize, tune: fn(&mut NodeConfig)) -> Self {
        let mut cluster = Cluster::stopped_on(tempfile::tempdir().unwrap(), 1, |_| {});
        let mut config = cluster.config(NodeId(1));
        config.fit_to(Machine {
            memory: MemoryBound::of(total_bytes),
            cores,
            disk_free_bytes: 0,
        });
        config.compaction_memory_bytes /= SCALE;
        config.retention_check = Duration::from_secs(1);
        tune(&mut config);

        let rng = Rng::from_seed(1);
        let disk = SimVfs::new(rng.fork(), DISK_BYTES);
        let env = Env {
            net: Arc::new(DelayedNet::default()),
            vfs: Arc::new(disk.clone()),
            clock: Arc::new(SimClock::new(START_MS)),
            spawn: Spawn::sim(rng.fork(), Duration::from_micros(400)).with_disk(disk.clone()),
            rng,
        };
        cluster.start_node_in(config.clone(), env.clone()).await;
        cluster.ready().await;
        Self {
            cluster,
            config,
            env,
            disk,
        }
    }

    /// A node with the default memory for key maps, and with one cleaner for every four cores.
    async fn with_cores(cores: usize) -> Self {
        Self::start(4 * GIB, cores, |config| {
            config.compaction_memory_bytes = (64 << 20) / SCALE;
        })
        .await
    }

    fn broker(&self) -> Broker {
        self.cluster.broker(1)
    }

    async fn fill(&self, partitions: u32, load: Load) {
        let topic = create_topic(&self.broker(), "table", partitions).await;
        let value = "x".repeat(load.value_bytes);
        let keys: Vec<_> = (0..load.keys).map(|nth| format!("{nth:016}")).collect();
        let batch_keys = ((128 << 10) / load.value_bytes).min(100);

        for partition in 0..partitions {
            for keys in keys.chunks(batch_keys) {
                let pairs: Vec<_> = keys.iter().map(|key| (&**key, Some(&*value))).collect();
                let batch = builder(START_MS, &pairs).build();
                self.cluster
                    .produce(key_of(&topic, partition), &batch)
                    .await;
            }
        }

        set(&self.broker(), "max.compaction.lag.ms", "200").await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    fn logs(&self) -> Vec<RaftGroupLog> {
        let broker = self.broker();
        let partitions = broker.status().partitions;
        let mut replicas = broker.replicas();
        replicas.retain(|replica| partitions.iter().any(|one| one.raft_group == replica.id()));
        replicas
            .iter()
            .map(|replica| replica.log().clone())
            .collect()
    }

    /// The value of a counter of compaction.
    fn count(&self, name: &str) -> u64 {
        let prefix = format!("floe_storage_compaction_{name}_total ");
        let text = self.broker().metrics_text();
        let value = text.lines().find_map(|line| line.strip_prefix(&prefix));
        value.unwrap().parse().unwrap()
    }

    /// Turns compaction on, and returns once the counter `name` has risen.
    async fn begin(&self, name: &str) {
        set(&self.broker(), "cleanup.policy", "compact").await;
        until(|| self.count(name) > 0).await;
    }

    /// Waits until all records are compacted.
    async fn finish(&self) -> Times {
        let started_at = Instant::now();
        let logs = self.logs();
        let waits = logs.iter().map(async |log| {
            until(|| log.compaction_status().clean_before >= log.high_watermark()).await;
            started_at.elapsed()
        });

        let mut times = futures::future::join_all(waits).await;
        times.sort();
        assert_eq!(self.count("errors"), 0);
        Times(times)
    }

    async fn compact_on_delaying_disk(&self, partitions: u32, load: Load) -> Times {
        self.fill(partitions, load).await;
        self.disk.set_stall(DISK_DELAY);
        self.begin("read_bytes").await;
        self.finish().await
    }

    fn leave_free(&self, free_bytes: u64) {
        let used_bytes = DISK_BYTES - self.disk.available_bytes(Path::new("/")).unwrap();
        self.disk.set_capacity(used_bytes + free_bytes);
    }

    /// Stops the node, and returns the bytes that its cleaners have written.
    async fn stop(self) -> u64 {
        let written_bytes = self.count("written_bytes");
        self.cluster.stop().await;
        written_bytes
    }
}

async fn until(condition: impl Fn() -> bool) {
    let polling = async {
        while !condition() {
            tokio::time::sleep(DISK_DELAY).await;
        }
    };
    tokio::time::timeout(PATIENCE, polling).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn four_times_the_keys_and_the_memory_cause_at_most_five_times_the_writes() {
    let written_bytes = async |total_bytes, keys| {
        let table = Table::start(total_bytes, 16, |_| {}).await;
        let value_bytes = 16;
        table.fill(1, Load { keys, value_bytes }).await;
        table.begin("read_bytes").await;
        table.finish().await;

        assert_eq!(rows(&table.broker()).await.unwrap().len(), keys);
        table.stop().await
    };

    let base = written_bytes(2 * GIB, 3200).await;
    let with_more_memory = written_bytes(8 * GIB, 12_800).await;
    let with_same_memory = written_bytes(2 * GIB, 12_800).await;

    println!("written bytes: {base}, {with_more_memory} and {with_same_memory}");
    assert!(with_more_memory <= 5 * base);
    assert!(with_same_memory > 12 * base);
}

#[tokio::test(start_paused = true)]
async fn with_16_cores_four_partitions_take_at_most_twice_the_time_of_one() {
    let time = async |cores, partitions| {
        let table = Table::with_cores(cores).await;
        let times = table.compact_on_delaying_disk(partitions, FEW_KEYS).await;
        table.stop().await;
        times.total()
    };

    let one = time(16, 1).await;
    let four = time(16, 4).await;
    let four_with_one_cleaner = time(4, 4).await;

    println!("times: {one:?}, {four:?} and {four_with_one_cleaner:?}");
    assert!(four <= 2 * one);
    assert!(four_with_one_cleaner > 3 * one);
}

#[tokio::test(start_paused = true)]
async fn partitions_that_need_all_the_memory_take_turns_and_are_written_once() {
    let table = Table::with_cores(16).await;
    let times = table.compact_on_delaying_disk(4, MANY_KEYS).await;
    assert!(times.took_turns(), "{times:?}");

    let sizes = table
        .logs()
        .into_iter()
        .map(|log| log.compaction_status().size_bytes);
    let stored_bytes: u64 = sizes.sum();
    assert!(table.stop().await <= stored_bytes);
}

#[tokio::test(start_paused = true)]
async fn a_map_that_grows_share_by_share_misses_no_key() {
    let table = Table::with_cores(16).await;
    let topic = create_topic(&table.broker(), "table", 1).await;
    // The map fills in the middle of the batch, and only the second batch supersedes the first.
    let keys: Vec<_> = (0..MANY_KEYS.keys)
        .map(|nth| format!("{nth:016}"))
        .collect();
    let write = async |value| {
        let pairs: Vec<_> = keys.iter().map(|key| (&**key, Some(value))).collect();
        let batch = builder(START_MS, &pairs).build();
        table.cluster.produce(key_of(&topic, 0), &batch).await;
    };
    set(&table.broker(), "max.compaction.lag.ms", "200").await;
    write("old").await;
    table.begin("read_bytes").await;
    table.finish().await;

    write("new").await;
    table.finish().await;
    let rows = rows(&table.broker()).await.unwrap();
    assert_eq!(rows.len(), keys.len());
    assert!(rows.iter().all(|row| row.2.as_deref() == Some("new")));
    table.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_cleaners_share_the_rate_limit() {
    let table = Table::start(4 * GIB, 16, |config| {
        config.compaction_bytes_per_s = 4 * MIB
    })
    .await;
    table.fill(4, FEW_KEYS).await;
    table.begin("read_bytes").await;
    let time = table.finish().await.total();

    let bytes_per_s = table.stop().await as f64 / time.as_secs_f64();
    assert!(bytes_per_s <= (4 * MIB) as f64, "{bytes_per_s}");
}

#[tokio::test(start_paused = true)]
async fn no_second_pass_begins_on_a_nearly_full_disk() {
    let table = Table::with_cores(16).await;
    table.fill(4, FEW_KEYS).await;
    table.leave_free(table.config.journal.disk_reserve_bytes + 128 * MIB);
    table.disk.set_stall(DISK_DELAY);
    table.begin("read_bytes").await;

    let times = table.finish().await;
    assert!(times.took_turns(), "{times:?}");
    table.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_one_pass_continues_when_the_disk_fills() {
    let table = Table::with_cores(16).await;
    table.fill(4, FEW_KEYS).await;
    table.disk.set_stall(DISK_DELAY);
    table.begin("written_bytes").await;
    table.leave_free(table.config.journal.disk_reserve_bytes / 2);

    let times = table.finish().await;
    assert!(times.took_turns(), "{times:?}");
    table.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_abandons_all_passes_and_a_restart_repeats_them() {
    // The passes would take 24 s, and the shutdown must not wait for them.
    let mut table = Table::start(4 * GIB, 16, |config| config.compaction_bytes_per_s = MIB).await;
    table.fill(4, FEW_KEYS).await;
    table.begin("written_bytes").await;

    let stopping_at = Instant::now();
    table.cluster.stop_node(NodeId(1)).await;
    assert!(stopping_at.elapsed() < Duration::from_secs(3));

    table.config.compaction_bytes_per_s = GIB;
    let restart = table
        .cluster
        .start_node_in(table.config.clone(), table.env.clone());
    restart.await;
    table.cluster.ready().await;
    assert_eq!(table.finish().await.0.len(), 4);
    assert!(table.count("written_bytes") >= 16 * MIB);
    assert_eq!(rows(&table.broker()).await.unwrap().len(), FEW_KEYS.keys);
    table.stop().await;
}
