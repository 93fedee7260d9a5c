//! The metrics of connections, requests and commits, which several features and both protocols update.

use std::time::Duration;

use floe_model::ErrorCode;
use floe_rpc::Failure;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use super::gateway_metrics::GatewayMetrics;
use crate::error::{Error, RetryCause};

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
struct CauseLabel {
    cause: &'static str,
}

/// The counters and histograms of requests.
pub(crate) struct RequestMetrics {
    pub(crate) connections: Gauge,
    pub(crate) connections_refused: Counter,
    request_seconds: Family<ApiLabel, Histogram>,
    request_errors: Family<ErrorLabels, Counter>,
    backpressure: Family<ReasonLabel, Counter>,
    refusals: Family<CauseLabel, Counter>,
    /// The time from proposing a Raft entry that contains records until the entry is committed.
    pub(crate) append_seconds: Histogram,
    pub(crate) gateway: GatewayMetrics,
}

impl Default for RequestMetrics {
    fn default() -> Self {
        let histogram = || Histogram::new(LATENCY_BUCKETS);
        Self {
            connections: Gauge::default(),
            connections_refused: Counter::default(),
            request_seconds: Family::new_with_constructor(histogram),
            request_errors: Family::default(),
            backpressure: Family::default(),
            refusals: Family::default(),
            append_seconds: histogram(),
            gateway: GatewayMetrics::default(),
        }
    }
}

impl RequestMetrics {
    pub(crate) fn register(&self, to: &mut Registry) {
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
        to.register(
            "retriable_refusals",
            "Requests or partitions of a request that were refused and can succeed later, by a cause that their error code does not show",
            self.refusals.clone(),
        );
        to.register_with_unit(
            "raft_append_duration",
            "Commit latency: the time from proposing a Raft entry with records until it is committed",
            Unit::Seconds,
            self.append_seconds.clone(),
        );
        self.gateway.register(to);
    }

    /// Counts a request that was answered.
    pub(crate) fn answered(&self, api: String, took: Duration) {
        self.request_seconds
            .get_or_create(&ApiLabel { api })
            .observe(took.as_secs_f64());
    }

    /// Counts a failed request, or a failed partition of a request.
    pub(crate) fn failed(&self, api: &str, error: &Error) {
        self.count_failure(api, error.code(), error.retry_cause());
    }

    /// Counts a failed request whose response has been built already.
    pub(crate) fn responded_with(&self, api: &str, failure: &Failure) {
        self.count_failure(api, failure.code, RetryCause::of_failure(failure));
    }

    /// Counts a refusal by its cause alone.
    pub(crate) fn refused(&self, cause: RetryCause) {
        let cause = cause.label();
        self.refusals.get_or_create(&CauseLabel { cause }).inc();
    }

    fn count_failure(&self, api: &str, code: ErrorCode, cause: Option<RetryCause>) {
        let labels = ErrorLabels {
            api: api.to_owned(),
            code: code.number(),
        };
        self.request_errors.get_or_create(&labels).inc();

        if let Some(cause) = cause {
            self.refused(cause);
        }
        if let Some(reason) = backpressure_reason(code, cause) {
            self.backpressure
                .get_or_create(&ReasonLabel { reason })
                .inc();
        }
    }
}

fn backpressure_reason(code: ErrorCode, cause: Option<RetryCause>) -> Option<&'static str> {
    if let Some(cause) = cause {
        return cause.backpressure_reason();
    }

    match code {
        // An older node has refused a forwarded request without naming the cause.
        ErrorCode::Busy => Some("group_or_store"),
        ErrorCode::DiskFull => Some("disk_full"),
        _ => None,
    }
}
