//! `floe cluster`: state of the cluster.

mod balance;
mod elect;
mod init;
mod recover;
mod upgrade;

use clap::{Args, Subcommand};
use floe_admin::cluster::{NodeRow, StatusDocument, access_word};
use floe_admin::gaps::Gaps;
use floe_admin::health::Diagnosis;
use floe_admin::topics::PartitionRow;
use floe_client::{AccessQuestion, PartitionInfo, StoreHealth, TopicInfo};
use floe_process::failure::CommandError;
use serde::Serialize;

use crate::arguments::{ConnectArgs, OutputArgs};
use crate::commands::topic::{LeaderOffsets, PARTITION_HEADER, partition_cells};
use crate::connect::connection::{Connection, topic_name};
use crate::ui::gaps::Report;

/// Subcommands of `floe cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show a summary of the cluster's health
    Status(StatusArgs),
    /// List the nodes with their addresses and counters
    Nodes(StatusArgs),
    /// List the partitions with their leaders and replicas
    Partitions(PartitionsArgs),
    /// Transfer leadership to the preferred replicas, or to one node
    ///
    /// A node transfers its leaderships away again if it is being drained, or if its disk is full or was full
    /// in the last five minutes. A node with a slow disk receives none.
    Elect(elect::ElectArgs),
    /// Create a new cluster from nodes that have cluster.bootstrap = "manual"
    ///
    /// Run this once, after starting all seed nodes. It creates the cluster only if every seed node responds and
    /// none belongs to a cluster. Nodes with access.closed require --local, or a seed's certificate in --cert.
    Init(init::InitArgs),
    /// Raise the feature level after all nodes have been upgraded
    Upgrade(upgrade::UpgradeArgs),
    /// Rebalance replicas and leaders across racks, disks and nodes
    ///
    /// Run this after adding or removing nodes, or if a node leads too much of the traffic. It is a one-time
    /// operation, and moves nothing in a balanced cluster. The command waits for completion,
    /// but the reassignment continues if the command is interrupted.
    Balance(balance::BalanceArgs),
    /// Continue the partitions and coordinators that have lost a majority of their disks
    ///
    /// Without --accept-loss, this only shows what each would keep. Disks count as lost if they were replaced, or if
    /// --lost names their node. Everything else keeps running. The command needs the metadata quorum, and can be repeated.
    Recover(recover::RecoverArgs),
}

/// Arguments of `floe cluster status` and `floe cluster nodes`.
#[derive(Args, Debug)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe cluster partitions`.
#[derive(Args, Debug)]
pub(crate) struct PartitionsArgs {
    /// List only the partitions of this topic
    #[arg(long)]
    topic: Option<String>,
    /// List only partitions that have no leader or are under-replicated
    #[arg(long)]
    unhealthy: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe cluster`.
pub(crate) async fn run(command: ClusterCommand) -> Result<(), CommandError> {
    match command {
        ClusterCommand::Status(args) => status(args).await,
        ClusterCommand::Nodes(args) => nodes(args).await,
        ClusterCommand::Partitions(args) => partitions(args).await,
        ClusterCommand::Elect(args) => elect::elect(args).await,
        ClusterCommand::Init(args) => init::init(args).await,
        ClusterCommand::Upgrade(args) => upgrade::upgrade(args).await,
        ClusterCommand::Balance(args) => balance::balance(args).await,
        ClusterCommand::Recover(args) => recover::recover(args).await,
    }
}

async fn status(args: StatusArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let admin = connection.admin();
    let (cluster, topics) = futures::try_join!(admin.cluster(), admin.topics())
        .map_err(|error| connection.explain(&error))?;
    let alive: Vec<_> = cluster
        .nodes
        .iter()
        .filter(|node| node.alive)
        .cloned()
        .collect();
    let here = connection.here();
    let (nodes, diagnosis, access) = futures::join!(
        NodeRow::ask(&admin, &cluster.nodes),
        Diagnosis::ask(&admin, &alive, &here),
        admin.access(AccessQuestion::default()),
    );
    let mut document = StatusDocument::new(&cluster, &topics, &nodes, &diagnosis);
    // Leave out the access phase (whether the cluster enforces authentication and ACLs) if the request for it failed:
    // the node's version may be too old, or the user may lack the permission.
    let access = access.ok();
    document.access = access.as_ref().map(|report| access_word(report.phase));
    let is_restricted =
        connection.identity.may_miss_topics(access.as_ref()) && connection.is_restricted().await;

    let mut report = Report::new(&cluster);
    report.gaps.add_unreachable_nodes(&cluster);
    report.gaps.add_unchecked_nodes(&diagnosis);
    report.print(args.output.output, &document, |out| {
        let mut cells = status_cells(&document, &here);
        if is_restricted {
            let note = "topic and partition counts cover only the topics that you may describe";
            cells.push(("note", note.to_owned()));
        }
        if args.connect.local.is_some() && !document.unknown.is_empty() {
            cells.push(("note", super::doctor::LOCAL_ADVICE.to_owned()));
        }
        out.fields(cells)
    })
}

fn status_cells(document: &StatusDocument, here: &str) -> Vec<(&'static str, String)> {
    let healthy = match (document.healthy, document.is_degraded) {
        (true, _) => "healthy",
        _ if document.partitions > 0 && document.without_leader == document.partitions => {
            "unavailable"
        }
        (false, true) => "degraded",
        (false, false) => "unknown",
    };
    let controller = document
        .controller
        .map_or_else(|| "none".to_owned(), |node| node.to_string());
    let alive = format!("{} of {} alive", document.nodes_alive, document.nodes);
    let mut cells = vec![
        (
            "cluster",
            format!("{} ({})", document.name, document.cluster_id),
        ),
        ("state", healthy.to_owned()),
        ("summary", document.summary.clone()),
        ("nodes", alive),
        ("controller", controller),
        ("topics", document.topics.to_string()),
        ("partitions", document.partitions.to_string()),
        ("without leader", document.without_leader.to_string()),
        ("under-replicated", document.under_replicated.to_string()),
    ];
    let mut trouble = |nodes: &[u32], what, next: &str| {
        if !nodes.is_empty() {
            let nodes: Vec<_> = nodes.iter().map(u32::to_string).collect();
            cells.push((what, format!("node {}: {next}", nodes.join(", "))));
        }
    };
    trouble(
        &document.stores_full,
        "disk full",
        "free some space; writes resume automatically",
    );
    trouble(
        &document.stores_failed,
        "disk failed",
        "check the node's log, repair the disk, and restart the node",
    );
    cells.extend(document.unknown.iter().map(|node| ("unknown", node.what())));
    match document.access {
        Some("open") => {
            let open = format!("open, no authentication required:  floe access status{here}");
            cells.push(("access", open));
        }
        Some(state) => cells.push(("access", state.to_owned())),
        None => {}
    }
    if document.errors + document.warnings > 0 {
        let (errors, warnings) = (document.errors, document.warnings);
        let findings = format!("errors {errors}, warnings {warnings}:  floe doctor{here}");
        cells.push(("findings", findings));
    }
    cells
}

async fn nodes(args: StatusArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let cluster = connection.cluster().await?;
    let rows = NodeRow::ask(&connection.admin(), &cluster.nodes).await;

    let header = [
        "NODE", "ALIVE", "STORE", "CLIENTS", "HTTP", "RACK", "LEADERS", "REPLICAS", "SYNCS",
        "MEMORY", "KAFKA",
    ];
    let gaps_of = |row: &NodeRow| {
        let mut gaps = Gaps::default();
        gaps.add_unless_counted(row);
        gaps
    };
    Report::new(&cluster).print_rows(args.output.output, &rows, gaps_of, |out| {
        out.table(&header, rows.iter().map(node_cells))
    })
}

fn store_word(store: StoreHealth) -> &'static str {
    match store {
        StoreHealth::Healthy => "healthy",
        StoreHealth::Full => "full",
        StoreHealth::Failed => "failed",
    }
}

fn node_cells(row: &NodeRow) -> Vec<String> {
    let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".to_owned());
    let mib = |bytes: u64| format!("{} MiB", bytes >> 20);
    vec![
        row.id.to_string(),
        if row.alive { "yes" } else { "no" }.to_owned(),
        row.store.map_or("-", store_word).to_owned(),
        row.client_addr.clone(),
        text(&row.http_addr),
        text(&row.rack),
        row.leaders.to_string(),
        row.replicas.to_string(),
        text(&row.journal_syncs.map(|syncs| syncs.to_string())),
        text(&row.rss_bytes.map(mib)),
        text(&row.kafka_addr),
    ]
}

/// A row of `floe cluster partitions`.
#[derive(Serialize)]
struct ListedPartition {
    #[serde(flatten)]
    row: PartitionRow,
    #[serde(skip)]
    gaps: Gaps,
}

async fn partitions(args: PartitionsArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let mut topics = match &args.topic {
        None => {
            let topics = connection.admin().topics().await;
            topics.map_err(|error| connection.explain(&error))?
        }
        Some(topic) => {
            topic_name(topic, &connection.server)?;
            match connection.admin().describe_topic(topic.as_str()).await {
                Ok(info) => vec![info],
                Err(error) => return Err(connection.explain_topic(&error, topic).await),
            }
        }
    };
    if args.unhealthy {
        for topic in &mut topics {
            let is_unhealthy = |info: &PartitionInfo| !PartitionRow::new("", info).is_healthy();
            topic.partitions.retain(is_unhealthy);
        }
    }

    let cluster = connection.cluster().await?;
    let offsets = Box::pin(LeaderOffsets::ask(&connection, &cluster.nodes, &topics)).await;
    let mut rows = Vec::new();
    for topic in &topics {
        for partition in &topic.partitions {
            let mut row = PartitionRow::new(topic.name.as_str(), partition);
            let gaps = offsets.complete(&mut row, topic, partition);
            rows.push(ListedPartition { row, gaps });
        }
    }

    if args.topic.is_none() {
        connection.note_hidden_topics(args.output.output).await;
    }
    let cells = rows.iter().map(|listed| partition_cells(&listed.row));
    Report::new(&cluster).print_rows(
        args.output.output,
        &rows,
        |listed| listed.gaps.clone(),
        |out| out.table(&PARTITION_HEADER, cells),
    )
}

fn partition_rows(topics: &[TopicInfo]) -> Vec<PartitionRow> {
    let of_topic = |topic: &TopicInfo| {
        let name = topic.name.to_string();
        let rows = topic
            .partitions
            .iter()
            .map(move |info| PartitionRow::new(&name, info));
        rows.collect::<Vec<_>>()
    };
    topics.iter().flat_map(of_topic).collect()
}
