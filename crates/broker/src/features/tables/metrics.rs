//! Metrics of the key indexes on this node.

use floe_key_index::Usage;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use super::Tables;
use crate::report::gauges::value;

pub(crate) fn add(tables: &Tables, to: &mut Registry) {
    let replicas = tables.indexes.all();
    let usages: Vec<Usage> = replicas.iter().map(|one| one.index.usage()).collect();
    let disk_bytes: u64 = usages.iter().map(|usage| usage.disk_bytes).sum();
    let memory = usages.iter().map(|one| one.map_bytes + one.summary_bytes);
    to.register_with_unit(
        "storage_key_index_disk",
        "Size of the key files on this node",
        Unit::Bytes,
        ConstGauge::new(i64::try_from(disk_bytes).unwrap_or(i64::MAX)),
    );
    to.register_with_unit(
        "storage_key_index_memory",
        "Estimated memory of the key indexes on this node",
        Unit::Bytes,
        ConstGauge::new(value(memory.sum())),
    );
    to.register(
        "storage_key_index_rebuilds",
        "Times that a read found a key file damaged, so that it was rebuilt from the log",
        tables.indexes.rebuilds.clone(),
    );
}
