//! `floe lake`: keeps topics as Iceberg tables.

mod catalog;
mod destination;
mod resume;
mod run;
mod status;

use std::time::Duration;

use clap::Subcommand;
use floe_lake::ClusterSource;
use floe_process::failure::CommandError;

use crate::arguments::ConnectArgs;
use crate::connect::connection::Connection;

/// How long a request to the cluster is retried, unless `--timeout` says otherwise.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The subcommands of `floe lake`.
#[derive(Debug, Subcommand)]
pub(crate) enum LakeCommand {
    /// Copy topics into Iceberg tables, and keep the tables current
    ///
    /// Each record that a read_committed consumer sees becomes exactly one row, even if the command is killed or runs
    /// twice. The tables hold all state. Whoever can read the destination can read the records, whatever the ACLs say.
    /// docs/analytics.md describes the tables.
    Run(run::RunArgs),
    /// Show how far each table of a destination has copied its topic
    ///
    /// The exit code is 1 if a table has stopped, and 5 if a table or its topic could not be examined.
    Status(status::StatusArgs),
    /// Continue a table that has stopped because its topic was restored, repaired or created again
    ///
    /// The partitions that cannot continue move to the position, and new rows get the next floe_generation. The table
    /// keeps its rows, so records that are copied again have one row in each generation. The exporter may keep running.
    Resume(resume::ResumeArgs),
}

pub(crate) async fn run(command: LakeCommand) -> Result<(), CommandError> {
    match command {
        LakeCommand::Run(args) => Box::pin(run::run(&args)).await,
        LakeCommand::Status(args) => Box::pin(status::run(&args)).await,
        LakeCommand::Resume(args) => Box::pin(resume::run(&args)).await,
    }
}

fn source_of(connection: &Connection, args: &ConnectArgs) -> ClusterSource {
    ClusterSource::new(&connection.client, args.timeout.unwrap_or(REQUEST_TIMEOUT))
}
