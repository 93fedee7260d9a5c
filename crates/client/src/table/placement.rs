//! Finds out whether a topic has keys outside their default partitions. If so, any partition can have a newer record.
//!
//! Invariants:
//! - A table and its clones never forget that they have seen such a key.
//! - They take a sample only while a partition is unavailable, and at most one per [`SAMPLE_INTERVAL`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::Mutex;

use super::Table;
use crate::partition_for_key;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
/// A partitioner spreads its keys over all partitions, so a few of them reveal it.
const SAMPLED_PARTITIONS_MAX: usize = 8;
const PAGE_BYTES_MAX: u32 = 128 << 10;

/// What a table has learned about the placement of its keys.
#[derive(Debug, Default)]
pub(super) struct Placement {
    has_misplaced_keys: AtomicBool,
    /// Locked during a sample, so that concurrent reads share it.
    next_sample_at: Mutex<Duration>,
}

impl Table {
    /// Notes that `key` was read from `partition`. The empty key is no evidence, because librdkafka does not hash it.
    pub(super) fn note_placement(&self, partition: u32, key: &[u8]) {
        if self.searches_partitions()
            && !key.is_empty()
            && partition_for_key(key, self.partition_count) != partition
        {
            self.placement
                .has_misplaced_keys
                .store(true, Ordering::Relaxed);
        }
    }

    /// Whether an earlier read, or a sample of the available partitions, has a key outside its default partition.
    pub(super) async fn has_misplaced_keys(&self) -> bool {
        let is_known = || self.placement.has_misplaced_keys.load(Ordering::Relaxed);
        let clock = &self.client.core.env.clock;
        let mut next_sample_at = self.placement.next_sample_at.lock().await;
        if !is_known() && clock.now() >= *next_sample_at {
            let table = self.clone().committed().timeout(self.outage_after() / 2);
            let samples: Vec<_> = (0..self.partition_count)
                .filter(|&one| !self.has_outage(one))
                .take(SAMPLED_PARTITIONS_MAX)
                .map(|one| table.sample(one, PAGE_BYTES_MAX))
                .collect();
            // Reading a record notes its placement.
            for error in join_all(samples).await.into_iter().filter_map(Result::err) {
                tracing::debug!(%error, "could not sample the keys of a partition");
            }
            *next_sample_at = clock.now() + SAMPLE_INTERVAL;
        }
        is_known()
    }
}
