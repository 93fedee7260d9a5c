//! Metrics of log compaction on this node.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::{Registry, Unit};

use super::Compaction;
use crate::report::gauges::seconds;

/// The metrics that are updated as events happen.
#[derive(Default)]
pub(crate) struct Counters {
    pub(super) compaction_read_bytes: Counter,
    pub(super) compaction_written_bytes: Counter,
    pub(super) compaction_errors: Counter,
    pub(super) compaction_throttled: Gauge,
}

pub(crate) fn add(compaction: &Compaction, to: &mut Registry) {
    add_backlog(compaction, to);
    to.register(
        "storage_compaction_read_bytes",
        "Bytes of record batches that the log cleaner has read",
        compaction.metrics.compaction_read_bytes.clone(),
    );
    to.register(
        "storage_compaction_written_bytes",
        "Bytes of record batches that the log cleaner has written",
        compaction.metrics.compaction_written_bytes.clone(),
    );
    to.register(
        "storage_compaction_errors",
        "Passes of the log cleaner that failed and will be retried",
        compaction.metrics.compaction_errors.clone(),
    );
    to.register(
        "storage_compaction_throttled_partitions",
        "Partitions led by this node whose producers are slowed down because a log cleaner is behind",
        compaction.metrics.compaction_throttled.clone(),
    );
}

fn add_backlog(compaction: &Compaction, to: &mut Registry) {
    let core = &compaction.core;
    let (state, now_ms) = (core.metadata.state(), core.clock.wall_ms());
    let (mut clean_bytes, mut dirty_bytes, mut oldest_ms) = (0, 0, now_ms);
    let groups = compaction.compacted_groups().into_iter();
    for partition in groups.filter_map(|group| core.partitions.by_group(group)) {
        let status = partition.log().compaction_status();
        clean_bytes += status.size_bytes;
        let topic = state.topic(&partition.key.topic_id);
        let Some(topic) = topic.filter(|topic| state.compacts(topic)) else {
            continue;
        };
        let dirty = partition
            .log()
            .dirty_ranges(status.end.max(partition.log_start_offset()));
        for range in dirty.iter().filter(|range| range.is_closed) {
            dirty_bytes += range.size_bytes;
            oldest_ms = oldest_ms.min(range.first_appended_at_ms.max(topic.created_at_ms));
        }
    }
    to.register_with_unit(
        "storage_compaction_clean",
        "Size of the compacted segments on this node",
        Unit::Bytes,
        ConstGauge::new(clean_bytes),
    );
    to.register_with_unit(
        "storage_compaction_dirty",
        "Size of the closed segments of compacted topics that are not compacted yet",
        Unit::Bytes,
        ConstGauge::new(dirty_bytes),
    );
    to.register_with_unit(
        "storage_compaction_dirty_age",
        "Age of the oldest closed segment of a compacted topic that is not compacted yet",
        Unit::Seconds,
        seconds(Duration::from_millis(now_ms.abs_diff(oldest_ms))),
    );
}
