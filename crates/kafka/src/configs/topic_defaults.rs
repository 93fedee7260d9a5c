//! Changes the broker resource with the empty name, which holds the cluster-wide topic defaults and throttles.
//!
//! Invariant: a request with an invalid setting changes nothing.

use std::collections::BTreeMap;

use floe_broker::api::{ConfigEdit, Setting, TopicDefaults};
use floe_kafka_codec::messages::{AlterableConfig, IncrementalAlterableConfig};

use crate::configs::alteration::{DELETE, SET, TIMEOUT_MS, edit};
use crate::configs::replication_throttle;
use crate::configs::resource::{ConfigResourceKind, audit_refusal};
use crate::context::RequestContext;
use crate::errors::admin::{AdminError, intent};

/// The topic setting whose default is the broker setting `name`.
pub(crate) fn setting(name: &str) -> Option<&'static Setting> {
    TopicDefaults::settings().find(|row| row.node_key == Some(name))
}

/// Sets `configs`, and removes all other defaults and throttles.
pub(crate) async fn replace(
    cx: &RequestContext,
    configs: &[AlterableConfig],
    validate_only: bool,
) -> Result<(), AdminError> {
    let is_omitted = |name: &&str| configs.iter().all(|config| config.name != *name);
    let removed = replication_throttle::names()
        .filter(is_omitted)
        .map(|name| IncrementalAlterableConfig {
            name: name.to_owned(),
            config_operation: DELETE,
            value: None,
        });
    let set = configs.iter().map(|config| IncrementalAlterableConfig {
        name: config.name.clone(),
        config_operation: SET,
        value: config.value.clone(),
    });
    let configs: Vec<_> = removed.chain(set).collect();
    alter(cx, true, &configs, validate_only).await
}

/// Applies `configs`. With `replace`, the topic defaults that it omits are removed.
pub(crate) async fn alter(
    cx: &RequestContext,
    replace: bool,
    configs: &[IncrementalAlterableConfig],
    validate_only: bool,
) -> Result<(), AdminError> {
    let edits = edits(configs).inspect_err(|error| {
        audit_refusal(cx, (ConfigResourceKind::Broker, ""), validate_only, error);
    })?;
    if replace || !edits.is_empty() {
        let intent = intent(validate_only, TIMEOUT_MS);
        cx.admin()
            .edit_topic_defaults(replace, edits, intent)
            .await?;
    }
    replication_throttle::alter(cx, "", configs, validate_only).await
}

/// Decodes the edits of topic defaults, and validates all other settings. The first invalid entry decides the error.
fn edits(
    configs: &[IncrementalAlterableConfig],
) -> Result<BTreeMap<String, ConfigEdit>, AdminError> {
    let mut edits = BTreeMap::new();
    for config in configs {
        let name = &config.name;
        if setting(name).is_some() {
            if edits.insert(name.clone(), edit(config)?).is_some() {
                return Err(AdminError::duplicate("a setting"));
            }
        } else if replication_throttle::is_throttle(name) {
            replication_throttle::bytes(config)?;
        } else if config.config_operation != DELETE {
            return Err(AdminError::invalid(format!(
                "'{name}' cannot be changed at run time; only the replication throttles and the \
                 defaults of topic settings, such as log.retention.ms, can"
            )));
        }
    }
    Ok(edits)
}
