//! The `[[queue]]` entries of `floe apply`.
//!
//! Invariants:
//! - An omitted setting has the value that `floe queue create` gives it, whether or not the queue exists.
//! - A queue keeps the topics that the file omits, because it would lose its progress in them.

use std::collections::{BTreeMap, BTreeSet};

use floe_admin::queues::{DroppedJobs, NewQueue, Removal};
use floe_client::{AlterQueueRequest, ErrorKind, GroupName};
use floe_metadata::{DEAD_LETTER_TOPIC, ShareSetting, ShareSettingKind, ShareSettings};
use floe_model::units::setting_value;
use floe_process::failure::CommandError;
use floe_process::program::quoted;

use super::entry::{Entry, Origin, Settings};
use super::export::Section;
use super::plan::{
    Action, Change, Consequence, ConsequenceKind, Field, Plan, Relevance, Step, is_denial, outcome,
};
use super::queue_checks::QueueChecks;
use super::topics::{Topic, name_at, validate_creation};
use crate::commands::queue::check::new_jobs;
use crate::commands::queue::dead_letter_topic;
use crate::commands::queue::explain;
use crate::commands::queue::settings::check_key;
use crate::commands::topic::counted;
use crate::connect::connection::Connection;

const OFFSET_RESET: &str = "share.auto.offset.reset";

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) origin: Origin,
    pub(super) name: String,
    topics: BTreeSet<String>,
    pub(super) settings: Settings,
}

impl Queue {
    /// The dead-letter topic.
    pub(super) fn target(&self) -> Option<&str> {
        let name = self.settings[DEAD_LETTER_TOPIC].as_str();
        (!name.is_empty()).then_some(name)
    }
}

/// A queue of the cluster.
#[derive(Default)]
struct Stored {
    topics: BTreeSet<String>,
    /// The values that are set, and the defaults of the settings that `floe queue create` would have set.
    settings: Settings,
    /// The jobs that it has given up, and whose dead letters it has not written yet.
    awaiting_letters: Vec<DroppedJobs>,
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

        let mut settings = NewQueue::initial_settings(&name);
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

    let initial = NewQueue::initial_settings(name);
    let mut settings = Settings::new();
    for setting in queue.settings {
        if !setting.is_default || initial.contains_key(&setting.name) {
            let value = canonical(&setting.name, &setting.value).unwrap_or(setting.value);
            settings.insert(setting.name, value);
        }
    }

    let topics = queue.topics.iter().map(|it| it.name.to_string()).collect();
    let count = |topic| DroppedJobs::count(name, topic, &Removal::AwaitingLetters);
    Ok(Stored {
        topics,
        settings,
        awaiting_letters: queue.topics.iter().filter_map(count).collect(),
    })
}

/// The plan must already contain the changes of `topics`.
pub(super) async fn plan<'a>(
    plan: &mut Plan<'a>,
    queues: &'a [Queue],
    topics: &[Topic],
) -> Result<(), CommandError> {
    let mut checks = QueueChecks::new(plan, !queues.is_empty()).await?;
    let mut existing = BTreeSet::new();
    if !queues.is_empty() {
        existing = names(plan.connection).await?;
    }

    for queue in queues {
        let mut stored = None;
        if existing.contains(&queue.name) {
            let described = describe(plan.connection, &queue.name).await;
            stored = Some(described.map_err(|error| queue.origin.blame(error))?);
        }
        Box::pin(plan_one(plan, &mut checks, queue, stored, topics)).await?;
    }

    Box::pin(checks.finish(plan, queues)).await;
    Ok(())
}

async fn plan_one<'a>(
    plan: &mut Plan<'a>,
    checks: &mut QueueChecks,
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
    let all_topics = Vec::from_iter(stored.topics.union(&queue.topics).cloned());
    report_dropped_topics(plan, queue, &stored);

    let mut change = Change::new(action, "queue", &queue.name);
    for key in BTreeSet::from_iter(stored.settings.keys().chain(queue.settings.keys())) {
        change.compare(key, stored.settings.get(key), queue.settings.get(key));
    }

    let target = &queue.settings[DEAD_LETTER_TOPIC];
    let has_new_target = stored.settings.get(DEAD_LETTER_TOPIC) != Some(target);
    if has_new_target || plan.changes_topic(target) {
        check_target(queue, target, topics)?;
    } else if !checks.is_listed(target) {
        Box::pin(plan_lost_target(plan, queue, &stored)).await?;
    }
    if has_new_target && target.is_empty() && action == Action::Alter {
        change.add_loss("the records that it gives up, without a dead-letter topic");
        for dropped in stored.awaiting_letters {
            change.add_dropped_jobs(&dropped);
            plan.dropped_jobs.push(dropped);
        }
    }

    let is_changed = !change.fields.is_empty() || !added.is_empty();
    Box::pin(checks.check_entry(plan, queue, &all_topics, is_changed)).await;
    if !is_changed {
        return Ok(());
    }

    change.unchecked = Box::pin(validate(plan, queue, action, &change.fields, &added)).await?;
    for topic in added.iter().filter(|it| checks.is_listed(it)) {
        let backlog = Box::pin(backlog(connection, queue, topic)).await;
        change.consequences.extend(backlog);
    }

    let request = request(connection, queue, action, change.fields.iter(), &added);
    let former_topics = Vec::from_iter(stored.topics);
    change.compare(
        "topics",
        Some(former_topics.join(", ")),
        Some(all_topics.join(", ")),
    );

    let work = async move {
        if has_new_target && !target.is_empty() {
            create_target(connection, target, &all_topics).await?;
        }
        outcome(connection, request.send().await)
    };
    plan.steps
        .push(Step::new(Some(&queue.origin), vec![change], work));
    Ok(())
}

fn report_dropped_topics(plan: &mut Plan<'_>, queue: &Queue, stored: &Stored) {
    for topic in stored.topics.difference(&queue.topics) {
        let sentence = format!(
            "queue '{}' keeps reading topic '{topic}', which its entry lacks; to remove it:  \
             floe queue alter {} --remove-topic {topic}{}",
            queue.name,
            quoted(&queue.name),
            plan.connection.here()
        );
        plan.keep(Relevance::Entry, sentence);
    }
}

/// The existing records that a queue delivers when it gains a topic. A renamed queue repeats all its jobs in this way.
async fn backlog(connection: &Connection, queue: &Queue, topic: &str) -> Option<Consequence> {
    let settings = ShareSettings::from(queue.settings.clone());
    let records = new_jobs(connection, topic, &settings).await;

    let amount = match records {
        Some(0) => return None,
        Some(count) => counted(count as usize, "existing record"),
        None => "an unknown number of existing records".to_owned(),
    };
    Some(Consequence {
        kind: ConsequenceKind::DeliversRecords,
        message: format!(
            "delivers {amount} of topic '{topic}', even those that another queue has finished"
        ),
        records,
    })
}

/// Creates the dead-letter topic of an existing queue again if it was deleted.
async fn plan_lost_target<'a>(
    plan: &mut Plan<'a>,
    queue: &'a Queue,
    stored: &Stored,
) -> Result<(), CommandError> {
    let connection = plan.connection;
    let Some(target) = queue.target() else {
        return Ok(());
    };
    match connection.admin().describe_topic(target).await {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) if !is_denial(&error) => return Err(connection.explain(&error)),
        // A user who may not describe the topic cannot tell whether it exists.
        Ok(_) | Err(_) => return Ok(()),
    }

    let mut change = Change::new(Action::Create, "topic", target);
    change.compare("dead_letters_of", None, Some(&queue.name));
    let request = connection.working_admin().create_topic(target);
    let validated = validate_creation(plan, &request).await;
    change.unchecked = validated.map_err(|error| error.located(queue.origin.place("")))?;

    let topics = Vec::from_iter(stored.topics.iter().cloned());
    let work = async move { create_target(connection, target, &topics).await };
    plan.steps
        .push(Step::new(Some(&queue.origin), vec![change], work));
    Ok(())
}

/// Creates the dead-letter topic of a queue that reads `topics`, unless it exists.
async fn create_target(
    connection: &Connection,
    target: &str,
    topics: &[String],
) -> Result<(), CommandError> {
    let letters = dead_letter_topic::suiting(connection, topics).await?;
    let prepared = letters.prepare(&connection.working_admin(), target).await;
    outcome(connection, prepared)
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

/// Lets the cluster check all that does not depend on the planned changes of topics. Returns the reason if it has not.
async fn validate(
    plan: &Plan<'_>,
    queue: &Queue,
    action: Action,
    fields: &[Field],
    added: &[String],
) -> Result<Option<String>, CommandError> {
    let connection = plan.connection;
    let settled = Vec::from_iter(added.iter().filter(|it| !plan.changes_topic(it)).cloned());
    dead_letter_topic::suiting(connection, &settled)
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
    match validated {
        Ok(()) => Ok(None),
        Err(error) if plan.may_skip_validation(&error) => {
            let checked = check_alone(connection, queue, action).await;
            checked.map_err(|error| queue.origin.blame(error))?;
            Ok(Some(error.to_string()))
        }
        Err(error) => Err(queue.origin.blame(explain(connection, &error, &queue.name))),
    }
}

/// Checks what it can of a change that the cluster has not validated.
async fn check_alone(
    connection: &Connection,
    queue: &Queue,
    action: Action,
) -> Result<(), CommandError> {
    // A queue that the user may not describe only seems to be new.
    if action == Action::Create
        && let Err(error) = connection.admin().describe_queue(&queue.name).await
        && is_denial(&error)
    {
        return Err(connection.explain(&error));
    }

    let values = queue.settings.clone().into_iter();
    let edits = values.map(|(key, value)| (key, Some(value))).collect();
    let edited = ShareSettings::default().edited(edits);
    edited.map(drop).map_err(CommandError::usage)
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
        let initial = NewQueue::initial_settings(&name);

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
