//! Finds the partitions in which open transactions hold back `read_committed` consumers, for metrics and findings.

use std::time::Duration;

use floe_model::TopicPartition;
use floe_model::ordering::OrderBy as _;

use crate::core::Core;
use crate::partition::PartitionTransactions;

/// A partition whose last stable offset is below its high watermark.
pub(crate) struct HeldBack {
    pub(crate) partition: TopicPartition,
    /// The age of its oldest open transaction.
    pub(crate) open_for: Duration,
    pub(crate) unstable_offsets: i64,
}

impl HeldBack {
    /// Returns `None` unless the replica leads and has an open transaction.
    fn of(replica: PartitionTransactions, now_ms: i64) -> Option<Self> {
        if !replica.is_leader {
            return None;
        }

        let opened_at_ms = replica.open.iter().map(|open| open.opened_at_ms).min()?;
        let open_for_ms = u64::try_from(now_ms.saturating_sub(opened_at_ms)).unwrap_or(0);

        Some(Self {
            partition: TopicPartition {
                topic: replica.topic,
                partition: replica.key.partition,
            },
            open_for: Duration::from_millis(open_for_ms),
            unstable_offsets: replica.high_watermark.0 - replica.last_stable_offset.0,
        })
    }
}

/// The partitions with an open transaction that this node leads, oldest transaction first.
pub(crate) fn of_local_leaders(core: &Core) -> Vec<HeldBack> {
    let now_ms = core.clock.wall_ms();
    let partitions = core.partitions.all();

    let mut held_back: Vec<_> = partitions
        .iter()
        .filter(|partition| partition.has_transactions())
        .filter_map(|partition| HeldBack::of(partition.transactions(), now_ms))
        .collect();
    held_back.order_by_key(|held| std::cmp::Reverse(held.open_for));
    held_back
}
