//! The metrics of the Kafka gateway. They are defined here so that they appear in the node's single registry.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KafkaApiLabel {
    api: &'static str,
}

/// The counters that the Kafka gateway updates.
#[derive(Debug, Default)]
pub struct GatewayMetrics {
    connections: Gauge,
    connections_refused: Counter,
    requests: Family<KafkaApiLabel, Counter>,
    refused: Counter,
    login_failures: Counter,
    received_bytes: Counter,
    sent_bytes: Counter,
}

impl GatewayMetrics {
    pub(crate) fn register(&self, to: &mut Registry) {
        to.register(
            "kafka_connections",
            "Open connections of Kafka clients",
            self.connections.clone(),
        );
        to.register(
            "kafka_connections_refused",
            "Kafka connections that were closed immediately because of a limit on connections or open files",
            self.connections_refused.clone(),
        );
        to.register(
            "kafka_requests",
            "Requests received from Kafka clients",
            self.requests.clone(),
        );
        to.register(
            "kafka_refused_requests",
            "Malformed or unsupported Kafka requests, for which the connection was closed",
            self.refused.clone(),
        );
        to.register(
            "kafka_login_failures",
            "Failed authentications of Kafka clients",
            self.login_failures.clone(),
        );
        to.register(
            "kafka_received_bytes",
            "Bytes received from Kafka clients",
            self.received_bytes.clone(),
        );
        to.register(
            "kafka_sent_bytes",
            "Bytes sent to Kafka clients",
            self.sent_bytes.clone(),
        );
    }

    pub(crate) fn connection_count(&self) -> i64 {
        self.connections.get()
    }

    /// A connection was accepted.
    pub fn opened(&self) {
        self.connections.inc();
    }

    /// Counts a connection that was closed because of a limit.
    pub fn connection_refused(&self) {
        self.connections_refused.inc();
    }

    /// A connection ended.
    pub fn closed(&self) {
        self.connections.dec();
    }

    /// Counts a request and its size.
    pub fn request(&self, api: &'static str, bytes: usize) {
        self.requests.get_or_create(&KafkaApiLabel { api }).inc();
        self.received_bytes.inc_by(bytes as u64);
    }

    /// Counts a request to which the gateway responded by closing the connection.
    pub fn refused(&self) {
        self.refused.inc();
    }

    /// Counts a failed authentication.
    pub fn login_failed(&self) {
        self.login_failures.inc();
    }

    /// Counts the size of a response that was sent.
    pub fn sent(&self, bytes: usize) {
        self.sent_bytes.inc_by(bytes as u64);
    }
}
