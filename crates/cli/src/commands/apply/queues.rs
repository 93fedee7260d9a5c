//! The `[[queue]]` entries of `floe apply`.
//!
//! Invariants:
//! - An omitted setting has the value that `floe queue create` gives it, whether or not the queue exists.
//! - A queue keeps the topics that the file omits, because it would lose its progress in them.

use std::collections::{BTreeMap, BTreeSet};

use floe_client::{AlterQueueRequest, GroupName};
use floe_metadata::{DEAD_LETTER_TOPIC, ShareSetting, ShareSettingKind};
use floe_model::units::setting_value;
use floe_process::failure::CommandError;

use super::entry::{Entry, Origin, Settings};
use super::export::Section;
use super::plan::{Action, Change, Field, Plan, Step, outcome};
use super::topics::{Topic, name_at};
use crate::commands::queue::dead_letter_topic::{self, Needs};
use crate::commands::queue::explain;
use crate::commands::queue::settings::{check_key, initial};
use crate::connect::connection::Connection;

const OFFSET_RESET: &str = "share.auto.offset.reset";

#[derive(Debug)]
pub(super) struct Queue {
    origin: Origin,
    name: String,
    topics: BTreeSet<String>,
    pub(super) settings: Settings,
}

/// A queue of the cluster.
#[derive(Default)]
struct Stored {
    topics: BTreeSet<String>,
    /// The values that are set, and the defaults of the settings that `floe queue create` would have set.
    settings: Settings,
}

/// The cluster stores values as they were typed, so both sides of a comparison pass through here.
fn canonical(key: &str, value: &str) -> Result<String, CommandError> {
    check_key(key)?;
    let value = setting_value(key, value.trim()).map_err(CommandError::usage)?;

    Ok(
        match (
            ShareSetting::named(key).map(|it| it.kind),
            value.parse::<i64>(),
        ) {
            (Some(ShareSettingKind::Int(..)), Ok(number)) => number.to_string(),
            (Some(ShareSettingKind::Boolean), _) => value.to_ascii_lowercase(),
            _ => value,
        },
    )
}

pub(super) fn read(entries: Vec<Entry>) -> Result<Vec<Queue>, CommandError> {
    let mut queues = Vec::new();
    let mut seen = BTreeMap::new();

    for mut entry in entries {
        let name: String = entry.required("name")?;
        let topics = BTreeSet::from_iter(entry.list("topics")?);
        let (origin, own) = entry.into_settings(canonical)?;

        GroupName::new(name.as_str())
            .map_err(|why| origin.fault("name", format!("invalid name of a queue: {why}")))?;
        origin.check_unique(&mut seen, name.clone(), "queue")?;
        for topic in &topics {
            name_at(&origin, "topics", topic)?;
        }

        let mut settings = initial(&name);
        settings.extend(own);
        queues.push(Queue {
            origin,
            name,
            topics,
            settings,
        });
    }

    Ok(queues)
}

async fn names(connection: &Connection) -> Result<BTreeSet<String>, CommandError> {
    let names = connection.admin().queues().await;
    let names = names.map_err(|error| connection.explain(&error))?;
    Ok(names.iter().map(|it| it.as_str().to_owned()).collect())
}

async fn describe(connection: &Connection, name: &str) -> Result<Stored, CommandError> {
    let queue = connection.admin().describe_queue(name).await;
    let queue = queue.map_err(|error| explain(connection, &error, name))?;
    if queue.settings.is_empty() {
        return Err(CommandError::failed(format!(
            "the settings of queue '{name}' require the DescribeConfigs permission"
        )));
    }

    let initial = initial(name);
    let mut settings = Settings::new();
    for setting in queue.settings {
        if !setting.is_default || initial.contains_key(&setting.name) {
            let value = canonical(&setting.name, &setting.value).unwrap_or(setting.value);
            settings.insert(setting.name, value);
        }
    }

    let topics = queue.topics.iter().map(|it| it.name.to_string()).collect();
    Ok(Stored { topics, settings })
}

/// The plan must already contain the changes of `topics`.
pub(super) async fn plan<'a>(
    plan: &mut Plan<'a>,
    queues: &'a [Queue],
    topics: &[Topic],
) -> Result<(), CommandError> {
    if queues.is_empty() {
        return Ok(());
    }
    let existing = names(plan.connection).await?;

    for queue in queues {
        let mut stored = None;
        if existing.contains(&queue.name) {
            let described = describe(plan.connection, &queue.name).await;
            stored = Some(described.map_err(|error| queue.origin.blame(error))?);
        }
        Box::pin(plan_one(plan, queue, stored, topics)).await?;
    }
    Ok(())
}

async fn plan_one<'a>(
    plan: &mut Plan<'a>,
    queue: &'a Queue,
    stored: Option<Stored>,
    topics: &[Topic],
) -> Result<(), CommandError> {
    let connection = plan.connection;
    let action = if stored.is_some() {
        Action::Alter
    } else {
        Action::Create
    };
    let stored = stored.unwrap_or_default();
    let added = Vec::from_iter(queue.topics.difference(&stored.topics).cloned());
    for topic in stored.topics.difference(&queue.topics) {
        plan.kept.push(format!(
            "queue '{}' keeps reading topic '{topic}', which its entry lacks",
            queue.name
        ));
    }

    let mut change = Change::new(action, "queue", &queue.name);
    for key in BTreeSet::from_iter(stored.settings.keys().chain(queue.settings.keys())) {
        change.compare(key, stored.settings.get(key), queue.settings.get(key));
    }

    let target = &queue.settings[DEAD_LETTER_TOPIC];
    let has_new_target = stored.settings.get(DEAD_LETTER_TOPIC) != Some(target);
    if has_new_target || plan.changes_topic(target) {
        check_target(queue, target, topics)?;
    }
    if has_new_target && target.is_empty() && action == Action::Alter {
        change.add_loss("the records that it gives up, without a dead-letter topic");
    }
    if change.fields.is_empty() && added.is_empty() {
        return Ok(());
    }

    Box::pin(validate(plan, queue, action, &change.fields, &added)).await?;
    let request = request(connection, queue, action, change.fields.iter(), &added);
    let all_topics = Vec::from_iter(stored.topics.union(&queue.topics).cloned());
    let former_topics = Vec::from_iter(stored.topics);
    change.compare(
        "topics",
        Some(former_topics.join(", ")),
        Some(all_topics.join(", ")),
    );

    let work = async move {
        if has_new_target && !target.is_empty() {
            let needs = Needs::of(connection, &all_topics).await?;
            outcome(
                connection,
                dead_letter_topic::prepare(connection, target, needs).await,
            )?;
        }
        outcome(connection, request.send().await)
    };
    plan.steps
        .push(Step::new(Some(&queue.origin), vec![change], work));
    Ok(())
}

/// Refuses an entry for the dead-letter topic that would keep the queue from writing to it.
fn check_target(queue: &Queue, target: &str, topics: &[Topic]) -> Result<(), CommandError> {
    let Some(topic) = topics.iter().find(|it| it.name.as_str() == target) else {
        return Ok(());
    };

    topic.config()?.check_dead_letters().map_err(|why| {
        topic.origin.fault(
            "",
            format!(
                "topic '{target}' cannot take the dead letters of queue '{}', because {why}",
                queue.name
            ),
        )
    })
}

/// Lets the cluster check all that does not depend on the planned changes of topics.
async fn validate(
    plan: &Plan<'_>,
    queue: &Queue,
    action: Action,
    fields: &[Field],
    added: &[String],
) -> Result<(), CommandError> {
    let connection = plan.connection;
    let settled = Vec::from_iter(added.iter().filter(|it| !plan.changes_topic(it)).cloned());
    Needs::of(connection, &settled)
        .await
        .map_err(|error| error.located(queue.origin.place("topics")))?;

    let is_target_settled = !plan.changes_topic(&queue.settings[DEAD_LETTER_TOPIC]);
    let fields = fields
        .iter()
        .filter(|it| is_target_settled || it.name != DEAD_LETTER_TOPIC);
    let validated = request(connection, queue, action, fields, &settled)
        .validate_only()
        .send()
        .await;
    validated.map_err(|error| queue.origin.blame(explain(connection, &error, &queue.name)))
}

fn request<'a>(
    connection: &Connection,
    queue: &Queue,
    action: Action,
    fields: impl Iterator<Item = &'a Field>,
    topics: &[String],
) -> AlterQueueRequest {
    let mut request = connection.working_admin().alter_queue(&queue.name);
    if action == Action::Create {
        request = request.create();
    }

    for field in fields {
        request = match &field.to {
            Some(value) => request.config(&field.name, value),
            None => request.reset_config(&field.name),
        };
    }

    // A new topic starts at its first record if `latest` is only the default.
    for topic in topics {
        request = request
            .topic(topic)
            .config(OFFSET_RESET, &queue.settings[OFFSET_RESET]);
    }
    request
}

pub(super) async fn export(connection: &Connection) -> Result<Vec<Section>, CommandError> {
    let mut sections = Vec::new();

    for name in names(connection).await? {
        let stored = describe(connection, &name).await?;
        let initial = initial(&name);

        let mut section = Section::new("queue");
        section.put("name", name);
        section.put("topics", Vec::from_iter(stored.topics));
        for (key, value) in &stored.settings {
            if initial.get(key) != Some(value) {
                section.put_setting(key, value);
            }
        }
        sections.push(section);
    }

    Ok(sections)
}
