//! `floe group restore`: puts back the committed offsets that a backup has of one group.
//!
//! Nothing marks the time of a mistake, so the newest backup may already contain it. The command therefore lists the
//! backups before the one that it uses.
//!
//! Invariant: the command names every topic that it leaves out, and counts the offsets that the group will skip.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use floe_client::{ErrorKind, GroupDescription, OffsetsSummary, SavedOffsets, TopicName};
use floe_model::ordering::CollectMap as _;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::moves::{
    HEADER, MoveRow, Target, describe_if_exists, describe_topic, note_members, replace, rows,
};
use super::stale_commits;
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs, OutputForm, parse_moment};
use crate::connect::connection::{Connection, topic_name};
use crate::ui::output::Stdout;

/// The node may read hundreds of backups until it finds the group.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(600);

/// Arguments of `floe group restore`.
#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// Name of the consumer group
    group: String,
    /// Ignore the backups after this time, such as 2026-03-01T12:00:00Z or @-10m [default: use the newest backup that has
    /// offsets of the group]
    #[arg(long, value_name = "TIMESTAMP", value_parser = parse_moment)]
    at: Option<Timestamp>,
    /// Restore only the offsets in this topic [default: all topics]
    #[arg(long)]
    topic: Option<String>,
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

/// Runs `floe group restore`.
pub(super) async fn run(args: RestoreArgs) -> Result<(), CommandError> {
    let group = args.group.as_str();
    if let Some(topic) = &args.topic {
        topic_name(topic, &args.connect.server)?;
    }
    let connection = Connection::open(&args.connect).await?;
    if connection.is_queue(group).await {
        return Err(refuse_queue(&connection, group));
    }

    let saved = find(&connection, &args).await?;
    let targets = targets_of(&connection, &saved).await?;
    let before = describe_if_exists(&connection, group).await?;
    let rows = rows(&targets, before.as_ref());

    let is_unchanged = rows
        .iter()
        .all(|it| it.previous_offset == Some(it.new.offset));
    if is_unchanged && args.at.is_none() {
        list_backups(&saved);
        let what = format!("the newest backup has the offsets that group '{group}' has now");
        return Err(
            CommandError::failed(what).next("choose a backup from before the mistake:  --at TIME")
        );
    }

    if !args.dry_run {
        let time = time_of(saved.backup_at_ms);
        let action = format!("restore the offsets of group '{group}' from the backup of {time}");
        connection.confirm(args.confirm, &action).await?;
        replace(&connection, group, &targets).await?;
    }

    let mut out = Stdout::new();
    match args.output.output {
        OutputForm::Json => out.json(&document(&args, &saved, &rows))?,
        OutputForm::Table => out.table(&HEADER, rows.iter().map(MoveRow::cells))?,
    }
    out.flush()?;

    summarize(&args, &saved, &rows, before.as_ref());
    connection.note_hidden_topics(args.output.output).await;
    stale_commits::check(before.as_ref(), &rows, args.dry_run)
}

fn refuse_queue(connection: &Connection, queue: &str) -> CommandError {
    let what = format!("'{queue}' is a queue, not a consumer group");

    CommandError::new(ExitStatus::NotFound, what)
        .at("the audit log has the positions that a reset, a purge or a deletion has replaced")
        .next(format!(
            "move it back:  floe queue reset {queue} --topic TOPIC --partition N --to OFFSET{}",
            connection.here()
        ))
}

/// Fails unless a backup has offsets of the group that still apply.
async fn find(connection: &Connection, args: &RestoreArgs) -> Result<SavedOffsets, CommandError> {
    let admin = connection.admin_with_default_timeout(SEARCH_TIMEOUT);
    let at_ms = args.at.map(Timestamp::as_millisecond);
    let found = admin.saved_group_offsets(&args.group, args.topic.as_deref(), at_ms);

    let from_audit_log = format!(
        "put back the offsets from the audit log:  floe group reset {} --from-file FILE --remove-members{}",
        args.group,
        connection.here()
    );
    let what = match found.await {
        Ok(Some(saved)) if !saved.topics.is_empty() => return Ok(saved),
        Ok(Some(saved)) => format!(
            "the offsets in the backup of {} no longer apply, because these topics were deleted, created again, restored or repaired since: {}",
            time_of(saved.backup_at_ms),
            changed_topics(&saved).join(", ")
        ),
        Ok(None) => {
            let when = args.at.map_or("", |_| " at or before that time");
            let place = args.topic.as_ref().map(|it| format!(" in topic '{it}'"));
            let place = place.unwrap_or_default();
            let what = format!(
                "no backup{when} has offsets of group '{}'{place}",
                args.group
            );

            // A reset would create a consumer group, which then blocks the name of a deleted queue.
            return Err(CommandError::failed(what)
                .next(format!("if it was a consumer group, {from_audit_log}"))
                .also("if it was a queue, create it again with floe queue create, and move it back with floe queue reset"));
        }
        // The cause is the state of the bucket or the cluster, so this is no usage error.
        Err(error) if error.kind() == ErrorKind::InvalidInput => error.to_string(),
        Err(error) => return Err(connection.explain(&error)),
    };
    Err(CommandError::failed(what).next(from_audit_log))
}

async fn targets_of(
    connection: &Connection,
    saved: &SavedOffsets,
) -> Result<Vec<Target>, CommandError> {
    let mut targets = Vec::new();

    for one in &saved.topics {
        let topic = describe_topic(connection, one.name.as_str()).await?;
        if one
            .offsets
            .iter()
            .any(|it| it.key.topic_id != topic.topic_id)
        {
            let what = format!("topic '{}' has just been created again", one.name);
            return Err(CommandError::failed(what).next("repeat the command"));
        }

        let offsets = one.offsets.iter().map(|it| (it.key.partition, it.offset));
        let metadata = one
            .offsets
            .iter()
            .map(|it| (it.key.partition, it.metadata.clone()));
        let mut target = Target {
            topic,
            offsets: offsets.collect_map(),
            metadata: metadata.collect_map(),
        };
        target.keep_in_log(connection).await?;
        targets.push(target);
    }
    Ok(targets)
}

fn time_of(at_ms: i64) -> Timestamp {
    Timestamp::from_millisecond(at_ms).unwrap_or_default()
}

fn changed_topics(saved: &SavedOffsets) -> Vec<&str> {
    saved.changed_topics.iter().map(TopicName::as_str).collect()
}

/// How many offsets the group moves forward in total.
fn skipped_offsets(rows: &[MoveRow]) -> i64 {
    let distances = rows
        .iter()
        .filter_map(|it| Some(it.new.offset - it.previous_offset?));
    distances.map(|distance| distance.max(0)).sum()
}

fn document(args: &RestoreArgs, saved: &SavedOffsets, rows: &[MoveRow]) -> Value {
    let earlier = saved.earlier.iter().map(|it| {
        json!({
            "backup_at_ms": it.backup_at_ms,
            "partitions": it.partitions,
            "offset_sum": it.offset_sum,
        })
    });

    json!({
        "group": args.group,
        "restored": !args.dry_run,
        "backup_at_ms": saved.backup_at_ms,
        "saved_at_ms": saved.saved_at_ms,
        "offsets": rows,
        "skipped_offsets": skipped_offsets(rows),
        "skipped_topics": changed_topics(saved),
        "earlier_backups": earlier.collect::<Vec<_>>(),
    })
}

fn summarize(
    args: &RestoreArgs,
    saved: &SavedOffsets,
    rows: &[MoveRow],
    before: Option<&GroupDescription>,
) {
    let verb = if args.dry_run {
        "would restore"
    } else {
        "restored"
    };
    say(format_args!(
        "{verb} group '{}' from the backup of {}, which has its offsets of {}",
        args.group,
        time_of(saved.backup_at_ms),
        time_of(saved.saved_at_ms)
    ));
    if let Some(before) = before {
        note_members(before, args.dry_run);
    }

    let skipped = skipped_offsets(rows);
    if skipped > 0 {
        say(format_args!(
            "warning: the group moves forward by {skipped} offsets, and skips those records; it had passed them at the time of the backup"
        ));
    }
    if !saved.changed_topics.is_empty() {
        say(format_args!(
            "warning: no offset is restored in these topics, because they were deleted, created again, restored or repaired since: {}",
            changed_topics(saved).join(", ")
        ));
    }
    if args.topic.is_none() {
        note_unsaved(saved, before);
    }

    if args.at.is_none() || args.dry_run {
        list_backups(saved);
    }
}

/// Warns of the partitions in which the group has committed only since the backup.
fn note_unsaved(saved: &SavedOffsets, before: Option<&GroupDescription>) {
    let restored = saved.topics.iter().flat_map(|topic| &topic.offsets);
    let restored: BTreeSet<_> = restored.map(|it| it.key).collect();

    let current = before.into_iter().flat_map(|group| &group.offsets);
    let count = current.filter(|it| !restored.contains(&it.key)).count();
    if count > 0 {
        say(format_args!(
            "warning: the group keeps its current offsets in {count} partitions for which the backup has none"
        ));
    }
}

fn list_backups(saved: &SavedOffsets) {
    if saved.earlier.is_empty() {
        return;
    }

    say(
        "if the mistake is older than the first of these backups, choose another with --at; a reset shows as a jump:",
    );
    let chosen = OffsetsSummary::of(saved);
    for it in std::iter::once(&chosen).chain(&saved.earlier) {
        say(format_args!(
            "  {:.3}  sum of offsets: {}, partitions: {}",
            time_of(it.backup_at_ms),
            it.offset_sum,
            it.partitions
        ));
    }
}
