//! `DescribeConfigs`: returns the settings of topics, of this node and of consumer groups.

use std::collections::BTreeSet;

use floe_broker::api::TopicConfig;
use floe_kafka_codec::ApiKey;
use floe_kafka_codec::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, DescribeConfigsResult,
};
use futures::{StreamExt as _, stream};

use crate::configs::entries::{
    ConfigEntry, all_nodes_entries, described, node_entries, origin_entry, topic_entries,
};
use crate::configs::resource::{ConfigResourceKind, is_this_node};
use crate::configs::share_groups;
use crate::context::RequestContext;
use crate::errors::admin::{AdminError, code_and_text, topic_name};

/// How many resources are described at a time, so that they share the round trips to the controller.
const CONCURRENT: usize = 1024;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let (synonyms, documentation) = (request.include_synonyms, request.include_documentation);
    let mut resources = request.resources;
    let mut seen = BTreeSet::new();
    resources.retain(|it| {
        let keys = it.configuration_keys.clone();
        seen.insert((it.resource_type, it.resource_name.clone(), keys))
    });

    let results =
        stream::iter(resources).map(|resource| describe(cx, resource, synonyms, documentation));
    DescribeConfigsResponse {
        results: results.buffered(CONCURRENT).collect().await,
        ..DescribeConfigsResponse::default()
    }
}

async fn describe(
    cx: &RequestContext,
    resource: DescribeConfigsResource,
    synonyms: bool,
    documentation: bool,
) -> DescribeConfigsResult {
    let outcome = entries(cx, &resource).await;
    let (error_code, error_message) = code_and_text(&outcome);
    // An empty list of keys means all settings.
    let wanted = resource.configuration_keys.unwrap_or_default();
    let is_wanted =
        |entry: &ConfigEntry| wanted.is_empty() || wanted.iter().any(|key| key == entry.name);
    let entries = outcome.unwrap_or_default().into_iter().filter(is_wanted);
    DescribeConfigsResult {
        error_code,
        error_message,
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        configs: entries
            .map(|entry| described(entry, synonyms, documentation))
            .collect(),
    }
}

async fn entries(
    cx: &RequestContext,
    resource: &DescribeConfigsResource,
) -> Result<Vec<ConfigEntry>, AdminError> {
    let name = resource.resource_name.as_str();
    let kind = ConfigResourceKind::of(resource.resource_type)?;
    cx.may_configure(ApiKey::DescribeConfigs, kind, name)
        .await?;

    match kind {
        ConfigResourceKind::Topic => {
            let mut entries = topic_entries(cx, &topic_config(cx, name).await?);
            entries.extend(origin_entry(cx, name));
            Ok(entries)
        }
        ConfigResourceKind::Broker if is_this_node(cx, name)? => Ok(node_entries(cx)),
        ConfigResourceKind::Group => Ok(share_groups::entries(cx, name).await),
        ConfigResourceKind::Broker => {
            // Tools read the defaults back right after a change. Without a controller, the local metadata must do.
            let _caught_up = cx.broker().topic_defaults().await;
            Ok(all_nodes_entries(cx))
        }
        // Floe has no settings for loggers or client metrics.
        ConfigResourceKind::BrokerLogger | ConfigResourceKind::ClientMetrics => Ok(Vec::new()),
    }
}

async fn topic_config(cx: &RequestContext, name: &str) -> Result<TopicConfig, AdminError> {
    let name = topic_name(name)?;
    Ok(cx.broker().newest_topic_config(&name).await?)
}
