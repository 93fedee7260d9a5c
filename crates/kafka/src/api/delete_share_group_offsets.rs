//! DeleteShareGroupOffsets: deletes the progress of a share group without members in some topics.

use floe_broker::api::ShareEdit;
use floe_kafka_codec::ApiKey;
use floe_kafka_codec::messages::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareOffsetsTopicResponse,
};

use crate::context::RequestContext;
use crate::share::offsets::{ErrorReply, edit, resolve};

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
    let (mut responses, mut edits) = (Vec::new(), Vec::new());
    for (topic, found) in request.topics.into_iter().zip(ids) {
        edits.extend(found.map(ShareEdit::Unsubscribe));
        responses.push(DeleteShareOffsetsTopicResponse {
            topic_name: topic.topic_name,
            topic_id: found.unwrap_or_default(),
            error_code: found.err().unwrap_or_default(),
            error_message: None,
        });
    }
    if !edits.is_empty() {
        edit(cx, group, edits).await?;
    }
    Ok(responses)
}
