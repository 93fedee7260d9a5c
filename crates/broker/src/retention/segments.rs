//! Keeps a small `segment.ms` or `segment.bytes` from filling a node with segments.
//!
//! While the node is at its budget, a replica with more than an even share of it closes segments only at the node's
//! default size and age. No write is refused, and the number of segments then grows only with the disk's usage and time.
//!
//! Invariants:
//! - Retention keeps deleting a limited replica's old segments, so the replica returns to its topic's settings.
//! - A compacted topic is never limited, because compaction waits for closed segments, and merges them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::core::Core;

/// The interval at which the segments are counted.
const INTERVAL: Duration = Duration::from_secs(5);
/// The share of a replica always allows a closed segment beside the active one.
const SHARE_MIN: usize = 2;

/// Counts the segments and limits the replicas. Runs until the future is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let limit = core.config.state_limits.segments as usize;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (partitions, state) = (core.partitions.all(), core.metadata.state());
        let count: usize = partitions.iter().map(|one| one.log().segment_count()).sum();
        let share = (limit / partitions.len().max(1)).max(SHARE_MIN);
        let is_compacted = |id| state.topic(id).is_some_and(|topic| state.compacts(topic));
        for partition in &partitions {
            let is_limited = count >= limit && !is_compacted(&partition.key.topic_id);
            partition
                .log()
                .limit_short_segments(is_limited.then_some(share));
        }
        core.health.segments.store(count as u64, Ordering::Relaxed);
    }
}
