//! The `[[topic]]` entries of `floe apply`.
//!
//! Invariant: a change of settings counts as a loss unless the cluster reports that it deletes nothing sooner. Only a dry
//! run, which may lack the permission to ask, judges that itself.

use std::collections::{BTreeMap, BTreeSet};

use floe_admin::queues::Removal;
use floe_admin::topics::{RemovalKind, TopicChangeEffect, TopicRow, Undo, UndoRow};
use floe_client::{
    AlterTopicPreview, AlterTopicRequest, CreateTopicRequest, ErrorKind, TopicInfo, TopicName,
    TopicSetting,
};
use floe_metadata::{EarlierDeletion, TopicConfig};
use floe_model::Level;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use futures::{StreamExt as _, TryStreamExt as _};

use super::entry::{Entry, Origin, Settings};
use super::export::Section;
use super::plan::{Action, Change, ConsequenceKind, Plan, REQUESTS_AT_ONCE, Step, outcome};
use super::schemas::Version;
use crate::commands::topic::settings::canonical;
use crate::commands::topic::subjects;
use crate::connect::connection::Connection;

#[derive(Debug)]
pub(super) struct Topic {
    pub(super) origin: Origin,
    pub(super) name: TopicName,
    partitions: Option<u32>,
    replication: Option<u32>,
    pub(super) settings: Settings,
}

impl Topic {
    /// Checks the settings against the replication factor, if the file has one.
    pub(super) fn config(&self) -> Result<TopicConfig, CommandError> {
        TopicConfig::new(
            self.settings.clone(),
            self.replication.unwrap_or(u32::MAX),
            Level::NEWEST,
        )
        .map_err(|error| self.origin.blame(CommandError::usage(error.to_string())))
    }

    /// Lowers what a cluster of this size cannot provide.
    pub(super) fn fit_to(&mut self, nodes: u32) {
        self.replication = self.replication.map(|factor| factor.min(nodes));

        if let Some(value) = self.settings.get_mut("min.insync.replicas")
            && let Ok(count) = value.parse::<u32>()
        {
            *value = count.min(nodes / 2 + 1).to_string();
        }
    }
}

pub(super) fn name_at(origin: &Origin, key: &str, name: &str) -> Result<TopicName, CommandError> {
    TopicName::new(name).map_err(|why| {
        origin.fault(
            key,
            format!("'{}' is not a valid topic name: {why}", name.escape_debug()),
        )
    })
}

pub(super) fn read(entries: Vec<Entry>) -> Result<Vec<Topic>, CommandError> {
    let mut topics = Vec::new();
    let mut seen = BTreeMap::new();

    for mut entry in entries {
        let name: String = entry.required("name")?;
        let partitions = entry.positive("partitions")?;
        let replication = entry.positive("replication")?;
        let (origin, settings) = entry.into_settings(canonical)?;

        let name = name_at(&origin, "name", &name)?;
        origin.check_unique(&mut seen, name.clone(), "topic")?;
        let topic = Topic {
            origin,
            name,
            partitions,
            replication,
            settings,
        };
        topic.config()?;
        topics.push(topic);
    }

    Ok(topics)
}

pub(super) async fn plan<'a>(plan: &mut Plan<'a>, topics: &'a [Topic]) -> Result<(), CommandError> {
    let connection = plan.connection;
    let so_far = &*plan;
    let planned = topics.iter().map(|topic| async move {
        let step = match connection.admin().describe_topic(topic.name.as_str()).await {
            Ok(stored) => Box::pin(alteration(so_far, topic, &stored)).await,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Box::pin(creation(so_far, topic)).await.map(Some)
            }
            Err(error) => Err(connection.explain(&error)),
        };
        step.map_err(|error| topic.origin.blame(error))
    });

    let steps: Vec<_> = futures::stream::iter(planned)
        .buffered(REQUESTS_AT_ONCE)
        .try_collect()
        .await?;
    plan.steps.extend(steps.into_iter().flatten());
    Ok(())
}

/// Warns of the changed topics that require a schema, but have no subject in the registry or among `schemas`.
pub(super) async fn check_subjects(plan: &mut Plan<'_>, topics: &[Topic], schemas: &[Version]) {
    let admin = plan.connection.admin();
    let planned = Vec::from_iter(schemas.iter().map(|version| version.subject.as_str()));

    for topic in topics {
        let name = topic.name.as_str();
        let mut keys = topic.settings.keys();
        if keys.any(|key| subjects::concerns_schemas(key)) && plan.changes_topic(name) {
            let warnings = subjects::warnings(&admin, name, &topic.settings, &planned).await;
            plan.warnings.extend(warnings);
        }
    }
}

async fn creation<'a>(plan: &Plan<'a>, topic: &'a Topic) -> Result<Step<'a>, CommandError> {
    let connection = plan.connection;
    let partitions = topic.partitions.unwrap_or(1);
    let mut change = Change::new(Action::Create, "topic", topic.name.as_str());
    change.compare("partitions", None, Some(partitions));
    change.compare("replication", None, topic.replication);

    let mut request = connection
        .working_admin()
        .create_topic(topic.name.as_str())
        .partitions(partitions);
    if let Some(replication) = topic.replication {
        request = request.replication(replication);
    }
    for (key, value) in &topic.settings {
        change.compare(key, None, Some(value));
        request = request.config(key, value);
    }

    change.unchecked = validate_creation(plan, &request).await?;
    if change.unchecked.is_some() {
        check_nodes(connection, topic.replication).await?;
    }

    let work = async move { outcome(connection, request.send().await) };
    Ok(Step::new(Some(&topic.origin), vec![change], work))
}

/// Lets the cluster validate a creation. Returns the reason if it has not.
pub(super) async fn validate_creation(
    plan: &Plan<'_>,
    request: &CreateTopicRequest,
) -> Result<Option<String>, CommandError> {
    match request.validate().await {
        Ok(()) => Ok(None),
        // An older node cannot validate a creation.
        Err(error)
            if error.kind() == ErrorKind::Incompatible || plan.may_skip_validation(&error) =>
        {
            Ok(Some(error.to_string()))
        }
        Err(error) => Err(plan.connection.explain(&error)),
    }
}

/// Plans the step that makes an existing topic match the file. Returns `None` if it already does.
async fn alteration<'a>(
    plan: &Plan<'a>,
    topic: &'a Topic,
    stored: &TopicInfo,
) -> Result<Option<Step<'a>>, CommandError> {
    let connection = plan.connection;
    let name = topic.name.as_str();
    let layout = TopicRow::new(stored);
    let mut change = Change::new(Action::Alter, "topic", name);

    let settings = all_settings(connection, stored).await?;
    let own = own_settings(&settings);
    let mut request = change_settings(connection, topic, &own, &mut change);
    let changes_settings = !change.fields.is_empty();

    if let Some(partitions) = topic.partitions
        && partitions as usize != layout.partitions
    {
        let wanted = partitions as usize;
        if wanted < layout.partitions {
            return Err(CommandError::usage(format!(
                "topic '{name}' has {} partitions; the number can only increase",
                layout.partitions
            )));
        }

        change.compare("partitions", Some(layout.partitions), Some(wanted));
        request = request.partitions(partitions);
    }

    let needs_request = !change.fields.is_empty();
    let mut promised = None;
    if needs_request {
        let is_stricter = Box::pin(preview(plan, &request, &settings, &mut change)).await?;
        promised = Box::pin(note_undo(connection, &topic.name, is_stricter, &mut change)).await;
    }
    if changes_settings && takes_dead_letters(&own) && topic.config()?.check_dead_letters().is_err()
    {
        change.add_loss("the dead letters of its queues, which it would refuse");
    }

    let replication = topic
        .replication
        .filter(|&wanted| wanted as usize != layout.replication);
    if let Some(wanted) = replication {
        change.compare(
            "replication",
            Some(layout.replication),
            Some(wanted as usize),
        );
        check_nodes(connection, replication).await?;

        // The export of a development cluster easily ends up in production.
        if (wanted as usize) < layout.replication {
            change.add_loss("records after fewer node failures, because it has fewer replicas");
        }
    } else if !needs_request {
        return Ok(None);
    }

    // The settings come first, because `min.insync.replicas` can forbid fewer replicas.
    let work = async move {
        if let Some(promised) = promised
            && let Some(saved) = promised
                .save(&connection.working_admin(), &topic.name, Vec::new())
                .await
        {
            say(saved.line());
        }
        if needs_request {
            outcome(connection, request.send().await)?;
        }
        if let Some(replication) = replication {
            let moved = connection
                .working_admin()
                .set_replication(name, replication)
                .await;
            outcome(connection, moved).map_err(|error| error.unknown_if(needs_request))?;
        }
        Ok(())
    };
    Ok(Some(Step::new(Some(&topic.origin), vec![change], work)))
}

/// Adds to `change` whether it ends the topic's backups, and whether a stricter cleanup can be undone.
async fn note_undo(
    connection: &Connection,
    topic: &TopicName,
    is_stricter: bool,
    change: &mut Change,
) -> Option<UndoRow> {
    let settings = change.fields.iter().filter(|it| it.name != "partitions");
    let edits = settings
        .map(|it| (it.name.clone(), it.to.clone()))
        .collect();
    let undo = Undo::ask(
        &connection.admin(),
        Some(topic),
        &edits,
        connection.now_ms(),
    )
    .await;

    if let Some(warning) = undo.change_warning() {
        change.add_consequence(ConsequenceKind::EndsBackups, warning);
    }
    change.undo = is_stricter.then(|| undo.before(topic, RemovalKind::Settings));
    change.undo.clone()
}

/// Returns the request that replaces the `own` settings with the file's, and adds the differences to `change`.
fn change_settings(
    connection: &Connection,
    topic: &Topic,
    own: &Settings,
    change: &mut Change,
) -> AlterTopicRequest {
    let mut request = connection.working_admin().alter_topic(topic.name.as_str());

    let resettable = own.keys().filter(|key| !survives_omission(key, own));
    for key in BTreeSet::from_iter(resettable.chain(topic.settings.keys())) {
        let wanted = topic.settings.get(key);
        if change.compare(key, own.get(key), wanted) {
            request = match wanted {
                Some(value) => request.config(key, value),
                None => request.reset_config(key),
            };
        }
    }

    request
}

fn takes_dead_letters(settings: &Settings) -> bool {
    settings
        .get("errors.deadletterqueue.group.enable")
        .is_some_and(|value| value == "true")
}

fn survives_omission(key: &str, own: &Settings) -> bool {
    let protects = key == floe_metadata::PROTECTION && own[key] == "true";
    protects || is_set_by_floe(key, own)
}

/// Whether `remote.new_topics` or the creation of a queue may have set this key. A file that omits it does not reset it.
fn is_set_by_floe(key: &str, own: &Settings) -> bool {
    key == "remote.storage.enable" || (key == "max.message.bytes" && takes_dead_letters(own))
}

/// Validates a change of a topic that has these `settings`, and notes which records it can lose, now or later. Returns
/// whether its retention or compaction becomes stricter.
async fn preview(
    plan: &Plan<'_>,
    request: &AlterTopicRequest,
    settings: &[TopicSetting],
    change: &mut Change,
) -> Result<bool, CommandError> {
    let error = match Box::pin(request.preview()).await {
        Ok(preview) => {
            change.loses = TopicChangeEffect::new(&change.name, &preview).removes;
            change.removal = removal(present_deletion(&preview));
            return Ok(preview.affected.is_some());
        }
        Err(error) => error,
    };

    if plan.may_skip_validation(&error) {
        estimate_loss(settings, change);
    } else if error.kind() == ErrorKind::InvalidInput
        && let Some(refusal) = refuse_omissions(settings, change)
    {
        return Err(refusal);
    } else if error.kind() != ErrorKind::Incompatible {
        return Err(plan.connection.explain(&error));
    } else if change.fields.iter().any(|it| it.name != "partitions") {
        change.add_loss("records, because nodes of this older release cannot check a change");
        change.removal = removal(estimated_deletion(settings, change));
    }

    change.unchecked = Some(error.to_string());
    Ok(change.removal.is_some())
}

/// The parts of a previewed change that may concern records which the topic already has.
fn present_deletion(preview: &AlterTopicPreview) -> EarlierDeletion {
    let mut earlier = EarlierDeletion {
        discards_remote_records: preview.discards_remote_records,
        ..EarlierDeletion::default()
    };

    if let Some(affected) = &preview.affected
        && affected.loses_records != Some(false)
    {
        earlier.retention_ms = affected.cleanup.retention_ms;
        earlier.retention_bytes = affected.cleanup.retention_bytes;
        earlier.compacts_sooner = affected.cleanup.compacts_sooner;
    }
    earlier
}

fn removal(earlier: EarlierDeletion) -> Option<Removal> {
    if earlier.retention_bytes.is_some()
        || earlier.compacts_sooner
        || earlier.discards_remote_records
    {
        return Some(Removal::Any);
    }
    earlier.retention_ms.map(Removal::OlderThan)
}

/// The error for an entry that omits settings without which its protected topic would delete records sooner. A lowered
/// default gives the topic such settings although the file has not changed, so lifting the protection is no remedy.
fn refuse_omissions(settings: &[TopicSetting], change: &Change) -> Option<CommandError> {
    let values = settings
        .iter()
        .map(|it| (it.name.clone(), it.value.clone()));
    let mut after: Settings = values.collect();
    let before = TopicConfig::described(after.clone());
    if !before.is_protected() {
        return None;
    }

    let is_omitted = |setting: &&TopicSetting| {
        let mut fields = change.fields.iter();
        fields.any(|it| it.name == setting.name && it.to.is_none())
    };
    let mut needed = Section::new("topic");
    for setting in settings.iter().filter(is_omitted) {
        after.insert(setting.name.clone(), setting.default.clone());

        let earlier = EarlierDeletion::estimate(&before, &TopicConfig::described(after.clone()));
        if earlier != EarlierDeletion::default() {
            after.insert(setting.name.clone(), setting.value.clone());
            needed.put_setting(&setting.name, &setting.value);
        }
    }

    needed.lines().next()?;
    let refusal = CommandError::usage(format!(
        "topic '{}' is protected, and would delete records sooner without the settings that its entry omits",
        change.name
    ));
    let refusal = refusal.next("add their present values to the entry:");
    Some(
        needed
            .lines()
            .fold(refusal, |error, line| error.also(&line)),
    )
}

/// Judges a change by the settings alone, so that a reviewer sees the loss although the cluster may not be asked.
fn estimate_loss(settings: &[TopicSetting], change: &mut Change) {
    let earlier = estimated_deletion(settings, change);
    if earlier == EarlierDeletion::default() {
        return;
    }

    let values = settings
        .iter()
        .map(|it| (it.name.clone(), it.value.clone()));
    if TopicConfig::described(values.collect()).is_protected() {
        change.add_loss("records sooner, which its deletion.protection will refuse");
    } else {
        change.add_loss("records, because it would delete them sooner");
        change.removal = removal(earlier);
    }
}

fn estimated_deletion(settings: &[TopicSetting], change: &Change) -> EarlierDeletion {
    let mut before = Settings::new();
    let mut after = Settings::new();
    for setting in settings {
        let value = match change.fields.iter().find(|it| it.name == setting.name) {
            Some(field) => field.to.as_ref().unwrap_or(&setting.default),
            None => &setting.value,
        };
        before.insert(setting.name.clone(), setting.value.clone());
        after.insert(setting.name.clone(), value.clone());
    }

    let before = TopicConfig::described(before);
    let mut earlier = EarlierDeletion::estimate(&before, &TopicConfig::described(after));
    // The cluster's preview does not count this either.
    earlier.compacts_more_often = false;
    earlier
}

async fn check_nodes(
    connection: &Connection,
    replication: Option<u32>,
) -> Result<(), CommandError> {
    let Some(replication) = replication else {
        return Ok(());
    };

    let cluster = connection.admin().cluster().await;
    let nodes = cluster.map_err(|error| connection.explain(&error))?.nodes;
    let reachable = nodes.iter().filter(|node| node.alive).count();
    if replication as usize > reachable {
        return Err(CommandError::usage(format!(
            "the replication factor {replication} exceeds the number of reachable nodes, which is {reachable}"
        )));
    }
    Ok(())
}

async fn all_settings(
    connection: &Connection,
    topic: &TopicInfo,
) -> Result<Vec<TopicSetting>, CommandError> {
    let settings = connection.admin().topic_settings(topic).await;
    let Some(settings) = settings.map_err(|error| connection.explain(&error))? else {
        return Err(CommandError::failed(format!(
            "the settings of topic '{}' require the DescribeConfigs permission",
            topic.name
        )));
    };
    Ok(settings)
}

/// Unlike `TopicInfo::configs`, these include none of the cluster's defaults.
fn own_settings(settings: &[TopicSetting]) -> Settings {
    let own = settings.iter().filter(|it| !it.is_default);
    own.map(|it| (it.name.clone(), it.value.clone())).collect()
}

pub(super) async fn export(connection: &Connection) -> Result<Vec<Section>, CommandError> {
    let topics = connection.admin().topics().await;
    let topics = topics.map_err(|error| connection.explain(&error))?;

    let sections = topics.iter().map(|topic| section(connection, topic));
    futures::stream::iter(sections)
        .buffered(REQUESTS_AT_ONCE)
        .try_collect()
        .await
}

async fn section(connection: &Connection, topic: &TopicInfo) -> Result<Section, CommandError> {
    let layout = TopicRow::new(topic);
    let mut section = Section::new("topic");
    section.put("name", layout.name);
    section.put("partitions", layout.partitions as i64);
    section.put("replication", layout.replication as i64);

    for (key, value) in own_settings(&all_settings(connection, topic).await?) {
        section.put_setting(&key, &value);
    }
    Ok(section)
}
