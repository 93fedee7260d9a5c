//! DeleteGroups: deletes groups without members, together with their committed offsets.

use std::collections::BTreeSet;

use floe_access::Resource;
use floe_kafka_codec::messages::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::context::RequestContext;
use crate::errors::group::group_name;
use crate::errors::{RequestFamily, kafka_error};

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    let mut answered = BTreeSet::new();
    for group_id in request.groups_names {
        if !answered.insert(group_id.clone()) {
            continue;
        }
        let outcome = delete(cx, &group_id).await;
        results.push(DeletableGroupResult {
            group_id,
            error_code: outcome.err().unwrap_or(KafkaError::NONE),
        });
    }
    DeleteGroupsResponse {
        results,
        ..DeleteGroupsResponse::default()
    }
}

async fn delete(cx: &RequestContext, group_id: &str) -> Result<(), KafkaError> {
    cx.may_use_group(ApiKey::DeleteGroups, group_id).await?;
    let audit = || cx.audit("delete_group", Resource::Group(group_id));
    let group = group_name(group_id).inspect_err(|_| audit().failed("the group id is invalid"))?;
    let deleted = cx.admin().delete_group(group).await;
    cx.counted(deleted)
        .map_err(|failure| kafka_error(&failure, RequestFamily::Group))
}
