//! `floe topic restore`: brings a deleted topic back from a backup, or copies a topic from one.

use std::time::Duration;

use clap::Args;
use floe_admin::queues::QueueImpact;
use floe_client::{
    Error, ErrorKind, GroupName, PartitionRestore, RestoreTopicRequest, TopicId, TopicName,
    TopicRestoreDetails,
};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::preview::warn_of_replacement;
use super::restore_clients::{outlook, say_restarts};
use super::restore_history::{earlier_document, history_document, say_alternatives};
use super::restore_losses::{replaced_document, say_lost, say_replaced};
use crate::arguments::{ConnectArgs, OutputArgs, OutputForm, parse_moment, typed};
use crate::connect::connection::{Connection, topic_name};
use crate::ui::output::Stdout;

/// The node may read hundreds of backups, and download the whole topic to check it.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(600);

/// Arguments of `floe topic restore`.
#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// Name of the topic in the backups
    topic: String,
    /// Copy the records into a new topic with this name and unlimited retention; the original may still exist
    #[arg(long = "as", value_name = "NEW_TOPIC", conflicts_with = "replace")]
    new_name: Option<String>,
    /// Replace the topic that has the name now; its records are dropped only with --accept-loss
    #[arg(long)]
    replace: bool,
    /// Ignore the backups after this time, such as 2026-03-01T12:00:00Z or @-10m
    #[arg(long, value_name = "TIMESTAMP", value_parser = parse_moment)]
    at: Option<Timestamp>,
    /// Which of the topics that have had the name to restore; --dry-run lists them
    #[arg(long, value_name = "ID", value_parser = parse_topic_id)]
    topic_id: Option<TopicId>,
    /// Check the backup and show what it would bring back, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Restore the rest if the backup lacks a partition, or if objects are missing or damaged
    #[arg(long)]
    accept_loss: bool,
    /// Only list the objects of tiered topics instead of reading them; faster, but misses damaged or archived ones
    #[arg(long)]
    no_verify: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

fn parse_topic_id(text: &str) -> Result<TopicId, &'static str> {
    TopicId::parse(text).ok_or("a topic id has 32 hexadecimal characters; --dry-run lists them")
}

pub(super) async fn run(args: RestoreArgs) -> Result<(), CommandError> {
    let name = topic_name(&args.topic, &args.connect.server)?;
    if let Some(new_name) = &args.new_name {
        topic_name(new_name, &args.connect.server)?;
    }
    let connection = Connection::open(&args.connect).await?;
    Box::pin(refuse_moving_time(&connection, &name, &args)).await?;

    let mut impact = QueueImpact::default();
    if args.new_name.is_none() && (args.replace || args.dry_run) {
        let is_tentative = args.dry_run || !args.accept_loss;
        impact = Box::pin(warn_of_replacement(&connection, name.clone(), is_tentative)).await;
        if outlook(&connection, &name)
            .await
            .is_some_and(|it| it.uncovered.contains(&name))
        {
            say(format_args!(
                "warning: no backup covers the existing topic '{name}', so its replacement cannot be undone"
            ));
        }
    }

    let details = Box::pin(send(request_of(&connection, &args), &args))
        .await
        .map_err(|error| explain(&connection, &error, &args))?;
    impact.dropped_jobs.retain(|_| details.replaced.is_some());

    let keeps_kafka_id = match (&args.new_name, args.dry_run) {
        (Some(_), _) => false,
        (None, true) => details.is_complete() && details.ancestor.is_none(),
        (None, false) => outlook(&connection, &name)
            .await
            .is_some_and(|it| it.has_former_kafka_id),
    };

    let mut out = Stdout::new();
    match args.output.output {
        OutputForm::Json => out.json(&impact.beside(document(&args, &details, keeps_kafka_id)))?,
        OutputForm::Table => {
            let header = [
                "PARTITION",
                "START",
                "END",
                "SAVED AT",
                "LOST UNTIL THEN",
                "LOST SINCE",
            ];
            let rows = details
                .restore
                .partitions
                .iter()
                .map(|it| cells(&details, it));
            out.table(&header, rows)?;
        }
    }
    out.flush()?;

    summarize(&args, &details);
    if args.new_name.is_none() {
        say_restarts(&details, keeps_kafka_id);
    }
    if args.dry_run {
        check_dry_run(&args, &details)?;
    }
    Ok(())
}

/// A relative time is another one whenever the command is repeated, so the node could not recognize the repetition.
async fn refuse_moving_time(
    connection: &Connection,
    name: &TopicName,
    args: &RestoreArgs,
) -> Result<(), CommandError> {
    let is_relative =
        typed("--at").is_some_and(|time| time.trim_start_matches('@').starts_with('-'));
    let Some(at) = args.at.filter(|_| is_relative && args.replace) else {
        return Ok(());
    };
    if !outlook(connection, name)
        .await
        .is_some_and(|it| it.is_restored)
    {
        return Ok(());
    }

    Err(CommandError::failed(format!(
        "topic '{name}' is restored already, and was not changed again"
    ))
    .at("an earlier attempt of this command may have completed")
    .next(format!("to rewind it, pass an absolute time:  --at {at}")))
}

fn request_of(connection: &Connection, args: &RestoreArgs) -> RestoreTopicRequest {
    let mut request = connection
        .admin_with_default_timeout(DEFAULT_TIMEOUT)
        .restore_topic(&args.topic);
    if let Some(at) = args.at {
        request = request.at_ms(at.as_millisecond());
    }
    if let Some(topic_id) = args.topic_id {
        request = request.topic_id(topic_id);
    }
    if let Some(new_name) = &args.new_name {
        request = request.new_name(new_name);
    }
    if args.replace {
        request = request.replace();
    }
    if args.dry_run {
        request = request.validate_only();
    }
    if args.accept_loss {
        request = request.accept_loss();
    }
    if args.no_verify {
        request = request.skip_verification();
    }
    request
}

/// Sends the request. If the name is taken, a dry run shows what `--replace` would do.
async fn send(
    request: RestoreTopicRequest,
    args: &RestoreArgs,
) -> Result<TopicRestoreDetails, Error> {
    let refusal = match request.clone().send_detailed().await {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => error,
        outcome => return outcome,
    };

    if !args.dry_run || args.new_name.is_some() {
        return Err(refusal);
    }
    request.replace().send_detailed().await.map_err(|_| refusal)
}

/// Fails if the same command without `--dry-run` would be refused.
fn check_dry_run(args: &RestoreArgs, details: &TopicRestoreDetails) -> Result<(), CommandError> {
    let replaced = details.replaced.as_ref();
    if replaced.is_some() && !args.replace {
        return Err(name_is_taken(args));
    }
    if details.is_ambiguous {
        return Err(CommandError::failed("several topics have had this name")
            .at("choose one of them with --topic-id"));
    }
    if args.accept_loss {
        return Ok(());
    }

    if !details.restore.losses.is_empty() {
        return Err(CommandError::failed("the backup is incomplete")
            .at("choose an earlier backup with --at, or restore the rest with --accept-loss"));
    }
    if replaced.is_some_and(|topic| topic.records != Some(0)) {
        return Err(CommandError::failed("the existing topic is not empty")
            .at("drop its records with --accept-loss, or restore under another name with --as"));
    }
    Ok(())
}

fn name_is_taken(args: &RestoreArgs) -> CommandError {
    if let Some(new_name) = &args.new_name {
        return CommandError::failed(format!("topic '{new_name}' already exists"))
            .at("an earlier restore may have completed; otherwise pass another name to --as");
    }

    CommandError::failed(format!("topic '{}' already exists", args.topic))
        .at("an earlier restore may have completed; if running clients have created the topic again, add --replace, or restore under another name with --as NEW_TOPIC")
}

fn explain(connection: &Connection, error: &Error, args: &RestoreArgs) -> CommandError {
    match error.kind() {
        ErrorKind::AlreadyExists => name_is_taken(args),
        // The cause is the state of the bucket or the cluster, so this is no usage error.
        ErrorKind::InvalidInput => CommandError::failed(error.to_string()),
        ErrorKind::TimedOut | ErrorKind::Unavailable if !args.dry_run => connection
            .explain(error)
            .at("a restore that has begun continues; repeat the command to wait for it, for a large topic with --no-verify or a longer --timeout")
            .unknown_if(true),
        _ => connection.explain(error),
    }
}

pub(super) fn time_of(at_ms: i64) -> String {
    Timestamp::from_millisecond(at_ms)
        .unwrap_or_default()
        .to_string()
}

fn cells(details: &TopicRestoreDetails, partition: &PartitionRestore) -> Vec<String> {
    let lost_since = details.lost_at_deletion.get(&partition.partition);

    vec![
        partition.partition.to_string(),
        partition.start_offset.to_string(),
        partition.end_offset.to_string(),
        partition
            .saved_at_ms
            .map_or_else(|| "never".to_owned(), time_of),
        partition
            .lost_offsets
            .map_or_else(|| "unknown".to_owned(), |count| count.to_string()),
        lost_since.map_or_else(|| "unknown".to_owned(), u64::to_string),
    ]
}

fn names(groups: &[GroupName]) -> Vec<&str> {
    groups.iter().map(GroupName::as_str).collect()
}

fn document(args: &RestoreArgs, details: &TopicRestoreDetails, keeps_kafka_id: bool) -> Value {
    let report = &details.restore;
    let partitions = report.partitions.iter().map(|it| {
        json!({
            "partition": it.partition.0,
            "start_offset": it.start_offset.0,
            "end_offset": it.end_offset.0,
            "saved_at_ms": it.saved_at_ms,
            "lost_offsets_until_saved": it.lost_offsets,
            "lost_offsets_since_saved": details.lost_at_deletion.get(&it.partition),
        })
    });

    json!({
        "name": args.new_name.as_ref().unwrap_or(&args.topic),
        "source_name": args.topic,
        "source_topic_id": details.source_id.map(|id| id.to_string()),
        "ancestor": details.ancestor.map(|id| id.to_string()),
        "restored": !args.dry_run,
        "topic_id": (!args.dry_run).then(|| report.topic_id.to_string()),
        "backup_at_ms": report.backup_at_ms,
        "replication": report.replication,
        "partitions": partitions.collect::<Vec<_>>(),
        "groups": names(&report.groups),
        "queues": names(&report.queues),
        "final_offsets": details.has_final_offsets,
        "earlier_offsets_at_ms": details.earlier_offsets_at_ms,
        "earlier_queues_at_ms": details.earlier_queues_at_ms,
        "skipped_groups": names(&report.skipped_groups),
        "losses": report.losses,
        "complete": details.is_complete(),
        "keeps_kafka_id": keeps_kafka_id,
        "replaced": details.replaced.as_ref().map(replaced_document),
        "history": Vec::from_iter(details.history.iter().map(history_document)),
        "earlier_records": details.earlier_records.as_ref().map(earlier_document),
    })
}

/// Says where the groups and queues continue.
fn say_positions(details: &TopicRestoreDetails) {
    let report = &details.restore;
    for (what, groups) in [
        ("with the committed offsets of the groups", &report.groups),
        ("with the positions of the queues", &report.queues),
        (
            "without the positions of the deleted groups and queues",
            &report.skipped_groups,
        ),
    ] {
        if !groups.is_empty() {
            say(format_args!("{what} {}", names(groups).join(", ")));
        }
    }

    if details.replaced.is_some() && !report.groups.is_empty() {
        say(
            "commits to the replaced topic are dropped, so a consumer may repeat the batch that it had at the deletion, even with transactions",
        );
    }
    if let Some(at_ms) = details.earlier_offsets_at_ms {
        let whose = if details.has_final_offsets {
            "the groups whose offsets were deleted or have expired"
        } else {
            "the groups"
        };
        say(format_args!(
            "{whose} get the offsets of {}, which are older than the records, so the work since then repeats",
            time_of(at_ms)
        ));
        say(
            "a group without a saved offset starts by its auto.offset.reset, and may skip restored records; set its position with floe group reset",
        );
    }
    if let Some(at_ms) = details.earlier_queues_at_ms {
        say(format_args!(
            "the queues get the positions of {}, which are older than the records, so the jobs since then run again",
            time_of(at_ms)
        ));
    }
}

fn summarize(args: &RestoreArgs, details: &TopicRestoreDetails) {
    let report = &details.restore;
    if let Some(replaced) = &details.replaced {
        say_replaced(&args.topic, replaced, args.dry_run);
    }

    let verb = if args.dry_run {
        "would restore"
    } else {
        "restored"
    };
    let target = match &args.new_name {
        Some(new_name) => format!(" as '{new_name}'"),
        None => String::new(),
    };
    say(format_args!(
        "{verb} topic '{}'{target} with replication factor {} from the backup of {}",
        args.topic,
        report.replication,
        time_of(report.backup_at_ms)
    ));
    say_alternatives(&args.topic, details);

    say_positions(details);

    if report
        .partitions
        .iter()
        .all(|partition| partition.end_offset.0 == 0)
    {
        say("the backup has no record of this topic");
    }

    report.losses.iter().for_each(say);
    if args.no_verify {
        say(
            "any tiered objects were only listed, so damaged or archived ones are not counted as lost",
        );
    }
    if args.new_name.is_some() {
        say(
            "the copy ends with that backup, keeps its records without a limit, and has no committed offsets",
        );
    }
    if args.new_name.is_none() || !details.lost_at_deletion.is_empty() {
        say_lost(details);
    }
}
