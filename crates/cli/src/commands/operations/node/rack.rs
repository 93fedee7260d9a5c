//! `floe node drain --rack`, which gives up a lost rack, and the warning for the drain of a rack's last node.

use std::collections::BTreeSet;

use floe_client::{MoveOrder, NodeOrder, NodeState};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::program::quoted;
use floe_process::stderr::say;
use tokio::time::Instant;

use super::DrainArgs;
use crate::commands::operations::moves::{self, Reassignment};
use crate::connect::connection::Connection;

/// With fewer racks, one of them has at least half of the replicas of a partition.
const RACKS_MIN: usize = 3;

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

    // The rack may have returned since `floe doctor` suggested this command.
    if let Some(NodeState { node, .. }) = nodes.iter().find(|node| node.alive) {
        let what = format!("rack '{rack}' is not lost, because node {node} is running");
        let next = format!("drain single nodes:  floe node drain {node}{here}");
        return Err(CommandError::failed(what).next(next));
    }

    let admin = connection.working_admin();
    let aim = format!("drain rack '{rack}'");
    if args.dry_run {
        let plan = admin.planned_rack_drain(rack).await;
        let plan = plan.map_err(|error| connection.explain(&error))?;
        moves::refuse_stuck(connection, &aim, &plan)?;
        return moves::print_plan(connection, &plan, &args.output).await;
    }

    let plan = admin.drain_rack(rack).await.map_err(|error| {
        let is_unknown = error.is_outcome_unknown();
        connection.explain(&error).unknown_if(is_unknown)
    })?;
    moves::refuse_stuck(connection, &aim, &plan)?;
    moves::announce(connection, &plan).await;

    let started_at = Instant::now();
    for node in &nodes {
        let kind = match node.order {
            NodeOrder::Stay | NodeOrder::Drain => NodeOrder::Drain,
            NodeOrder::Remove => NodeOrder::Remove,
        };
        let order = reassignment(node, kind, rack, &here);
        let limit = args
            .connect
            .timeout
            .map(|limit| limit.saturating_sub(started_at.elapsed()));
        moves::follow(connection, &order, &plan, limit).await?;
    }
    moves::print_moved(&plan, &args.output)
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

/// Warns if too few racks keep replicas once `node` has left.
pub(super) fn warn_if_last(nodes: &[NodeState], node: u32) {
    let staying = nodes.iter().filter(|it| it.order == NodeOrder::Stay);
    let before: BTreeSet<_> = staying.clone().map(|it| &it.rack).collect();
    let others = staying.filter(|it| it.node.0 != node);
    let after: BTreeSet<_> = others.map(|it| &it.rack).collect();

    if before.len() >= RACKS_MIN && after.len() < RACKS_MIN {
        say(format_args!(
            "warning: node {node} is the last one in its rack; without it, partitions do not tolerate the loss of \
             a rack until there are three again and you run floe cluster balance"
        ));
    }
}
