//! The metrics of fetch requests and read leases.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use super::Fetching;
use crate::report::gauges::value;

/// The metrics that are updated as events happen.
#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) fetch_bytes: Counter,
    pub(crate) follower_fetch_bytes: Counter,
    pub(crate) fetch_redirects: Counter,
}

impl Counters {
    pub(super) fn register(&self, to: &mut Registry) {
        to.register(
            "fetch_bytes",
            "Bytes of record batches that clients fetched from this node",
            self.fetch_bytes.clone(),
        );
        to.register(
            "follower_fetch_bytes",
            "Bytes of record batches that clients fetched from this node's followers",
            self.follower_fetch_bytes.clone(),
        );
        to.register(
            "fetch_redirects",
            "Times that a leader on this node sent a consumer to a follower in the consumer's rack",
            self.fetch_redirects.clone(),
        );
    }
}

pub(super) fn add(fetching: &Fetching, to: &mut Registry) {
    fetching.metrics.register(to);
    to.register_with_unit(
        "fetch_in_progress",
        "Size of the fetched records that have not been sent to clients yet",
        Unit::Bytes,
        ConstGauge::new(value(fetching.core.fetch_budget.bytes_in_use())),
    );
    let now = fetching.core.env.clock.now();
    let leases = fetching.read_leases.held.lock().valid_count(now);
    to.register(
        "read_leases",
        "Partitions that this node serves to consumers as a follower",
        ConstGauge::new(value(leases)),
    );
}
