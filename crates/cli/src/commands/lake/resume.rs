//! `floe lake resume`: chooses where a table continues after its topic's history has changed.

use clap::Args;
use floe_admin::offsets::{LogPosition, find_offsets};
use floe_lake::{Access, LakeError, Resumption, table_name};
use floe_process::failure::CommandError;
use floe_process::real_env;

use super::destination::DestinationArgs;
use super::source_of;
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs, absolute_position, parse_position};
use crate::connect::connection::{Connection, topic_name};
use crate::schemas::rows::explain;
use crate::ui::output::Stdout;

const HEADER: [&str; 4] = ["PARTITION", "OLD", "NEW", "GENERATION"];

/// Arguments of `floe lake resume`.
#[derive(Args, Debug)]
pub(crate) struct ResumeArgs {
    /// Name of the table, or of its topic
    table: String,
    /// Where to continue: start, end, an offset, or @TIME (a date, RFC 3339, epoch ms, or a relative time such as -1h)
    #[arg(long, value_name = "POSITION", value_parser = parse_position)]
    from: LogPosition,
    /// Also move the partitions that could continue, for example after the table was rolled back
    #[arg(long)]
    all_partitions: bool,
    /// Show the old and new offsets without changing them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    destination: DestinationArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

pub(super) async fn run(args: &ResumeArgs) -> Result<(), CommandError> {
    topic_name(&args.table, &args.connect.server)?;
    let access = if args.dry_run {
        Access::Read
    } else {
        Access::Write
    };
    let destination = args.destination.open(access, &real_env()?)?;
    let connection = Connection::open(&args.connect).await?;
    let failed = |error: LakeError| match error {
        LakeError::NotStopped(_) => explain(&connection, &error)
            .next("to copy records again or to skip them anyway, add --all-partitions"),
        _ => explain(&connection, &error),
    };

    let table = table_name(&args.table);
    let topic = destination.topic_of(&table).await.map_err(failed)?;
    let from = absolute_position(args.from, connection.now_ms());
    let offsets = match find_offsets(&connection.working_admin(), topic.as_str(), from).await {
        Ok(offsets) => offsets,
        Err(error) => {
            return Err(connection
                .explain_existing_topic(&error, topic.as_str())
                .await);
        }
    };

    if !args.dry_run {
        let action = format!("move the position of the table {table}");
        connection.confirm(args.confirm, &action).await?;
    }
    let resumption = Resumption {
        table,
        offsets: offsets.values().map(|it| it.0).collect(),
        moves_all: args.all_partitions,
        is_dry_run: args.dry_run,
    };
    let source = source_of(&connection, &args.connect);
    let moves = destination
        .resume(&source, &resumption)
        .await
        .map_err(failed)?;

    let shown = |offset: Option<i64>| offset.map_or("-".to_owned(), |it| it.to_string());
    Stdout::new().rows(args.output.output, &moves, &HEADER, |it| {
        vec![
            it.partition.to_string(),
            shown(it.old_offset),
            shown(it.new_offset),
            it.generation.to_string(),
        ]
    })
}
