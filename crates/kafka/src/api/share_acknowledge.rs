//! ShareAcknowledge: applies a share consumer's acknowledgements, and responds when they are committed.

use std::collections::BTreeMap;

use floe_kafka_codec::messages::{
    ShareAcknowledgePartitionResponse, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    ShareAcknowledgeTopicResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::context::RequestContext;
use crate::errors::admin::AdminError;
use crate::lookup::leader_hints::LeaderHints;
use crate::share::sessions::{self, CLOSE_EPOCH, OPEN_EPOCH};
use crate::share::{acknowledgements, by_topic, denied_topics, index_of, key_of};

const API: ApiKey = ApiKey::ShareAcknowledge;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    serve(cx, &request)
        .await
        .unwrap_or_else(|error| ShareAcknowledgeResponse {
            error_code: error.code,
            error_message: Some(error.message),
            ..ShareAcknowledgeResponse::default()
        })
}

async fn serve(
    cx: &RequestContext,
    request: &ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, AdminError> {
    let member = sessions::member(
        cx,
        API,
        request.group_id.as_deref(),
        request.member_id.as_deref(),
    )
    .await?;
    if request.share_session_epoch == OPEN_EPOCH {
        return Err(AdminError::new(
            KafkaError::INVALID_SHARE_SESSION_EPOCH,
            "only ShareFetch opens a session",
        ));
    }
    let session = sessions::advance(cx, &member, request.share_session_epoch).await?;

    let ids: Vec<_> = request.topics.iter().map(|it| it.topic_id).collect();
    let denied = denied_topics(cx, API, ids.into_iter()).await;
    let commits =
        acknowledgements::apply(cx, &session, &request.topics, &denied, request.is_renew_ack).await;
    if request.share_session_epoch == CLOSE_EPOCH {
        session.release_all();
    }

    let commits = commits.await;
    let mut partitions = BTreeMap::new();
    let named = request.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|it| key_of(topic.topic_id, it.partition_index))
    });
    let mut hints = LeaderHints::new(cx);
    for (key, outcome) in named.map(|key| (key, Ok(()))).chain(commits) {
        let (error_code, error_message, current_leader) = outcome
            .err()
            .map(|it| it.describe(cx, key, &mut hints))
            .unwrap_or_default();
        partitions.insert(
            key,
            ShareAcknowledgePartitionResponse {
                partition_index: index_of(key),
                error_code,
                error_message,
                current_leader,
            },
        );
    }

    Ok(ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: cx
            .broker()
            .metadata_state()
            .shares()
            .settings(&member.0)
            .lock_ms
            .cast_signed(),
        responses: by_topic(partitions, |topic_id, partitions| {
            ShareAcknowledgeTopicResponse {
                topic_id,
                partitions,
            }
        }),
        node_endpoints: hints.into_endpoints(),
        ..ShareAcknowledgeResponse::default()
    })
}
