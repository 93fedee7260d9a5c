//! IncrementalAlterConfigs: sets or resets individual topic settings, and adds or removes list
//! items. The edits of one topic are atomic. The cluster's topic defaults and the settings of share groups can be edited too.
//! For a single node, only
//! the replication throttles can be changed.

use std::collections::BTreeMap;

use floe_broker::api::{ConfigEdit, setting_at};
use floe_kafka_codec::ApiKey;
use floe_kafka_codec::messages::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResource,
    IncrementalAlterConfigsResourceResponse, IncrementalAlterConfigsResponse,
    IncrementalAlterableConfig,
};

use super::alter_configs::TIMEOUT_MS;
use crate::configs::resource::{ConfigResourceKind, audit_refusal, refuse_change};
use crate::configs::{replication_throttle, share_groups, topic_defaults};
use crate::context::RequestContext;
use crate::errors::admin::{AdminError, code_and_text, intent, repeated, topic_name};

/// Operations, by Kafka's numbers.
pub(crate) const SET: i8 = 0;
pub(crate) const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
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
        responses.push(IncrementalAlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
        });
    }
    IncrementalAlterConfigsResponse {
        responses,
        ..IncrementalAlterConfigsResponse::default()
    }
}

async fn alter(
    cx: &RequestContext,
    resource: &IncrementalAlterConfigsResource,
    is_duplicate: bool,
    validate_only: bool,
) -> Result<(), AdminError> {
    let kind = ConfigResourceKind::of(resource.resource_type)?;
    let name = resource.resource_name.as_str();
    cx.may_configure(ApiKey::IncrementalAlterConfigs, kind, name)
        .await?;
    let refused = |error: &AdminError| audit_refusal(cx, (kind, name), validate_only, error);
    if is_duplicate {
        return Err(AdminError::duplicate("the resource")).inspect_err(refused);
    }
    if kind == ConfigResourceKind::Broker && name.is_empty() {
        return Box::pin(topic_defaults::alter(
            cx,
            false,
            &resource.configs,
            validate_only,
        ))
        .await;
    }
    if kind == ConfigResourceKind::Broker && replication_throttle::are_all(&resource.configs) {
        let name = &resource.resource_name;
        return replication_throttle::alter(cx, name, &resource.configs, validate_only).await;
    }
    if kind == ConfigResourceKind::Group {
        let edits = resource.configs.iter().map(|it| (&it.name, edit(it)));
        return Box::pin(share_groups::alter(
            cx,
            name,
            false,
            edits.collect(),
            validate_only,
        ))
        .await;
    }
    refuse_change(cx, kind, name).inspect_err(refused)?;
    let mut edits = BTreeMap::new();
    // Ignore deletions of unknown settings. Tools delete settings that they know from other
    // brokers.
    let level = cx.broker().metadata_state().level();
    let is_nothing = |config: &&IncrementalAlterableConfig| {
        config.config_operation == DELETE && setting_at(&config.name, level).is_none()
    };
    for config in resource.configs.iter().filter(|config| !is_nothing(config)) {
        if edits
            .insert(config.name.clone(), edit(config).inspect_err(refused)?)
            .is_some()
        {
            return Err(AdminError::duplicate("a setting")).inspect_err(refused);
        }
    }
    let name = topic_name(name).inspect_err(refused)?;
    let intent = intent(validate_only, TIMEOUT_MS);
    Ok(cx
        .admin()
        .edit_topic_config(&name, false, edits, intent)
        .await?)
}

pub(crate) fn edit(config: &IncrementalAlterableConfig) -> Result<ConfigEdit, AdminError> {
    let name = &config.name;
    let value = || {
        let missing = || AdminError::invalid(format!("topic setting '{name}' has no value"));
        config.value.clone().ok_or_else(missing)
    };
    match config.config_operation {
        SET => Ok(ConfigEdit::Set(value()?)),
        DELETE => Ok(ConfigEdit::Reset),
        APPEND => Ok(ConfigEdit::Append(value()?)),
        SUBTRACT => Ok(ConfigEdit::Subtract(value()?)),
        other => Err(AdminError::invalid(format!(
            "unknown operation {other} on topic setting '{name}'"
        ))),
    }
}
