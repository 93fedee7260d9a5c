//! A fetch waits for the disk once for all its partitions, within its size limits and the node's response memory. The
//! node runs in simulated time.

use std::sync::Arc;
use std::time::Duration;

use floe_broker::api::PartitionRead;
use floe_env::{Env, Rng, SimClock, SimVfs, Spawn};
use floe_model::{NodeId, Offset};
use floe_rpc::{Fetch, FetchPart, PartitionKey};
use tokio::time::Instant;

use crate::distance::net::DelayedNet;
use crate::harness::{Cluster, batch, create_topic, key_of};

/// This is far longer than the other steps of a simulated disk.
const READ_LATENCY: Duration = Duration::from_millis(100);
const PARTITIONS: u32 = 8;
const VALUE_BYTES: usize = 100_000;
/// Room for one batch.
const PARTITION_BYTES: u32 = 110_000;
const AMPLE_BYTES: u32 = 8 << 20;

struct Backlog {
    cluster: Cluster,
    disk: SimVfs,
    keys: Vec<PartitionKey>,
}

/// What one fetch from an empty page cache has returned and cost.
#[derive(Debug, PartialEq, Eq)]
struct Fetched {
    /// The number of batches from each partition.
    batches: Vec<usize>,
    /// How often the fetch has waited for a batch, whose header and body are one read each.
    waits: u128,
    batches_read: u64,
}

impl Backlog {
    async fn start(answer_bytes_max: usize) -> Self {
        let rng = Rng::from_seed(1);
        let disk = SimVfs::new(rng.fork(), 1 << 40);
        let env = Env {
            net: Arc::new(DelayedNet::default()),
            vfs: Arc::new(disk.clone()),
            clock: Arc::new(SimClock::new(1_800_000_000_000)),
            spawn: Spawn::sim(rng.fork(), Duration::from_micros(400)).with_disk(disk.clone()),
            rng,
        };

        let mut cluster = Cluster::stopped_on(tempfile::tempdir().unwrap(), 1, |_| {});
        let mut config = cluster.config(NodeId(1));
        config.answer_bytes_max = answer_bytes_max;
        config.journal.tail_bytes = 2 << 20;
        let broker = cluster.start_node_in(config, env).await;
        cluster.ready().await;

        // The later batches push the first ones out of the memory.
        let topic = create_topic(&broker, "orders", PARTITIONS).await;
        let keys: Vec<_> = (0..PARTITIONS).map(|index| key_of(&topic, index)).collect();
        let batch = batch(&[&"x".repeat(VALUE_BYTES)], None);
        for &key in keys.iter().cycle().take(8 * keys.len()) {
            cluster.produce(key, &batch).await;
        }

        disk.set_read_latency(READ_LATENCY);
        Self {
            cluster,
            disk,
            keys,
        }
    }

    async fn fetch(&self, bytes_max: u32, partition_bytes: u32) -> Fetched {
        let parts = self.keys.iter().map(|&key| FetchPart {
            key,
            offset: Offset(1),
            bytes_max: partition_bytes,
            owner: None,
        });
        let request = Fetch {
            wait_ms_max: 0,
            min_bytes: 1,
            bytes_max,
            parts: parts.collect(),
        };

        self.disk.drop_page_cache();
        let (began, before_bytes) = (Instant::now(), self.disk.bytes_read());
        let replies = self.cluster.broker(1).fetch(request.into()).await.unwrap();
        assert!(replies.iter().map(|reply| &reply.key).eq(&self.keys));

        let count = |reply: &PartitionRead| reply.outcome.as_ref().unwrap().len();
        Fetched {
            batches: replies.iter().map(count).collect(),
            waits: began.elapsed().as_millis() / (2 * READ_LATENCY).as_millis(),
            batches_read: (self.disk.bytes_read() - before_bytes) / VALUE_BYTES as u64,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_fetch_reads_its_partitions_together_and_none_that_would_not_fit() {
    let backlog = Backlog::start(128 << 20).await;

    let all = Fetched {
        batches: vec![1; 8],
        waits: 1,
        batches_read: 8,
    };
    assert_eq!(backlog.fetch(AMPLE_BYTES, PARTITION_BYTES).await, all);

    // The fourth partition gets the rest of the response, and its batch does not fit.
    let three = Fetched {
        batches: vec![1, 1, 1, 0, 0, 0, 0, 0],
        waits: 2,
        batches_read: 4,
    };
    let fetched = backlog.fetch(3 * PARTITION_BYTES, PARTITION_BYTES).await;
    assert_eq!(fetched, three);

    let only_the_first = Fetched {
        batches: vec![1, 0, 0, 0, 0, 0, 0, 0],
        waits: 2,
        batches_read: 2,
    };
    assert_eq!(backlog.fetch(AMPLE_BYTES, 1000).await, only_the_first);
    backlog.cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_reads_take_only_a_quarter_of_the_response_memory() {
    // Each read reserves a little more than 1 MiB, for the largest batch, so two fit beside the earlier results.
    let backlog = Backlog::start(12 << 20).await;

    let in_pairs = Fetched {
        batches: vec![1; 8],
        waits: 4,
        batches_read: 8,
    };
    assert_eq!(backlog.fetch(AMPLE_BYTES, PARTITION_BYTES).await, in_pairs);
    backlog.cluster.stop().await;
}
