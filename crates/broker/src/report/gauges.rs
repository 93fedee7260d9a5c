//! Helpers for gauges that are computed when the metrics are rendered.

use std::time::Duration;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

/// One rendering of the node's metrics.
pub(crate) struct Scrape<'a> {
    pub(crate) registry: &'a mut Registry,
    /// How many series of each kind were left out because of a limit.
    pub(crate) omitted: Vec<(&'static str, usize)>,
}

/// A gauge with a value for each label.
pub(crate) fn family<L: Clone + Eq + std::hash::Hash>(
    values: impl IntoIterator<Item = (L, i64)>,
) -> Family<L, Gauge> {
    let family = Family::<L, Gauge>::default();
    for (label, value) in values {
        family.get_or_create(&label).set(value);
    }
    family
}

/// Converts a count to the integer type that labeled gauges use.
pub(crate) fn value(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

pub(crate) fn seconds(time: Duration) -> ConstGauge<f64> {
    ConstGauge::new(time.as_secs_f64())
}
