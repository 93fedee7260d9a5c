//! `floe group`: lists, describes and deletes consumer groups, and resets or restores their offsets.

mod lag;
mod moves;
mod offsets_file;
mod reset;
mod restore;
mod stale_commits;

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};
use floe_admin::gaps::Gaps;
use floe_admin::groups::{GroupRow, phase_name};
use floe_admin::offsets::LogPosition;
use floe_client::{ErrorKind, GroupList, GroupListing, Offset, PartitionIndex};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use serde::Serialize;
use serde_json::json;

use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs};
use crate::connect::connection::Connection;
use crate::ui::gaps::Report;

/// Subcommands of `floe group`.
#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// List consumer groups with their lag
    List(ListArgs),
    /// Show the members, committed offsets and lag of a group
    Describe(lag::DescribeArgs),
    /// Reset the committed offsets of a group
    ///
    /// The group must have no active members, unless you pass --remove-members. An offset outside a partition's log
    /// is replaced by the nearest valid offset, with a warning. If the group does not exist, it is created, and its
    /// first member starts at these offsets.
    Reset(reset::ResetArgs),
    /// Restore the committed offsets of a group from a backup
    ///
    /// This undoes a reset or a deletion of the group. Its consumers can keep running: they are removed from the
    /// group, join again, and continue at the restored offsets. A backup from after the mistake contains the mistake,
    /// so compare the listed backups with --dry-run, and choose an earlier one with --at.
    Restore(restore::RestoreArgs),
    /// Delete a group that has no active members
    Delete(DeleteArgs),
}

/// Arguments of `floe group list`.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe group delete`.
#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// Name of the consumer group
    group: String,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Succeed if the group does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

#[derive(Serialize)]
struct ListRow {
    #[serde(flatten)]
    summary: GroupRow,
    /// `None` if it is not known for every partition.
    lag: Option<i64>,
    #[serde(skip)]
    gaps: Gaps,
}

/// Runs `floe group`.
pub(crate) async fn run(command: GroupCommand) -> Result<(), CommandError> {
    match command {
        GroupCommand::List(args) => list(args).await,
        GroupCommand::Describe(args) => lag::describe(args).await,
        GroupCommand::Reset(args) => reset::run(args).await,
        GroupCommand::Restore(args) => Box::pin(restore::run(args)).await,
        GroupCommand::Delete(args) => delete(args).await,
    }
}

async fn list(args: ListArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let list = connection.admin().groups().await;
    let list = list.map_err(|error| connection.explain(&error))?;
    let missing = match missing_groups(&list).map(|error| error.next(connection.see_status())) {
        // An empty table would wrongly suggest that no groups exist.
        Some(error) if error.status() == ExitStatus::Unavailable => return Err(error),
        missing => missing,
    };

    let cluster = connection.cluster().await?;
    let mut report = Report::new(&cluster);
    if missing.is_some() {
        let silent_nodes = Vec::from_iter(list.silent.iter().flatten().copied());
        report.gaps.add_coordinators(&cluster, &silent_nodes);
    }

    let totals = Box::pin(lag::totals(&connection, &cluster.nodes, &list.groups)).await;
    let row = |(listing, total): (&GroupListing, lag::TotalLag)| ListRow {
        summary: GroupRow {
            group: listing.group.to_string(),
            phase: phase_name(listing.phase),
            members: listing.members,
        },
        lag: total.records,
        gaps: total.gaps,
    };
    let rows: Vec<_> = list.groups.iter().zip(totals).map(row).collect();

    let cells = |row: &ListRow| {
        vec![
            row.summary.group.clone(),
            row.summary.phase.to_owned(),
            row.summary.members.to_string(),
            row.lag
                .map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
        ]
    };
    let header = ["GROUP", "STATE", "MEMBERS", "LAG"];
    report.print_rows(
        args.output.output,
        &rows,
        |row| row.gaps.clone(),
        |out| out.table(&header, rows.iter().map(cells)),
    )?;
    missing.map_or(Ok(()), Err)
}

/// The error for a list that is incomplete because some coordinators are unavailable.
fn missing_groups(list: &GroupList) -> Option<CommandError> {
    let GroupList {
        coordinators,
        silent,
        ..
    } = list;
    let (status, whose) = match silent.len() {
        0 => return None,
        count if count == *coordinators => (ExitStatus::Unavailable, "no group can be listed"),
        _ => (ExitStatus::Partial, "the list is incomplete"),
    };
    let what = format!(
        "{whose}: {} of {coordinators} coordinators are unavailable",
        silent.len()
    );
    let nodes: BTreeSet<_> = silent.iter().flatten().map(|node| node.0).collect();
    let nodes: Vec<_> = nodes.iter().map(u32::to_string).collect();
    let error = CommandError::new(status, what);
    Some(match nodes.is_empty() {
        true => error.at("they currently have no leader"),
        false => error.at(format!("they were last on node {}", nodes.join(", "))),
    })
}

/// Resolves the log position `place` to an offset in every partition. A timestamp after a partition's last record
/// resolves to the partition's last stable offset, and so does the end.
pub(crate) async fn find_offsets(
    connection: &Connection,
    topic: &str,
    place: LogPosition,
) -> Result<BTreeMap<PartitionIndex, Offset>, floe_client::Error> {
    floe_admin::offsets::find_offsets(&connection.admin(), topic, place).await
}

async fn delete(args: DeleteArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let (name, here) = (&args.group, connection.here());
    if connection.is_queue(name.as_str()).await {
        return Err(CommandError::new(
            ExitStatus::NotFound,
            format!("'{name}' is a queue, not a consumer group"),
        )
        .next(format!("to delete it:  floe queue delete {name}{here}")));
    }

    connection
        .confirm(args.confirm, &format!("delete group '{name}'"))
        .await?;
    let existed = match connection.working_admin().delete_group(name).await {
        Ok(()) => true,
        Err(error) if args.if_exists && error.kind() == ErrorKind::NotFound => false,
        Err(error) => {
            let shown = connection.explain_group(&error, name).await;
            return Err(shown.unknown_if(error.is_outcome_unknown()));
        }
    };

    let outcome = if existed { "deleted" } else { "did not exist" };
    say(format_args!("group '{name}' {outcome}"));
    args.output
        .json_only(&json!({ "group": name, "deleted": existed }))
}

#[cfg(test)]
mod tests {
    use floe_client::NodeId;

    use super::*;

    #[test]
    fn a_list_without_some_coordinators_is_no_success() {
        let said = |silent: &[Option<u32>]| {
            let list = GroupList {
                groups: Vec::new(),
                coordinators: 3,
                silent: silent.iter().map(|node| node.map(NodeId)).collect(),
            };
            let error = missing_groups(&list)?;
            Some((error.status(), error.message().unwrap()))
        };
        assert!(said(&[]).is_none());
        let (status, text) = said(&[Some(2), None]).unwrap();
        assert_eq!(status, ExitStatus::Partial);
        assert!(text.contains("2 of 3") && text.contains("node 2"), "{text}");
        let (status, text) = said(&[Some(2), Some(1), Some(2)]).unwrap();
        assert_eq!(status, ExitStatus::Unavailable);
        assert!(text.contains("node 1, 2"), "{text}");
    }
}
