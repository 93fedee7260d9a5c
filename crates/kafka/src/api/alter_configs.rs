//! AlterConfigs: replaces all settings of a topic or a share group, or the cluster's defaults. As in Kafka, settings that the
//! request omits return to their defaults.

use std::collections::BTreeMap;

use floe_broker::api::ConfigEdit;
use floe_kafka_codec::ApiKey;
use floe_kafka_codec::messages::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse, AlterConfigsResponse,
};

use crate::configs::resource::{ConfigResourceKind, audit_refusal, refuse_change};
use crate::configs::{replication_throttle, share_groups, topic_defaults};
use crate::context::RequestContext;
use crate::errors::admin::{AdminError, code_and_text, intent, repeated, topic_name};

/// The timeout for AlterConfigs and IncrementalAlterConfigs, whose requests do not specify one.
pub(crate) const TIMEOUT_MS: i32 = 30_000;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let names = request.resources.iter();
    let names = names.map(|resource| (resource.resource_type, resource.resource_name.clone()));
    let repeated = repeated(names);
    let mut responses = Vec::with_capacity(request.resources.len());
    for resource in request.resources {
        let name = (resource.resource_type, resource.resource_name.clone());
        let outcome = alter(
            cx,
            &resource,
            repeated.contains(&name),
            request.validate_only,
        )
        .await;
        let (error_code, error_message) = code_and_text(&outcome);
        responses.push(AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
        });
    }
    AlterConfigsResponse {
        responses,
        ..AlterConfigsResponse::default()
    }
}

async fn alter(
    cx: &RequestContext,
    resource: &AlterConfigsResource,
    is_duplicate: bool,
    validate_only: bool,
) -> Result<(), AdminError> {
    let kind = ConfigResourceKind::of(resource.resource_type)?;
    let name = resource.resource_name.as_str();
    cx.may_configure(ApiKey::AlterConfigs, kind, name).await?;
    let refused = |error: &AdminError| audit_refusal(cx, (kind, name), validate_only, error);
    if is_duplicate {
        return Err(AdminError::duplicate("the resource")).inspect_err(refused);
    }
    if kind == ConfigResourceKind::Broker && name.is_empty() {
        return Box::pin(topic_defaults::replace(
            cx,
            &resource.configs,
            validate_only,
        ))
        .await;
    }
    if kind == ConfigResourceKind::Broker && resource.configs.is_empty() {
        return replication_throttle::reset(cx, &resource.resource_name, validate_only).await;
    }
    if kind == ConfigResourceKind::Group {
        let missing = || AdminError::invalid("a setting has no value");
        let edits = resource.configs.iter().map(|it| {
            (
                &it.name,
                it.value.clone().map(ConfigEdit::Set).ok_or_else(missing),
            )
        });
        return Box::pin(share_groups::alter(
            cx,
            name,
            true,
            edits.collect(),
            validate_only,
        ))
        .await;
    }
    refuse_change(cx, kind, name).inspect_err(refused)?;
    let mut edits = BTreeMap::new();
    for config in &resource.configs {
        let Some(value) = config.value.clone() else {
            let text = format!("topic setting '{}' has no value", config.name);
            return Err(AdminError::invalid(text)).inspect_err(refused);
        };
        edits.insert(config.name.clone(), ConfigEdit::Set(value));
    }
    let name = topic_name(name).inspect_err(refused)?;
    let intent = intent(validate_only, TIMEOUT_MS);
    Ok(cx
        .admin()
        .edit_topic_config(&name, true, edits, intent)
        .await?)
}
