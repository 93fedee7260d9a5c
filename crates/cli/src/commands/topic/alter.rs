//! `floe topic alter`: changes the settings, the partitions or the replication factor of a topic, or previews the change.

use clap::Args;
use floe_admin::queues::{QueueImpact, SettingEdits, ordered_queues_of};
use floe_client::{Admin, AlterTopicRequest, Error, ErrorKind, TopicInfo, TopicName};
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use super::row::ShownSettings;
use super::{preview, settings, show, subjects, warn_of_missing_subjects};
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs};
use crate::connect::connection::{Connection, topic_name};

/// Arguments of `floe topic alter`.
#[derive(Args, Debug)]
pub(crate) struct AlterArgs {
    /// Name of the topic
    topic: String,
    /// New total number of partitions; it cannot be reduced
    #[arg(short = 'p', long, value_name = "N")]
    partitions: Option<u32>,
    /// New replication factor
    #[arg(
        short = 'r',
        long,
        visible_alias = "replication-factor",
        value_name = "N"
    )]
    replication: Option<u32>,
    /// Set a topic setting by its Kafka name, such as retention.ms=7d or retention.bytes=10GiB; can be repeated
    #[arg(
        short = 'c',
        long = "set",
        visible_aliases = ["config", "add-config"],
        value_name = "KEY=VALUE"
    )]
    set: Vec<String>,
    /// Reset a topic setting to its default; can be repeated
    #[arg(
        long = "unset",
        visible_alias = "delete-config",
        value_name = "KEY",
        value_delimiter = ','
    )]
    unset: Vec<String>,
    /// Validate the settings and partitions, and show which records the topic would lose, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

pub(super) async fn run(args: AlterArgs) -> Result<(), CommandError> {
    let topic = topic_name(&args.topic, &args.connect.server)?;
    let changes_settings =
        args.partitions.is_some() || !args.set.is_empty() || !args.unset.is_empty();
    if !changes_settings && args.replication.is_none() {
        return Err(CommandError::usage("nothing to change").next(format!(
            "floe topic alter {} --set retention.ms=7d{}",
            args.topic,
            args.connect.here()
        )));
    }
    let pairs = checked_pairs(&args)?;

    let connection = Connection::open(&args.connect).await?;
    if args.partitions.is_some() {
        Box::pin(warn_of_ordered_queues(&connection, &topic)).await;
    }
    if args.dry_run {
        return Box::pin(dry_run(&connection, &topic, &args, &pairs)).await;
    }

    let mut warning = preview::Warning::default();
    if !pairs.is_empty() || !args.unset.is_empty() {
        let admin = connection.client.admin().timeout(preview::WARNING_TIMEOUT);
        let request = alteration(&admin, &args, &pairs);
        let edits = edits(&args, &pairs);
        let changes_replication = args.replication.is_some();
        warning = Box::pin(preview::warn(
            &connection,
            request,
            &topic,
            edits,
            changes_replication,
        ))
        .await;
        if warning.may_delete_sooner {
            connection
                .confirm(args.confirm, &format!("alter topic '{}'", args.topic))
                .await?;
        }
    }

    if let Some(replication) = args.replication {
        set_replication(&connection, &args.topic, replication).await?;
        if !changes_settings {
            let info = connection.admin().describe_topic(args.topic.as_str()).await;
            let info = info.map_err(|error| connection.explain(&error))?;
            return show_altered(&connection, &info, &args, &pairs, &warning.impact).await;
        }
    }

    let admin = connection.working_admin();
    let saved = match &warning.undo {
        Some(promised) => promised.save(&admin, &topic, Vec::new()).await,
        None => None,
    };

    let request = alteration(&admin, &args, &pairs);
    let info = match request.send().await {
        Ok(info) => info,
        Err(error) => {
            return Err(explain_alter(&connection, &error, &args.topic, args.partitions).await);
        }
    };
    if let Some(saved) = saved {
        say(saved.line());
    }
    show_altered(&connection, &info, &args, &pairs, &warning.impact).await
}

/// The pairs of `--set`, unless a key is invalid or is also in `--unset`.
fn checked_pairs(args: &AlterArgs) -> Result<Vec<(String, String)>, CommandError> {
    let pairs = settings::pairs(&args.set)?;
    for key in &args.unset {
        settings::check_key(key)?;
    }

    if let Some((key, _)) = pairs.iter().find(|(key, _)| args.unset.contains(key)) {
        let what = format!("'{key}' is both in --set and in --unset");
        return Err(CommandError::usage(what).next("pass it only once:  floe topic alter --help"));
    }
    Ok(pairs)
}

async fn warn_of_ordered_queues(connection: &Connection, topic: &TopicName) {
    let admin = connection.client.admin().timeout(preview::WARNING_TIMEOUT);

    for queue in ordered_queues_of(&admin, topic).await {
        say(format_args!(
            "warning: added partitions move most keys, whose new records can overtake their unfinished ones in the ordered queue '{queue}'"
        ));
    }
}

async fn show_altered(
    connection: &Connection,
    info: &TopicInfo,
    args: &AlterArgs,
    pairs: &[(String, String)],
    impact: &QueueImpact,
) -> Result<(), CommandError> {
    let keys = pairs.iter().map(|(key, _)| key).chain(&args.unset);
    let keys = Vec::from_iter(keys.map(String::as_str));
    if keys.iter().any(|key| subjects::concerns_schemas(key)) {
        Box::pin(warn_of_missing_subjects(connection, info)).await;
    }

    let shown = ShownSettings::Altered(&keys);
    show(connection, info, shown, Some(impact), args.output.output).await
}

fn alteration(admin: &Admin, args: &AlterArgs, pairs: &[(String, String)]) -> AlterTopicRequest {
    let mut request = admin.alter_topic(args.topic.as_str());
    if let Some(partitions) = args.partitions {
        request = request.partitions(partitions);
    }
    for (key, value) in pairs {
        request = request.config(key, value);
    }
    for key in &args.unset {
        request = request.reset_config(key);
    }

    request
}

fn edits(args: &AlterArgs, pairs: &[(String, String)]) -> SettingEdits {
    let set = pairs
        .iter()
        .map(|(key, value)| (key.clone(), Some(value.clone())));
    set.chain(args.unset.iter().map(|key| (key.clone(), None)))
        .collect()
}

async fn dry_run(
    connection: &Connection,
    topic: &TopicName,
    args: &AlterArgs,
    pairs: &[(String, String)],
) -> Result<(), CommandError> {
    if args.replication.is_some() {
        say("a dry run does not check the replication factor");
    }

    let request = alteration(&connection.admin(), args, pairs);
    match request.preview().await {
        Ok(found) => {
            preview::print(connection, topic, edits(args, pairs), &found, args.output).await
        }
        Err(error) => Err(explain_alter(connection, &error, &args.topic, args.partitions).await),
    }
}

async fn set_replication(
    connection: &Connection,
    topic: &str,
    replication: u32,
) -> Result<(), CommandError> {
    let admin = connection.working_admin();
    match admin.set_replication(topic, replication).await {
        Ok(changed) => {
            say(format_args!(
                "the replicas of {changed} partitions are being reassigned"
            ));
            Ok(())
        }
        Err(error) => {
            let shown = connection.explain_existing_topic(&error, topic).await;
            Err(shown.unknown_if(error.is_outcome_unknown()))
        }
    }
}

/// Explains a failed change, with a specific message for an attempt to reduce the number of partitions.
async fn explain_alter(
    connection: &Connection,
    error: &Error,
    topic: &str,
    partitions: Option<u32>,
) -> CommandError {
    let shown = connection.explain_existing_topic(error, topic).await;
    let shown = shown.unknown_if(error.is_outcome_unknown());
    if error.kind() != ErrorKind::InvalidInput {
        return shown;
    }
    let see_it = format!(
        "describe the topic:  floe topic describe {topic}{}",
        connection.here()
    );
    let Some(wanted) = partitions else {
        return shown.or_next(&see_it);
    };
    match connection.admin().describe_topic(topic).await {
        Ok(info) if info.partitions.len() > wanted as usize => {
            let what = format!(
                "topic '{topic}' has {} partitions; the number can only increase",
                info.partitions.len()
            );
            CommandError::usage(what).next(see_it)
        }
        _ => shown.or_next(&see_it),
    }
}
