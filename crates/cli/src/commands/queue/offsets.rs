//! `floe queue purge` and `floe queue reset`.
//!
//! Invariant: both print each partition's previous start offset, from which a reset brings the records back.

use std::io::{self, IsTerminal as _};

use clap::Args;
use floe_admin::offsets::LogPosition;
use floe_admin::queues::QueueMove;
use floe_client::{Error, QueueDescription};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::real_env;
use floe_process::stderr::say;
use serde::Serialize;

use super::{QueueArgs, check, explain, or_dash};
use crate::arguments::{ConfirmArgs, absolute_position};
use crate::connect::connection::Connection;
use crate::ui::output::Stdout;

/// Arguments of `floe queue purge`, which `floe queue reset` shares.
#[derive(Args, Debug)]
pub(crate) struct Selection {
    #[command(flatten)]
    common: QueueArgs,
    /// Only this topic [default: all topics of the queue]
    #[arg(long, short = 't')]
    topic: Option<String>,
    /// Only this partition of the topic
    #[arg(long, short = 'p', value_name = "N", requires = "topic")]
    partition: Option<u32>,
    /// Show what would be done, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

/// Arguments of `floe queue reset`.
#[derive(Args, Debug)]
pub(crate) struct ResetArgs {
    #[command(flatten)]
    selection: Selection,
    /// New position: start (or earliest), end (or latest), an offset, or @TIME (a date, RFC 3339, epoch ms, or a
    /// relative time such as -10m; UTC unless it has a zone)
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    to: LogPosition,
    /// Discard no job: where an unfinished job is older than the position, start at that job instead
    #[arg(long)]
    rewind_only: bool,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: u32,
    offset: i64,
    previous_offset: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    purged: Option<u64>,
}

#[derive(Serialize)]
struct ResetRow {
    #[serde(flatten)]
    row: Row,
    /// The most unfinished jobs that the reset discards.
    skipped_jobs: Option<u64>,
}

impl Row {
    fn new(one: &QueueMove, purged: Option<u64>) -> Self {
        Self {
            topic: one.target.topic.to_string(),
            partition: one.target.partition.0,
            offset: one.to.0,
            previous_offset: one.progress.map(|it| it.start_offset.0),
            purged,
        }
    }

    fn cells(&self, change: String) -> Vec<String> {
        vec![
            self.topic.clone(),
            self.partition.to_string(),
            change,
            or_dash(self.previous_offset),
        ]
    }
}

impl Selection {
    /// Describes the queue with only the selected topics.
    async fn describe(&self, connection: &Connection) -> Result<QueueDescription, CommandError> {
        let name = &self.common.queue;
        let described = connection.admin().describe_queue(name).await;
        let mut queue = described.map_err(|error| explain(connection, &error, name))?;

        let Some(topic) = &self.topic else {
            connection
                .note_hidden_topics(self.common.output.output)
                .await;
            return Ok(queue);
        };

        queue.topics.retain(|it| it.name.as_str() == topic);
        if queue.topics.is_empty() {
            let what = format!("queue '{name}' does not read topic '{topic}'");
            let next = format!(
                "see its topics:  floe queue describe {name}{}",
                connection.here()
            );
            return Err(CommandError::new(ExitStatus::NotFound, what).next(next));
        }

        connection
            .check_partitions(topic, self.partition.as_slice())
            .await?;
        Ok(queue)
    }

    async fn moves(
        &self,
        connection: &Connection,
        queue: &mut QueueDescription,
        to: LogPosition,
    ) -> Result<Vec<QueueMove>, Error> {
        let admin = connection
            .admin()
            .select_partitions(self.partition.as_slice());
        let moves = Box::pin(QueueMove::plan(&admin, queue, to)).await?;

        for warning in moves.iter().filter_map(|it| it.warning.as_ref()) {
            say(format_args!("warning: {warning}"));
        }
        Ok(moves)
    }
}

async fn confirm_purge(
    connection: &Connection,
    selection: &Selection,
    moves: &[QueueMove],
) -> Result<(), CommandError> {
    let count: u64 = moves.iter().filter_map(QueueMove::backlog).sum();
    let action = format!(
        "discard about {count} records of queue '{}'",
        selection.common.queue
    );

    if io::stdin().is_terminal() {
        connection.confirm_always(selection.confirm, &action).await
    } else {
        connection.confirm(selection.confirm, &action).await
    }
}

pub(super) async fn purge(selection: Selection) -> Result<(), CommandError> {
    let queue = &selection.common.queue;
    let connection = Connection::open(&selection.common.connect).await?;
    let mut described = selection.describe(&connection).await?;
    let moves = selection
        .moves(&connection, &mut described, LogPosition::End)
        .await;
    let moves = moves.map_err(|error| connection.explain(&error))?;

    let mut rows = Vec::new();
    let mut failure = None;
    if selection.dry_run {
        say("dry run: nothing was changed");
        rows.extend(moves.iter().map(|it| Row::new(it, it.backlog())));
    } else {
        confirm_purge(&connection, &selection, &moves).await?;

        let results = QueueMove::purge(&connection.working_admin(), queue, &moves).await;
        for (one, result) in moves.iter().zip(results) {
            match result {
                Ok(count) => rows.push(Row::new(one, Some(count))),
                Err(error) => failure = Some(error),
            }
        }
    }

    if let Some(error) = &failure
        && rows.is_empty()
    {
        return Err(explain(&connection, error, queue).unknown_if(error.is_outcome_unknown()));
    }

    let header = ["TOPIC", "PARTITION", "PURGED", "OLD OFFSET"];
    Stdout::new().rows(selection.common.output.output, &rows, &header, |it| {
        it.cells(or_dash(it.purged))
    })?;
    failure.map_or(Ok(()), |error| {
        let what = format!("only the listed partitions are known to be purged: {error}");
        Err(CommandError::new(ExitStatus::Partial, what))
    })
}

pub(super) async fn reset(args: ResetArgs) -> Result<(), CommandError> {
    let ResetArgs {
        selection,
        to,
        rewind_only,
    } = args;
    let queue = &selection.common.queue;
    let connection = Connection::open(&selection.common.connect).await?;
    let mut described = selection.describe(&connection).await?;

    let to = absolute_position(to, real_env()?.clock.wall_ms());
    let moves = selection.moves(&connection, &mut described, to).await;
    let mut moves = moves.map_err(|error| connection.explain(&error))?;
    if rewind_only {
        let held_back = QueueMove::keep_unfinished(&mut moves)
            .map_err(|what| CommandError::new(ExitStatus::Unavailable, what))?;
        if held_back > 0 {
            say(format_args!(
                "in {held_back} of {} partitions, --rewind-only keeps the queue at its oldest unfinished job",
                moves.len()
            ));
        }
    }

    let impact = QueueMove::skipped(queue, &described.topics, &moves);
    check::announce(&connection, &impact, selection.dry_run);

    if selection.dry_run {
        if described.members > 0 {
            say(format_args!(
                "warning: queue '{queue}' has consumers; the reset fails unless they are stopped first"
            ));
        }
        say("dry run: nothing was changed");
    } else {
        connection
            .confirm(selection.confirm, &format!("reset queue '{queue}'"))
            .await?;

        if let Err(error) = QueueMove::reset(&connection.working_admin(), queue, &moves).await {
            return Err(explain(&connection, &error, queue).unknown_if(error.is_outcome_unknown()));
        }
    }

    let mut rows = Vec::new();
    for one in &moves {
        let row = Row::new(one, None);
        let skipped_jobs = impact.jobs_in(&row.topic, row.partition);
        rows.push(ResetRow { row, skipped_jobs });
    }
    let header = ["TOPIC", "PARTITION", "NEW OFFSET", "OLD OFFSET"];
    Stdout::new().rows(selection.common.output.output, &rows, &header, |it| {
        it.row.cells(it.row.offset.to_string())
    })
}
