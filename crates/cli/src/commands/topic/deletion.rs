//! `floe topic delete`, and `floe topic list --deleted`, which shows what can still be restored.
//!
//! Invariant: the user learns whether a deletion can be undone before confirming it.

use std::collections::BTreeMap;

use clap::Args;
use floe_admin::queues::{QueueImpact, TopicsChange};
use floe_admin::topics::{RemovalKind, Undo, UndoRow};
use floe_client::{DeletedTopicInfo, ErrorKind, TopicName};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use serde::Serialize;
use serde_json::json;

use super::restore::time_of;
use super::{ListArgs, preview, protection};
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs};
use crate::commands::queue::check;
use crate::connect::connection::{Connection, topic_name};

/// Arguments of `floe topic delete`.
#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// Name of the topic
    topic: String,
    /// Succeed if the topic does not exist
    #[arg(long)]
    if_exists: bool,
    /// Show whether it can be undone, and which jobs the topic's queues would lose, without deleting anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

pub(super) async fn run(args: DeleteArgs) -> Result<(), CommandError> {
    let topic = topic_name(&args.topic, &args.connect.server)?;
    let connection = Connection::open(&args.connect).await?;
    if args.dry_run {
        return Box::pin(dry_run(&connection, &args)).await;
    }

    let mut impact = QueueImpact::default();
    let mut undo = None;
    if preview::may_be_deleted(&connection, &topic).await {
        impact = check::topics(&connection, TopicsChange::deletion(&topic), false).await;
        undo = Some(say_undo(&connection, &topic).await);
    }
    connection
        .confirm(args.confirm, &format!("delete topic '{topic}'"))
        .await?;

    let admin = connection.working_admin();
    let topic_id = match admin.delete_topic(topic.as_str()).await {
        Ok(topic_id) => Some(topic_id),
        Err(error) if args.if_exists && error.kind() == ErrorKind::NotFound => None,
        Err(error) => {
            let mut shown = connection.explain_existing_topic(&error, &args.topic).await;
            if error.kind() == ErrorKind::TimedOut {
                shown = shown.at("a deletion that has begun continues after the topic's final backup; repeat the command to wait for it");
            }
            return Err(shown.unknown_if(error.is_outcome_unknown()));
        }
    };
    let verb = if topic_id.is_some() {
        "deleted"
    } else {
        "did not exist"
    };
    say(format_args!("topic '{topic}' {verb}"));

    if let Some((promised, topic_id)) = undo.as_ref().zip(topic_id)
        && let Some(actual) = promised.check_final_backup(&admin, topic_id).await
    {
        say(actual.line());
        undo = Some(actual);
    }

    let outcome = json!({
        "name": args.topic,
        "deleted": topic_id.is_some(),
        "topic_id": topic_id.map(|id| id.to_string()),
        "undo": undo,
    });
    args.output.json_only(&impact.beside(outcome))
}

async fn dry_run(connection: &Connection, args: &DeleteArgs) -> Result<(), CommandError> {
    let topic = args.topic.as_str();
    let mut impact = QueueImpact::default();
    let mut topic_id = None;
    let mut undo = None;

    match connection.admin().describe_topic(topic).await {
        Ok(info) => {
            protection::refuse_deletion(&info)?;
            impact = check::topics(connection, TopicsChange::deletion(&info.name), true).await;
            topic_id = Some(info.topic_id.to_string());
            undo = Some(say_undo(connection, &info.name).await);
        }
        Err(error) if args.if_exists && error.kind() == ErrorKind::NotFound => {
            say(format_args!("topic '{topic}' does not exist"));
        }
        Err(error) => return Err(connection.explain_existing_topic(&error, topic).await),
    }

    say("dry run: nothing was changed");
    let outcome = json!({ "name": topic, "deleted": false, "topic_id": topic_id, "undo": undo });
    args.output.json_only(&impact.beside(outcome))
}

async fn say_undo(connection: &Connection, topic: &TopicName) -> UndoRow {
    let undo = Undo::ask(
        &connection.admin(),
        Some(topic),
        &BTreeMap::new(),
        connection.now_ms(),
    )
    .await;

    let row = undo.before(topic, RemovalKind::Deletion);
    say(row.line());
    row
}

/// A topic that can be restored.
#[derive(Serialize)]
struct DeletedRow {
    name: String,
    topic_id: String,
    partitions: u32,
    deleted_at_ms: i64,
    kept_until_ms: i64,
    /// Whether its final backup has all its records.
    complete: bool,
}

impl DeletedRow {
    fn new(topic: DeletedTopicInfo) -> Self {
        Self {
            name: topic.name,
            topic_id: topic.topic_id.to_string(),
            partitions: topic.partitions,
            deleted_at_ms: topic.deleted_at_ms,
            kept_until_ms: topic.kept_until_ms,
            complete: topic.has_final_backup,
        }
    }

    fn cells(&self) -> Vec<String> {
        let to_second = |at_ms: i64| time_of(at_ms - at_ms.rem_euclid(1000));
        let records = if self.complete {
            "all"
        } else {
            "those of earlier backups, if any"
        };

        vec![
            self.name.clone(),
            self.topic_id.clone(),
            to_second(self.deleted_at_ms),
            to_second(self.kept_until_ms),
            records.to_owned(),
        ]
    }
}

/// Runs `floe topic list --deleted`.
pub(super) async fn list(args: &ListArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let report = connection.report().await?;
    let deleted = connection.admin().deleted_topics().await;
    let deleted = deleted.map_err(|error| report.blame_outage(connection.explain(&error)))?;

    let restorable = deleted.into_iter().filter(|topic| !topic.is_restored);
    let rows = Vec::from_iter(restorable.map(DeletedRow::new));
    connection.note_hidden_topics(args.output.output).await;
    if rows.is_empty() {
        say(
            "no deleted topic can be restored; that requires a bucket, and backups that covered the topic",
        );
    } else {
        say(format_args!(
            "to bring one back:  floe topic restore NAME{}",
            connection.here()
        ));
    }

    let header = ["TOPIC", "ID", "DELETED AT", "KEPT UNTIL", "RECORDS"];
    report.print_table(args.output.output, &rows, &header, DeletedRow::cells)
}
