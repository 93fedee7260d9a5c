//! Finds the partitions in which open transactions hold back `read_committed` consumers, for metrics and findings.

use std::time::Duration;

use floe_model::TopicPartition;
use floe_model::ordering::OrderBy as _;

use crate::core::Core;

/// A partition whose last stable offset is below its high watermark.
pub(crate) struct HeldBack {
    pub(crate) partition: TopicPartition,
    /// The age of its oldest open transaction.
    pub(crate) open_for: Duration,
    pub(crate) unstable_offsets: i64,
}

/// The partitions with an open transaction that this node leads, oldest transaction first.
pub(crate) fn of_local_leaders(core: &Core) -> Vec<HeldBack> {
    let now_ms = core.clock.wall_ms();
    let partitions = core.partitions.all();
    let transactional = partitions.iter().filter(|one| one.has_transactions());
    let held_back = transactional.filter_map(|partition| {
        let found = partition.transactions();
        let opened_at_ms = found.open.iter().map(|one| one.opened_at_ms).min()?;
        let open_for_ms = u64::try_from(now_ms.saturating_sub(opened_at_ms)).unwrap_or(0);
        found.is_leader.then(|| HeldBack {
            partition: TopicPartition {
                topic: found.topic.clone(),
                partition: found.key.partition,
            },
            open_for: Duration::from_millis(open_for_ms),
            unstable_offsets: found.high_watermark.0 - found.last_stable_offset.0,
        })
    });
    let mut held_back: Vec<_> = held_back.collect();
    held_back.order_by_key(|one| std::cmp::Reverse(one.open_for));
    held_back
}
