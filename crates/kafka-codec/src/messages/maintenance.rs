//! Maintenance of brokers: AlterReplicaLogDirs, UpdateFeatures.

use crate::KafkaError;
use crate::describe::messages;

messages! {
    /// Moves replicas between the directories of one broker.
    struct AlterReplicaLogDirsRequest {
        dirs: Vec<AlterReplicaLogDir>,
    }

    struct AlterReplicaLogDir {
        path: String,
        topics: Vec<AlterReplicaLogDirTopic>,
    }

    struct AlterReplicaLogDirTopic {
        name: String,
        partitions: Vec<i32>,
    }

    /// The outcome per partition.
    struct AlterReplicaLogDirsResponse {
        throttle_time_ms: i32,
        results: Vec<AlterReplicaLogDirTopicResult>,
    }

    struct AlterReplicaLogDirTopicResult {
        topic_name: String,
        partitions: Vec<AlterReplicaLogDirPartitionResult>,
    }

    struct AlterReplicaLogDirPartitionResult {
        partition_index: i32,
        error_code: KafkaError,
    }

    /// Changes the finalized versions of features.
    struct UpdateFeaturesRequest {
        timeout_ms: i32 = 60_000,
        feature_updates: Vec<FeatureUpdateKey>,
        validate_only: bool [1..],
    }

    struct FeatureUpdateKey {
        feature: String,
        max_version_level: i16,
        allow_downgrade: bool [..=0],
        upgrade_type: i8 [1..] = 1,
    }

    /// The outcome.
    struct UpdateFeaturesResponse {
        throttle_time_ms: i32,
        error_code: KafkaError,
        error_message: Option<String>,
        results: Vec<UpdatableFeatureResult> [..=1],
    }

    struct UpdatableFeatureResult {
        feature: String,
        error_code: KafkaError,
        error_message: Option<String>,
    }
}
