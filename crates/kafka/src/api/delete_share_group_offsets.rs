//! DeleteShareGroupOffsets: deletes the progress of a share group without members in some topics.

use floe_broker::api::ShareEdit;
use floe_kafka_codec::messages::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareOffsetsTopicResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::context::RequestContext;
use crate::share::offsets::{ErrorReply, edit, error_reply, resolve};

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
) -> Result<Vec<DeleteShareOffsetsTopicResponse>, ErrorReply> {
    let names = request.topics.iter().map(|it| it.topic_name.as_str());
    let (group, ids) = resolve(cx, API, &request.group_id, names.collect()).await?;
    let subscribed = cx
        .broker()
        .share_group_topics(&group)
        .await
        .map_err(|it| error_reply(&it))?;

    let mut responses = Vec::new();
    let mut edits = Vec::new();
    for (topic, mut found) in request.topics.into_iter().zip(ids) {
        // Without a subscription, the edit still checks that the group exists and is empty.
        edits.extend(found.map(ShareEdit::Unsubscribe));

        let mut error_message = None;
        if found.is_ok_and(|id| !subscribed.contains(&id)) {
            found = Err(KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
            error_message = Some("The group has no offsets in this topic.".to_owned());
        }
        responses.push(DeleteShareOffsetsTopicResponse {
            topic_name: topic.topic_name,
            topic_id: found.unwrap_or_default(),
            error_code: found.err().unwrap_or_default(),
            error_message,
        });
    }

    if !edits.is_empty() {
        edit(cx, group, edits).await?;
    }
    Ok(responses)
}
