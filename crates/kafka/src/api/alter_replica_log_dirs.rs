//! AlterReplicaLogDirs: a node has one data directory, so a move to any other directory is refused, and a move to
//! that directory has nothing to do.

use std::path::Path;

use floe_kafka_codec::messages::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::context::RequestContext;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let allowed = cx.may_use(ApiKey::AlterReplicaLogDirs).await;

    let mut response = AlterReplicaLogDirsResponse::default();
    for dir in request.dirs {
        let error_code = match allowed {
            Err(error) => error,
            Ok(()) if Path::new(&dir.path) == cx.broker().config().data_dir => KafkaError::NONE,
            Ok(()) => KafkaError::LOG_DIR_NOT_FOUND,
        };

        let result = |partition_index| AlterReplicaLogDirPartitionResult {
            partition_index,
            error_code,
        };
        for topic in dir.topics {
            response.results.push(AlterReplicaLogDirTopicResult {
                topic_name: topic.name,
                partitions: topic.partitions.into_iter().map(result).collect(),
            });
        }
    }

    response
}
