//! The metrics that a node updates as events happen. The other metrics are computed when they are scraped: see
//! `health/metrics.rs`.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use floe_access::Operation;
use floe_model::ErrorCode;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use super::gateway_metrics::GatewayMetrics;
use crate::error::Error;

/// The upper bounds of the latency buckets, in seconds.
const LATENCY_BUCKETS: [f64; 14] = [
    0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.0, 2.0, 5.0,
];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ApiLabel {
    api: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ErrorLabels {
    api: String,
    code: u16,
}

/// Why a request was refused under back pressure.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabel {
    reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OperationLabel {
    operation: &'static str,
}

/// The counters and histograms of a node.
pub(crate) struct Counters {
    pub(crate) produce_records: Counter,
    pub(crate) produce_bytes: Counter,
    pub(crate) fetch_bytes: Counter,
    pub(crate) follower_fetch_bytes: Counter,
    pub(crate) fetch_redirects: Counter,
    pub(crate) compaction_read_bytes: Counter,
    pub(crate) compaction_written_bytes: Counter,
    pub(crate) compaction_errors: Counter,
    pub(crate) compaction_throttled: Gauge,
    pub(crate) connections: Gauge,
    pub(crate) connections_refused: Counter,
    request_seconds: Family<ApiLabel, Histogram>,
    request_errors: Family<ErrorLabels, Counter>,
    backpressure: Family<ReasonLabel, Counter>,
    pub(crate) throttled: Counter<f64, AtomicU64>,
    pub(crate) leader_changes: Counter,
    pub(crate) group_rebalances: Counter,
    /// The time from proposing a Raft entry that contains records until the entry is committed.
    pub(crate) append_seconds: Histogram,
    pub(crate) gateway: GatewayMetrics,
    denied: Family<OperationLabel, Counter>,
    denied_if_closed: Family<OperationLabel, Counter>,
}

impl Default for Counters {
    fn default() -> Self {
        let histogram = || Histogram::new(LATENCY_BUCKETS);
        Self {
            produce_records: Counter::default(),
            produce_bytes: Counter::default(),
            fetch_bytes: Counter::default(),
            follower_fetch_bytes: Counter::default(),
            fetch_redirects: Counter::default(),
            compaction_read_bytes: Counter::default(),
            compaction_written_bytes: Counter::default(),
            compaction_errors: Counter::default(),
            compaction_throttled: Gauge::default(),
            connections: Gauge::default(),
            connections_refused: Counter::default(),
            request_seconds: Family::new_with_constructor(histogram),
            request_errors: Family::default(),
            backpressure: Family::default(),
            throttled: Counter::default(),
            leader_changes: Counter::default(),
            group_rebalances: Counter::default(),
            append_seconds: histogram(),
            gateway: GatewayMetrics::default(),
            denied: Family::default(),
            denied_if_closed: Family::default(),
        }
    }
}

impl Counters {
    pub(crate) fn register(&self, to: &mut Registry) {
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
        to.register(
            "fetch_bytes",
            "Bytes of record batches that clients fetched from this node",
            self.fetch_bytes.clone(),
        );
        to.register(
            "connections",
            "Open native client connections",
            self.connections.clone(),
        );
        to.register(
            "connections_refused",
            "Native client connections that were closed immediately because of the connection limit",
            self.connections_refused.clone(),
        );
        to.register_with_unit(
            "request_duration",
            "Latency of native requests. For a fetch, it includes the time spent waiting for records",
            Unit::Seconds,
            self.request_seconds.clone(),
        );
        to.register(
            "request_errors",
            "Failed requests, or failed partitions of a request, by native error code",
            self.request_errors.clone(),
        );
        to.register(
            "backpressure",
            "Requests or partitions of a request that were rejected because of a quota, a memory limit or full storage",
            self.backpressure.clone(),
        );
        to.register_with_unit(
            "throttled",
            "Time that produce requests spent waiting for memory",
            Unit::Seconds,
            self.throttled.clone(),
        );
        to.register(
            "raft_leader_changes",
            "Times that this node became the leader of a Raft group",
            self.leader_changes.clone(),
        );
        to.register(
            "group_rebalances",
            "Consumer group rebalances that this node completed as the coordinator",
            self.group_rebalances.clone(),
        );
        to.register_with_unit(
            "raft_append_duration",
            "Commit latency: the time from proposing a Raft entry with records until it is committed",
            Unit::Seconds,
            self.append_seconds.clone(),
        );
        self.register_follower_fetches(to);
        self.register_denials(to);
        self.gateway.register(to);
    }

    fn register_follower_fetches(&self, to: &mut Registry) {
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

    fn register_denials(&self, to: &mut Registry) {
        to.register(
            "access_denied",
            "Operations that were denied by ACLs",
            self.denied.clone(),
        );
        to.register(
            "access_denied_if_closed",
            "Operations that would have been denied if ACLs were enforced",
            self.denied_if_closed.clone(),
        );
    }

    /// Counts an operation that the ACLs do not allow. `is_refused` is false while ACLs are not enforced yet.
    pub(crate) fn not_allowed(&self, operation: Operation, is_refused: bool) {
        let family = match is_refused {
            true => &self.denied,
            false => &self.denied_if_closed,
        };
        let operation = operation.name();
        family.get_or_create(&OperationLabel { operation }).inc();
    }

    /// Counts a request that was answered.
    pub(crate) fn answered(&self, api: String, took: Duration) {
        self.request_seconds
            .get_or_create(&ApiLabel { api })
            .observe(took.as_secs_f64());
    }

    /// Counts a failed request, or a failed partition of a request.
    pub(crate) fn failed(&self, api: &str, error: &Error) {
        let reason = match error {
            Error::ProduceBudgetExhausted { .. } => Some("produce_in_progress"),
            Error::AboveQuota => Some("quota"),
            _ => backpressure_reason(error.code()),
        };
        self.count_failure(api, error.code(), reason);
    }

    /// Counts a failed request whose response has been built already.
    pub(crate) fn failed_with_code(&self, api: &str, code: ErrorCode) {
        self.count_failure(api, code, backpressure_reason(code));
    }

    fn count_failure(&self, api: &str, code: ErrorCode, backpressure: Option<&'static str>) {
        let (api, code) = (api.to_owned(), code.number());
        self.request_errors
            .get_or_create(&ErrorLabels { api, code })
            .inc();
        if let Some(reason) = backpressure {
            self.backpressure
                .get_or_create(&ReasonLabel { reason })
                .inc();
        }
    }
}

fn backpressure_reason(code: ErrorCode) -> Option<&'static str> {
    match code {
        ErrorCode::Busy => Some("group_or_store"),
        ErrorCode::DiskFull => Some("disk_full"),
        _ => None,
    }
}
