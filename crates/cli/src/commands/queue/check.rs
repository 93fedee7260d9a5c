//! Prints what a change does to queues: the jobs that they lose or gain, and how they conflict with their topics.
//!
//! Invariant: nothing here fails a command or asks a question, because scripts rely on their changes being made.

use std::time::Duration;

use floe_admin::queues::{QueueImpact, QueueProblemRow, Removal, TopicsChange, count_new_jobs};
use floe_client::TopicName;
use floe_metadata::{QueueProblem, ShareSettings};
use floe_process::stderr::say;

use super::losses;
use crate::connect::connection::Connection;

/// The limit of each request that delays a change. That change may be needed to free a full disk.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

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

/// Warns about the effects of a change that has not been made yet.
pub(super) fn announce(connection: &Connection, impact: &QueueImpact, is_dry_run: bool) {
    let modal_verb = if is_dry_run { "would" } else { "will" };

    for dropped in &impact.dropped_jobs {
        say(format_args!("warning: {}", dropped.describe(modal_verb)));
    }
    for row in &impact.queue_problems {
        let line = problem_line(connection, row);
        say(format_args!("warning: after this change, {line}"));
    }
    if let Some(why) = &impact.queues_unchecked {
        say(format_args!(
            "warning: cannot check what this change does to queues: {why}"
        ));
    }
}

/// Warns about what a change of topics, which has not been made yet, does to queues. Returns that for the JSON output.
pub(crate) async fn topics(
    connection: &Connection,
    change: TopicsChange,
    is_dry_run: bool,
) -> QueueImpact {
    let admin = connection.admin_with_default_timeout(CHECK_TIMEOUT);
    let impact = QueueImpact::of(&admin, change, connection.now_ms()).await;

    announce(connection, &impact, is_dry_run);
    impact
}

/// Warns about the jobs that queues lose if these topics are replaced. Returns them for the JSON output.
pub(crate) async fn replacement(
    connection: &Connection,
    topics: &[TopicName],
    removal: Removal,
    is_tentative: bool,
) -> QueueImpact {
    let removals = topics.iter().map(|it| (it.clone(), removal.clone()));
    let impact = Box::pin(losses::count(connection, removals.collect())).await;

    announce(connection, &impact, is_tentative);
    impact
}

/// How many existing records a queue with these settings delivers if it gains `topic` now, unless they cannot be counted.
pub(crate) async fn new_jobs(
    connection: &Connection,
    topic: &str,
    settings: &ShareSettings,
) -> Option<u64> {
    let counted = count_new_jobs(&connection.admin(), topic, settings, connection.now_ms()).await;
    counted.ok()
}
