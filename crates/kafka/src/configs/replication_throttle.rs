//! The replication throttles, which are the only settings of a single node that can change at run time.
//!
//! `kafka-reassign-partitions --throttle` sets the throttles on individual nodes, and `--verify` removes the
//! throttles again.

use floe_broker::api::MoveRate;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::IncrementalAlterableConfig;
use floe_model::NodeId;

use crate::configs::alteration::{DELETE, SET};
use crate::configs::entries::{ConfigSource, ConfigType};
use crate::configs::node_settings::NodeSetting;
use crate::configs::resource::{ConfigResourceKind, audit_refusal, is_this_node};
use crate::context::RequestContext;
use crate::errors::admin::AdminError;

/// One of the throttles.
struct Throttle {
    name: &'static str,
    doc: &'static str,
    rate: fn(&mut MoveRate) -> &mut Option<u64>,
}

const THROTTLES: [Throttle; 2] = [
    Throttle {
        name: "follower.replication.throttled.rate",
        doc: "Limits reassignment and recovery traffic, in bytes per second. The sending nodes \
              enforce the limit: each node limits its total traffic, to all destinations, to the \
              lowest value of this setting on any other node. A node that receives from several \
              nodes at once can therefore exceed its own value. A replica that its partition \
              needs for a majority is not throttled.",
        rate: |rate| &mut rate.received_bytes,
    },
    Throttle {
        name: "leader.replication.throttled.rate",
        doc: "The rate in bytes per second at which this node may send reassignment and recovery traffic.",
        rate: |rate| &mut rate.sent_bytes,
    },
];

fn throttle(name: &str) -> Option<&'static Throttle> {
    THROTTLES.iter().find(|one| one.name == name)
}

pub(super) fn names() -> impl Iterator<Item = &'static str> {
    THROTTLES.iter().map(|one| one.name)
}

/// Whether `name` is one of the replication throttles.
pub(crate) fn is_throttle(name: &str) -> bool {
    throttle(name).is_some()
}

/// Whether every edit either changes a replication throttle or is a deletion. Deleting any other node setting
/// is harmless, because no other setting can have been set at run time.
pub(crate) fn are_all(configs: &[IncrementalAlterableConfig]) -> bool {
    let is_one = |config: &IncrementalAlterableConfig| {
        config.config_operation == DELETE || is_throttle(&config.name)
    };
    configs.iter().all(is_one)
}

/// Changes the throttles of the node `name`. The empty name changes the default for all nodes.
pub(crate) async fn alter(
    cx: &RequestContext,
    name: &str,
    configs: &[IncrementalAlterableConfig],
    validate_only: bool,
) -> Result<(), AdminError> {
    let refused = |error: &AdminError| {
        audit_refusal(cx, (ConfigResourceKind::Broker, name), validate_only, error)
    };
    let node = is_this_node(cx, name)
        .inspect_err(refused)?
        .then(|| cx.broker().node_id());

    let mut edits = Vec::new();
    for config in configs {
        if let Some(throttle) = throttle(&config.name) {
            edits.push((throttle, bytes(config).inspect_err(refused)?));
        }
    }
    if validate_only || edits.is_empty() {
        return Ok(());
    }

    let settings: Vec<_> = edits
        .iter()
        .map(|(throttle, bytes)| (throttle.name, *bytes))
        .collect();
    let edit = |rate: &mut MoveRate| {
        for (throttle, bytes) in edits {
            *(throttle.rate)(rate) = bytes;
        }
    };
    Ok(cx.admin().edit_copy_rate(node, &settings, edit).await?)
}

/// Removes the throttles of the node `name`. The empty name removes the default for all nodes.
pub(crate) async fn reset(
    cx: &RequestContext,
    name: &str,
    validate_only: bool,
) -> Result<(), AdminError> {
    let refused = |error: &AdminError| {
        audit_refusal(cx, (ConfigResourceKind::Broker, name), validate_only, error)
    };
    let node = is_this_node(cx, name)
        .inspect_err(refused)?
        .then(|| cx.broker().node_id());
    if validate_only {
        return Ok(());
    }
    Ok(cx.admin().reset_copy_rate(node).await?)
}

pub(super) fn bytes(config: &IncrementalAlterableConfig) -> Result<Option<u64>, AdminError> {
    let name = &config.name;
    let given = config.value.as_deref().unwrap_or_default().trim();
    match config.config_operation {
        DELETE => Ok(None),
        // `i64::MAX`, the largest value in Kafka, means no limit.
        SET => match given.parse::<i64>().map(u64::try_from) {
            Ok(Ok(bytes)) => Ok((bytes < i64::MAX as u64).then_some(bytes)),
            _ => {
                let text = format!("'{name}' must be a number of bytes per second, not '{given}'");
                Err(AdminError::new(KafkaError::INVALID_CONFIG, text))
            }
        },
        other => Err(AdminError::invalid(format!(
            "operation {other} is not valid for '{name}', which is not a list"
        ))),
    }
}

/// Returns the replication throttles that are in effect on `node`. If `node` is `None`, returns only the
/// defaults that are set for all nodes.
pub(crate) fn settings(cx: &RequestContext, node: Option<NodeId>) -> Vec<NodeSetting> {
    let for_all = cx.broker().copy_rate(None);
    let own = node.map(|node| cx.broker().copy_rate(Some(node)));
    let own = own.filter(|own| *own != MoveRate::default());
    let (mut rate, source) = match own {
        Some(own) => (own, ConfigSource::NodeWhileItRuns),
        None => (for_all, ConfigSource::AllNodesWhileTheyRun),
    };
    let settings = THROTTLES.iter().filter_map(|throttle| {
        let bytes = *(throttle.rate)(&mut rate);
        let is_shown = bytes.is_some() || node.is_some();
        is_shown.then(|| NodeSetting {
            name: throttle.name,
            value: Some(bytes.map_or(i64::MAX.to_string(), |bytes| bytes.to_string())),
            kind: ConfigType::Long,
            source: bytes.map_or(ConfigSource::Default, |_| source),
            doc: throttle.doc,
        })
    });
    settings.collect()
}
