//! `floe query`: converts topics to Parquet files, and lets DuckDB answer a query about them.
//!
//! Invariant: DuckDB runs only after every topic has been read completely.

mod engine;
mod folder;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use floe_admin::offsets::{LogPosition, find_group_offsets, find_offsets};
use floe_broker::MemoryBound;
use floe_client::{ErrorKind, TopicName};
use floe_env::FolderBucket;
use floe_lake::query::{Extractor, Selection, View};
use floe_lake::{ClusterSource, LakeError, Source as _, Store, table_name};
use floe_model::units::parse_bytes;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use floe_process::{Signals, real_env};

use self::folder::Folder;
use crate::arguments::{ConnectArgs, OutputArgs, absolute_position, parse_position};
use crate::connect::acl_advice::NeededAcls;
use crate::connect::connection::Connection;
use crate::connect::offline::name_offline;
use crate::schemas::rows::{self, RowArgs, check_named_topics, select_topics};
use crate::ui::progress;

const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Arguments of `floe query`.
#[derive(Args, Debug)]
pub(crate) struct QueryArgs {
    /// The query, in DuckDB's SQL. Without it, the command opens DuckDB's shell, or with --keep only writes the files
    #[arg(required_unless_present = "topics", value_name = "SQL")]
    query: Option<String>,
    /// Also read these topics, in whose names * stands for any characters
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    topics: Vec<String>,
    /// Where to start in each partition: start, an offset, or @TIME (a date, RFC 3339, epoch ms, or a relative time such
    /// as -1h)
    #[arg(long, default_value = "start", value_name = "POSITION", value_parser = parse_position)]
    offset: LogPosition,
    /// Fail if the records' keys, values and headers exceed this size
    #[arg(long, default_value = "1GiB", value_name = "SIZE", value_parser = parse_bytes)]
    max_bytes: u64,
    /// Leave the Parquet files in this new or empty folder, in one subfolder for each table
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    #[command(flatten)]
    rows: RowArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn run(args: QueryArgs) -> Result<(), CommandError> {
    let runs_engine = args.query.is_some() || args.keep.is_none();
    if runs_engine {
        engine::check_installed().await?;
    }

    let connection = Connection::open(&args.connect).await?;
    let topics = topics_of(&args, &connection).await?;
    let names: Vec<&str> = topics.iter().map(TopicName::as_str).collect();
    let connection = connection.needing(NeededAcls::to_consume(&names, None));

    // From here on, a signal must not end the process before the folder is removed.
    let mut signals = Signals::install()?;
    let mut folder = Folder::create(args.keep.as_deref())?;
    let statements = tokio::select! {
        statements = Box::pin(convert(&args, &connection, &topics, &folder)) => statements?,
        () = signals.next() => return Err(CommandError::failed("interrupted by a signal")),
    };
    let views = folder.complete(&statements)?;

    match &args.query {
        Some(query) => tokio::select! {
            answered = engine::answer(&views, query, args.output.output) => answered,
            () = signals.next() => Err(CommandError::failed("interrupted by a signal")),
        },
        None if runs_engine => engine::open_shell(&views).await,
        None => {
            say(format_args!("wrote {}", folder.path().display()));
            args.output
                .json_only(&serde_json::json!({ "folder": folder.path().to_string_lossy() }))
        }
    }
}

async fn topics_of(
    args: &QueryArgs,
    connection: &Connection,
) -> Result<Vec<TopicName>, CommandError> {
    let query = args.query.as_deref().unwrap_or_default();
    let query = query.to_ascii_lowercase();
    let words = query.split(|it: char| !it.is_alphanumeric() && it != '_');
    let words: Vec<&str> = words.collect();

    check_named_topics(connection, &args.topics).await?;
    let is_named = |topic: &str| words.contains(&table_name(topic).as_str());
    let topics = select_topics(connection, &args.topics, is_named).await?;
    if topics.is_empty() {
        let what = "the query and --topics name no topic that you may read";
        return Err(CommandError::new(ExitStatus::NotFound, what).next(format!(
            "write dots and hyphens in a query as underscores, and see the topics:  floe topic list{}",
            connection.here()
        )));
    }
    Ok(topics)
}

/// Writes the files, and returns the statements that create the views.
async fn convert(
    args: &QueryArgs,
    connection: &Connection,
    topics: &[TopicName],
    folder: &Folder,
) -> Result<Vec<String>, CommandError> {
    let is_selected = |topic: &str| topics.iter().any(|it| it.as_str() == topic);
    let starting = args
        .rows
        .decoder(connection, MemoryBound::default(), is_selected);
    let mut decoder = starting.await?;

    let timeout = args.connect.timeout.unwrap_or(READ_TIMEOUT);
    let source = ClusterSource::new(&connection.client, timeout);
    let start = absolute_position(args.offset, connection.now_ms());

    let mut selections = Vec::new();
    for topic in topics {
        match Box::pin(select(args, connection, &source, topic, start)).await {
            Ok(selection) => selections.push(selection),
            Err(error) => return Err(explain(connection, topic, &error).await),
        }
    }

    let ranges = selections.iter().flat_map(|it| &it.ranges);
    let total = ranges.map(|it| it.end.abs_diff(it.start)).sum();
    let bar = progress::bar("reading", Some(total));
    let bucket = FolderBucket::new(folder.path().to_owned(), &real_env()?);
    let mut extractor = Extractor {
        source: &source,
        decoder: &mut decoder,
        store: Store::new(Arc::new(bucket)),
        limit_bytes: args.max_bytes,
        read_bytes: 0,
        on_progress: &|offsets| bar.inc(offsets),
    };

    let mut statements = Vec::new();
    for selection in &selections {
        let view = match extractor.extract(selection).await {
            Ok(view) => view,
            Err(error) => {
                bar.finish_and_clear();
                return Err(explain(connection, &selection.topic, &error).await);
            }
        };

        bar.suspend(|| warn(&selection.topic, &view));
        statements.push(view.statement);
    }
    bar.finish_and_clear();
    Ok(statements)
}

/// Finds the offsets from `start` to the end of each partition.
async fn select(
    args: &QueryArgs,
    connection: &Connection,
    source: &ClusterSource,
    topic: &TopicName,
    start: LogPosition,
) -> Result<Selection, LakeError> {
    // The high watermarks are read first, so that new records are not mistaken for an open transaction.
    let admin = connection.working_admin();
    let watermarks = find_group_offsets(&admin, topic.as_str(), LogPosition::End).await?;
    let state = source.describe(topic).await?;
    let state = state.ok_or_else(|| LakeError::Replaced(topic.to_string()))?;
    let wanted = find_offsets(&admin, topic.as_str(), start).await?;

    let mut pairs = state.partitions.iter().zip(watermarks.values());
    if pairs.any(|(partition, watermark)| partition.end_offset < watermark.0) {
        say(format_args!(
            "note: '{topic}' is read only up to a transaction that is still open"
        ));
    }

    let pairs = state.partitions.iter().zip(wanted.values());
    let ranges = pairs.map(|(partition, wanted)| {
        let first = wanted.0.max(partition.start_offset);
        first.min(partition.end_offset)..partition.end_offset
    });
    Ok(Selection {
        topic: topic.clone(),
        ranges: ranges.collect(),
        from_ms: match start {
            LogPosition::Time(from_ms) => from_ms,
            _ => i64::MIN,
        },
        state,
        plain_subject: args.rows.subject_of(topic.as_str()),
    })
}

fn warn(topic: &TopicName, view: &View) {
    if view.undecoded_count > 0 {
        say(format_args!(
            "warning: {} of {} records of '{topic}' were not decoded; their rows have the reason in floe_error",
            view.undecoded_count, view.row_count
        ));
    }
    for note in &view.notes {
        say(format_args!("note: in '{topic}', {note}"));
    }
}

async fn explain(connection: &Connection, topic: &TopicName, error: &LakeError) -> CommandError {
    let shown = rows::explain(connection, error);

    match error {
        LakeError::TooLarge { .. } => {
            shown.next("read only recent records with --offset @-1h, or raise --max-bytes")
        }
        LakeError::Overtaken { .. } => {
            shown.next("repeat the query, or read fewer records with --offset @-1h")
        }
        LakeError::Cluster(cause)
            if matches!(cause.kind(), ErrorKind::Unavailable | ErrorKind::TimedOut) =>
        {
            let shown = Box::pin(name_offline(connection, topic.as_str(), shown)).await;
            shown.next(format!("find the cause:  floe doctor{}", connection.here()))
        }
        _ => shown,
    }
}
