//! Names the clients whose resend of a batch shows that no earlier batch is outstanding (ADR 11).
//!
//! Invariant: a client is listed only on the evidence of its code. An unlisted client waits longer, but keeps its order.

use crate::api::api_versions::is_librdkafka;

/// Whether the client with this software name resends a partition's batches from the oldest outstanding one on.
pub(crate) fn resends_in_order(software: &str) -> bool {
    // Java resends only its lowest sequence number in flight, and kafka-python has one batch in flight. franz-go,
    // librdkafka and Confluent's bindings of it wait for a former leader before they send to the next one.
    // sarama changes to the next leader only when its request to the former one has failed.
    matches!(
        software,
        "apache-kafka-java" | "kafka-python" | "kgo" | "sarama"
    ) || is_librdkafka(software)
}

/// Like [`resends_in_order`], for the default client ids of clients that may send no software name.
pub(crate) fn id_resends_in_order(client_id: &str) -> bool {
    // aiokafka has one batch of a partition in flight, whichever node leads.
    let number = client_id.strip_prefix("aiokafka-producer-");
    client_id == "sarama" || number.is_some_and(|number| number.parse::<u64>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_default_client_ids_identify_a_client() {
        assert!(id_resends_in_order("sarama") && id_resends_in_order("aiokafka-producer-12"));
        for other in ["", "kafkajs", "sarama-port", "aiokafka-producer-port"] {
            assert!(!id_resends_in_order(other), "{other}");
        }
    }
}
