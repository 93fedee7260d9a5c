//! `floe lake status`: compares the tables of a destination with their topics.

use std::time::Duration;

use clap::Args;
use floe_lake::{Access, ClusterSource, TableState, TableStatus};
use floe_model::units::show_ms;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::real_env;
use floe_process::stderr::say;

use super::destination::DestinationArgs;
use crate::arguments::{ConnectArgs, OutputArgs};
use crate::connect::connection::Connection;
use crate::schemas::rows::explain;
use crate::ui::output::Stdout;

const HEADER: [&str; 7] = [
    "TABLE",
    "STATE",
    "ROWS",
    "LAG",
    "BEHIND",
    "UNDECODED",
    "SKIPPED",
];
/// How long an unavailable topic delays the report, unless `--timeout` says otherwise.
const TOPIC_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of manifests from which planning a query is slow.
const MANIFESTS_MANY: usize = 1000;

/// Arguments of `floe lake status`.
#[derive(Args, Debug)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    destination: DestinationArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: &StatusArgs) -> Result<(), CommandError> {
    let destination = args.destination.open(Access::Read, &real_env()?)?;
    let connection = Connection::open(&args.connect).await?;
    let timeout = args.connect.timeout.unwrap_or(TOPIC_TIMEOUT);
    let source = ClusterSource::new(&connection.client, timeout);

    let tables = destination.status(&source).await;
    let tables = tables.map_err(|error| explain(&connection, &error))?;
    Stdout::new().rows(args.output.output, &tables, &HEADER, cells)?;

    if tables.is_empty() {
        say("note: the destination has no table of Floe; the tables of a catalog need --config");
    }
    for table in &tables {
        warn(table, destination.is_maintained());
    }

    let count = |state| tables.iter().filter(|it| it.state == state).count();
    match (count(TableState::Stopped), count(TableState::Unknown)) {
        (0, 0) => Ok(()),
        (0, _) => Err(CommandError::new(
            ExitStatus::Partial,
            "not every table could be examined",
        )),
        (stopped, _) => Err(CommandError::failed(format!(
            "stopped tables: {stopped} of {}",
            tables.len()
        ))),
    }
}

fn cells(table: &TableStatus) -> Vec<String> {
    let state = match table.state {
        TableState::Current => "current",
        TableState::Behind => "behind",
        TableState::Stopped => "stopped",
        TableState::NoTopic => "no_topic",
        TableState::Unknown => "unknown",
    };
    let figures = [
        table.rows.map(|it| it.to_string()),
        table.lag_offsets.map(|it| it.to_string()),
        table.behind_ms.map(|ms| show_ms(ms - ms % 1000)),
        table.undecoded_rows.map(|it| it.to_string()),
        table.skipped_offsets.map(|it| it.to_string()),
    ];

    let mut cells = vec![table.table.clone(), state.to_owned()];
    cells.extend(figures.map(|it| it.unwrap_or_else(|| "-".to_owned())));
    cells
}

fn warn(table: &TableStatus, is_maintained: bool) {
    let name = &table.table;
    if let Some(reason) = &table.reason {
        say(format_args!("{name}: {reason}"));
    }

    if let Some(last) = table.skipped_ranges.last() {
        say(format_args!(
            "warning: {name} lacks records that retention removed first, most recently the offsets {} to {} of partition {}",
            last.start_offset,
            last.end_offset - 1,
            last.partition
        ));
    }
    if let Some(count) = table
        .manifests
        .filter(|it| !is_maintained && *it >= MANIFESTS_MANY)
    {
        say(format_args!(
            "warning: {name} has {count} manifests, which slows queries; rewrite its data files and manifests with the catalog's tools"
        ));
    }
}
