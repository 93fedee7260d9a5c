//! Changes the configuration of resources, for both AlterConfigs and IncrementalAlterConfigs.
//!
//! The two APIs authorize, audit and route a change in the same way. They differ in how they express it, and in what
//! happens to the settings that it omits.
//!
//! Invariant: resources are changed in the order of the request, and the failure of one does not affect the others.

use std::collections::BTreeMap;

use floe_broker::api::{ConfigEdit, setting_at};
use floe_kafka_codec::ApiKey;
use floe_kafka_codec::messages::{AlterableConfig, IncrementalAlterableConfig};

use crate::configs::resource::{ConfigResourceKind, audit_refusal, refuse_change};
use crate::configs::{replication_throttle, share_groups, topic_defaults};
use crate::context::RequestContext;
use crate::errors::admin::{AdminError, intent, repeated, topic_name};

/// The timeout for changes whose requests do not specify one. Kafka's clients wait this long by default.
pub(crate) const TIMEOUT_MS: i32 = 30_000;

/// Operations, by Kafka's numbers.
pub(crate) const SET: i8 = 0;
pub(crate) const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// The requested change of one resource.
pub(crate) struct Alteration<'a> {
    pub(crate) resource_type: i8,
    pub(crate) name: &'a str,
    pub(crate) change: Change<'a>,
}

/// The settings of a request.
#[derive(Clone, Copy)]
pub(crate) enum Change<'a> {
    /// Omitted settings return to their defaults.
    Replace(&'a [AlterableConfig]),
    /// Omitted settings keep their values.
    Edit(&'a [IncrementalAlterableConfig]),
}

/// Applies the alterations, and returns one outcome for each.
pub(crate) async fn alter_all(
    cx: &RequestContext,
    alterations: &[Alteration<'_>],
    validate_only: bool,
) -> Vec<Result<(), AdminError>> {
    let repeated = repeated(alterations.iter().map(|it| (it.resource_type, it.name)));

    let mut outcomes = Vec::with_capacity(alterations.len());
    for alteration in alterations {
        let is_duplicate = repeated.contains(&(alteration.resource_type, alteration.name));
        outcomes.push(alter(cx, alteration, is_duplicate, validate_only).await);
    }

    outcomes
}

async fn alter(
    cx: &RequestContext,
    alteration: &Alteration<'_>,
    is_duplicate: bool,
    validate_only: bool,
) -> Result<(), AdminError> {
    let kind = ConfigResourceKind::of(alteration.resource_type)?;
    let name = alteration.name;
    let change = alteration.change;
    let replace = matches!(change, Change::Replace(_));

    let api = if replace {
        ApiKey::AlterConfigs
    } else {
        ApiKey::IncrementalAlterConfigs
    };
    cx.may_configure(api, kind, name).await?;

    let refused = |error: &AdminError| audit_refusal(cx, (kind, name), validate_only, error);
    if is_duplicate {
        return Err(AdminError::duplicate("the resource")).inspect_err(refused);
    }

    if kind == ConfigResourceKind::Broker {
        match change {
            Change::Replace(configs) if name.is_empty() => {
                return Box::pin(topic_defaults::replace(cx, configs, validate_only)).await;
            }
            Change::Edit(configs) if name.is_empty() => {
                return Box::pin(topic_defaults::alter(cx, false, configs, validate_only)).await;
            }
            Change::Replace([]) => {
                return replication_throttle::reset(cx, name, validate_only).await;
            }
            Change::Edit(configs) if replication_throttle::are_all(configs) => {
                return replication_throttle::alter(cx, name, configs, validate_only).await;
            }
            // A node's other settings cannot change at run time, so they are refused below.
            Change::Replace(_) | Change::Edit(_) => {}
        }
    }

    if kind == ConfigResourceKind::Group {
        let edits = group_edits(change);
        return Box::pin(share_groups::alter(cx, name, replace, edits, validate_only)).await;
    }

    refuse_change(cx, kind, name).inspect_err(refused)?;
    let edits = match change {
        Change::Replace(configs) => topic_replacements(configs),
        Change::Edit(configs) => topic_edits(cx, configs),
    };
    let edits = edits.inspect_err(refused)?;
    let name = topic_name(name).inspect_err(refused)?;

    let intent = intent(validate_only, TIMEOUT_MS);
    Ok(cx
        .admin()
        .edit_topic_config(&name, replace, edits, intent)
        .await?)
}

fn group_edits(change: Change<'_>) -> Vec<(&String, Result<ConfigEdit, AdminError>)> {
    let set = |config: &AlterableConfig| {
        let edit = config.value.clone().map(ConfigEdit::Set);
        edit.ok_or_else(|| AdminError::invalid("a setting has no value"))
    };

    match change {
        Change::Replace(configs) => configs.iter().map(|it| (&it.name, set(it))).collect(),
        Change::Edit(configs) => configs.iter().map(|it| (&it.name, edit(it))).collect(),
    }
}

fn topic_replacements(
    configs: &[AlterableConfig],
) -> Result<BTreeMap<String, ConfigEdit>, AdminError> {
    let mut edits = BTreeMap::new();
    for config in configs {
        let Some(value) = config.value.clone() else {
            let text = format!("topic setting '{}' has no value", config.name);
            return Err(AdminError::invalid(text));
        };
        edits.insert(config.name.clone(), ConfigEdit::Set(value));
    }

    Ok(edits)
}

fn topic_edits(
    cx: &RequestContext,
    configs: &[IncrementalAlterableConfig],
) -> Result<BTreeMap<String, ConfigEdit>, AdminError> {
    let level = cx.broker().metadata_state().level();

    let mut edits = BTreeMap::new();
    for config in configs {
        // Ignore deletions of unknown settings. Tools delete settings that they know from other brokers.
        if config.config_operation == DELETE && setting_at(&config.name, level).is_none() {
            continue;
        }
        if edits.insert(config.name.clone(), edit(config)?).is_some() {
            return Err(AdminError::duplicate("a setting"));
        }
    }

    Ok(edits)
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
