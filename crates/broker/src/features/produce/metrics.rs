//! The metrics of produce requests.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use super::Producing;

/// The metrics that are updated as events happen.
#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) produce_records: Counter,
    pub(crate) produce_bytes: Counter,
    pub(crate) throttled: Counter<f64, AtomicU64>,
}

impl Counters {
    pub(super) fn register(&self, to: &mut Registry) {
        to.register(
            "produce_records",
            "Records that producers sent to partitions led by this node",
            self.produce_records.clone(),
        );
        to.register(
            "produce_bytes",
            "Bytes of record batches that producers sent to partitions led by this node",
            self.produce_bytes.clone(),
        );
        to.register_with_unit(
            "throttled",
            "Time that produce requests spent waiting for memory or for their share of the disks",
            Unit::Seconds,
            self.throttled.clone(),
        );
    }
}

pub(super) fn add(producing: &Producing, to: &mut Registry) {
    producing.metrics.register(to);
    to.register_with_unit(
        "produce_in_progress",
        "Size of the produce requests in progress",
        Unit::Bytes,
        ConstGauge::new(producing.budget.bytes_in_use() as u64),
    );
}
