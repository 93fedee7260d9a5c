//! The features that Floe reports in ApiVersions: the equivalent Kafka release, and the group and transaction
//! protocols.
//!
//! Web consoles use the reported release to choose an API for changing settings. A console that finds no
//! release uses `AlterConfigs`, which resets every setting that the request omits. Floe supports the requests of
//! the reported release, with the exceptions listed in `docs/kafka-compatibility.md`.

use floe_kafka_codec::messages::{ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey};
use floe_model::Level;

/// The name of the Kafka release that Floe reports. Brokers before Kafka 4 report their release in this form.
pub(crate) const RELEASE: &str = "4.0-IV3";
/// The Kafka release that Floe reports, as a `metadata.version` level. Kafka 4 reports its release in this
/// form.
const METADATA_VERSION: i16 = 25;
/// The oldest `metadata.version` that Kafka 4 supports.
const METADATA_VERSION_MIN: i16 = 7;
/// Clients that find this `transaction.version` finalized use the transaction protocol of KIP-890.
const TRANSACTION_VERSION: i16 = 2;
/// The Java client rejects a supported range that starts at 0.
const TRANSACTION_VERSION_MIN: i16 = 1;
/// This `group.version` stands for the consumer protocol of KIP-848.
const GROUP_VERSION: i16 = 1;
/// This `share.version` stands for share groups with dead letters.
const SHARE_VERSION: i16 = 2;

/// Adds the features of a cluster at this feature level to an ApiVersions response.
pub(crate) fn with_features(response: ApiVersionsResponse, level: Level) -> ApiVersionsResponse {
    let supported = |name: &str, min_version, max_version| SupportedFeatureKey {
        name: name.to_owned(),
        min_version,
        max_version,
    };
    let finalized = |name: &str, version| FinalizedFeatureKey {
        name: name.to_owned(),
        max_version_level: version,
        min_version_level: version,
    };

    let mut finalized_features = vec![
        finalized("metadata.version", METADATA_VERSION),
        finalized("group.version", GROUP_VERSION),
    ];
    if level >= Level::TRANSACTIONS {
        finalized_features.push(finalized("transaction.version", TRANSACTION_VERSION));
    }
    if level >= Level::QUEUES {
        finalized_features.push(finalized("share.version", SHARE_VERSION));
    }

    ApiVersionsResponse {
        supported_features: vec![
            supported("metadata.version", METADATA_VERSION_MIN, METADATA_VERSION),
            supported("group.version", GROUP_VERSION, GROUP_VERSION),
            supported(
                "transaction.version",
                TRANSACTION_VERSION_MIN,
                TRANSACTION_VERSION,
            ),
            supported("share.version", 1, SHARE_VERSION),
        ],
        // Clients keep the features with the highest epoch, so a node with stale metadata cannot undo a feature.
        finalized_features_epoch: i64::from(level.0),
        finalized_features,
        ..response
    }
}
