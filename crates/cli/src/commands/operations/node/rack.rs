//! `floe node drain --rack`: gives up a lost rack by draining each of its nodes.
//!
//! Invariant: all drains are checked before the first starts, and all have started before the command waits for any.

use floe_client::{MoveOrder, MovePlan, NodeOrder, NodeState};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::program::quoted;
use tokio::time::Instant;

use super::DrainArgs;
use crate::commands::operations::moves::{self, Reassignment};
use crate::connect::connection::Connection;

/// Runs `floe node drain --rack`.
pub(super) async fn drain(connection: &Connection, args: &DrainArgs) -> Result<(), CommandError> {
    let rack = args.rack.as_deref().unwrap_or_default();
    let nodes = nodes_of(connection, rack).await?;
    let here = connection.here();

    if args.cancel {
        for node in &nodes {
            moves::start(
                connection,
                &reassignment(node, NodeOrder::Stay, rack, &here),
            )
            .await?;
        }
        let done = format!("the drain is cancelled; rack '{rack}' keeps its remaining replicas");
        return moves::print_cancelled(&args.output, &done);
    }

    // The replicas of the first node would move to the running ones, only to move again.
    if let Some(NodeState { node, .. }) = nodes.iter().find(|node| node.alive) {
        let what = format!("rack '{rack}' is not lost, because node {node} is running");
        let next = format!("drain single nodes:  floe node drain {node}{here}");
        return Err(CommandError::failed(what).next(next));
    }

    let mut orders = Vec::new();
    let mut total = MovePlan::default();
    for node in &nodes {
        let kind = match node.order {
            NodeOrder::Stay | NodeOrder::Drain => NodeOrder::Drain,
            NodeOrder::Remove => NodeOrder::Remove,
        };
        let order = reassignment(node, kind, rack, &here);
        add_plan(&mut total, moves::preview(connection, &order).await?);
        orders.push(order);
    }
    if args.dry_run {
        return moves::print_plan(connection, &total, &args.output).await;
    }

    let mut plans = Vec::new();
    for order in &orders {
        plans.push(moves::start(connection, order).await?);
    }

    let started_at = Instant::now();
    for (order, plan) in orders.iter().zip(&plans) {
        let limit = args
            .connect
            .timeout
            .map(|limit| limit.saturating_sub(started_at.elapsed()));
        moves::follow(connection, order, plan, limit).await?;
    }
    moves::print_moved(&total, &args.output)
}

async fn nodes_of(connection: &Connection, rack: &str) -> Result<Vec<NodeState>, CommandError> {
    let nodes = connection.admin().node_states().await;
    let mut nodes = nodes.map_err(|error| connection.explain(&error))?;
    nodes.retain(|node| node.rack.as_deref() == Some(rack));

    if nodes.is_empty() {
        let what = format!("the cluster has no rack '{rack}'");
        let next = format!("list the nodes:  floe node list{}", connection.here());
        return Err(CommandError::new(ExitStatus::NotFound, what).next(next));
    }
    Ok(nodes)
}

fn reassignment(state: &NodeState, order: NodeOrder, rack: &str, here: &str) -> Reassignment {
    let node = state.node;
    Reassignment {
        what: MoveOrder::Node { node, order },
        aim: format!("drain node {node}"),
        done: format!("node {node} is drained"),
        cancel: format!("floe node drain --rack {} --cancel{here}", quoted(rack)),
    }
}

fn add_plan(total: &mut MovePlan, plan: MovePlan) {
    total.moves.extend(plan.moves);
    total.moves_total += plan.moves_total;
    total.bytes += plan.bytes;
    // This is an upper bound, because the busiest node may differ between the plans.
    total.bytes_of_busiest += plan.bytes_of_busiest;
}
