//! IncrementalAlterConfigs: sets or resets individual topic settings, and adds or removes list items. The edits of one
//! topic are atomic. The cluster's topic defaults and the settings of share groups can be edited too. For a single node,
//! only the replication throttles can be changed.

use floe_kafka_codec::messages::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResourceResponse,
    IncrementalAlterConfigsResponse,
};

use crate::configs::alteration::{Alteration, Change, alter_all};
use crate::context::RequestContext;
use crate::errors::admin::code_and_text;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let mut alterations = Vec::with_capacity(request.resources.len());
    for resource in &request.resources {
        alterations.push(Alteration {
            resource_type: resource.resource_type,
            name: &resource.resource_name,
            change: Change::Edit(&resource.configs),
        });
    }
    let outcomes = alter_all(cx, &alterations, request.validate_only).await;

    let mut response = IncrementalAlterConfigsResponse::default();
    for (resource, outcome) in request.resources.into_iter().zip(outcomes) {
        let (error_code, error_message) = code_and_text(&outcome);
        response
            .responses
            .push(IncrementalAlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name,
            });
    }

    response
}
