//! `floe topic delete-records`: deletes the oldest records of a topic by moving its log start offsets forward.
//!
//! Invariants:
//! - All selected partitions are checked before any record is deleted.
//! - An offset beyond the end of a log is refused instead of rounded, so that a typo cannot empty a partition.

use std::collections::BTreeMap;

use clap::Args;
use floe_admin::offsets::{LogPosition, find_group_offsets, find_offsets};
use floe_admin::queues::TopicsChange;
use floe_admin::topics::{RemovalKind, Undo, UndoRow};
use floe_client::{Error, ErrorKind, Offset, PartitionIndex, PartitionRange, TopicInfo, TopicName};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::real_env;
use floe_process::stderr::say;
use futures::StreamExt as _;
use serde::Serialize;

use super::{counted, protection};
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs, absolute_position, parse_position};
use crate::commands::queue::check;
use crate::connect::connection::{Connection, topic_name};
use crate::ui::output::Stdout;

/// How many partitions are changed concurrently.
const PARTITIONS_AT_ONCE: usize = 16;

/// Arguments of `floe topic delete-records`.
#[derive(Args, Debug)]
pub(crate) struct DeleteRecordsArgs {
    /// Name of the topic
    topic: String,
    /// Delete the records before this position: an offset, end (or latest) for all records, or @TIME (a date,
    /// RFC 3339, epoch ms, or a relative time such as -7d; UTC unless it has a zone)
    #[arg(long, value_parser = parse_position, value_name = "POSITION", allow_hyphen_values = true)]
    before: LogPosition,
    /// Delete records only in these partitions [default: all partitions]
    #[arg(short = 'p', long, value_name = "N,...", value_delimiter = ',')]
    partition: Vec<u32>,
    /// Show the old and new start offsets without deleting anything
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
#[derive(Debug, Serialize)]
struct StartRow {
    topic: String,
    partition: u32,
    previous_log_start_offset: i64,
    log_start_offset: i64,
    high_watermark: i64,
    /// The most unfinished jobs that queues lose with the records.
    unfinished_jobs: Option<u64>,
    /// Whether the deletion of all these records can be undone, unless the partition loses none.
    undo: Option<UndoRow>,
}

impl StartRow {
    fn is_change(&self) -> bool {
        self.log_start_offset > self.previous_log_start_offset
    }

    fn range(&self) -> PartitionRange {
        let offsets = Offset(self.previous_log_start_offset)..Offset(self.log_start_offset);
        PartitionRange::new(PartitionIndex(self.partition), offsets)
    }

    fn cells(&self) -> Vec<String> {
        vec![
            self.topic.clone(),
            self.partition.to_string(),
            self.previous_log_start_offset.to_string(),
            self.log_start_offset.to_string(),
            self.high_watermark.to_string(),
        ]
    }
}

/// Runs `floe topic delete-records`.
pub(super) async fn run(args: DeleteRecordsArgs) -> Result<(), CommandError> {
    let topic = args.topic.as_str();
    topic_name(topic, &args.connect.server)?;
    let before = absolute_position(args.before, real_env()?.clock.wall_ms());
    let connection = Connection::open(&args.connect).await?;
    let info = match connection.admin().describe_topic(topic).await {
        Ok(info) => info,
        Err(error) => return Err(connection.explain_existing_topic(&error, topic).await),
    };
    protection::refuse_record_deletion(&info)?;
    refuse_compacted(&info, &connection.here())?;
    Box::pin(refuse_hidden_settings(&connection, &info)).await?;
    connection.check_partitions(topic, &args.partition).await?;
    let planned = Box::pin(plan(&connection, &args, before)).await;
    let mut rows = planned.map_err(|error| connection.explain(&error))?;
    refuse_beyond_end(&rows, &connection.here())?;
    Box::pin(count_jobs(&connection, &info, &mut rows, args.dry_run)).await;

    let mut saved = None;
    if rows.iter().any(StartRow::is_change) {
        saved = Box::pin(confirm_and_save(&connection, &args, &info.name, &mut rows)).await?;
    }

    let failures = match args.dry_run {
        true => Vec::new(),
        false => Box::pin(delete(&connection, &rows)).await,
    };
    rows.retain(|row| failures.iter().all(|(failed, _)| *failed != row.partition));
    let changed = rows.iter().filter(|row| row.is_change()).count();
    let failure = explain(&connection, &failures, changed);
    if failure.is_none() {
        let partitions = counted(changed, "partition");
        say(match (changed, args.dry_run) {
            (0, _) => format!("topic '{topic}' has no records before that position"),
            (_, true) => format!("dry run: records would be deleted from {partitions}"),
            (_, false) => format!("deleted records from {partitions}"),
        });
    }
    if let Some(saved) = saved.filter(|_| changed > 0) {
        say(saved.line());
    }
    if failure.is_none() || changed > 0 {
        let header = ["TOPIC", "PARTITION", "OLD START", "NEW START", "END"];
        Stdout::new().rows(args.output.output, &rows, &header, StartRow::cells)?;
    }
    failure.map_or(Ok(()), Err)
}

/// Says whether the deletion can be undone, and notes that in the rows. Unless this is a dry run, it then asks for consent,
/// has the records backed up if the topic is covered, and returns how that went.
async fn confirm_and_save(
    connection: &Connection,
    args: &DeleteRecordsArgs,
    topic: &TopicName,
    rows: &mut [StartRow],
) -> Result<Option<UndoRow>, CommandError> {
    let admin = connection.working_admin();
    let undo = Undo::ask(&admin, Some(topic), &BTreeMap::new(), connection.now_ms()).await;
    let promised = undo.before(topic, RemovalKind::Trim);
    say(promised.line());

    let mut saved = None;
    if !args.dry_run {
        let action = format!("delete records of topic '{topic}'");
        connection.confirm(args.confirm, &action).await?;
        saved = promised
            .save(&admin, topic, rows.iter().map(StartRow::range).collect())
            .await;
    }

    for row in rows.iter_mut().filter(|row| row.is_change()) {
        row.undo = Some(saved.as_ref().unwrap_or(&promised).clone());
    }
    Ok(saved)
}

/// Warns about the unfinished jobs among the records, and adds their numbers to the rows.
async fn count_jobs(
    connection: &Connection,
    info: &TopicInfo,
    rows: &mut [StartRow],
    is_dry_run: bool,
) {
    if !rows.iter().any(StartRow::is_change) {
        return;
    }

    let changed = rows.iter().filter(|row| row.is_change());
    let before = changed.map(|row| (PartitionIndex(row.partition), Offset(row.log_start_offset)));
    let change = TopicsChange::trim(&info.name, before.collect());
    let impact = check::topics(connection, change, is_dry_run).await;

    for row in rows {
        row.unfinished_jobs = impact.jobs_in(&row.topic, row.partition);
    }
}

/// Refuses a topic that is only compacted, as Kafka does. Its oldest records are still the current values of their
/// keys.
fn refuse_compacted(info: &TopicInfo, here: &str) -> Result<(), CommandError> {
    if info.configs.get("cleanup.policy").map(String::as_str) != Some("compact") {
        return Ok(());
    }
    let topic = &info.name;
    let what =
        format!("records cannot be deleted from topic '{topic}', which has cleanup.policy=compact");
    Err(CommandError::failed(what)
        .at("its oldest records can be the current values of their keys")
        .next(format!(
            "delete a key instead:  floe produce {topic} --key KEY --tombstone{here}"
        )))
}

/// Refuses a topic whose settings the user may not read, because it could be compacted. A node of an older release
/// does not report whether it hides them.
async fn refuse_hidden_settings(
    connection: &Connection,
    info: &TopicInfo,
) -> Result<(), CommandError> {
    match connection.admin().topic_settings(info).await {
        Ok(Some(_)) => Ok(()),
        Err(error) if error.kind() == ErrorKind::Incompatible => Ok(()),
        Err(error) => Err(connection.explain(&error)),
        Ok(None) => {
            let topic = &info.name;
            let what =
                format!("cannot check whether topic '{topic}' is compacted; nothing was deleted");
            Err(CommandError::failed(what).next(format!(
                "a superuser can allow the check:  floe acl add --allow USER --operation DescribeConfigs --topic {topic}"
            )))
        }
    }
}

/// The new start offset of each selected partition. A start offset never moves backward.
async fn plan(
    connection: &Connection,
    args: &DeleteRecordsArgs,
    before: LogPosition,
) -> Result<Vec<StartRow>, Error> {
    let topic = args.topic.as_str();
    // As in Kafka, the end is the high watermark, even if a transaction is open.
    let admin = connection.admin().select_partitions(&args.partition);
    let wanted = find_group_offsets(&admin, topic, before).await?;
    let starts = find_offsets(&admin, topic, LogPosition::Start).await?;
    // The ends are looked up last, so that no offset that was found above can be beyond them.
    let ends = find_group_offsets(&admin, topic, LogPosition::End).await?;
    let rows = wanted.into_iter().map(|(index, wanted)| {
        let start = starts.get(&index).copied().unwrap_or(Offset::ZERO);
        let end = ends.get(&index).copied().unwrap_or(start).max(start);
        StartRow {
            topic: topic.to_owned(),
            partition: index.0,
            previous_log_start_offset: start.0,
            log_start_offset: wanted.max(start).0,
            high_watermark: end.0,
            unfinished_jobs: Some(0),
            undo: None,
        }
    });
    Ok(rows.collect())
}

fn refuse_beyond_end(rows: &[StartRow], here: &str) -> Result<(), CommandError> {
    let is_beyond = |row: &&StartRow| row.log_start_offset > row.high_watermark;
    let Some(row) = rows.iter().find(is_beyond) else {
        return Ok(());
    };
    let what = format!(
        "offset {} is beyond the end of partition {}, which is {}; nothing was deleted",
        row.log_start_offset, row.partition, row.high_watermark
    );
    Err(CommandError::failed(what)
        .at("select partitions with --partition, or delete all records with --before end")
        .next(format!(
            "see the offsets:  floe topic describe {}{here}",
            row.topic
        )))
}

/// Moves the start offsets, and returns the partitions in which that failed, in ascending order.
async fn delete(connection: &Connection, rows: &[StartRow]) -> Vec<(u32, Error)> {
    let admin = &connection.working_admin();
    let changes = rows.iter().filter(|row| row.is_change());
    let requests = changes.map(|row| async move {
        let (partition, before) = (PartitionIndex(row.partition), Offset(row.log_start_offset));
        let trimmed = admin.trim(row.topic.as_str(), partition, before).await;
        trimmed.err().map(|error| (row.partition, error))
    });
    let outcomes = futures::stream::iter(requests).buffered(PARTITIONS_AT_ONCE);
    outcomes.filter_map(std::future::ready).collect().await
}

/// The command's error if some partitions failed, given that records were deleted from `changed` others.
fn explain(
    connection: &Connection,
    failures: &[(u32, Error)],
    changed: usize,
) -> Option<CommandError> {
    let (partition, error) = failures.first()?;
    let shown = connection.explain(error);
    let is_unknown = failures.iter().any(|(_, error)| error.is_outcome_unknown());
    if changed == 0 && !is_unknown {
        return Some(shown);
    }
    let what = format!(
        "records were deleted from {}, but the request failed for {}; partition {partition}: {error}",
        counted(changed, "partition"),
        counted(failures.len(), "partition"),
    );
    Some(shown.replace(ExitStatus::Partial, what))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_may_be_the_end_of_a_log_but_not_beyond_it() {
        let row = |partition, high_watermark| StartRow {
            topic: "t".to_owned(),
            partition,
            previous_log_start_offset: 0,
            log_start_offset: 5,
            high_watermark,
            unfinished_jobs: None,
            undo: None,
        };
        assert!(refuse_beyond_end(&[row(0, 9), row(1, 5)], "").is_ok());
        let refusal = refuse_beyond_end(&[row(0, 9), row(1, 4)], "").unwrap_err();
        let text = refusal.message().unwrap();
        assert!(text.contains("partition 1, which is 4"), "{text}");
    }
}
