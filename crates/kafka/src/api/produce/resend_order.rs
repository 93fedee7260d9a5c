//! Names the clients whose resend of a batch shows that no earlier batch is outstanding (ADR 11).
//!
//! Invariant: a client is listed only if its code guarantees this. An unlisted client waits longer, but keeps its order.

/// Whether the client with this software name resends a partition's batches from the oldest outstanding one on.
pub(crate) fn resends_in_order(software: &str) -> bool {
    // Java resends only its lowest sequence number in flight, and kafka-python has one batch in flight. franz-go,
    // librdkafka and Confluent's bindings of it wait for a former leader before they send to the next one.
    matches!(
        software,
        "apache-kafka-java" | "kafka-python" | "kgo" | "librdkafka"
    ) || software.starts_with("confluent-kafka-")
}
