//! Keeps a small `segment.ms` or `segment.bytes` from filling a node with segments.
//!
//! While the node is at its budget, a replica with more than an even share of it closes segments only at the node's
//! default size and age. No write is refused, and the number of segments then grows only with the disk's usage and time.
//!
//! Invariants:
//! - Retention keeps deleting a limited replica's old segments, so the replica returns to its topic's settings.
//! - Compacted segments count too, and the cleaner merges those of a limited replica up to the same defaults.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Retention;
use crate::core::Core;
use crate::partition::Partition;
use crate::report::budget::Budget;

/// The interval at which the segments are counted.
const INTERVAL: Duration = Duration::from_secs(5);
/// The share of a replica always allows a closed segment beside the active one.
const SHARE_MIN: usize = 2;

pub(super) const SEGMENTS: Budget = Budget {
    kind: "segments",
    what: "segments",
    is_cluster_wide: false,
    at_limit: "partitions with many segments ignore a small segment.ms or segment.bytes, which delays their retention",
    advice: "raise segment.ms and segment.bytes, shorten the retention, or raise limits.segments_per_node",
};

/// Counts the segments and limits the replicas. Runs until the future is dropped.
pub(crate) async fn run(retention: Arc<Retention>) {
    let core = &retention.core;
    let mut share = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let count = limit_and_count(core, share).await;

        let new_share = share_at(core, count);
        if new_share != share {
            share = new_share;
            limit_and_count(core, share).await;
        }
        retention.segments.store(count, Ordering::Relaxed);
    }
}

/// Limits every replica to `share`, and returns the number of their segments.
async fn limit_and_count(core: &Core, share: Option<usize>) -> u64 {
    let mut count = 0;
    let visits = core.partitions.for_each(|partition| {
        partition.log().limit_short_segments(share);
        count += count_of(partition) as u64;
    });
    visits.await;
    count
}

/// Whether the node is at its budget, and the replica has more than an even share of it.
pub(crate) fn exceeds_share(retention: &Retention, partition: &Partition) -> bool {
    let share = share_at(&retention.core, retention.segments.load(Ordering::Relaxed));
    share.is_some_and(|share| count_of(partition) > share)
}

/// The share of each replica, if `count` segments reach the node's budget.
fn share_at(core: &Core, count: u64) -> Option<usize> {
    let limit = core.config.state_limits.segments;
    (count >= limit).then(|| (limit as usize / core.partitions.count().max(1)).max(SHARE_MIN))
}

fn count_of(partition: &Partition) -> usize {
    let log = partition.log();
    match log.has_compacted_segments() {
        true => log.segment_count().max(log.segments().len()),
        false => log.segment_count(),
    }
}
