//! The Kafka release that Floe reports to tools.
//!
//! Web consoles use the release to choose an API for changing settings. If they find none, they use
//! AlterConfigs, which resets all other settings. Floe supports the requests of the reported
//! release, with the exceptions listed in `docs/kafka-compatibility.md`.

use floe_kafka_codec::messages::{ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey};

/// The release as a name, which is how brokers before Kafka 4 report it.
pub(crate) const RELEASE: &str = "4.0-IV3";
/// The release as a `metadata.version` level, which is how Kafka 4 reports it.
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
