//! Handles the API requests that change topics, records, groups, queues and schemas. A preview only reports the effect.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_admin::offsets::{LogPosition, find_group_offsets};
use floe_admin::queues::{QueueImpact, SettingEdits, TopicsChange};
use floe_admin::topics::{RemovalKind, TopicChangeEffect, TopicDocument, Undo, UndoRow};
use floe_client::{
    Admin, AlterTopicPreview, ElectLeaders, Offset, PartitionIndex, PartitionRange, Start,
    TopicName, TopicPartition,
};
use floe_model::ordering::CollectMap as _;
use floe_model::units::setting_value;
use floe_web::{Document, Method, Request, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::api::outages::{check_leaders, unplanned};
use crate::api::{Api, no_such_path, queue_changes, schema_changes, topic_defaults};
use crate::error::ApiError;
use crate::query::parameter;

/// The timeout for requests that change the cluster.
pub(crate) const WORK_TIMEOUT: Duration = Duration::from_secs(30);

/// The limit of each request about queues, which only delays a change.
pub(crate) const QUEUES_TIMEOUT: Duration = Duration::from_secs(3);

/// A topic to make.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewTopic {
    name: String,
    partitions: Option<u32>,
    replication: Option<u32>,
    #[serde(default)]
    configs: BTreeMap<String, String>,
}

/// Changes of a topic.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TopicChange {
    partitions: Option<u32>,
    replication: Option<u32>,
    /// A `null` value resets a setting to its default.
    #[serde(default)]
    configs: BTreeMap<String, Option<String>>,
    #[serde(default)]
    preview: bool,
}

/// A request to delete the oldest records of one partition or of all partitions.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TrimTo {
    partition: Option<u32>,
    to: String,
    #[serde(default)]
    preview: bool,
}

/// A request to reset a group's offsets.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Seek {
    group: String,
    topic: String,
    partition: Option<u32>,
    to: String,
    #[serde(default)]
    preview: bool,
}

impl Api {
    /// Applies the change that `path` and the request body describe.
    pub(crate) async fn change(
        self: &Arc<Self>,
        request: &Request,
        path: &[&str],
    ) -> Result<Document, ApiError> {
        let admin = self.admin().await?.timeout(WORK_TIMEOUT);
        let answer = match (request.method(), path) {
            (&Method::POST, ["topics"]) => create(&admin, body(request)?).await?,
            (&Method::PATCH, ["topics", topic]) => {
                Box::pin(alter(self, &admin, topic, body(request)?)).await?
            }
            (&Method::DELETE, ["topics", topic]) => {
                Box::pin(self.delete_topic(&admin, topic)).await?
            }
            (&Method::POST, ["topics", topic, "records"]) => {
                Box::pin(self.produce(topic, body(request)?)).await?
            }
            (&Method::POST, ["topics", topic, "trim"]) => {
                Box::pin(self.trim(&admin, topic, &body(request)?)).await?
            }
            (&Method::POST, ["group", "seek"]) => self.seek(&admin, &body(request)?).await?,
            (&Method::POST, ["queue", "redrive"]) => Box::pin(self.redrive(body(request)?)).await?,
            (&Method::POST, ["queues"]) => {
                Box::pin(self.create_queue(&admin, body(request)?)).await?
            }
            (&Method::POST, ["queue", "purge"]) => {
                Box::pin(queue_changes::purge_queue(&admin, body(request)?)).await?
            }
            (&Method::POST, ["queue", "reset"]) => {
                Box::pin(self.reset_queue(&admin, body(request)?)).await?
            }
            (&Method::POST, ["schemas"]) => {
                Box::pin(schema_changes::register(&admin, body(request)?)).await?
            }
            (&Method::DELETE, ["group"]) => {
                let group = parameter(request, "name")?;
                Box::pin(delete_group(&admin, group.as_str())).await?
            }
            (&Method::PATCH, ["topic-defaults"]) => {
                Box::pin(topic_defaults::alter(self, &admin, body(request)?)).await?
            }
            (&Method::POST, ["leaders"]) => {
                let everywhere = ElectLeaders {
                    topic: None,
                    partition: None,
                    to: None,
                };
                json!({ "moves": admin.elect_leaders(everywhere).await? })
            }
            (method, _) => {
                let error = format!("{method} is not allowed for /api/v1/{}", path.join("/"));
                let refusal = ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "not_allowed", error);
                return Err(match path {
                    [] => no_such_path(path),
                    _ => refusal,
                });
            }
        };
        self.poller.expire();
        Ok(Document::json(StatusCode::OK, &answer))
    }

    /// What a change of topics, which has not been made yet, does to the user's queues.
    pub(crate) async fn queue_impact(&self, admin: &Admin, change: TopicsChange) -> QueueImpact {
        let admin = admin.clone().timeout(QUEUES_TIMEOUT);
        QueueImpact::of(&admin, change, self.poller.env.clock.wall_ms()).await
    }

    /// Whether backups can undo the removal of records from a topic, or from any, also after `changes` of the settings.
    pub(crate) async fn undo(
        &self,
        admin: &Admin,
        topic: Option<&TopicName>,
        changes: &SettingEdits,
    ) -> Undo {
        Undo::ask(admin, topic, changes, self.poller.env.clock.wall_ms()).await
    }

    pub(crate) async fn undo_of(
        &self,
        admin: &Admin,
        topic: &TopicName,
        kind: RemovalKind,
    ) -> UndoRow {
        let undo = self.undo(admin, Some(topic), &SettingEdits::new()).await;
        undo.before(topic, kind)
    }

    async fn delete_topic(&self, admin: &Admin, topic: &str) -> Result<Value, ApiError> {
        // The deletion reports an invalid name.
        let mut impact = QueueImpact::default();
        let mut undo = None;
        if let Ok(name) = TopicName::new(topic) {
            impact = self
                .queue_impact(admin, TopicsChange::deletion(&name))
                .await;
            undo = Some(self.undo_of(admin, &name, RemovalKind::Deletion).await);
        }

        let topic_id = admin.delete_topic(topic).await?;
        if let Some(promised) = &undo {
            undo = promised.check_final_backup(admin, topic_id).await.or(undo);
        }

        let outcome = json!({ "name": topic, "deleted": true, "topic_id": topic_id.to_string(), "undo": undo });
        Ok(json!(impact.beside(outcome)))
    }

    async fn trim(&self, admin: &Admin, topic: &str, trim: &TrimTo) -> Result<Value, ApiError> {
        if trim.preview {
            check_leaders(admin, topic).await?;
        }

        // The broker refuses this too, but a preview does not reach it.
        let info = admin.describe_topic(topic).await?;
        if info
            .configs
            .get("cleanup.policy")
            .is_some_and(|policy| policy == "compact")
        {
            return Err(ApiError::invalid(
                "records cannot be deleted from a topic with cleanup.policy=compact",
            ));
        }

        let to = LogPosition::parse_ignoring_sign(&trim.to).map_err(ApiError::invalid)?;
        let mut targets = self.targets(admin, topic, trim.partition, to).await?;
        targets.retain(|one| one.start < one.to);
        let before = targets.iter().map(|one| (one.partition, one.to)).collect();
        let impact = self
            .queue_impact(admin, TopicsChange::trim(&info.name, before))
            .await;

        let mut undo = None;
        if !targets.is_empty() {
            undo = Some(self.undo_of(admin, &info.name, RemovalKind::Trim).await);
        }
        if let Some(promised) = undo.as_ref().filter(|_| !trim.preview) {
            let ranges = targets
                .iter()
                .map(|one| PartitionRange::new(one.partition, one.start..one.to));
            undo = promised
                .save(admin, &info.name, ranges.collect())
                .await
                .or(undo);
        }

        let mut rows = Vec::new();
        for target in targets {
            if !trim.preview {
                admin.trim(topic, target.partition, target.to).await?;
            }
            rows.push(json!({
                "partition": target.partition.0,
                "log_start_offset": target.to.0,
                "deleted": target.to.0 - target.start.0,
            }));
        }
        let outcome =
            json!({ "topic": topic, "preview": trim.preview, "partitions": rows, "undo": undo });
        Ok(json!(impact.beside(outcome)))
    }

    async fn seek(&self, admin: &Admin, seek: &Seek) -> Result<Value, ApiError> {
        if seek.preview {
            check_leaders(admin, &seek.topic).await?;
        }

        let group = match admin.describe_group(seek.group.as_str()).await {
            Ok(group) => Some(group),
            // The group does not exist yet. Resetting the offsets creates the group, so that its first member starts
            // at the new offsets.
            Err(error) if error.kind() == floe_client::ErrorKind::NotFound => None,
            Err(error) => return Err(error.into()),
        };
        let topic_id = admin.describe_topic(seek.topic.as_str()).await?.topic_id;
        let stored = group.iter().flat_map(|group| &group.offsets);
        let stored = stored.filter(|stored| stored.key.topic_id == topic_id);
        let stored = stored
            .map(|stored| (stored.key.partition, stored.offset))
            .collect_map();
        let topic = TopicName::new(seek.topic.as_str()).map_err(ApiError::invalid)?;

        let to = seek.to.parse::<LogPosition>().map_err(ApiError::invalid)?;
        let targets = self.targets(admin, &seek.topic, seek.partition, to).await?;
        let (mut rows, mut offsets) = (Vec::new(), Vec::new());
        for target in targets {
            let from = stored.get(&target.partition).copied();
            let passed = from.map(|from| target.to.0 - from.max(target.start).0);
            rows.push(json!({
                "partition": target.partition.0,
                "from": from.map(|from| from.0),
                "offset": target.to.0,
                "again": passed.map(|passed| (-passed).max(0)),
                "skipped": passed.map(|passed| passed.max(0)),
            }));
            let topic = topic.clone();
            let partition = target.partition;
            offsets.push((TopicPartition { topic, partition }, target.to));
        }
        if !seek.preview {
            admin.seek_group(seek.group.as_str(), &offsets).await?;
        }
        Ok(json!({
            "group": seek.group,
            "topic": seek.topic,
            "preview": seek.preview,
            "new": group.is_none(),
            "members": group.map_or(0, |group| group.members.len()),
            "partitions": rows,
        }))
    }

    /// Resolves `to` to an offset in each selected partition, clamped to the partition's log.
    async fn targets(
        &self,
        admin: &Admin,
        topic: &str,
        partition: Option<u32>,
        to: LogPosition,
    ) -> Result<Vec<Target>, ApiError> {
        let place = to.at(self.poller.env.clock.wall_ms());
        let found = futures::try_join!(
            admin.offsets(topic, Start::Start),
            admin.offsets(topic, Start::End),
            find_group_offsets(admin, topic, place)
        );
        let (starts, ends, wanted) = match found {
            Ok(found) => found,
            Err(error) => return Err(unplanned(admin, topic, error).await),
        };

        let is_meant = |index: &PartitionIndex| partition.is_none_or(|only| index.0 == only);
        let targets = wanted.into_iter().filter(|(index, _)| is_meant(index));
        let targets = targets.filter_map(|(partition, to)| {
            let start = starts.get(&partition).copied().flatten()?;
            let end = ends.get(&partition).copied().flatten()?.max(start);
            let to = to.clamp(start, end);
            Some(Target {
                partition,
                start,
                to,
            })
        });
        let targets: Vec<_> = targets.collect();
        if targets.is_empty() {
            let error = format!("'{topic}' has partitions 0 to {}", starts.len().max(1) - 1);
            return Err(ApiError::invalid(error));
        }
        Ok(targets)
    }
}

/// A place in one partition.
struct Target {
    partition: PartitionIndex,
    start: Offset,
    to: Offset,
}

pub(crate) fn body<T: DeserializeOwned>(request: &Request) -> Result<T, ApiError> {
    serde_json::from_slice(request.body()).map_err(ApiError::invalid)
}

/// Refuses the preview of a deletion, which would otherwise ignore its body and delete.
pub(crate) fn check_preview(request: &Request) -> Result<(), ApiError> {
    const NAMES: [&str; 2] = ["preview", "dry_run"];
    let is_in_body = |name: &str| match body::<serde_json::Value>(request) {
        Ok(body) => body.get(name).is_some_and(|value| *value != false),
        Err(_) => String::from_utf8_lossy(request.body()).contains(name),
    };
    let is_in_query = |name: &str| {
        request
            .parameter(name)
            .is_some_and(|value| value != "false")
    };
    let is_asked = |name: &str| is_in_body(name) || is_in_query(name);
    match request.method() == Method::DELETE && NAMES.into_iter().any(is_asked) {
        true => Err(ApiError::invalid(
            "a deletion has no preview; remove the field to delete",
        )),
        false => Ok(()),
    }
}

async fn create(admin: &Admin, topic: NewTopic) -> Result<Value, ApiError> {
    let mut request = admin
        .create_topic(topic.name)
        .partitions(topic.partitions.unwrap_or(1));
    if let Some(replication) = topic.replication {
        request = request.replication(replication);
    }
    for (key, value) in topic.configs {
        let value = setting_value(&key, &value).map_err(ApiError::invalid)?;
        request = request.config(key, value);
    }
    let made = request.send().await?;
    Ok(json!(TopicDocument::new(&made)))
}

/// Deletes a consumer group, or a queue.
async fn delete_group(admin: &Admin, group: &str) -> Result<Value, ApiError> {
    let quick = admin.clone().timeout(QUEUES_TIMEOUT);
    let queue = quick.describe_queue(group).await;
    admin.delete_group(group).await?;

    let outcome = json!({ "group": group, "deleted": true });
    Ok(match queue {
        Ok(queue) => json!(QueueImpact::of_queue_deletion(&queue).beside(outcome)),
        Err(_) => outcome,
    })
}

async fn alter(
    api: &Api,
    admin: &Admin,
    topic: &str,
    change: TopicChange,
) -> Result<Value, ApiError> {
    let is_empty = change.partitions.is_none() && change.configs.is_empty();
    let mut request = admin.alter_topic(topic);
    if let Some(partitions) = change.partitions {
        request = request.partitions(partitions);
    }
    let mut edits = change.configs;
    for (key, value) in &mut edits {
        request = match value {
            Some(value) => {
                *value = setting_value(key, value).map_err(ApiError::invalid)?;
                request.config(key.as_str(), value.as_str())
            }
            None => request.reset_config(key.as_str()),
        };
    }

    let mut previewed = None;
    if change.preview {
        previewed = Some(request.preview().await);
    } else if !edits.is_empty() {
        previewed = tokio::time::timeout(QUEUES_TIMEOUT, request.preview())
            .await
            .ok();
    }
    let mut impact = QueueImpact::default();
    let mut backups = BackupEffect::default();
    if let Some(Ok(preview)) = &previewed
        && let Ok(name) = TopicName::new(topic)
    {
        let undo = api.undo(admin, Some(&name), &edits).await;
        backups.ends_backups = undo.change_warning();
        backups.undo = preview
            .affected
            .as_ref()
            .map(|_| undo.before(&name, RemovalKind::Settings));

        let planned = TopicsChange::alteration(&name, edits, preview);
        impact = api.queue_impact(admin, planned).await;
    } else if !edits.is_empty() {
        impact.queues_unchecked = Some("the change could not be previewed".to_owned());
    }

    if change.preview
        && let Some(previewed) = previewed
    {
        return Ok(backups.added_to(json!(impact.beside(effect_of(topic, previewed)?))));
    }

    if let Some((promised, name)) = backups.undo.as_ref().zip(TopicName::new(topic).ok()) {
        backups.undo = promised
            .save(admin, &name, Vec::new())
            .await
            .or(backups.undo);
    }
    if let Some(replication) = change.replication {
        admin.set_replication(topic, replication).await?;
    }
    let changed = if is_empty {
        admin.describe_topic(topic).await?
    } else {
        request.send().await?
    };
    Ok(backups.added_to(json!(impact.beside(TopicDocument::new(&changed)))))
}

/// What a change of a topic's settings means for its backups.
#[derive(Default)]
struct BackupEffect {
    undo: Option<UndoRow>,
    ends_backups: Option<String>,
}

impl BackupEffect {
    fn added_to(self, mut document: Value) -> Value {
        if let Some(undo) = self.undo {
            document["undo"] = json!(undo);
        }
        if let Some(warning) = self.ends_backups {
            document["ends_backups"] = json!(warning);
        }
        document
    }
}

fn effect_of(
    topic: &str,
    previewed: Result<AlterTopicPreview, floe_client::Error>,
) -> Result<TopicChangeEffect, ApiError> {
    match previewed {
        Ok(preview) => Ok(TopicChangeEffect::new(topic, &preview)),
        // The dialog requires a preview, and must keep working during a rolling upgrade.
        Err(error) if error.kind() == floe_client::ErrorKind::Incompatible => {
            Ok(TopicChangeEffect {
                topic: topic.to_owned(),
                loses_records: None,
                removes: Some("records, which a node of an older release cannot check".to_owned()),
                undo: None,
            })
        }
        Err(error) => Err(error.into()),
    }
}
