//! DeleteShareGroupOffsets: deletes the progress of a share group without members in some topics.

use floe_broker::api::ShareEdit;
use floe_kafka_codec::messages::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareOffsetsTopicResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};

use super::alter_configs::TIMEOUT_MS;
use crate::context::RequestContext;
use crate::errors::admin::intent;
use crate::errors::group::{group_error, joined_group};
use crate::lookup::topic_lookup::by_name;

const API: ApiKey = ApiKey::DeleteShareGroupOffsets;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    match delete(cx, request).await {
        Ok(responses) => DeleteShareGroupOffsetsResponse {
            responses,
            ..DeleteShareGroupOffsetsResponse::default()
        },
        Err((error_code, error_message)) => DeleteShareGroupOffsetsResponse {
            error_code,
            error_message,
            ..DeleteShareGroupOffsetsResponse::default()
        },
    }
}

async fn delete(
    cx: &RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> Result<Vec<DeleteShareOffsetsTopicResponse>, (KafkaError, Option<String>)> {
    let may = cx.may_use_group(API, &request.group_id).await;
    let group = may
        .and_then(|()| joined_group(&request.group_id))
        .map_err(|code| (code, None))?;
    let names: Vec<_> = request
        .topics
        .iter()
        .map(|it| it.topic_name.as_str())
        .collect();
    let (allowed, mut responses, mut edits) =
        (cx.may_use_topics(API, names).await, Vec::new(), Vec::new());
    for topic in request.topics {
        let found = match allowed.check(&topic.topic_name) {
            Ok(()) => by_name(cx, &topic.topic_name).await,
            Err(code) => Err(code),
        };
        edits.extend(found.map(ShareEdit::Unsubscribe));
        responses.push(DeleteShareOffsetsTopicResponse {
            topic_name: topic.topic_name,
            topic_id: found.unwrap_or_default(),
            error_code: found.err().unwrap_or_default(),
            error_message: None,
        });
    }
    if !edits.is_empty() {
        let edited = cx
            .admin()
            .edit_share_group(group, edits, intent(false, TIMEOUT_MS))
            .await;
        edited.map_err(|failure| (group_error(&failure), Some(failure.to_string())))?;
    }
    Ok(responses)
}
