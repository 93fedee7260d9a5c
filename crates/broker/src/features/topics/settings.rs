//! Reports the effective settings of a topic: the values that the topic sets, and the defaults of all others.
//!
//! Invariant: a setting that the cluster's feature level does not allow yet is not reported.

use floe_metadata::{Effect, SETTINGS, Setting, TopicConfig};
use floe_model::Level;
use floe_model::ordering::OrderBy as _;
use floe_rpc::{TopicSetting, TopicSettingsRequest};

use super::TopicCatalog;
use crate::error::Error;

/// The defaults of topic settings that come from the node's configuration.
#[derive(Clone, Copy)]
struct NodeDefaults {
    segment_bytes: u64,
    segment_ms: i64,
}

impl TopicCatalog {
    /// The effective settings of a topic, sorted by name.
    ///
    /// # Errors
    /// The topic does not exist, or this node's metadata is too old and the controller did not respond.
    pub(crate) async fn effective_settings(
        &self,
        request: &TopicSettingsRequest,
    ) -> Result<Vec<TopicSetting>, Error> {
        self.core.check_serving_metadata()?;
        let mut state = self.core.metadata.state();
        if state.version() < request.metadata_version {
            state = self.core.confirmed_metadata().await?;
        }
        let topic = state.topic_named(&request.topic);
        let topic = topic.ok_or(Error::UnknownTopicOrPartition)?;
        let journal = &self.core.config.journal;
        let node = NodeDefaults {
            segment_bytes: journal.partition_segment_bytes,
            segment_ms: journal.partition_segment_ms,
        };
        Ok(effective(&topic.config, state.level(), node))
    }
}

fn effective(config: &TopicConfig, level: Level, node: NodeDefaults) -> Vec<TopicSetting> {
    let own_value = |setting: &Setting| config.overrides().get(setting.key).cloned();
    let shown = SETTINGS
        .iter()
        .filter(|setting| setting.since <= level)
        .filter(|setting| setting.effect != Effect::Retired || own_value(setting).is_some());
    let describe = |setting: &Setting| {
        let (own, default) = (own_value(setting), default_of(setting, config, node));
        TopicSetting {
            name: setting.key.to_owned(),
            is_default: own.is_none(),
            value: own.unwrap_or_else(|| default.clone()),
            default,
            has_effect: setting.effect == Effect::Honoured,
            description: setting.doc.to_owned(),
        }
    };
    let mut settings: Vec<_> = shown.map(describe).collect();
    settings.order_by(|one, other| one.name.cmp(&other.name));
    settings
}

/// The value that applies to a topic with `config` if the topic does not set `setting`.
fn default_of(setting: &Setting, config: &TopicConfig, node: NodeDefaults) -> String {
    let both = config
        .overrides()
        .get("message.timestamp.difference.max.ms");
    match (setting.key, both, config.defaults().get(setting.key)) {
        ("message.timestamp.before.max.ms" | "message.timestamp.after.max.ms", Some(both), _) => {
            both.clone()
        }
        (_, _, Some(of_cluster)) => of_cluster.to_owned(),
        ("segment.bytes", ..) => node.segment_bytes.to_string(),
        ("segment.ms", ..) => node.segment_ms.to_string(),
        _ => setting.default.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeDefaults = NodeDefaults {
        segment_bytes: 1 << 21,
        segment_ms: 5000,
    };

    fn settings(overrides: &[(&str, &str)], level: Level) -> Vec<TopicSetting> {
        let owned = |&(key, value): &(&str, &str)| (key.to_owned(), value.to_owned());
        let config = TopicConfig::new(overrides.iter().map(owned).collect(), 3, level).unwrap();
        effective(&config, level, NODE)
    }

    fn find<'a>(settings: &'a [TopicSetting], name: &str) -> Option<(&'a str, bool)> {
        let setting = settings.iter().find(|setting| setting.name == name)?;
        Some((setting.value.as_str(), setting.is_default))
    }

    #[test]
    fn a_value_comes_from_the_topic_the_node_or_the_table() {
        let all = settings(&[("retention.ms", "1000")], Level::NEWEST);
        assert!(all.is_sorted_by_key(|setting| setting.name.clone()));
        assert_eq!(find(&all, "retention.ms"), Some(("1000", false)));
        assert_eq!(find(&all, "retention.bytes"), Some(("-1", true)));
        assert_eq!(find(&all, "segment.bytes"), Some(("2097152", true)));
        assert_eq!(find(&all, "segment.ms"), Some(("5000", true)));
    }

    #[test]
    fn a_retired_setting_is_reported_only_if_it_is_set_and_then_supplies_defaults() {
        let retired = "message.timestamp.difference.max.ms";
        assert_eq!(find(&settings(&[], Level::NEWEST), retired), None);
        let all = settings(&[(retired, "60")], Level::NEWEST);
        assert_eq!(find(&all, retired), Some(("60", false)));
        let before = find(&all, "message.timestamp.before.max.ms");
        assert_eq!(before, Some(("60", true)));
    }

    #[test]
    fn a_setting_above_the_feature_level_is_left_out() {
        assert_eq!(find(&settings(&[], Level::FIRST), "key.index.enable"), None);
        let all = settings(&[], Level::TABLES);
        assert_eq!(find(&all, "key.index.enable"), Some(("false", true)));
    }
}
