//! Builds the configuration entries of Kafka's admin responses: each setting's value, type, source
//! and synonyms.

use floe_broker::api::{Effect, SETTINGS, Setting, SettingKind, ShareSetting, TopicConfig};
use floe_kafka_codec::messages::{DescribeConfigsResourceResult, DescribeConfigsSynonym};
use floe_model::ordering::OrderBy as _;

use crate::configs::node_settings::{NodeSetting, node_settings};
use crate::configs::{replication_throttle, topic_defaults};
use crate::context::RequestContext;

/// The source of a setting's value. `code` gives Kafka's number for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfigSource {
    /// Set on the topic.
    Topic,
    /// Set dynamically for one node.
    NodeWhileItRuns,
    /// Set dynamically for all nodes.
    AllNodesWhileTheyRun,
    /// From the node's configuration.
    Node,
    /// Set on the group.
    Group,
    /// The built-in default.
    Default,
}

impl ConfigSource {
    pub(crate) fn code(self) -> i8 {
        match self {
            Self::Topic => 1,
            Self::NodeWhileItRuns => 2,
            Self::AllNodesWhileTheyRun => 3,
            Self::Node => 4,
            Self::Default => 5,
            Self::Group => 8,
        }
    }
}

/// The data type of a setting's value, as Kafka's configuration APIs report it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfigType {
    Boolean,
    String,
    Int,
    Long,
    Double,
    List,
}

impl ConfigType {
    pub(crate) fn code(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::String => 2,
            Self::Int => 3,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
        }
    }

    pub(crate) fn of(kind: SettingKind) -> Self {
        match kind {
            SettingKind::Int { .. } => Self::Int,
            SettingKind::Long { .. } => Self::Long,
            SettingKind::Boolean => Self::Boolean,
            SettingKind::Fraction => Self::Double,
            SettingKind::Choice(_) | SettingKind::FormatVersion => Self::String,
            SettingKind::Words(_) | SettingKind::Replicas => Self::List,
        }
    }
}

/// One setting and its value.
#[derive(Clone, Debug)]
pub(crate) struct ConfigEntry {
    pub(crate) name: &'static str,
    pub(crate) value: Option<String>,
    pub(crate) kind: ConfigType,
    pub(crate) source: ConfigSource,
    pub(crate) read_only: bool,
    pub(crate) doc: &'static str,
    /// The name, value and source of this setting and of the defaults that it overrides, in order
    /// of precedence.
    pub(crate) synonyms: Vec<(&'static str, String, ConfigSource)>,
}

/// The setting that only a promoted topic has, through which its former source can mirror it in place.
pub(crate) fn origin_entry(cx: &RequestContext, topic: &str) -> Option<ConfigEntry> {
    let state = cx.broker().metadata_state();
    let topic = state.topic_named(&floe_model::TopicName::new(topic).ok()?)?;
    Some(ConfigEntry {
        name: floe_broker::api::Origin::SETTING,
        value: Some(state.mirrors().topic(&topic.topic_id)?.origin()?.to_text()),
        kind: ConfigType::String,
        // Tools that copy the settings of a topic leave out defaults.
        source: ConfigSource::Default,
        read_only: true,
        doc: "The topic that this one has mirrored, and the offsets at which that has ended.",
        synonyms: Vec::new(),
    })
}

/// Every setting of a topic, by name.
pub(crate) fn topic_entries(cx: &RequestContext, config: &TopicConfig) -> Vec<ConfigEntry> {
    let node = node_settings(cx);
    let is_set = |setting: &Setting| config.overrides().contains_key(setting.key);
    let level = cx.broker().metadata_state().level();
    let shown = SETTINGS
        .iter()
        // Hide the settings that the cluster's feature level does not
        // allow yet, because tools write back the settings that they read.
        .filter(|setting| setting.since <= level)
        .filter(|setting| setting.effect != Effect::Retired || is_set(setting));
    let mut entries: Vec<_> = shown
        .map(|setting| topic_entry(setting, config, &node))
        .collect();
    entries.order_by_key(|entry| entry.name);
    entries
}

fn topic_entry(setting: &Setting, config: &TopicConfig, node: &[NodeSetting]) -> ConfigEntry {
    let of_node = setting
        .node_key
        .and_then(|key| node.iter().find(|other| other.name == key));
    let default = of_node.and_then(|other| other.value.as_deref());
    let default = default.unwrap_or(setting.default).to_owned();
    let default_source = of_node.map_or(ConfigSource::Default, |other| other.source);

    let mut synonyms = Vec::new();
    if let Some(value) = config.overrides().get(setting.key) {
        synonyms.push((setting.key, value.clone(), ConfigSource::Topic));
    }
    if let Some(key) = setting.node_key {
        if let Some(value) = config.defaults().get(setting.key) {
            synonyms.push((key, value.to_owned(), ConfigSource::AllNodesWhileTheyRun));
        }
        synonyms.push((key, default.clone(), default_source));
    }

    let (value, source) = match synonyms.first() {
        Some((_, value, source)) => (value.clone(), *source),
        None => (default, default_source),
    };
    ConfigEntry {
        name: setting.key,
        value: Some(value),
        kind: ConfigType::of(setting.kind),
        source,
        read_only: false,
        doc: setting.doc,
        synonyms,
    }
}

/// Every setting of this node, by name.
pub(crate) fn node_entries(cx: &RequestContext) -> Vec<ConfigEntry> {
    let state = cx.broker().metadata_state();
    let describe = |setting: NodeSetting| {
        let mut entry = node_entry(setting.name, setting);
        let row = topic_defaults::setting(entry.name);
        if let Some(value) = row.and_then(|row| state.topic_defaults().get(row.key)) {
            entry.value = Some(value.to_owned());
            entry.source = ConfigSource::AllNodesWhileTheyRun;
            entry
                .synonyms
                .insert(0, (entry.name, value.to_owned(), entry.source));
        }
        entry
    };
    node_settings(cx).into_iter().map(describe).collect()
}

/// Returns the dynamic settings that apply to all nodes, sorted by name.
pub(crate) fn all_nodes_entries(cx: &RequestContext) -> Vec<ConfigEntry> {
    let mut entries = node_entries(cx);
    entries.retain(|entry| {
        entry.source == ConfigSource::AllNodesWhileTheyRun
            && !replication_throttle::is_throttle(entry.name)
    });
    for entry in &mut entries {
        entry.read_only = false;
        entry.synonyms.truncate(1);
    }
    let throttles = replication_throttle::settings(cx, None).into_iter();
    entries.extend(throttles.map(|one| node_entry(one.name, one)));
    entries.order_by_key(|entry| entry.name);
    entries
}

/// Returns this node's defaults for the settings of a consumer group, sorted by name.
pub(crate) fn group_entries(cx: &RequestContext) -> Vec<ConfigEntry> {
    let settings = node_settings(cx).into_iter();
    let of_group = |one: NodeSetting| {
        let name = one.name.strip_prefix("group.")?;
        ShareSetting::of_consumers(name).map(|_| node_entry(name, one))
    };
    settings.filter_map(of_group).collect()
}

/// A setting of this node, shown under `name`.
fn node_entry(name: &'static str, setting: NodeSetting) -> ConfigEntry {
    let own = |value: &String| (setting.name, value.clone(), setting.source);
    ConfigEntry {
        name,
        synonyms: setting.value.iter().map(own).collect(),
        value: setting.value,
        kind: setting.kind,
        source: setting.source,
        read_only: !replication_throttle::is_throttle(setting.name),
        doc: setting.doc,
    }
}

/// An entry in a response.
pub(crate) fn described(
    entry: ConfigEntry,
    with_synonyms: bool,
    with_documentation: bool,
) -> DescribeConfigsResourceResult {
    let synonyms = entry.synonyms.into_iter().filter(|_| with_synonyms);
    DescribeConfigsResourceResult {
        name: entry.name.to_owned(),
        value: entry.value,
        read_only: entry.read_only,
        is_default: entry.source == ConfigSource::Default,
        config_source: entry.source.code(),
        is_sensitive: false,
        synonyms: synonyms
            .map(|(name, value, source)| DescribeConfigsSynonym {
                name: name.to_owned(),
                value: Some(value),
                source: source.code(),
            })
            .collect(),
        config_type: entry.kind.code(),
        documentation: with_documentation.then(|| entry.doc.to_owned()),
    }
}
