//! Describes and changes the settings of a group resource: those of share groups, and the timeouts of consumer groups.

use std::collections::BTreeMap;

use floe_broker::api::{
    ConfigEdit, DEAD_LETTER_CONTENT_DENIED, Error, SHARE_SETTINGS, ShareEdit, ShareSetting,
    ShareSettingKind,
};
use floe_kafka_codec::KafkaError;
use floe_model::GroupName;

use crate::configs::alteration::TIMEOUT_MS;
use crate::configs::entries::{ConfigEntry, ConfigSource, ConfigType, group_entries};
use crate::configs::resource::{ConfigResourceKind, audit_refusal};
use crate::context::RequestContext;
use crate::errors::admin::{AdminError, intent};

pub(crate) async fn entries(cx: &RequestContext, name: &str) -> Vec<ConfigEntry> {
    // Tools read settings back right after a change. Without a controller, the local metadata must do.
    let _caught_up = cx.broker().topic_defaults().await;
    let (state, group) = (cx.broker().metadata_state(), GroupName::new(name).ok());
    let entry = |setting: &ShareSetting| {
        let own = group
            .as_ref()
            .and_then(|it| state.shares().settings(it).overrides().get(setting.key));
        let own = own.map(|value| (setting.key, value.clone(), ConfigSource::Group));
        let synonyms: Vec<_> = own
            .into_iter()
            .chain([(
                setting.key,
                setting.default.to_owned(),
                ConfigSource::Default,
            )])
            .collect();
        ConfigEntry {
            name: setting.key,
            value: Some(synonyms[0].1.clone()),
            kind: match setting.kind {
                ShareSettingKind::Int(..) => ConfigType::Int,
                ShareSettingKind::Boolean => ConfigType::Boolean,
                ShareSettingKind::Text => ConfigType::String,
            },
            source: synonyms[0].2,
            read_only: false,
            doc: setting.doc,
            synonyms,
        }
    };

    let mut entries = group_entries(cx);
    for entry in &mut entries {
        entry.read_only = false;
        if let Some(group) = &group
            && let Some(own) = state.shares().settings(group).overrides().get(entry.name)
        {
            entry.value = Some(own.clone());
            entry.source = ConfigSource::Group;
            let synonym = (entry.name, own.clone(), ConfigSource::Group);
            entry.synonyms.insert(0, synonym);
        }
    }
    entries.extend(SHARE_SETTINGS.iter().map(entry));

    if let Some(group) = &group
        && state.shares().settings(group).copies_records
        && state
            .shares()
            .topics_of(group)
            .filter_map(|id| state.topic(&id))
            .any(|topic| !state.may_copy_to_dead_letters(group, &topic.name))
    {
        entries.push(ConfigEntry {
            name: DEAD_LETTER_CONTENT_DENIED,
            value: Some("true".to_owned()),
            kind: ConfigType::Boolean,
            source: ConfigSource::Default,
            read_only: true,
            doc: "The user who has chosen the dead-letter topic may not read all of the group's topics.",
            synonyms: Vec::new(),
        });
    }
    entries
}

fn values(
    edits: Vec<(&String, Result<ConfigEdit, AdminError>)>,
) -> Result<BTreeMap<String, Option<String>>, AdminError> {
    let mut values = BTreeMap::new();
    for (name, edit) in edits {
        let value = match edit? {
            ConfigEdit::Reset => None,
            _ if name.starts_with("streams.") => {
                return Err(AdminError::invalid("streams groups are not supported"));
            }
            ConfigEdit::Set(value) => Some(value),
            ConfigEdit::Append(_) | ConfigEdit::Subtract(_) => {
                return Err(AdminError::new(
                    KafkaError::INVALID_CONFIG,
                    "no setting of a group is a list",
                ));
            }
        };
        if values.insert(name.clone(), value).is_some() {
            return Err(AdminError::duplicate("a setting"));
        }
    }
    Ok(values)
}

/// Applies the edits. With `replace`, the other settings return to their defaults.
pub(crate) async fn alter(
    cx: &RequestContext,
    name: &str,
    replace: bool,
    edits: Vec<(&String, Result<ConfigEdit, AdminError>)>,
    validate_only: bool,
) -> Result<(), AdminError> {
    let group = GroupName::new(name).ok().filter(|_| !name.is_empty());
    let group =
        group.ok_or_else(|| AdminError::invalid("the name of the group is empty or invalid"));
    let checked = group.and_then(|group| Ok((group, values(edits)?)));
    let (group, values) = checked.inspect_err(|error| {
        audit_refusal(cx, (ConfigResourceKind::Group, name), validate_only, error)
    })?;
    let edits = vec![ShareEdit::Configure { replace, values }];
    let edited = cx
        .admin()
        .edit_share_group(group, edits, intent(validate_only, TIMEOUT_MS))
        .await;
    edited.map_err(|failure| match failure {
        Error::Denied(reason) => AdminError::new(KafkaError::TOPIC_AUTHORIZATION_FAILED, reason),
        failure => failure.into(),
    })
}
