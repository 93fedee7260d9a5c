//! Which release of Kafka tools may take this for.
//!
//! Web consoles choose by it how to change settings, and choose the call that resets all others where they
//! find none. It is one whose requests are all served, but for what
//! `docs/kafka-compatibility.md` names.

use floe_kafka_codec::messages::{ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey};

/// By its name, as brokers of before Kafka 4 say it.
pub(crate) const RELEASE: &str = "4.0-IV3";
/// The same as a number, as brokers since then say it.
const METADATA_VERSION: i16 = 25;
/// The oldest that Kafka 4 knows.
const METADATA_VERSION_MIN: i16 = 7;

/// Adds the release to what is served.
pub(crate) fn told(response: ApiVersionsResponse) -> ApiVersionsResponse {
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
