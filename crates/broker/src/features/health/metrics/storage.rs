//! Metrics of the journal, the segment files and the memory budgets.

use std::fmt;

use floe_journal::{SYNC_BUCKETS_S, StoreStatus, SyncLatency};
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use crate::core::Core;
use crate::report::gauges::seconds;

pub(super) fn add(core: &Core, to: &mut Registry) {
    let journal = core.journal.metrics();
    to.register(
        "storage_fsyncs",
        "Journal writes that were synced to disk",
        ConstCounter::new(journal.syncs),
    );
    to.register(
        "storage_journal_bytes",
        "Bytes written to the journal",
        ConstCounter::new(journal.journal_bytes_written),
    );
    to.register(
        "storage_segment_bytes",
        "Bytes written to partition segments and state files",
        ConstCounter::new(journal.segment_bytes_written),
    );
    to.register(
        "storage_written_once_bytes",
        "Bytes of log entries that were written only to their partition segment, and not to the journal",
        ConstCounter::new(journal.bytes_written_once),
    );
    to.register_with_unit(
        "storage_fsync_duration",
        "Latency of journal writes, including the sync to disk",
        Unit::Seconds,
        SyncTimes(journal.sync_latency),
    );
    to.register(
        "storage_journal_segments",
        "Journal segments that are in use",
        ConstGauge::new(journal.used_journal_segments),
    );
    to.register_with_unit(
        "storage_recovery",
        "Time that opening and recovering the storage took at startup",
        Unit::Seconds,
        seconds(core.process.recovered_in),
    );
    let is_healthy = matches!(&*core.journal.status().borrow(), StoreStatus::Healthy);
    to.register(
        "storage_healthy",
        "1 if the storage accepts writes, 0 if the disk or the journal is full or a write has failed",
        ConstGauge::new(i64::from(is_healthy)),
    );
    to.register(
        "storage_slow",
        "1 if this node avoids leading because its disk is much slower than those of other nodes",
        ConstGauge::new(i64::from(core.has_slow_disk(core.config.node_id))),
    );
    let in_memory = [
        (
            "storage_tail",
            "Size of the recent log entries that are cached in memory",
            journal.tail_bytes,
        ),
        (
            "storage_queued",
            "Size of the log entries that are waiting to be written to the journal",
            journal.queued_bytes,
        ),
    ];
    for (name, help, bytes) in in_memory {
        to.register_with_unit(name, help, Unit::Bytes, ConstGauge::new(bytes));
    }
}

/// Encodes the journal's own histogram of write latencies.
#[derive(Debug)]
struct SyncTimes(SyncLatency);

impl EncodeMetric for SyncTimes {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let latency = self.0;
        let bounds = SYNC_BUCKETS_S.into_iter().chain([f64::INFINITY]);
        let buckets: Vec<_> = bounds.zip(latency.bucket_counts).collect();
        encoder.encode_histogram::<NoLabelSet>(latency.sum_s, latency.count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}
