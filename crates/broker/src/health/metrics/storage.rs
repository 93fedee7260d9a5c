//! The store, as counters and gauges.

use std::fmt;

use floe_journal::{SYNC_BUCKETS_S, StoreStatus, SyncLatency};
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use super::gauges::seconds;
use crate::core::Core;

pub(super) fn add(core: &Core, to: &mut Registry) {
    let journal = core.journal.metrics();
    to.register(
        "storage_fsyncs",
        "Synced journal writes",
        ConstCounter::new(journal.syncs),
    );
    to.register(
        "storage_journal_bytes",
        "Bytes of journal writes",
        ConstCounter::new(journal.journal_bytes_written),
    );
    to.register(
        "storage_segment_bytes",
        "Bytes written to partition segments and state files",
        ConstCounter::new(journal.segment_bytes_written),
    );
    to.register_with_unit(
        "storage_fsync_duration",
        "Synced journal writes",
        Unit::Seconds,
        SyncTimes(journal.sync_latency),
    );
    to.register(
        "storage_journal_segments",
        "Journal segments that hold live frames",
        ConstGauge::new(journal.used_journal_segments),
    );
    to.register_with_unit(
        "storage_recovery",
        "Time it took to open the store at the start",
        Unit::Seconds,
        seconds(core.lifecycle.recovered_in),
    );
    let is_healthy = matches!(&*core.journal.status().borrow(), StoreStatus::Healthy);
    to.register(
        "storage_healthy",
        "1 while the store takes data",
        ConstGauge::new(i64::from(is_healthy)),
    );
    let in_memory = [
        ("storage_tail", "Entries in memory", journal.tail_bytes),
        (
            "storage_queued",
            "Entries waiting for the journal writer",
            journal.queued_bytes,
        ),
        (
            "produce_in_progress",
            "Produce requests in progress",
            core.produce.budget.bytes_in_use() as u64,
        ),
        (
            "fetch_in_progress",
            "Records read for clients that have not taken them yet",
            core.fetch_budget.bytes_in_use() as u64,
        ),
    ];
    for (name, help, bytes) in in_memory {
        to.register_with_unit(name, help, Unit::Bytes, ConstGauge::new(bytes));
    }
}

/// How long synced journal writes take, as a histogram that the journal counts.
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
