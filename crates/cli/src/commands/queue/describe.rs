//! `floe queue list` and `floe queue describe`.

use clap::Args;
use floe_admin::queues::{QueueCounts, QueueDocument, QueuePartitionRow};
use floe_client::ErrorKind;
use floe_process::failure::{CommandError, ExitStatus};
use futures::StreamExt as _;

use super::{QueueArgs, explain, or_dash};
use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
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
    let admin = connection.admin();
    let names = admin
        .queues()
        .await
        .map_err(|error| connection.explain(&error))?;
    let loads = futures::stream::iter(&names)
        .map(|name| Box::pin(QueueDocument::load(&admin, name.as_str())));
    let (mut rows, mut failure) = (Vec::new(), None);
    for loaded in loads.buffered(16).collect::<Vec<_>>().await {
        match loaded {
            Ok(row) => rows.push(row),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                failure = Some(CommandError::new(
                    ExitStatus::Partial,
                    format!("the list is incomplete: {error}"),
                ))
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
    Stdout::new().rows(args.output.output, &rows, &header, |row| {
        let topics = or_dash(Some(row.topics.join(",")).filter(|it| !it.is_empty()));
        let first = vec![
            row.queue.escape_debug().to_string(),
            topics,
            row.members.to_string(),
        ];
        [first, cells(row.counts), vec![dead_letters(row)]].concat()
    })?;
    failure.map_or(Ok(()), Err)
}

pub(super) async fn describe(args: QueueArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let loaded = QueueDocument::load(&connection.admin(), &args.queue).await;
    let mut queue = loaded.map_err(|error| explain(&connection, &error, &args.queue))?;
    queue.find_ages(&connection.client).await;
    let (form, mut out) = (args.output.output, Stdout::new());
    out.document(form, &queue, |queue| {
        let letters = queue
            .dead_letter_topic
            .as_ref()
            .map(|topic| format!("{} in topic {topic}", dead_letters(queue)));
        vec![
            ("queue", queue.queue.escape_debug().to_string()),
            ("consumers", queue.members.to_string()),
            ("lag", or_dash(queue.counts.lag)),
            (
                "dead letters",
                letters.unwrap_or_else(|| {
                    if queue.settings.is_empty() {
                        "-"
                    } else {
                        "not kept"
                    }
                    .to_owned()
                }),
            ),
        ]
    })?;
    if form == OutputForm::Table {
        let partition = |row: &QueuePartitionRow| {
            let oldest = row
                .oldest_at_ms
                .and_then(|ms| jiff::Timestamp::from_second(ms / 1000).ok());
            let first = vec![
                row.topic.clone(),
                row.partition.to_string(),
                or_dash(row.start_offset),
            ];
            [
                first,
                cells(row.counts),
                vec![or_dash(row.counts.dead), or_dash(oldest)],
            ]
            .concat()
        };
        out.line("")?;
        out.table(
            &[
                "TOPIC",
                "PARTITION",
                "START",
                "LAG",
                "LOCKED",
                "WAITING",
                "AWAITING-DLQ",
                "OLDEST",
            ],
            queue.partitions.iter().map(partition),
        )?;
        out.line("")?;
        let source = |is_default| if is_default { "default" } else { "set" }.to_owned();
        let settings = queue
            .settings
            .iter()
            .map(|it| vec![it.name.clone(), it.value.clone(), source(it.is_default)]);
        out.table(&["SETTING", "VALUE", "SOURCE"], settings)?;
    }
    out.flush()
}
