//! Prints how queues conflict with their topics, and how many jobs a queue gains with a topic.
//!
//! Invariant: nothing here fails a command or asks a question, because scripts rely on their changes being made.

use floe_console::documents::{QueueProblemRow, count_new_jobs};
use floe_metadata::{QueueProblem, ShareSettings};
use floe_process::real_env;
use floe_process::stderr::say;

use crate::connect::connection::Connection;

/// One line that names a problem and its remedy.
pub(crate) fn problem_line(connection: &Connection, row: &QueueProblemRow) -> String {
    let QueueProblemRow { what, advice, .. } = row;

    match &row.command {
        Some(command) => format!("{what}; {advice}:  {command}{}", connection.here()),
        None => format!("{what}; {advice}"),
    }
}

/// Warns about the problems of a queue, and returns them for the JSON output.
pub(crate) fn warn(
    connection: &Connection,
    queue: &str,
    problems: &[QueueProblem],
) -> Vec<QueueProblemRow> {
    let rows = Vec::from_iter(problems.iter().map(|it| QueueProblemRow::new(queue, it)));
    for row in &rows {
        say(format_args!("warning: {}", problem_line(connection, row)));
    }
    rows
}

/// How many existing records a queue with these settings delivers if it gains `topic` now, unless they cannot be counted.
pub(crate) async fn new_jobs(
    connection: &Connection,
    topic: &str,
    settings: &ShareSettings,
) -> Option<u64> {
    let now_ms = real_env().ok()?.clock.wall_ms();
    let counted = count_new_jobs(&connection.admin(), topic, settings, now_ms).await;
    counted.ok()
}
