//! ListConfigResources: lists the resources that have a configuration.

use std::collections::BTreeSet;

use floe_kafka_codec::messages::{
    ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::configs::resource::ConfigResourceKind;
use crate::context::RequestContext;
use crate::lookup::endpoints::kafka_id;

/// The first request version that can name resource types. Earlier versions list only client metrics resources,
/// and Floe has no such resources.
const TYPES_FROM: i16 = 1;

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    if let Err(error_code) = cx.may_use(ApiKey::ListConfigResources).await {
        return ListConfigResourcesResponse {
            error_code,
            ..ListConfigResourcesResponse::default()
        };
    }

    let kinds: Result<Vec<_>, _> = if version < TYPES_FROM {
        Ok(vec![ConfigResourceKind::ClientMetrics])
    } else if request.resource_types.is_empty() {
        Ok(ConfigResourceKind::ALL.to_vec())
    } else {
        let mut seen = BTreeSet::new();
        let types = request.resource_types.iter();
        let types = types.filter(|&&code| seen.insert(code));
        types.map(|&code| ConfigResourceKind::of(code)).collect()
    };
    let Ok(kinds) = kinds else {
        return ListConfigResourcesResponse {
            error_code: KafkaError::UNSUPPORTED_VERSION,
            ..ListConfigResourcesResponse::default()
        };
    };

    let resources = kinds.into_iter().flat_map(|kind| {
        let named = move |resource_name| ConfigResource {
            resource_name,
            resource_type: kind.code(),
        };
        names(cx, kind).into_iter().map(named)
    });
    ListConfigResourcesResponse {
        config_resources: resources.collect(),
        ..ListConfigResourcesResponse::default()
    }
}

fn names(cx: &RequestContext, kind: ConfigResourceKind) -> Vec<String> {
    match kind {
        ConfigResourceKind::Topic => {
            let topics = cx.broker().topic_names();
            topics.into_iter().map(String::from).collect()
        }
        ConfigResourceKind::Broker | ConfigResourceKind::BrokerLogger => {
            let nodes = cx.broker().node_ids();
            let ids = nodes.iter().map(|&node| kafka_id(node).to_string());
            ids.collect()
        }
        ConfigResourceKind::Group => {
            let state = cx.broker().metadata_state();
            let has_settings = |name: &&_| !state.shares().settings(name).overrides().is_empty();
            state
                .shares()
                .names()
                .filter(has_settings)
                .map(ToString::to_string)
                .collect()
        }
        ConfigResourceKind::ClientMetrics => Vec::new(),
    }
}
