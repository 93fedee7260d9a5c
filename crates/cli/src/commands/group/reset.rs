//! `floe group reset`: replaces the committed offsets of a consumer group in one topic, or with those of a file.
//!
//! Invariant: the old offsets are printed next to the new ones, so that a wrong reset can be undone.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use floe_admin::offsets::{LogPosition, find_group_offsets};
use floe_client::{ErrorKind, GroupDescription, GroupPhase, TopicInfo, TopicName, TopicPartition};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::real_env;
use floe_process::stderr::say;

use super::moves::{
    HEADER, MoveRow, Offsets, Target, committed_offsets, describe_if_exists, describe_topic,
    note_members, replace, rows,
};
use super::offsets_file;
use super::stale_commits;
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs, absolute_position};
use crate::connect::connection::{Connection, topic_name};
use crate::ui::output::Stdout;

/// Arguments of `floe group reset`.
#[derive(Args, Debug)]
pub(crate) struct ResetArgs {
    /// Name of the consumer group
    group: String,
    /// Topic whose offsets are reset
    #[arg(long, required_unless_present = "from_file")]
    topic: Option<String>,
    /// Reset only this partition [default: all partitions]
    #[arg(short = 'p', long, value_name = "N")]
    partition: Option<u32>,
    /// New position: start (or earliest), end (or latest), an offset, or @TIME (a date, RFC 3339, epoch ms, or a
    /// relative time such as -10m; UTC unless it has a zone)
    #[arg(
        long,
        value_name = "POSITION",
        allow_hyphen_values = true,
        required_unless_present_any = ["shift_by", "from_file"]
    )]
    to: Option<LogPosition>,
    /// Move each committed offset forward by N, or back if N is negative. Partitions without one are left alone
    #[arg(
        long,
        value_name = "N",
        allow_negative_numbers = true,
        conflicts_with = "to"
    )]
    shift_by: Option<i64>,
    /// Read the new offsets from this file, or from stdin for -. It lists TOPIC,PARTITION,OFFSET entries, separated by
    /// spaces or lines, like the audit log. It can also be a spreadsheet's CSV file, or the export of
    /// kafka-consumer-groups.sh, of which only this group's rows count
    #[arg(long, value_name = "FILE", conflicts_with_all = ["topic", "partition", "to", "shift_by"])]
    from_file: Option<PathBuf>,
    /// Remove active members from the group, so that they join again and continue at the new offsets
    #[arg(long)]
    remove_members: bool,
    /// Show the old and new offsets without changing them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

/// Runs `floe group reset`.
pub(super) async fn run(args: ResetArgs) -> Result<(), CommandError> {
    let group = args.group.as_str();
    if let Some(topic) = &args.topic {
        topic_name(topic, &args.connect.server)?;
    }
    let listed = args
        .from_file
        .as_deref()
        .map(|path| offsets_file::read(path, group));
    let listed = listed.transpose()?;

    let connection = Connection::open(&args.connect).await?;
    let before = describe_if_exists(&connection, group).await?;
    let targets = match (listed, &args.topic) {
        (Some(listed), _) => Box::pin(listed_targets(&connection, listed)).await?,
        (None, Some(topic)) => {
            vec![Box::pin(target_in(&connection, &args, topic, before.as_ref())).await?]
        }
        (None, None) => return Err(CommandError::usage("pass --topic or --from-file")),
    };

    if !args.dry_run {
        let action = format!("reset the offsets of group '{group}'");
        connection.confirm(args.confirm, &action).await?;
        if args.remove_members {
            Box::pin(replace(&connection, group, &targets)).await?;
        } else {
            Box::pin(commit(&connection, group, &targets)).await?;
        }
    }

    summarize(&connection, &args, before.as_ref()).await;
    let rows = rows(&targets, before.as_ref());
    Stdout::new().rows(args.output.output, &rows, &HEADER, MoveRow::cells)?;

    let expelled = before.as_ref().filter(|_| args.remove_members);
    stale_commits::check(expelled, &rows, args.dry_run)
}

async fn summarize(connection: &Connection, args: &ResetArgs, before: Option<&GroupDescription>) {
    let group = args.group.as_str();

    match before {
        None => {
            let verb = if args.dry_run {
                "would create"
            } else {
                "created"
            };
            let meant = connection.similar_group(group).await;
            let hint = meant.map(|meant| format!("; did you mean '{meant}'?"));
            let hint = hint.unwrap_or_default();
            say(format_args!("{verb} the new group '{group}'{hint}"));
        }
        Some(before) if args.remove_members => note_members(before, args.dry_run),
        Some(before) if args.dry_run && before.phase != GroupPhase::Empty => say(format_args!(
            "warning: group '{group}' has active members; the reset fails unless they are stopped first, or you pass --remove-members"
        )),
        Some(_) => {}
    }

    if args.dry_run {
        say("dry run: no offset was changed");
    }
}

async fn commit(
    connection: &Connection,
    group: &str,
    targets: &[Target],
) -> Result<(), CommandError> {
    let mut named = Vec::new();
    for target in targets {
        for (&partition, &offset) in &target.offsets {
            let topic = target.topic.name.clone();
            named.push((TopicPartition { topic, partition }, offset));
        }
    }

    if let Err(error) = connection.working_admin().seek_group(group, &named).await {
        let mut shown = connection.explain_group(&error, group).await;
        if matches!(error.kind(), ErrorKind::GroupNotEmpty | ErrorKind::Fenced) {
            shown = shown.also("or make them join again at the new offsets:  --remove-members");
        }
        return Err(shown.unknown_if(error.is_outcome_unknown()));
    }
    Ok(())
}

/// The offsets of `--from-file`.
async fn listed_targets(
    connection: &Connection,
    listed: BTreeMap<TopicName, Offsets>,
) -> Result<Vec<Target>, CommandError> {
    let mut targets = Vec::new();

    for (name, offsets) in listed {
        let partitions: Vec<_> = offsets.keys().map(|index| index.0).collect();
        connection
            .check_partitions(name.as_str(), &partitions)
            .await?;

        let topic = describe_topic(connection, name.as_str()).await?;
        let mut target = Target::new(topic, offsets);
        target.keep_in_log(connection).await?;
        targets.push(target);
    }
    Ok(targets)
}

/// The offsets of `--to` or `--shift-by`.
async fn target_in(
    connection: &Connection,
    args: &ResetArgs,
    topic: &str,
    before: Option<&GroupDescription>,
) -> Result<Target, CommandError> {
    connection
        .check_partitions(topic, args.partition.as_slice())
        .await?;
    let topic = describe_topic(connection, topic).await?;

    match args.to {
        Some(to) => offsets_at(connection, args, topic, to).await,
        None => {
            let committed = committed_offsets(&topic, before);
            shifted(connection, args, Target::new(topic, committed)).await
        }
    }
}

/// The offset of a position in each selected partition.
async fn offsets_at(
    connection: &Connection,
    args: &ResetArgs,
    topic: TopicInfo,
    to: LogPosition,
) -> Result<Target, CommandError> {
    let name = topic.name.as_str();
    let place = absolute_position(to, real_env()?.clock.wall_ms());
    let admin = connection
        .admin()
        .select_partitions(args.partition.as_slice());

    let offsets = match find_group_offsets(&admin, name, place).await {
        Ok(offsets) => offsets,
        Err(error) => return Err(connection.explain_existing_topic(&error, name).await),
    };

    let mut target = Target::new(topic, offsets);
    if let LogPosition::Offset(_) = place {
        target.keep_in_log(connection).await?;
    }
    Ok(target)
}

/// Applies `--shift-by` to the committed offsets of the selected partitions.
async fn shifted(
    connection: &Connection,
    args: &ResetArgs,
    mut target: Target,
) -> Result<Target, CommandError> {
    let offsets = &mut target.offsets;
    offsets.retain(|index, _| args.partition.is_none_or(|only| only == index.0));
    if offsets.is_empty() {
        let what = format!(
            "group '{}' has no committed offset to shift in the selected partitions of '{}'",
            args.group, target.topic.name
        );
        return Err(CommandError::new(ExitStatus::NotFound, what).next("set one:  --to POSITION"));
    }

    for offset in offsets.values_mut() {
        offset.0 = offset.0.saturating_add(args.shift_by.unwrap_or(0));
    }

    target.keep_in_log(connection).await?;
    Ok(target)
}
