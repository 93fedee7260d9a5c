//! What the APIs that change a share group's offsets have in common.

use floe_broker::api::{Error, ShareEdit};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{GroupName, TopicId};

use crate::configs::alteration::TIMEOUT_MS;
use crate::context::RequestContext;
use crate::errors::admin::intent;
use crate::errors::group::{group_error, joined_group};
use crate::lookup::topic_lookup::by_name;

/// The code and the message of a request that has failed as a whole.
pub(crate) type ErrorReply = (KafkaError, Option<String>);

pub(crate) fn error_reply(failure: &Error) -> ErrorReply {
    (group_error(failure), Some(failure.to_string()))
}

/// Authorizes a request, and returns its group and the id or error of each of its topics.
pub(crate) async fn resolve(
    cx: &RequestContext,
    api: ApiKey,
    group: &str,
    topics: Vec<&str>,
) -> Result<(GroupName, Vec<Result<TopicId, KafkaError>>), ErrorReply> {
    let may = cx.may_use_group(api, group).await;
    let group = may
        .and_then(|()| joined_group(group))
        .map_err(|code| (code, None))?;
    let allowed = cx.may_use_topics(api, topics.clone()).await;
    let mut ids = Vec::with_capacity(topics.len());
    for topic in topics {
        ids.push(match allowed.check(topic) {
            Ok(()) => by_name(cx, topic).await,
            Err(code) => Err(code),
        });
    }
    Ok((group, ids))
}

pub(crate) async fn edit(
    cx: &RequestContext,
    group: GroupName,
    edits: Vec<ShareEdit>,
) -> Result<(), ErrorReply> {
    let edited = cx
        .admin()
        .edit_share_group(group, edits, intent(false, TIMEOUT_MS))
        .await;
    edited.map(drop).map_err(|failure| error_reply(&failure))
}
