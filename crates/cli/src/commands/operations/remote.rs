//! `floe remote`: writes and shows the backups of a running cluster, and decides which cluster may delete objects there.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use floe_admin::cluster::{RemoteDocument, TopicBackupRow};
use floe_admin::topics::Undo;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use jiff::Timestamp;
use serde_json::json;

use super::backup_list::{BackupRow, caveat, or_unknown, say_objects_are_unchecked, show_backups};
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs, OutputForm};
use crate::connect::connection::Connection;
use crate::ui::output::Stdout;

/// Subcommands of `floe remote`.
#[derive(Debug, Subcommand)]
pub(crate) enum RemoteCommand {
    /// Show what a restore from the newest backup would bring back, and what it would lose
    Status(StatusArgs),
    /// Write a backup now
    ///
    /// The exit code is 5 if the backup was written, but lacks recent offsets or records of a topic that backups cover.
    Backup(StatusArgs),
    /// List the newest backups, with their age and what they lack
    #[command(alias = "backups")]
    List(ListArgs),
    /// Let this cluster delete the objects that an earlier cluster has left in the bucket
    ///
    /// Use this after floe restore or floe log survive, once the earlier cluster is gone for good. Never use it in a drill.
    TakeOver(TakeOverArgs),
}

/// Arguments of `floe remote status` and `floe remote backup`.
#[derive(Args, Debug)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe remote list`.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Number of backups to list
    #[arg(long, value_name = "N", default_value_t = 12)]
    limit: usize,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe remote take-over`.
#[derive(Args, Debug)]
pub(crate) struct TakeOverArgs {
    /// Confirm that the earlier cluster and its backups are no longer needed
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe remote`.
pub(crate) async fn run(command: RemoteCommand) -> Result<(), CommandError> {
    match command {
        RemoteCommand::Status(args) => status(args).await,
        RemoteCommand::Backup(args) => back_up(args).await,
        RemoteCommand::List(args) => list(args).await,
        RemoteCommand::TakeOver(args) => take_over(args).await,
    }
}

async fn describe(connection: &Connection) -> Result<RemoteDocument, CommandError> {
    let status = connection.working_admin().remote_status().await;
    Ok(status.map_err(|error| connection.explain(&error))?.into())
}

fn time_of(at_ms: i64) -> String {
    format!(
        "{:.0}",
        Timestamp::from_millisecond(at_ms).unwrap_or_default()
    )
}

async fn status(args: StatusArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let mut report = connection.report().await?;
    let document = describe(&connection).await?;
    if let Some((bucket, at_ms)) = document.bucket.as_ref().zip(document.backup_at_ms) {
        say(format_args!(
            "the newest backup in {bucket} is from {}",
            time_of(at_ms)
        ));

        // Older nodes cannot describe a backup, and their status is still useful.
        let caveat = match connection.admin().backups(1).await {
            Ok(newest) => newest.first().and_then(caveat),
            Err(error) => Some(format!(
                "it is unknown whether the backup is consistent: {error}"
            )),
        };
        if let Some(caveat) = caveat {
            say(format_args!("warning: {caveat}"));
        }
        say_objects_are_unchecked();
    }

    report.gaps = document.gaps();
    report.print(args.output.output, &document, |out| {
        if document.topics.is_empty() {
            return Ok(());
        }

        let header = [
            "TOPIC",
            "BACKUP",
            "SAVED AT",
            "RESTORABLE OFFSETS",
            "LOST OFFSETS",
        ];
        out.table(&header, document.topics.iter().map(cells))
    })?;

    connection.note_hidden_topics(args.output.output).await;
    if !document.ancestors.is_empty() && !document.has_taken_over {
        say(format_args!(
            "this cluster was restored from {}, whose folder it reads and does not clean up; see floe remote take-over --help",
            document.ancestors.join(" and ")
        ));
    }
    document
        .problem
        .map_or(Ok(()), |problem| Err(CommandError::failed(problem)))
}

fn cells(row: &TopicBackupRow) -> Vec<String> {
    vec![
        row.topic.clone(),
        row.backup.to_owned(),
        row.saved_at_ms
            .map_or_else(|| "not yet".to_owned(), time_of),
        row.restorable_offsets.to_string(),
        or_unknown(row.lost_offsets),
    ]
}

async fn back_up(args: StatusArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let written = connection.working_admin().write_backup().await;
    let backup = written.map_err(|error| explain(&connection, &error))?;

    let caveat = caveat(&backup);
    let coverage = Undo::ask(
        &connection.admin(),
        None,
        &BTreeMap::new(),
        connection.now_ms(),
    )
    .await;
    match args.output.output {
        OutputForm::Json => {
            let mut out = Stdout::new();
            out.json(&BackupRow::from(backup))?;
            out.flush()?;
            say_objects_are_unchecked();
        }
        OutputForm::Table => show_backups(vec![backup], OutputForm::Table)?,
    }
    if let Some(warning) = coverage.coverage_warning() {
        say(format_args!(
            "warning: {warning}; floe doctor lists all such topics, and has the remedy"
        ));
    }
    connection.note_hidden_topics(args.output.output).await;

    let Some(caveat) = caveat else {
        return Ok(());
    };
    Err(CommandError::new(ExitStatus::Partial, caveat)
        .at("the usual causes are an open transaction, a partition without a leader, a large first upload, and missing objects"))
}

async fn list(args: ListArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let listed = connection.working_admin().backups(args.limit).await;
    let backups = listed.map_err(|error| explain(&connection, &error))?;

    let may_have_more = backups.len() == args.limit;
    show_backups(backups, args.output.output)?;
    connection.note_hidden_topics(args.output.output).await;

    if may_have_more {
        say("a higher --limit also lists older backups");
    }
    Ok(())
}

/// A node refuses these requests because of its bucket or its feature level, which is no error in the command line.
fn explain(connection: &Connection, error: &floe_client::Error) -> CommandError {
    let explained = connection.explain(error);

    match explained.status() {
        ExitStatus::Usage => explained.replace(ExitStatus::Failed, error.to_string()),
        _ => explained,
    }
}

async fn take_over(args: TakeOverArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    if !args.accept_loss {
        let ancestors = describe(&connection).await?.ancestors;
        let affected = match &ancestors[..] {
            [] => "any other cluster that was started from the same disks".to_owned(),
            ids => format!("the cluster {}", ids.join(" and ")),
        };
        return Err(CommandError::usage("nothing was changed yet")
            .at(format!("after remote.delete_delay, this deletes the backups of {affected}, and all records that only they need"))
            .next(format!("to accept that:  floe remote take-over --accept-loss{}", connection.here())));
    }

    connection
        .confirm(
            args.confirm,
            "take over the bucket, and delete the backups of earlier clusters",
        )
        .await?;
    let taken = connection.working_admin().take_over_bucket().await;
    taken.map_err(|error| {
        connection
            .explain(&error)
            .unknown_if(error.is_outcome_unknown())
    })?;
    say("this cluster now deletes the objects that it does not need, after remote.delete_delay");
    args.output.json_only(&json!({ "has_taken_over": true }))
}
