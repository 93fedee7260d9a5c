//! Starts, previews and follows replica reassignments for `floe node` and `floe cluster balance`.
//!
//! The controller carries out a reassignment. The command only reports progress, so it can be interrupted
//! safely.

pub(crate) mod balance;
pub(crate) mod reasons;

use std::time::Duration;

use floe_client::{CopyOf, MoveOrder, MovePlan, NodeId, NodeOrder, NodeState, PlannedMove};
use floe_process::Signals;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use indicatif::{HumanBytes, HumanDuration};
use serde::Serialize;

use self::balance::BalanceWatch;
use self::reasons::{Reasons, TrafficRow};
use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::connect::connection::Connection;
use crate::ui::gaps::Report;
use crate::ui::output::Stdout;
use crate::ui::progress;

/// How often the progress of a reassignment is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A poll can also be slow because of a failover, which must not delay the next one for long.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// When stderr is not a terminal, a progress line is printed once per this many polls.
const POLLS_PER_LINE: u64 = 5;
/// The rate, in bytes per second, at which a node is assumed to copy replica data while it also serves clients. It is
/// used to estimate the duration of a reassignment.
const COPY_RATE: u64 = 64 << 20;
/// How many replica moves are assumed to complete per second, however small the replicas are. Each takes several commits.
const MOVES_PER_S: u64 = 30;
/// A poll makes a node plan the remaining moves. In a large cluster, the pause is this many times as long as that took.
const PAUSE_PER_POLL: u32 = 4;

/// A reassignment request, and the messages that describe it.
pub(crate) struct Reassignment {
    pub(crate) what: MoveOrder,
    /// The action, worded to follow "cannot".
    pub(crate) aim: String,
    /// The message to print on completion.
    pub(crate) done: String,
    /// The command that cancels the reassignment.
    pub(crate) cancel: String,
}

/// What moves.
#[derive(Serialize)]
struct PlanDocument {
    moves: Vec<MoveRow>,
    moves_total: u32,
    bytes: u64,
    /// An estimate.
    seconds: u64,
    /// Only a balance has it.
    traffic: Option<Vec<TrafficRow>>,
}

#[derive(Serialize)]
struct MoveRow {
    topic: Option<String>,
    partition: Option<u32>,
    coordinator: Option<u32>,
    from: Vec<u32>,
    to: Vec<u32>,
    bytes: u64,
    reason: Option<&'static str>,
}

/// Prints the replica moves that a reassignment would cause.
pub(crate) async fn show(
    connection: &Connection,
    order: &Reassignment,
    output: &OutputArgs,
) -> Result<(), CommandError> {
    let plan = connection.working_admin().planned_moves(order.what).await;
    let plan = plan.map_err(|error| connection.explain(&error))?;
    refuse_stuck(connection, &order.aim, &plan)?;
    print_plan(connection, &plan, output).await
}

pub(crate) async fn print_plan(
    connection: &Connection,
    plan: &MovePlan,
    output: &OutputArgs,
) -> Result<(), CommandError> {
    print_plan_with(connection, plan, None, output).await
}

async fn print_plan_with(
    connection: &Connection,
    plan: &MovePlan,
    reasons: Option<Reasons>,
    output: &OutputArgs,
) -> Result<(), CommandError> {
    let throttle = throttle(connection).await;
    say(summary(plan, throttle));
    let mut document = PlanDocument {
        moves: plan.moves.iter().map(MoveRow::new).collect(),
        moves_total: plan.moves_total,
        bytes: plan.bytes,
        seconds: seconds(plan, throttle),
        traffic: None,
    };

    let mut header = vec!["REPLICA", "FROM", "TO", "SIZE"];
    if let Some(reasons) = reasons {
        header.push("REASON");
        reasons.add_to(&mut document);
    }

    // The sizes and the traffic of an unreachable node's replicas are unknown.
    let cluster = connection.cluster().await?;
    let mut report = Report::new(&cluster);
    report.gaps.add_unreachable_nodes(&cluster);
    report.print(output.output, &document, |out| {
        out.table(&header, document.moves.iter().map(MoveRow::cells))
    })
}

/// Starts a reassignment and waits until it is complete.
pub(crate) async fn carry_out(
    connection: &Connection,
    order: &Reassignment,
    connect: &ConnectArgs,
    output: &OutputArgs,
) -> Result<(), CommandError> {
    let plan = start(connection, order).await?;
    announce(connection, &plan).await;
    follow(connection, order, &plan, connect.timeout).await?;
    print_moved(&plan, output)
}

/// Starts a reassignment, and returns its replica moves.
pub(crate) async fn start(
    connection: &Connection,
    order: &Reassignment,
) -> Result<MovePlan, CommandError> {
    let plan = connection.working_admin().order_moves(order.what).await;
    let plan = plan.map_err(|error| {
        let is_unknown = error.is_outcome_unknown();
        connection.explain(&error).unknown_if(is_unknown)
    })?;
    refuse_stuck(connection, &order.aim, &plan)?;
    Ok(plan)
}

/// Says how much will move.
pub(crate) async fn announce(connection: &Connection, plan: &MovePlan) {
    let throttle = throttle(connection).await;
    say(summary(plan, throttle));
}

/// Waits until a reassignment is complete, the user interrupts, or `limit` has passed.
pub(crate) async fn follow(
    connection: &Connection,
    order: &Reassignment,
    plan: &MovePlan,
    limit: Option<Duration>,
) -> Result<(), CommandError> {
    let left = |what: &str| {
        CommandError::new(ExitStatus::Partial, what)
            .at("the reassignment continues in the cluster")
            .next(format!("cancel it:  {}", order.cancel))
    };
    let mut signals = Signals::install()?;
    tokio::select! {
        waited = wait(connection, order, plan.bytes) => waited?,
        () = signals.next() => return Err(left("interrupted before the reassignment finished")),
        () = patience(limit) => return Err(left("the reassignment did not finish in time")),
    }

    say(&order.done);
    Ok(())
}

pub(crate) fn print_moved(plan: &MovePlan, output: &OutputArgs) -> Result<(), CommandError> {
    let mut out = Stdout::new();
    if output.output == OutputForm::Json {
        out.json(&serde_json::json!({ "moved": plan.moves_total, "bytes": plan.bytes }))?;
    }
    out.flush()
}

/// Cancels a reassignment.
pub(crate) async fn cancel(
    connection: &Connection,
    what: MoveOrder,
    output: &OutputArgs,
    done: &str,
) -> Result<(), CommandError> {
    if let Err(error) = connection.working_admin().order_moves(what).await {
        let is_unknown = error.is_outcome_unknown();
        return Err(connection.explain(&error).unknown_if(is_unknown));
    }
    print_cancelled(output, done)
}

pub(crate) fn print_cancelled(output: &OutputArgs, done: &str) -> Result<(), CommandError> {
    say(done);
    let mut out = Stdout::new();
    if output.output == OutputForm::Json {
        out.json(&serde_json::json!({ "cancelled": true }))?;
    }
    out.flush()
}

async fn patience(limit: Option<Duration>) {
    match limit {
        Some(limit) => tokio::time::sleep(limit).await,
        None => std::future::pending().await,
    }
}

/// Shows the progress of a reassignment until it is complete.
async fn wait(
    connection: &Connection,
    order: &Reassignment,
    bytes: u64,
) -> Result<(), CommandError> {
    let bar = progress::bar("copied bytes", Some(bytes));
    let mut said = String::new();
    let mut balance = match order.what {
        MoveOrder::Balance { .. } => Some(BalanceWatch::begin(connection).await),
        MoveOrder::Node { .. } => None,
    };

    for poll in 1_u64.. {
        let states = connection.working_admin().node_states().await;
        let nodes = states.map_err(|error| connection.explain(&error))?;
        if is_over(order.what, &nodes)? {
            break;
        }
        let asked_at = tokio::time::Instant::now();
        let plan = connection.working_admin().planned_moves(order.what).await;
        let pause = (asked_at.elapsed() * PAUSE_PER_POLL).clamp(POLL_INTERVAL, POLL_INTERVAL_MAX);
        match plan {
            Ok(plan) => {
                if let Some(balance) = &mut balance
                    && balance.is_done(&plan, poll)?
                {
                    bar.finish_and_clear();
                    return balance::verify(connection, &nodes).await;
                }
                bar.set_length(bytes.max(plan.bytes));
                bar.set_position(bytes.saturating_sub(plan.bytes));
                // Print progress as text if the progress bar is hidden or all data has been copied. The bar shows
                // only bytes, so it stands still during the remaining steps.
                if (bar.is_hidden() || plan.bytes == 0) && poll.is_multiple_of(POLLS_PER_LINE) {
                    let throttle = throttle(connection).await;
                    bar.suspend(|| say(remaining(order.what, &plan, &nodes, throttle)));
                }
                let waits = plan.stuck.first().map(|stuck| {
                    format!(
                        "{} is blocked on node {}: {}",
                        name(&stuck.copy),
                        stuck.node,
                        stuck.why
                    )
                });
                let waits = waits.unwrap_or_default();
                if waits != said && !waits.is_empty() {
                    bar.suspend(|| say(&waits));
                }
                said = waits;
            }
            // The node may have been removed since its state was read above.
            Err(error) if error.kind() == floe_client::ErrorKind::InvalidInput => {}
            Err(error) => return Err(connection.explain(&error)),
        }
        tokio::time::sleep(pause).await;
    }
    bar.finish_and_clear();
    Ok(())
}

/// Describes what a reassignment is still waiting for.
fn remaining(
    what: MoveOrder,
    plan: &MovePlan,
    nodes: &[NodeState],
    throttle: Option<u64>,
) -> String {
    if plan.moves_total > 0 {
        return format!("remaining: {}", summary(plan, throttle));
    }
    let is_meant =
        |one: &&NodeState| matches!(what, MoveOrder::Node { node, .. } if node == one.node);
    match nodes.iter().find(is_meant) {
        Some(state) if state.votes => format!(
            "waiting for another node to take over the metadata vote of node {}",
            state.node
        ),
        _ => "waiting for the controller to finish".to_owned(),
    }
}

/// Whether the drain or removal of a node is complete. Always `false` for `floe cluster balance`, where the caller
/// instead checks whether any replica moves remain.
fn is_over(what: MoveOrder, nodes: &[NodeState]) -> Result<bool, CommandError> {
    let MoveOrder::Node { node, order } = what else {
        return Ok(false);
    };
    let Some(state) = nodes.iter().find(|one| one.node == node) else {
        return Ok(true);
    };
    if state.order != order {
        let what = format!("another request cancelled or changed the operation on node {node}");
        return Err(CommandError::new(ExitStatus::Partial, what));
    }
    let is_drained = state.copies == 0 && !state.votes;
    Ok(order == NodeOrder::Drain && is_drained)
}

/// Fails if a replica cannot move. `aim` is the action, worded to follow "cannot".
pub(crate) fn refuse_stuck(
    connection: &Connection,
    aim: &str,
    plan: &MovePlan,
) -> Result<(), CommandError> {
    let Some(stuck) = plan.stuck.first() else {
        return Ok(());
    };
    let what = format!("cannot {aim}: {}: {}", name(&stuck.copy), stuck.why);
    let failed = CommandError::failed(what);
    let failed = match plan.stuck_total {
        1 => failed,
        total => {
            let others = plan
                .stuck
                .iter()
                .skip(1)
                .take(9)
                .map(|stuck| format!("{} on node {}", name(&stuck.copy), stuck.node));
            let others: Vec<_> = others.collect();
            failed.at(format!("and {} more: {}", total - 1, others.join(", ")))
        }
    };
    Err(failed.next(format!(
        "list the nodes:  floe node list{}",
        connection.here()
    )))
}

/// The configured replication throttle in bytes per second. The value is used only to estimate a duration, so a
/// failed request returns `None`.
async fn throttle(connection: &Connection) -> Option<u64> {
    connection.admin().replication_throttle().await.ok()?
}

fn summary(plan: &MovePlan, throttle: Option<u64>) -> String {
    match plan.moves_total {
        0 => "no replica needs to move".to_owned(),
        moves => format!(
            "{moves} {}, {}, about {}",
            if moves == 1 { "move" } else { "moves" },
            HumanBytes(plan.bytes),
            HumanDuration(Duration::from_secs(seconds(plan, throttle)))
        ),
    }
}

/// Estimates how many seconds a reassignment takes: the copy time of the node with the most data to copy, plus a
/// fixed time per replica move.
fn seconds(plan: &MovePlan, throttle: Option<u64>) -> u64 {
    let bytes_per_s = throttle.map_or(COPY_RATE, |limit| limit.clamp(1, COPY_RATE));
    plan.bytes_of_busiest.div_ceil(bytes_per_s) + u64::from(plan.moves_total).div_ceil(MOVES_PER_S)
}

fn name(copy: &CopyOf) -> String {
    match copy {
        CopyOf::Partition(topic, partition) => format!("{topic}/{partition}"),
        CopyOf::Coordinator(index) => format!("group coordinator {index}"),
    }
}

impl MoveRow {
    fn new(planned: &PlannedMove) -> Self {
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
        let (topic, partition, coordinator) = match &planned.copy {
            CopyOf::Partition(topic, partition) => {
                (Some(topic.to_string()), Some(partition.0), None)
            }
            CopyOf::Coordinator(index) => (None, None, Some(*index)),
        };
        Self {
            topic,
            partition,
            coordinator,
            from: ids(&planned.from),
            to: ids(&planned.to),
            bytes: planned.bytes,
            reason: None,
        }
    }

    fn cells(&self) -> Vec<String> {
        let nodes = |nodes: &[u32]| {
            let nodes: Vec<_> = nodes.iter().map(u32::to_string).collect();
            nodes.join(",")
        };
        let copy = match (&self.topic, self.partition, self.coordinator) {
            (Some(topic), Some(partition), _) => format!("{topic}/{partition}"),
            (_, _, index) => format!("group coordinator {}", index.unwrap_or(0)),
        };
        let mut cells = vec![
            copy,
            nodes(&self.from),
            nodes(&self.to),
            HumanBytes(self.bytes).to_string(),
        ];
        cells.extend(self.reason.map(str::to_owned));
        cells
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_a_throttle_below_the_usual_rate() {
        let plan = MovePlan {
            bytes_of_busiest: 10 * COPY_RATE,
            ..MovePlan::default()
        };
        assert_eq!(seconds(&plan, None), 10);
        assert_eq!(seconds(&plan, Some(COPY_RATE / 64)), 640);
        assert_eq!(seconds(&plan, Some(u64::MAX)), 10);
        assert_eq!(seconds(&plan, Some(0)), 10 * COPY_RATE);
    }
}
