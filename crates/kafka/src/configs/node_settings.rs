//! This node's settings under their Kafka names, which clients and tools read before they create
//! topics or groups. `entries` adds the cluster's topic defaults, which take precedence.

use std::time::Duration;

use floe_broker::NodeConfig;
use floe_broker::api::{Effect, SETTINGS, Setting};
use floe_env::Port;
use floe_model::limits::GROUP_MEMBERS_MAX;
use floe_model::ordering::OrderBy as _;

use crate::configs::entries::{ConfigSource, ConfigType};
use crate::configs::features::RELEASE;
use crate::configs::replication_throttle;
use crate::context::RequestContext;
use crate::lookup::endpoints::kafka_id;

/// One setting of the node.
#[derive(Clone, Debug)]
pub(crate) struct NodeSetting {
    pub(crate) name: &'static str,
    pub(crate) value: Option<String>,
    pub(crate) kind: ConfigType,
    pub(crate) source: ConfigSource,
    pub(crate) doc: &'static str,
}

/// The settings with a fixed value: name, type, value and documentation.
const FIXED: &[(&str, ConfigType, &str, &str)] = &[
    (
        "controlled.shutdown.enable",
        ConfigType::Boolean,
        "true",
        "A node transfers its leaderships to other nodes before it shuts down.",
    ),
    (
        "delete.topic.enable",
        ConfigType::Boolean,
        "true",
        "Topics can be deleted.",
    ),
    (
        "inter.broker.protocol.version",
        ConfigType::String,
        RELEASE,
        "The Kafka release whose features tools can rely on.",
    ),
    (
        "log.retention.hours",
        ConfigType::Int,
        "168",
        "The default retention time of records, in hours.",
    ),
    (
        "process.roles",
        ConfigType::List,
        "broker,controller",
        "Every node is both a broker and a controller.",
    ),
    (
        "producer.id.expiration.ms",
        ConfigType::Int,
        "86400000",
        "How long a partition remembers an idle producer, measured by the timestamps in its log.",
    ),
];

/// Every setting of this node, by name.
pub(crate) fn node_settings(cx: &RequestContext) -> Vec<NodeSetting> {
    let config = cx.broker().config();
    let mut settings = configured(cx, config);
    settings.extend(identity(cx, config));
    settings.extend(of_groups(config));
    settings.extend(of_transactions(config));
    settings.extend(replication_throttle::settings(cx, Some(config.node_id)));
    settings.push(authorizer(cx));
    settings.push(default_access(cx));
    settings.extend(FIXED.iter().map(|&(name, kind, value, doc)| NodeSetting {
        name,
        value: Some(value.to_owned()),
        kind,
        source: ConfigSource::Default,
        doc,
    }));
    settings.extend(SETTINGS.iter().filter_map(|row| topic_default(row, config)));
    settings.order_by_key(|setting| setting.name);
    settings
}

/// Web consoles read this setting to decide whether the cluster supports ACLs.
fn authorizer(cx: &RequestContext) -> NodeSetting {
    let name = match cx.is_open() {
        true => "",
        false => "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    };
    NodeSetting {
        name: "authorizer.class.name",
        value: Some(name.to_owned()),
        kind: ConfigType::String,
        source: ConfigSource::Default,
        doc: "ACLs are available once the cluster has a superuser.",
    }
}

/// A mirror of this cluster compares this setting with its own.
fn default_access(cx: &RequestContext) -> NodeSetting {
    let is_allowed = cx.broker().metadata_state().access().allows_without_rules();
    let (value, source) = from_node(&is_allowed, "false");

    NodeSetting {
        name: "allow.everyone.if.no.acl.found",
        value: Some(value),
        kind: ConfigType::Boolean,
        source,
        doc: "Whether every user may access a resource without ACLs. Change it with floe access set.",
    }
}

/// The node-wide default of a topic setting.
fn topic_default(row: &Setting, config: &NodeConfig) -> Option<NodeSetting> {
    let name = row.node_key.filter(|_| row.effect != Effect::Retired)?;
    let (value, source) = match row.key {
        "segment.bytes" => from_node(&config.journal.partition_segment_bytes, row.default),
        "segment.ms" => from_node(&config.journal.partition_segment_ms, row.default),
        _ => (row.default.to_owned(), ConfigSource::Default),
    };
    Some(NodeSetting {
        name,
        value: Some(value),
        kind: ConfigType::of(row.kind),
        source,
        doc: row.doc,
    })
}

/// Returns a node setting's value as text, together with the configuration source to report. The source depends
/// on whether the value differs from `default`.
fn from_node(value: &impl ToString, default: &str) -> (String, ConfigSource) {
    let value = value.to_string();
    let source = if value == default {
        ConfigSource::Default
    } else {
        ConfigSource::Node
    };
    (value, source)
}

fn of_groups(config: &NodeConfig) -> [NodeSetting; 6] {
    let limits = config.classic_groups;
    let consumers = config.consumer_groups;
    let set = |name, value: u32, doc| NodeSetting {
        name,
        value: Some(value.to_string()),
        kind: ConfigType::Int,
        source: ConfigSource::Default,
        doc,
    };

    [
        set(
            "group.consumer.heartbeat.interval.ms",
            consumers.heartbeat_interval_ms,
            "The heartbeat interval of groups that use the consumer protocol.",
        ),
        set(
            "group.consumer.max.size",
            u32::try_from(GROUP_MEMBERS_MAX).unwrap_or(u32::MAX),
            "The maximum number of members in a group that uses the consumer protocol.",
        ),
        set(
            "group.consumer.session.timeout.ms",
            consumers.session_timeout_ms,
            "The session timeout of groups that use the consumer protocol.",
        ),
        set(
            "group.initial.rebalance.delay.ms",
            limits.initial_rebalance_delay_ms,
            "How long an empty classic group waits for more members after the first has joined.",
        ),
        set(
            "group.max.session.timeout.ms",
            limits.session_timeout_ms_max,
            "The longest session timeout of a classic group's member.",
        ),
        set(
            "group.min.session.timeout.ms",
            limits.session_timeout_ms_min,
            "The shortest session timeout of a classic group's member.",
        ),
    ]
}

fn of_transactions(config: &NodeConfig) -> [NodeSetting; 2] {
    let set = |name, value: Duration, doc| NodeSetting {
        name,
        value: Some(
            i32::try_from(value.as_millis())
                .unwrap_or(i32::MAX)
                .to_string(),
        ),
        kind: ConfigType::Int,
        source: ConfigSource::Node,
        doc,
    };

    [
        set(
            "transaction.max.timeout.ms",
            config.transaction_timeout_max,
            "The longest transaction timeout that a producer may request.",
        ),
        set(
            "transactional.id.expiration.ms",
            config.transactional_id_expiry,
            "How long a transactional id without an open transaction is kept after its last use.",
        ),
    ]
}

fn configured(cx: &RequestContext, config: &NodeConfig) -> Vec<NodeSetting> {
    let set = |name, kind, value: String, doc| NodeSetting {
        name,
        value: Some(value),
        kind,
        source: ConfigSource::Node,
        doc,
    };

    let replication = cx.broker().node_ids().len().clamp(1, 3).to_string();
    let data_dir = config.data_dir.display().to_string();

    vec![
        set(
            "auto.create.topics.enable",
            ConfigType::Boolean,
            config.creates_topics_for_kafka().to_string(),
            "Whether a request for an unknown topic creates it.",
        ),
        set(
            "default.replication.factor",
            ConfigType::Int,
            replication,
            "The default replication factor: 3, or the number of nodes if that is lower.",
        ),
        set(
            "log.dirs",
            ConfigType::String,
            data_dir,
            "The node's data directory.",
        ),
        set(
            "log.retention.check.interval.ms",
            ConfigType::Long,
            config.retention_check.as_millis().to_string(),
            "How often the node checks for expired records and expired group offsets.",
        ),
        set(
            "offsets.retention.minutes",
            ConfigType::Int,
            (config.offsets_retention.as_secs() / 60).to_string(),
            "How long the offsets of a group are kept after its last member left.",
        ),
        set(
            "num.partitions",
            ConfigType::Int,
            config.default_partitions.to_string(),
            "The default number of partitions of a new topic.",
        ),
    ]
}

/// The settings for the node's identity and location.
fn identity(cx: &RequestContext, config: &NodeConfig) -> [NodeSetting; 5] {
    let set = |name, kind, value, doc| NodeSetting {
        name,
        value,
        kind,
        source: ConfigSource::Node,
        doc,
    };

    let node_id = Some(kafka_id(config.node_id).to_string());
    let endpoints = cx.endpoints();
    let listener = endpoints.get(config.node_id).map(|endpoint| {
        let protocol = protocol(cx, cx.listener.tls_port);
        format!("{protocol}://{}:{}", endpoint.host, endpoint.port)
    });

    [
        set(
            "broker.id",
            ConfigType::Int,
            node_id.clone(),
            "The id of this node.",
        ),
        set("node.id", ConfigType::Int, node_id, "The id of this node."),
        set(
            "advertised.listeners",
            ConfigType::String,
            listener,
            "The address that is advertised to the Kafka clients of this listener.",
        ),
        set(
            "broker.rack",
            ConfigType::String,
            config.rack.clone(),
            "Failure domain for the placement of replicas.",
        ),
        set(
            "security.inter.broker.protocol",
            ConfigType::String,
            Some(protocol(cx, Port::Peer).to_owned()),
            "The security protocol of connections between nodes.",
        ),
    ]
}

/// Returns Kafka's name for a port's security protocol. A port with optional TLS is reported as
/// `PLAINTEXT`.
fn protocol(cx: &RequestContext, port: Port) -> &'static str {
    match cx.env().net.tls(port) {
        Some(tls) if tls.is_required() => "SSL",
        Some(_) | None => "PLAINTEXT",
    }
}
