//! `floe node`: lists, drains and decommissions nodes, and runs the hooks of a container.

mod hooks;
pub(super) mod log_level;
mod rack;
mod seeds;
mod stopped;
mod traffic;

use std::time::Duration;

use clap::{Args, Subcommand};
use floe_admin::gaps::{Gaps, Subject};
use floe_client::{MoveOrder, NodeId, NodeInfo, NodeOrder, NodeState};
use floe_process::failure::{CommandError, ExitStatus};
use futures::future::join_all;
use indicatif::{HumanBytes, HumanDuration};
use serde::Serialize;

use self::traffic::Traffic;
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs, OutputForm};
use crate::commands::operations::moves::{self, Reassignment};
use crate::connect::connection::Connection;
use crate::ui::gaps::Report;

/// The timeout of the requests that only complete the list of nodes.
const DETAIL_TIMEOUT: Duration = Duration::from_secs(2);

/// Subcommands of `floe node`.
#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List the nodes with their state, build, disk usage, clock offset, replica count and traffic
    ///
    /// REPLICAS counts the replicas of topics. INTERNAL counts those of the internal partitions that store the
    /// offsets of consumer groups. PRODUCED and FETCHED are the rates of about the last minute.
    List(ListArgs),
    /// Move all leaders and replicas off a node, but keep it in the cluster
    ///
    /// Leaders move first, then replicas, and the node receives no new replicas. A restart does not require a
    /// drain. The command waits for completion, but the drain continues if the command is interrupted.
    Drain(DrainArgs),
    /// Decommission a node: move its replicas away and remove it from the cluster
    ///
    /// This also works for a failed node. Do not start a node on the old disk again. The id can be reused: a
    /// node with that node.id and an empty disk joins as a new node. To replace a failed node, do not remove
    /// it; start a node with its node.id and an empty disk.
    Remove(RemoveArgs),
    /// Show the log level of the nodes, or change that of one node for some time
    ///
    /// The node returns to its setting log.level when the time is up, or when it restarts. A change replaces the
    /// previous one, and affects neither the audit log nor libraries. The command needs no controller. The nodes of
    /// floe dev share one level.
    LogLevel(log_level::LogLevelArgs),
    /// Wait until a node may stop, as the stop hook of a container or service
    ///
    /// The command waits for the same turn as POST /stopz: one node at a time may stop, and only while the replicas
    /// on all other nodes are in sync. It does not stop the node. The turn expires after a minute. Select the node
    /// with --local or with a single address in --server.
    Prestop(hooks::PrestopArgs),
    /// Exit with status 0 if a node is ready, as the health check of a container
    ///
    /// This is the same check as GET /readyz. Select the node with --local or with a single address in --server.
    Ready(hooks::ReadyArgs),
    /// Exit with status 0 if the given nodes accept no connections
    ///
    /// A node that cannot be reached counts as stopped. The Helm chart uses this command to wait for the pods of an
    /// uninstalled release.
    Stopped(stopped::StoppedArgs),
}

/// Arguments of `floe node list`.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe node drain`.
#[derive(Args, Debug)]
pub(crate) struct DrainArgs {
    /// ID of the node
    #[arg(value_name = "NODE", required_unless_present = "rack")]
    node: Option<u32>,
    /// Give up a lost rack: drain all its nodes, which must be unreachable
    #[arg(long, value_name = "NAME", conflicts_with = "node")]
    rack: Option<String>,
    /// Cancel the drain; replicas that are still being moved stay on this node
    #[arg(long, conflicts_with = "dry_run")]
    cancel: bool,
    /// Show the planned replica moves without starting them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe node remove`.
#[derive(Args, Debug)]
pub(crate) struct RemoveArgs {
    /// ID of the node
    #[arg(value_name = "NODE")]
    node: u32,
    /// Show the planned replica moves without starting them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

/// A node.
#[derive(Serialize)]
struct NodeRow {
    id: u32,
    state: String,
    /// The node's state as the table shows it. The JSON field `state` is separate because it must keep the word
    /// `silent` for an unreachable node, which scripts may match.
    #[serde(skip)]
    shown_state: String,
    alive: bool,
    silent_s: u64,
    order: NodeOrder,
    build: Option<String>,
    disk_size_bytes: Option<u64>,
    disk_free_bytes: Option<u64>,
    clock_offset_ms: Option<i64>,
    leaders: u32,
    /// The replicas of topics and of internal partitions together.
    copies: u32,
    /// The replicas of topics.
    #[serde(skip)]
    replicas: u32,
    votes: bool,
    rack: Option<String>,
    kafka_addr: Option<String>,
    #[serde(flatten)]
    traffic: Traffic,
}

/// Runs `floe node`.
pub(crate) async fn run(command: NodeCommand) -> Result<(), CommandError> {
    match command {
        NodeCommand::List(args) => list(args).await,
        NodeCommand::Drain(args) => drain(args).await,
        NodeCommand::Remove(args) => remove(args).await,
        NodeCommand::LogLevel(args) => Box::pin(log_level::run(args)).await,
        NodeCommand::Prestop(args) => hooks::prestop(args).await,
        NodeCommand::Ready(args) => hooks::ready(args).await,
        NodeCommand::Stopped(args) => stopped::run(args).await,
    }
}

async fn list(args: ListArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let mut cluster = connection.cluster().await?;
    let (nodes, failure) = Box::pin(best_known_states(&connection, &cluster.nodes)).await?;

    let row = |node: NodeState| {
        let info = cluster.nodes.iter().find(|info| info.node == node.node);
        NodeRow::new(node, info)
    };
    let mut rows: Vec<_> = nodes.into_iter().map(row).collect();
    let traffic = Box::pin(traffic::ask(&connection, &cluster.nodes)).await;
    for row in &mut rows {
        row.traffic = traffic.get(&row.id).copied().unwrap_or_default();
    }
    if args.output.output == OutputForm::Table {
        show_disk_problems(&connection, &cluster.nodes, &mut rows).await;
    }
    let header = [
        "NODE", "STATE", "BUILD", "DISK", "CLOCK", "LEADERS", "REPLICAS", "VOTER", "RACK", "KAFKA",
        "INTERNAL", "PRODUCED", "FETCHED",
    ];
    if failure.is_some() {
        cluster.controller = None;
    }
    let gaps_of = |row: &NodeRow| {
        let mut gaps = Gaps::default();
        let subject = Subject::Node(NodeId(row.id));
        if !row.alive {
            gaps.add(subject, "unreachable");
        } else if !traffic.contains_key(&row.id) {
            gaps.add(subject, "its traffic could not be read");
        }
        gaps
    };
    Report::new(&cluster).print_rows(args.output.output, &rows, gaps_of, |out| {
        out.table(&header, rows.iter().map(NodeRow::cells))
    })?;

    failure.map_or(Ok(()), Err)
}

/// The states that the controller confirms, or else those that one node knows, with the error to report after them.
async fn best_known_states(
    connection: &Connection,
    nodes: &[NodeInfo],
) -> Result<(Vec<NodeState>, Option<CommandError>), CommandError> {
    let failure = match connection.admin().node_states().await {
        Ok(states) => return Ok((states, None)),
        Err(error) => connection.explain(&error),
    };
    if failure.status() != ExitStatus::Unavailable {
        return Err(failure);
    }

    let admin = connection.admin().timeout(DETAIL_TIMEOUT);
    let alive = nodes.iter().filter(|node| node.alive);
    let answers = join_all(alive.map(|node| admin.last_known_nodes(&node.client_addr))).await;
    let Some(states) = answers.into_iter().flatten().next() else {
        return Err(failure);
    };

    // Scripts wait for a node to be empty, so outdated states must not be a success.
    let what = "no controller has confirmed this list, so it may be outdated";
    Ok((states, Some(failure.replace(ExitStatus::Unavailable, what))))
}

/// Adds the disk problems that the running nodes report to the states in the table. A node that does not answer keeps
/// its state.
async fn show_disk_problems(connection: &Connection, nodes: &[NodeInfo], rows: &mut [NodeRow]) {
    let admin = connection.admin().timeout(DETAIL_TIMEOUT);
    let alive = nodes.iter().filter(|node| node.alive);
    let answers = join_all(alive.map(|node| admin.findings(&node.client_addr))).await;
    for answer in answers.into_iter().flatten() {
        if let Some(row) = rows.iter_mut().find(|row| row.id == answer.node.0) {
            for finding in &answer.findings {
                row.show_finding(&finding.name);
            }
        }
    }
}

async fn drain(args: DrainArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let Some(node) = args.node else {
        return Box::pin(rack::drain(&connection, &args)).await;
    };

    let nodes = nodes_including(&connection, node).await?;
    let here = connection.here();
    let order = |order| MoveOrder::Node {
        node: NodeId(node),
        order,
    };
    if args.cancel {
        let done = format!("the drain is cancelled; node {node} keeps its remaining replicas");
        return moves::cancel(&connection, order(NodeOrder::Stay), &args.output, &done).await;
    }

    rack::warn_if_last(&nodes, node);
    let order = Reassignment {
        what: order(NodeOrder::Drain),
        aim: format!("drain node {node}"),
        done: format!("node {node} is drained"),
        cancel: format!("floe node drain {node} --cancel{here}"),
    };
    match args.dry_run {
        true => moves::show(&connection, &order, &args.output).await,
        false => moves::carry_out(&connection, &order, &args.connect, &args.output).await,
    }
}

async fn remove(args: RemoveArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let node = args.node;
    let nodes = nodes_including(&connection, node).await?;

    rack::warn_if_last(&nodes, node);
    Box::pin(seeds::warn_if_seed(&connection, node)).await;
    let order = Reassignment {
        what: MoveOrder::Node {
            node: NodeId(node),
            order: NodeOrder::Remove,
        },
        aim: format!("remove node {node}"),
        done: format!("node {node} is removed; do not start a node on its disk again"),
        cancel: format!("floe node drain {node} --cancel{}", connection.here()),
    };
    if args.dry_run {
        return moves::show(&connection, &order, &args.output).await;
    }

    connection.confirm(args.confirm, &order.aim).await?;
    moves::carry_out(&connection, &order, &args.connect, &args.output).await
}

/// Lists the nodes, and fails if `node` is not among them.
async fn nodes_including(
    connection: &Connection,
    node: u32,
) -> Result<Vec<NodeState>, CommandError> {
    let nodes = connection.admin().node_states().await;
    let nodes = nodes.map_err(|error| connection.explain(&error))?;
    if nodes.iter().any(|one| one.node.0 == node) {
        return Ok(nodes);
    }
    let what = format!("the cluster has no node {node}");
    let next = format!("list the nodes:  floe node list{}", connection.here());
    Err(CommandError::new(ExitStatus::NotFound, what).next(next))
}

impl NodeRow {
    fn new(node: NodeState, info: Option<&NodeInfo>) -> Self {
        Self {
            id: node.node.0,
            state: state_of(&node, "silent"),
            shown_state: state_of(&node, "unreachable"),
            alive: node.alive,
            silent_s: node.silent_ms / 1000,
            order: node.order,
            build: node.build,
            disk_size_bytes: node.disk_size_bytes,
            disk_free_bytes: node.disk_free_bytes,
            clock_offset_ms: node.clock_offset_ms,
            leaders: node.leaders,
            copies: node.copies,
            replicas: info.map_or(node.copies, |info| info.replicas),
            votes: node.votes,
            rack: node.rack,
            kafka_addr: info.and_then(|info| info.kafka_addr.clone()),
            traffic: Traffic::default(),
        }
    }

    /// Adds the node's finding `name` to the state in the table, if it is a disk problem.
    fn show_finding(&mut self, name: &str) {
        let problem = match name {
            "disk_full" => "disk full",
            "disk_hangs" => "disk hangs",
            "store_failed" => "disk failed",
            _ => return,
        };
        self.shown_state = match self.shown_state.as_str() {
            "ok" => problem.to_owned(),
            state => format!("{state}, {problem}"),
        };
    }

    fn cells(&self) -> Vec<String> {
        let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".to_owned());
        let disk = self.disk_size_bytes.zip(self.disk_free_bytes);
        let disk = disk.map(|(size, free)| {
            let used = u128::from(size.saturating_sub(free)) * 100 / u128::from(size.max(1));
            format!("{used}% of {}", HumanBytes(size))
        });
        let clock = self
            .clock_offset_ms
            .map(|ms| format!("{:+.1}s", ms as f64 / 1000.0));
        vec![
            self.id.to_string(),
            self.shown_state.clone(),
            text(&self.build),
            text(&disk),
            text(&clock),
            self.leaders.to_string(),
            self.replicas.to_string(),
            if self.votes { "yes" } else { "no" }.to_owned(),
            text(&self.rack),
            text(&self.kafka_addr),
            self.copies.saturating_sub(self.replicas).to_string(),
            self.traffic.produced_cell(),
            self.traffic.fetched_cell(),
        ]
    }
}

fn state_of(node: &NodeState, unreachable: &str) -> String {
    let order = match (node.order, node.copies) {
        (NodeOrder::Stay, _) => None,
        (NodeOrder::Drain, 0) => Some("drained"),
        (NodeOrder::Drain, _) => Some("draining"),
        (NodeOrder::Remove, _) => Some("leaving"),
    };
    let silent = (!node.alive).then(|| {
        let silence = Duration::from_millis(node.silent_ms);
        format!("{unreachable} for {}", HumanDuration(silence))
    });
    match (silent, order) {
        (None, None) => "ok".to_owned(),
        (None, Some(order)) => order.to_owned(),
        (Some(silent), None) => silent,
        (Some(silent), Some(order)) => format!("{order}, {silent}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(order: NodeOrder, copies: u32, silent_ms: u64) -> NodeState {
        NodeState {
            node: NodeId(4),
            rack: None,
            alive: silent_ms == 0,
            silent_ms,
            order,
            build: Some("0.1.0".to_owned()),
            disk_size_bytes: Some(1 << 40),
            disk_free_bytes: Some(1 << 38),
            clock_offset_ms: Some(-1250),
            leaders: 0,
            copies,
            votes: false,
        }
    }

    #[test]
    fn a_node_says_what_becomes_of_it() {
        let state = |order, copies, silent_ms| state_of(&node(order, copies, silent_ms), "silent");
        assert_eq!(state(NodeOrder::Stay, 3, 0), "ok");
        assert_eq!(state(NodeOrder::Drain, 3, 0), "draining");
        assert_eq!(state(NodeOrder::Drain, 0, 0), "drained");
        assert_eq!(
            state(NodeOrder::Remove, 3, 120_000),
            "leaving, silent for 2 minutes"
        );
        let cells = NodeRow::new(node(NodeOrder::Stay, 3, 0), None).cells();
        assert_eq!(cells[3..5], ["75% of 1.00 TiB", "-1.2s"]);
    }

    #[test]
    fn a_disk_problem_changes_the_state_in_the_table_but_not_in_json() {
        let mut row = NodeRow::new(node(NodeOrder::Stay, 3, 0), None);
        row.show_finding("at_risk");
        assert_eq!(row.shown_state, "ok");
        row.show_finding("disk_full");
        row.show_finding("disk_hangs");
        assert_eq!(row.shown_state, "disk full, disk hangs");
        assert_eq!(row.state, "ok");
    }
}
