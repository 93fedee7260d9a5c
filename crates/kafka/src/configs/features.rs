//! The Kafka release that Floe reports to tools.
//!
//! Web consoles use the reported release to choose an API for changing settings. A console that finds no
//! release uses `AlterConfigs`, which resets every setting that the request omits. Floe supports the requests of
//! the reported release, with the exceptions listed in `docs/kafka-compatibility.md`.

use floe_kafka_codec::messages::{ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey};

/// The name of the Kafka release that Floe reports. Brokers before Kafka 4 report their release in this form.
pub(crate) const RELEASE: &str = "4.0-IV3";
/// The Kafka release that Floe reports, as a `metadata.version` level. Kafka 4 reports its release in this
/// form.
const METADATA_VERSION: i16 = 25;
/// The oldest `metadata.version` that Kafka 4 supports.
const METADATA_VERSION_MIN: i16 = 7;

/// Adds the `metadata.version` feature to an ApiVersions response.
pub(crate) fn with_release(response: ApiVersionsResponse) -> ApiVersionsResponse {
    let name = || "metadata.version".to_owned();
    ApiVersionsResponse {
        supported_features: vec![SupportedFeatureKey {
            name: name(),
            min_version: METADATA_VERSION_MIN,
            max_version: METADATA_VERSION,
        }],
        // It never changes while a node runs.
        finalized_features_epoch: 0,
        finalized_features: vec![FinalizedFeatureKey {
            name: name(),
            max_version_level: METADATA_VERSION,
            min_version_level: METADATA_VERSION,
        }],
        ..response
    }
}
