//! `floe group reset`: replaces the committed offsets of a consumer group in one topic.
//!
//! Invariant: the old offsets are printed next to the new ones, so that a wrong reset can be undone.

use std::collections::BTreeMap;

use clap::Args;
use floe_client::{
    Admin, ErrorKind, GroupDescription, GroupPhase, Offset, PartitionIndex, TopicInfo,
    TopicPartition,
};
use floe_console::documents::SeekRow;
use floe_console::{LogPosition, find_group_offsets, find_offsets};
use floe_model::ordering::CollectMap as _;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::real_env;
use floe_process::stderr::say;
use serde::Serialize;

use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs, absolute_position};
use crate::connect::connection::{Connection, topic_name};
use crate::ui::output::Stdout;

type Offsets = BTreeMap<PartitionIndex, Offset>;

/// Arguments of `floe group reset`.
#[derive(Args, Debug)]
pub(crate) struct ResetArgs {
    /// Name of the consumer group
    group: String,
    /// Topic whose offsets are reset
    #[arg(long)]
    topic: String,
    /// Reset only this partition [default: all partitions]
    #[arg(short = 'p', long, value_name = "N")]
    partition: Option<u32>,
    /// New position: start (or earliest), end (or latest), an offset, or @TIME (a date, RFC 3339, epoch ms, or a
    /// relative time such as -10m; UTC unless it has a zone)
    #[arg(
        long,
        value_name = "POSITION",
        allow_hyphen_values = true,
        required_unless_present = "shift_by"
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

/// The change of one partition.
#[derive(Serialize)]
struct ResetRow {
    #[serde(flatten)]
    new: SeekRow,
    /// `None` if the group had no committed offset.
    previous_offset: Option<i64>,
}

impl ResetRow {
    fn cells(&self) -> Vec<String> {
        let previous = self.previous_offset;
        vec![
            self.new.topic.clone(),
            self.new.partition.to_string(),
            self.new.offset.to_string(),
            previous.map_or_else(|| "-".to_owned(), |offset| offset.to_string()),
        ]
    }
}

/// Runs `floe group reset`.
pub(super) async fn run(args: ResetArgs) -> Result<(), CommandError> {
    let (group, topic) = (args.group.as_str(), args.topic.as_str());
    topic_name(topic, &args.connect.server)?;
    let connection = Connection::open(&args.connect).await?;
    connection
        .check_partitions(topic, args.partition.as_slice())
        .await?;

    let info = match connection.admin().describe_topic(topic).await {
        Ok(info) => info,
        Err(error) => return Err(connection.explain_existing_topic(&error, topic).await),
    };
    let before = match connection.admin().describe_group(group).await {
        Ok(description) => Some(description),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => return Err(connection.explain_group(&error, group).await),
    };

    let offsets = match args.to {
        Some(to) => Box::pin(offsets_at(&connection, &args, to)).await?,
        None => {
            let committed = committed_offsets(&info, before.as_ref());
            Box::pin(shifted(&connection, &args, committed)).await?
        }
    };
    if !args.dry_run {
        connection
            .confirm(
                args.confirm,
                &format!("reset the offsets of group '{group}'"),
            )
            .await?;
        Box::pin(commit(&connection, group, &info, &offsets)).await?;
    }

    match &before {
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
        Some(before) if args.dry_run && before.phase != GroupPhase::Empty => say(format_args!(
            "warning: group '{group}' has active members; the reset fails unless they are stopped first"
        )),
        Some(_) => {}
    }
    if args.dry_run {
        say("dry run: no offset was changed");
    }
    let rows = rows(&info, &offsets, before.as_ref());
    let header = ["TOPIC", "PARTITION", "NEW OFFSET", "OLD OFFSET"];
    Stdout::new().rows(args.output.output, &rows, &header, ResetRow::cells)
}

async fn commit(
    connection: &Connection,
    group: &str,
    topic: &TopicInfo,
    offsets: &Offsets,
) -> Result<(), CommandError> {
    let named = offsets.iter().map(|(&partition, &offset)| {
        let topic = topic.name.clone();
        (TopicPartition { topic, partition }, offset)
    });
    let named: Vec<_> = named.collect();
    if let Err(error) = connection.working_admin().seek_group(group, &named).await {
        let shown = connection.explain_group(&error, group).await;
        return Err(shown.unknown_if(error.is_outcome_unknown()));
    }
    Ok(())
}

fn rows(topic: &TopicInfo, offsets: &Offsets, before: Option<&GroupDescription>) -> Vec<ResetRow> {
    let committed = committed_offsets(topic, before);
    let rows = offsets.iter().map(|(partition, offset)| ResetRow {
        new: SeekRow {
            topic: topic.name.to_string(),
            partition: partition.0,
            offset: offset.0,
        },
        previous_offset: committed.get(partition).map(|offset| offset.0),
    });
    rows.collect()
}

fn committed_offsets(topic: &TopicInfo, group: Option<&GroupDescription>) -> Offsets {
    let all = group.into_iter().flat_map(|group| &group.offsets);
    all.filter(|one| one.key.topic_id == topic.topic_id)
        .map(|one| (one.key.partition, one.offset))
        .collect_map()
}

/// The offset of a position in each selected partition.
async fn offsets_at(
    connection: &Connection,
    args: &ResetArgs,
    to: LogPosition,
) -> Result<Offsets, CommandError> {
    let topic = args.topic.as_str();
    let place = absolute_position(to, real_env()?.clock.wall_ms());
    let admin = connection
        .admin()
        .select_partitions(args.partition.as_slice());

    let mut offsets = match find_group_offsets(&admin, topic, place).await {
        Ok(offsets) => offsets,
        Err(error) => return Err(connection.explain_existing_topic(&error, topic).await),
    };
    if let LogPosition::Offset(_) = place {
        let kept = keep_in_log(&admin, topic, &mut offsets).await;
        kept.map_err(|error| connection.explain(&error))?;
    }
    Ok(offsets)
}

/// Applies `--shift-by` to the committed offsets of the selected partitions.
async fn shifted(
    connection: &Connection,
    args: &ResetArgs,
    mut offsets: Offsets,
) -> Result<Offsets, CommandError> {
    offsets.retain(|index, _| args.partition.is_none_or(|only| only == index.0));
    if offsets.is_empty() {
        let what = format!(
            "group '{}' has no committed offset to shift in the selected partitions of '{}'",
            args.group, args.topic
        );
        return Err(CommandError::new(ExitStatus::NotFound, what).next("set one:  --to POSITION"));
    }

    for offset in offsets.values_mut() {
        offset.0 = offset.0.saturating_add(args.shift_by.unwrap_or(0));
    }

    let admin = connection
        .admin()
        .select_partitions(args.partition.as_slice());
    let kept = keep_in_log(&admin, &args.topic, &mut offsets).await;
    kept.map_err(|error| connection.explain(&error))?;
    Ok(offsets)
}

/// Clamps each offset to the range of its partition's log, and warns the user if an offset changes. A consumer would
/// treat an out-of-range committed offset as if nothing were committed.
async fn keep_in_log(
    admin: &Admin,
    topic: &str,
    offsets: &mut Offsets,
) -> Result<(), floe_client::Error> {
    let starts = find_offsets(admin, topic, LogPosition::Start).await?;
    let ends = find_group_offsets(admin, topic, LogPosition::End).await?;
    for (index, offset) in offsets {
        let start = starts.get(index).copied().unwrap_or(Offset::ZERO);
        let end = ends.get(index).copied().unwrap_or(start).max(start);
        let nearest = (*offset).clamp(start, end);
        if nearest != *offset {
            say(format_args!(
                "warning: partition {} has offsets {} to {}; the group's new offset is {} \
                 instead of {}",
                index.0, start.0, end.0, nearest.0, offset.0
            ));
            *offset = nearest;
        }
    }
    Ok(())
}
