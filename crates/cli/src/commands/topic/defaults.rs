//! `floe topic defaults`: shows and changes the cluster-wide defaults of topic settings.
//!
//! Invariant: a change that makes any topic delete records sooner needs confirmation or `--yes`.

use clap::Args;
use floe_admin::queues::TopicsChange;
use floe_admin::topics::{DefaultsChange, Undo};
use floe_client::{TopicDefault, TopicDefaultEdits};
use floe_metadata::TopicDefaults;
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use super::settings;
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs, OutputForm};
use crate::commands::queue::check;
use crate::connect::connection::Connection;
use crate::ui::output::Stdout;

/// Arguments of `floe topic defaults`.
#[derive(Args, Debug)]
pub(crate) struct DefaultsArgs {
    /// Set a default by its topic or broker name, such as retention.ms=30d or message.max.bytes=10MiB; can be repeated
    #[arg(
        short = 'c',
        long,
        visible_alias = "add-config",
        value_name = "KEY=VALUE"
    )]
    set: Vec<String>,
    /// Remove a default; can be repeated
    #[arg(
        long,
        visible_alias = "delete-config",
        value_name = "KEY",
        value_delimiter = ','
    )]
    unset: Vec<String>,
    /// Show which topics would lose records, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe topic defaults`.
pub(super) async fn run(args: DefaultsArgs) -> Result<(), CommandError> {
    let (edits, form) = (edits(&args)?, args.output.output);
    let connection = Connection::open(&args.connect).await?;
    if edits.is_empty() {
        let defaults = connection.admin().topic_defaults().await;
        return print(defaults.map_err(|error| connection.explain(&error))?, form);
    }
    let admin = connection.working_admin();
    let preview = admin.preview_topic_defaults(&edits).await;
    let preview = preview.map_err(|error| connection.explain(&error))?;
    let mut change = DefaultsChange::new(&preview);
    let deletes_sooner = !change.topics.is_empty() || change.unlisted > 0;
    if deletes_sooner {
        warn(&change);
    } else {
        say("no topic loses records through this change");
    }

    let affected = Vec::from_iter(preview.topics.iter().map(|it| it.cleanup.topic.clone()));
    let undo = Undo::ask(&admin, None, &edits, connection.now_ms()).await;
    for row in undo.before_defaults(&affected) {
        say(row.line());
    }
    if let Some(warning) = undo.change_warning() {
        say(format_args!("warning: {warning}"));
    }

    let of_topics = TopicsChange::defaults(edits.clone(), &preview);
    let impact = check::topics(&connection, of_topics, args.dry_run).await;
    if deletes_sooner && !args.dry_run {
        connection
            .confirm_always(args.confirm, "change the topic defaults")
            .await?;
    }

    if args.dry_run {
        say("dry run: nothing was changed");
    } else {
        let unsaved = Box::pin(undo.save_all(&admin, &affected)).await;
        let altered = admin.alter_topic_defaults(&edits).await;
        let defaults = altered.map_err(|error| {
            connection
                .explain(&error)
                .unknown_if(error.is_outcome_unknown())
        })?;
        change = change.applied(defaults);
        unsaved.iter().for_each(|row| say(row.line()));
    }
    match form {
        OutputForm::Table => change.defaults.map_or(Ok(()), |all| print(all, form)),
        OutputForm::Json => {
            let mut out = Stdout::new();
            out.json(&impact.beside(&change))?;
            out.flush()
        }
    }
}

fn edits(args: &DefaultsArgs) -> Result<TopicDefaultEdits, CommandError> {
    let pairs = settings::checked_pairs(&args.set, check_key)?.into_iter();
    let mut edits: TopicDefaultEdits = pairs.map(|(key, value)| (key, Some(value))).collect();
    for key in &args.unset {
        check_key(key)?;
        if edits.insert(key.clone(), None).flatten().is_some() {
            let what = format!("'{key}' is both in --set and in --unset");
            return Err(
                CommandError::usage(what).next("pass it only once:  floe topic defaults --help")
            );
        }
    }
    Ok(edits)
}

fn check_key(key: &str) -> Result<(), CommandError> {
    if TopicDefaults::setting(key).is_some() {
        return Ok(());
    }
    let what = format!("'{key}' cannot have a cluster-wide default");
    Err(CommandError::usage(what).next("see the settings:  floe topic defaults"))
}

fn warn(change: &DefaultsChange) {
    for row in &change.topics {
        let verb = match row.loses_records {
            Some(true) => "would lose",
            Some(false) => "would lose nothing yet, but later",
            None => "could not be examined, and may lose",
        };
        say(format_args!("topic '{}' {verb} {}", row.topic, row.removes));
    }
    if change.unlisted > 0 {
        say(format_args!(
            "unlisted topics that may lose records: {}",
            change.unlisted
        ));
    }
}

/// Prints the defaults. The table omits those that are not set and have no effect.
fn print(mut defaults: Vec<TopicDefault>, form: OutputForm) -> Result<(), CommandError> {
    defaults.retain(|row| row.is_set || row.has_effect || form == OutputForm::Json);
    let header = ["SETTING", "VALUE", "SOURCE", "BROKER SETTING"];
    Stdout::new().rows(form, &defaults, &header, |row| {
        let value = settings::with_unit(&row.name, &row.value);
        let source = if row.is_set { "cluster" } else { "default" };
        vec![
            row.name.clone(),
            value.unwrap_or_else(|| row.value.clone()),
            source.to_owned(),
            row.broker_name.clone(),
        ]
    })
}
