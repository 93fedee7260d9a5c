//! ApiVersions: reports the supported APIs and the features of the cluster. Nearly every
//! connection starts with this request.

use std::sync::atomic::Ordering;

use floe_kafka_codec::messages::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::api::produce::resend_order::resends_in_order;
use crate::configs::features;
use crate::context::RequestContext;
use crate::dispatch::SERVED;

/// From this version on, the request contains the name and version of the client software.
const NAMED_FROM: i16 = 3;
/// The software name of the Java client.
const JAVA_CLIENT: &str = "apache-kafka-java";
/// The software name of franz-go.
const FRANZ_GO: &str = "kgo";
/// The node id of a client that does not know which node it has reached.
const NO_NODE: i32 = -1;

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: ApiVersionsRequest,
) -> ApiVersionsResponse {
    if let Err(error_code) = check(cx, version, &request) {
        return ApiVersionsResponse {
            error_code,
            ..ApiVersionsResponse::default()
        };
    }

    if version >= NAMED_FROM {
        let name = &request.client_software_name;
        let version = &request.client_software_version;

        cx.connection
            .is_franz_go
            .store(name == FRANZ_GO, Ordering::Relaxed);
        cx.connection
            .is_java
            .store(name == JAVA_CLIENT, Ordering::Relaxed);
        cx.connection
            .is_librdkafka
            .store(is_librdkafka(name), Ordering::Relaxed);
        cx.connection
            .producer
            .set_resends_in_order(resends_in_order(name));

        let peer_addr = cx.peer_addr;
        let client_id = cx.client_id.as_deref().unwrap_or("");
        tracing::debug!(%peer_addr, client_id, software = %name, %version, "Kafka client");
    }

    let response = ApiVersionsResponse {
        api_keys: SERVED.iter().map(|&api| advertised(api)).collect(),
        ..ApiVersionsResponse::default()
    };
    features::with_features(response, cx.broker().feature_level())
}

/// Refuses a malformed request, and a client that meant to reach another cluster or node (KIP-1242).
fn check(
    cx: &RequestContext,
    version: i16,
    request: &ApiVersionsRequest,
) -> Result<(), KafkaError> {
    let is_named = is_software_name(&request.client_software_name)
        && is_software_name(&request.client_software_version);
    let has_both_ids_or_none = request.cluster_id.is_some() == (request.node_id != NO_NODE);
    if (version >= NAMED_FROM && !is_named) || !has_both_ids_or_none {
        return Err(KafkaError::INVALID_REQUEST);
    }

    let Some(intended_cluster) = &request.cluster_id else {
        return Ok(());
    };
    let broker = cx.broker();
    let own_cluster = broker.cluster_id_of_disk().map(|id| id.to_string());
    let is_own_node = u32::try_from(request.node_id) == Ok(broker.node_id().0);
    if own_cluster.as_ref() == Some(intended_cluster) && is_own_node {
        return Ok(());
    }

    if let Some(left_out) = cx.shared.may_warn() {
        tracing::warn!(
            peer_addr = %cx.peer_addr, intended_cluster, intended_node = request.node_id, left_out,
            "refused a Kafka client that meant to reach another cluster or node; check the advertised addresses and DNS"
        );
    }
    Err(KafkaError::REBOOTSTRAP_REQUIRED)
}

/// The response to an unsupported version of ApiVersions, which lists the supported versions.
pub(crate) fn downgrade() -> ApiVersionsResponse {
    ApiVersionsResponse {
        error_code: KafkaError::UNSUPPORTED_VERSION,
        api_keys: vec![advertised(ApiKey::ApiVersions)],
        ..ApiVersionsResponse::default()
    }
}

fn advertised(api: ApiKey) -> ApiVersion {
    let versions = api.versions();
    ApiVersion {
        api_key: api.number(),
        min_version: versions.advertised_min,
        max_version: versions.max,
    }
}

/// Whether this is the software name of librdkafka, or of one of Confluent's bindings of it.
pub(crate) fn is_librdkafka(software: &str) -> bool {
    software == "librdkafka" || software.starts_with("confluent-kafka-")
}

/// Whether `name` is a valid client software name by Kafka's rule: letters and digits, with dashes and dots
/// allowed in the middle.
fn is_software_name(name: &str) -> bool {
    let ends = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    let inner = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    ends(name.chars().next()) && ends(name.chars().next_back()) && name.chars().all(inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_are_checked_as_kafka_does() {
        for good in ["apache-kafka-java", "librdkafka", "v2.0.2", "1"] {
            assert!(is_software_name(good), "{good}");
        }
        for bad in ["", "-a", "a.", "a b", "a\n"] {
            assert!(!is_software_name(bad), "{bad}");
        }
    }
}
