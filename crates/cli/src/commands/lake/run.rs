//! `floe lake run`: checks the permissions and the destination, and runs the exporter.
//!
//! A signal ends the command at once, because the exporter may be dropped at any point.

use std::time::Duration;

use clap::Args;
use floe_broker::MemoryBound;
use floe_client::{GroupName, TopicName};
use floe_env::Env;
use floe_lake::{
    Access, ExportSettings, Exported, Exporter, Health, TABLES_MAX, matches_pattern, serve_health,
    table_name,
};
use floe_model::units::{parse_bytes, parse_duration, show_bytes};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use floe_process::{Signals, real_env};
use floe_server::config::value::parse_log_filter;
use floe_server::logging;
use serde::Serialize;

use super::destination::DestinationArgs;
use super::source_of;
use crate::arguments::{ConnectArgs, OutputArgs};
use crate::commands::apps::serve::listen;
use crate::connect::acl_advice::NeededAcls;
use crate::connect::connection::Connection;
use crate::schemas::rows::{RowArgs, check_named_topics, explain, select_topics};
use crate::ui::output::Stdout;

const INTERVAL_MIN: Duration = Duration::from_millis(100);
const RETENTION_MIN: Duration = Duration::from_hours(24);
/// How long the check of the backups' location may delay the start.
const BACKUPS_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `floe lake run`.
#[derive(Args, Debug)]
pub(crate) struct RunArgs {
    /// The topics, in whose names * stands for any characters. Matching topics that are created later are copied too
    #[arg(long, required = true, value_name = "PATTERN", value_delimiter = ',')]
    topics: Vec<String>,
    #[command(flatten)]
    destination: DestinationArgs,
    /// Stop when the tables have reached the current ends of their topics
    #[arg(long)]
    once: bool,
    /// The time between the commits of a table
    #[arg(long, default_value = "5m", value_name = "TIME", value_parser = parse_duration)]
    interval: Duration,
    /// Drop each UTC day of a table once all of it is older than this [default: keep everything]. It does not apply with a
    /// catalog
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    retention: Option<Duration>,
    /// The memory of the exporter, together with its schema parser; at least 256MiB
    #[arg(long, default_value = "512MiB", value_name = "SIZE", value_parser = parse_bytes)]
    memory: u64,
    /// Copy the tables' positions to this consumer group, so that its lag can be monitored
    #[arg(short = 'g', long, default_value = "floe-lake")]
    group: String,
    /// Serve /livez, /readyz and /metrics at this address, without TLS or authentication
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Log level: off, error, warn, info, debug, or filter directives such as info,floe_lake=debug
    #[arg(long, env = "FLOE_LOG", default_value = "info", hide_env_values = true, value_parser = parse_log_filter)]
    log: String,
    #[command(flatten)]
    rows: RowArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl RunArgs {
    fn settings(&self) -> Result<ExportSettings, CommandError> {
        if self.memory < MemoryBound::TOTAL_BYTES_MIN {
            let least = show_bytes(MemoryBound::TOTAL_BYTES_MIN);
            return Err(CommandError::usage(format!(
                "--memory must be at least {least}"
            )));
        }
        if self.interval < INTERVAL_MIN {
            return Err(CommandError::usage("--interval must be at least 100ms"));
        }
        if self.retention.is_some_and(|it| it < RETENTION_MIN) {
            return Err(CommandError::usage(
                "--retention must be at least 1d, because whole days are dropped",
            ));
        }
        GroupName::new(&self.group)
            .map_err(|error| CommandError::usage(format!("--group: {error}")))?;

        let schemas = self.rows.schemas.iter();
        let plain_subjects = schemas.map(|it| (it.topic.clone(), it.subject.to_string()));
        Ok(ExportSettings {
            patterns: self.topics.clone(),
            plain_subjects: plain_subjects.collect(),
            group: self.group.clone(),
            interval: self.interval,
            retention: self.retention,
            memory_bytes: self.memory,
        })
    }
}

pub(super) async fn run(args: &RunArgs) -> Result<(), CommandError> {
    let settings = args.settings()?;
    let env = real_env()?;
    let health = Health::default();
    logging::start(&args.log)?;
    let mut signals = Signals::install()?;

    let mut server = None;
    if let Some(addr) = &args.listen {
        let listener = listen(addr, "--listen", &env).await?;
        server = Some(serve_health(listener, health.clone(), &env));
    }

    let outcome = tokio::select! {
        outcome = Box::pin(export(args, &settings, &health, &env)) => outcome,
        () = signals.next() => interrupted(args),
    };
    if let Some(server) = server {
        server.shutdown().await;
    }
    outcome
}

fn interrupted(args: &RunArgs) -> Result<(), CommandError> {
    if !args.once {
        return Ok(());
    }
    let what = "a signal interrupted the command before the tables were current";
    Err(CommandError::new(ExitStatus::Partial, what).next("repeat the command to continue"))
}

async fn export(
    args: &RunArgs,
    settings: &ExportSettings,
    health: &Health,
    env: &Env,
) -> Result<(), CommandError> {
    loop {
        let connection = Connection::open(&args.connect).await?;
        let topics = check_topics(args, &connection).await?;
        let names = Vec::from_iter(topics.iter().map(TopicName::as_str));
        let connection = connection.needing(NeededAcls::to_consume(&names, Some(&args.group)));
        check_outside_backups(args, &connection).await?;

        let is_selected = |topic: &str| args.topics.iter().any(|it| matches_pattern(it, topic));
        let memory = MemoryBound::of(args.memory);
        let decoder = args.rows.decoder(&connection, memory, is_selected).await?;

        let destination = args.destination.open(Access::Write, env)?;
        if args.retention.is_some() && !destination.is_maintained() {
            let what = "--retention does not apply to the tables of a catalog";
            return Err(CommandError::usage(what).next("delete old rows with the catalog's tools"));
        }
        let failed = |error| explain(&connection, &error);
        destination.check().await.map_err(failed)?;

        let mut exporter = Exporter::new(
            Box::new(source_of(&connection, &args.connect)),
            Box::new(decoder),
            destination,
            settings.clone(),
            health.clone(),
        );
        exporter.check_access().await.map_err(failed)?;

        if args.once {
            let results = exporter.run_once().await.map_err(failed)?;
            return report(args, &connection, &results);
        }
        tracing::info!(topics = topics.len(), "following the topics");
        let error = exporter.follow().await;
        tracing::warn!(%error, "connecting to the cluster again");
    }
}

async fn check_topics(
    args: &RunArgs,
    connection: &Connection,
) -> Result<Vec<TopicName>, CommandError> {
    // A service must keep copying the other topics after one was deleted, so it only reports that.
    if args.once {
        check_named_topics(connection, &args.topics).await?;
    }
    let topics = select_topics(connection, &args.topics, |_| false).await?;

    if topics.len() > TABLES_MAX {
        let what = format!(
            "{} topics match, and an exporter serves {TABLES_MAX}",
            topics.len()
        );
        return Err(CommandError::usage(what).next("divide the topics among several exporters"));
    }
    if topics.is_empty() && args.once {
        let what = "no topic that you may read matches --topics";
        let next = format!("see the topics:  floe topic list{}", connection.here());
        return Err(CommandError::new(ExitStatus::NotFound, what).next(next));
    }
    if topics.is_empty() {
        say("warning: no topic that you may read matches --topics yet");
    }
    Ok(topics)
}

/// A user who may not describe the cluster does not learn where the backups are, and is not held up by that.
async fn check_outside_backups(
    args: &RunArgs,
    connection: &Connection,
) -> Result<(), CommandError> {
    let admin = connection.client.admin().timeout(BACKUPS_TIMEOUT);
    let status = admin.remote_status().await.ok();

    match status.and_then(|status| status.bucket) {
        Some(url) if args.destination.lies_within(&url) => Err(CommandError::usage(format!(
            "the destination lies within {url}, which has the cluster's backups"
        ))
        .next("choose another bucket or prefix, so that the tables' readers need no access to the backups")),
        Some(_) | None => Ok(()),
    }
}

#[derive(Serialize)]
struct Row {
    table: String,
    topic: String,
    added_rows: u64,
    error: Option<String>,
}

fn report(
    args: &RunArgs,
    connection: &Connection,
    results: &[Exported],
) -> Result<(), CommandError> {
    let rows = Vec::from_iter(results.iter().map(|result| Row {
        table: table_name(result.topic.as_str()),
        topic: result.topic.to_string(),
        added_rows: result.added_rows,
        error: result.error.as_ref().map(ToString::to_string),
    }));

    let header = ["TABLE", "TOPIC", "ADDED", "RESULT"];
    Stdout::new().rows(args.output.output, &rows, &header, |row| {
        let result = row.error.as_ref().map_or("current", |_| "failed");
        let added = row.added_rows.to_string();
        vec![
            row.table.clone(),
            row.topic.clone(),
            added,
            result.to_owned(),
        ]
    })?;

    match results.iter().find_map(|result| result.error.as_ref()) {
        Some(error) => Err(explain(connection, error)),
        None => Ok(()),
    }
}
