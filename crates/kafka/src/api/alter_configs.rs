//! AlterConfigs: replaces all settings of a topic or a share group, or the cluster's defaults. As in Kafka, settings that the
//! request omits return to their defaults.

use floe_kafka_codec::messages::{
    AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse,
};

use crate::configs::alteration::{Alteration, Change, alter_all};
use crate::context::RequestContext;
use crate::errors::admin::code_and_text;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let mut alterations = Vec::with_capacity(request.resources.len());
    for resource in &request.resources {
        alterations.push(Alteration {
            resource_type: resource.resource_type,
            name: &resource.resource_name,
            change: Change::Replace(&resource.configs),
        });
    }
    let outcomes = alter_all(cx, &alterations, request.validate_only).await;

    let mut response = AlterConfigsResponse::default();
    for (resource, outcome) in request.resources.into_iter().zip(outcomes) {
        let (error_code, error_message) = code_and_text(&outcome);
        response.responses.push(AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
        });
    }

    response
}
