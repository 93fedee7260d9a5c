//! Reports which records `floe topic alter` makes a topic delete, whether that can be undone, and what that or its
//! replacement does to queues.
//!
//! Invariant: outside a dry run, the preview never fails, because scripts rely on the change being made.

use std::time::Duration;

use floe_admin::queues::{QueueImpact, Removal, SettingEdits, TopicsChange};
use floe_admin::topics::{RemovalKind, TopicChangeEffect, Undo, UndoRow};
use floe_client::{AlterTopicPreview, AlterTopicRequest, ErrorKind, TopicName};
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use super::protection;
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
    pub(super) undo: Option<UndoRow>,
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
            let undo = say_undo(connection, topic, &edits, &preview).await;

            let change = TopicsChange::alteration(topic, edits, &preview);
            return Warning {
                may_delete_sooner: effect.removes.is_some(),
                impact: check::topics(connection, change, false).await,
                undo,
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
        undo: None,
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
    let mut effect = TopicChangeEffect::new(topic.as_str(), preview);
    if effect.removes.is_none() {
        say(format_args!(
            "topic '{}' loses no records through this change",
            effect.topic
        ));
    }
    say_loss(&effect, "would");
    effect.undo = say_undo(connection, topic, &edits, preview).await;

    let change = TopicsChange::alteration(topic, edits, preview);
    let impact = check::topics(connection, change, true).await;
    say("dry run: nothing was changed");
    output.json_only(&impact.beside(effect))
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

/// Whether a deletion can have an effect, because the topic may exist and is not known to be protected.
pub(super) async fn may_be_deleted(connection: &Connection, topic: &TopicName) -> bool {
    let admin = connection.client.admin().timeout(WARNING_TIMEOUT);

    match admin.describe_topic(topic.as_str()).await {
        Ok(info) => protection::refuse_deletion(&info).is_ok(),
        Err(error) => error.kind() != ErrorKind::NotFound,
    }
}

/// Says whether a change of settings can be undone, and whether it ends the topic's backups.
async fn say_undo(
    connection: &Connection,
    topic: &TopicName,
    edits: &SettingEdits,
    preview: &AlterTopicPreview,
) -> Option<UndoRow> {
    let undo = Undo::ask(&connection.admin(), Some(topic), edits, connection.now_ms()).await;
    if let Some(warning) = undo.change_warning() {
        say(format_args!("warning: {warning}"));
    }

    preview.affected.as_ref()?;
    let row = undo.before(topic, RemovalKind::Settings);
    say(row.line());
    Some(row)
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
