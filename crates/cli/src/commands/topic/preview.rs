//! Reports which records `floe topic alter` makes a topic delete, and what that, its deletion or its replacement does to queues.
//!
//! Invariant: outside a dry run, the preview never fails, because scripts rely on the change being made.

use std::time::Duration;

use floe_admin::queues::{QueueImpact, Removal, SettingEdits, TopicsChange};
use floe_admin::topics::TopicChangeEffect;
use floe_client::{AlterTopicPreview, AlterTopicRequest, ErrorKind, TopicName};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use serde_json::json;

use super::{DeleteArgs, protection};
use crate::arguments::OutputArgs;
use crate::commands::queue::check;
use crate::connect::connection::Connection;

/// The limit of each step of a preview that delays a change. That change may be needed to free a full disk.
pub(super) const WARNING_TIMEOUT: Duration = Duration::from_secs(3);

/// What the user was told about a change.
#[derive(Default)]
pub(super) struct Warning {
    pub(super) may_delete_sooner: bool,
    pub(super) impact: QueueImpact,
}

/// Warns about a change that is about to be made.
pub(super) async fn warn(
    connection: &Connection,
    request: AlterTopicRequest,
    topic: &TopicName,
    edits: SettingEdits,
    changes_replication: bool,
) -> Warning {
    let error = match request.preview().await {
        Ok(preview) => {
            let effect = TopicChangeEffect::new(topic.as_str(), &preview);
            say_loss(&effect, "will");

            let change = TopicsChange::alteration(topic, edits, &preview);
            return Warning {
                may_delete_sooner: effect.removes.is_some(),
                impact: check::topics(connection, change, false).await,
            };
        }
        Err(error) => error,
    };

    let may_succeed = match error.kind() {
        ErrorKind::Incompatible | ErrorKind::TimedOut | ErrorKind::Unavailable => true,
        // The new replication factor can make `min.insync.replicas` valid.
        ErrorKind::InvalidInput => changes_replication,
        _ => false,
    };
    if may_succeed {
        say(format_args!(
            "warning: cannot check whether this change deletes records: {error}"
        ));
    }
    Warning {
        may_delete_sooner: may_succeed,
        impact: QueueImpact {
            queues_unchecked: Some(error.to_string()),
            ..QueueImpact::default()
        },
    }
}

/// Prints the result of `--dry-run`.
pub(super) async fn print(
    connection: &Connection,
    topic: &TopicName,
    edits: SettingEdits,
    preview: &AlterTopicPreview,
    output: OutputArgs,
) -> Result<(), CommandError> {
    let effect = TopicChangeEffect::new(topic.as_str(), preview);
    if effect.removes.is_none() {
        say(format_args!(
            "topic '{}' loses no records through this change",
            effect.topic
        ));
    }
    say_loss(&effect, "would");

    let change = TopicsChange::alteration(topic, edits, preview);
    let impact = check::topics(connection, change, true).await;
    say("dry run: nothing was changed");
    output.json_only(&impact.beside(effect))
}

/// Warns about a deletion that is about to be requested, unless it will have no effect.
pub(super) async fn warn_of_deletion(connection: &Connection, topic: &TopicName) -> QueueImpact {
    if !may_be_deleted(connection, topic).await {
        return QueueImpact::default();
    }
    check::topics(connection, TopicsChange::deletion(topic), false).await
}

/// Warns about a restore that replaces the topic with this name, unless there is none that it could drop.
pub(super) async fn warn_of_replacement(
    connection: &Connection,
    topic: TopicName,
    is_tentative: bool,
) -> QueueImpact {
    if !may_be_deleted(connection, &topic).await {
        return QueueImpact::default();
    }
    check::replacement(connection, &[topic], Removal::All, is_tentative).await
}

async fn may_be_deleted(connection: &Connection, topic: &TopicName) -> bool {
    let admin = connection.client.admin().timeout(WARNING_TIMEOUT);

    match admin.describe_topic(topic.as_str()).await {
        Ok(info) => protection::refuse_deletion(&info).is_ok(),
        Err(error) => error.kind() != ErrorKind::NotFound,
    }
}

/// Runs `floe topic delete --dry-run`.
pub(super) async fn print_deletion(
    connection: &Connection,
    args: &DeleteArgs,
) -> Result<(), CommandError> {
    let topic = args.topic.as_str();
    let mut impact = QueueImpact::default();
    let mut topic_id = None;

    match connection.admin().describe_topic(topic).await {
        Ok(info) => {
            protection::refuse_deletion(&info)?;
            impact = check::topics(connection, TopicsChange::deletion(&info.name), true).await;
            topic_id = Some(info.topic_id.to_string());
        }
        Err(error) if args.if_exists && error.kind() == ErrorKind::NotFound => {
            say(format_args!("topic '{topic}' does not exist"));
        }
        Err(error) => return Err(connection.explain_existing_topic(&error, topic).await),
    }

    say("dry run: nothing was changed");
    let outcome = json!({ "name": topic, "deleted": false, "topic_id": topic_id });
    args.output.json_only(&impact.beside(outcome))
}

fn say_loss(effect: &TopicChangeEffect, modal_verb: &str) {
    let Some(removes) = &effect.removes else {
        return;
    };

    let topic = &effect.topic;
    say(match effect.loses_records {
        Some(true) => format!("warning: topic '{topic}' {modal_verb} lose {removes}"),
        Some(false) => {
            format!("topic '{topic}' {modal_verb} lose nothing yet, but later {removes}")
        }
        None => format!("warning: topic '{topic}' could not be examined, and may lose {removes}"),
    });
}
