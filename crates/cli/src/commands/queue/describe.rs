//! `floe queue list` and `floe queue describe`.

use clap::Args;
use floe_admin::gaps::{NO_RESPONSE, Subject};
use floe_admin::queues::{QueueCounts, QueueDocument, QueuePartitionRow};
use floe_client::ErrorKind;
use floe_process::failure::{CommandError, ExitStatus};
use futures::StreamExt as _;

use super::{QueueArgs, explain, or_dash};
use crate::arguments::{ConnectArgs, OutputArgs};
use crate::connect::connection::Connection;
use crate::ui::output::Stdout;

/// Arguments of `floe queue list`.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

fn cells(counts: QueueCounts) -> Vec<String> {
    [counts.lag, counts.locked, counts.waiting]
        .map(or_dash)
        .into()
}

/// A client that may not read the redrive position sees all letters of the topic.
fn dead_letters(queue: &QueueDocument) -> String {
    or_dash(queue.pending_dead_letters.or(queue.dead_letters))
}

pub(super) async fn list(args: ListArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let mut report = connection.report().await?;
    let admin = connection.admin();
    let names = admin
        .queues()
        .await
        .map_err(|error| report.blame_outage(connection.explain(&error)))?;
    let loads = futures::stream::iter(&names)
        .map(|name| Box::pin(QueueDocument::load(&admin, name.as_str())));
    let loaded = loads.buffered(16).collect::<Vec<_>>().await;

    let mut rows = Vec::new();
    let mut failure = None;
    for (name, loaded) in names.iter().zip(loaded) {
        match loaded {
            Ok(row) => rows.push(row),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                let subject = Subject::Queue(name.to_string());
                report.gaps.add(subject, NO_RESPONSE);
                failure = Some(CommandError::new(
                    ExitStatus::Partial,
                    format!("the list is incomplete: {error}"),
                ));
            }
        }
    }

    let header = [
        "QUEUE",
        "TOPICS",
        "CONSUMERS",
        "LAG",
        "LOCKED",
        "WAITING",
        "DEAD-LETTERS",
    ];
    let queue_cells = |row: &QueueDocument| {
        let topics = or_dash(Some(row.topics.join(",")).filter(|it| !it.is_empty()));
        let first = vec![
            row.queue.escape_debug().to_string(),
            topics,
            row.members.to_string(),
        ];
        [first, cells(row.counts), vec![dead_letters(row)]].concat()
    };
    report.print_rows(
        args.output.output,
        &rows,
        |row| row.gaps.clone(),
        |out| out.table(&header, rows.iter().map(queue_cells)),
    )?;
    failure.map_or(Ok(()), Err)
}

pub(super) async fn describe(args: QueueArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let mut report = connection.report().await?;
    let loaded = QueueDocument::load(&connection.admin(), &args.queue).await;
    let loaded = loaded.map_err(|error| explain(&connection, &error, &args.queue));
    let mut queue = loaded.map_err(|error| report.blame_outage(error))?;
    queue.find_ages(&connection.client).await;

    report.gaps = queue.gaps.clone();
    report.print(args.output.output, &queue, |out| print(&queue, out))
}

fn print(queue: &QueueDocument, out: &mut Stdout) -> Result<(), CommandError> {
    let letters = match &queue.dead_letter_topic {
        Some(topic) => format!("{} in topic {topic}", dead_letters(queue)),
        None if queue.settings.is_empty() => "-".to_owned(),
        None => "not kept".to_owned(),
    };
    out.fields(vec![
        ("queue", queue.queue.escape_debug().to_string()),
        ("consumers", queue.members.to_string()),
        ("lag", or_dash(queue.counts.lag)),
        ("dead letters", letters),
    ])?;

    let header = [
        "TOPIC",
        "PARTITION",
        "START",
        "LAG",
        "LOCKED",
        "WAITING",
        "AWAITING-DLQ",
        "OLDEST",
    ];
    out.line("")?;
    out.table(&header, queue.partitions.iter().map(partition_cells))?;

    let source = |is_default| if is_default { "default" } else { "set" }.to_owned();
    let settings = queue
        .settings
        .iter()
        .map(|it| vec![it.name.clone(), it.value.clone(), source(it.is_default)]);
    out.line("")?;
    out.table(&["SETTING", "VALUE", "SOURCE"], settings)
}

fn partition_cells(row: &QueuePartitionRow) -> Vec<String> {
    let oldest = row
        .oldest_at_ms
        .and_then(|ms| jiff::Timestamp::from_second(ms / 1000).ok());
    let first = vec![
        row.topic.clone(),
        row.partition.to_string(),
        or_dash(row.start_offset),
    ];
    let last = vec![or_dash(row.counts.dead), or_dash(oldest)];

    [first, cells(row.counts), last].concat()
}
