//! `floe cluster upgrade`: raises the cluster's feature level after a rolling upgrade.

use clap::Args;
use floe_admin::cluster::RollbackDocument;
use floe_client::{ClusterLevel, NodeId, UpgradeCluster};
use floe_process::failure::CommandError;
use serde::Serialize;

use crate::arguments::{ConnectArgs, OutputArgs};
use crate::connect::connection::Connection;
use crate::ui::output::Stdout;

/// Arguments of `floe cluster upgrade`.
#[derive(Args, Debug)]
pub(crate) struct UpgradeArgs {
    /// Do not wait for this unreachable node. It can then no longer rejoin with an older build
    #[arg(long, value_name = "NODE")]
    without: Vec<u32>,
    /// Show the current feature level, what each node supports and when a rollback ends, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct LevelDocument {
    level: u32,
    newest: u32,
    nodes: Vec<NodeDocument>,
    /// Only a dry run asks for it.
    rollback: Option<RollbackDocument>,
}

#[derive(Serialize)]
struct NodeDocument {
    id: u32,
    newest: Option<u32>,
    build: String,
}

/// Runs `floe cluster upgrade`.
pub(super) async fn upgrade(args: UpgradeArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.connect).await?;
    let request = UpgradeCluster {
        without: args.without.iter().copied().map(NodeId).collect(),
        is_question: args.dry_run,
    };
    let upgraded = connection.working_admin().upgrade_cluster(request).await;
    let found = upgraded.map_err(|error| {
        let shown = connection.explain(&error);
        let next = format!(
            "see what each node supports:  floe cluster upgrade --dry-run{}",
            connection.here()
        );
        shown.unknown_if(error.is_outcome_unknown()).or_next(&next)
    })?;
    let mut document = LevelDocument::from(found);
    if args.dry_run {
        document.rollback = RollbackDocument::ask(&connection.admin()).await;
    }
    Stdout::new().document(args.output.output, &document, LevelDocument::cells)
}

impl From<ClusterLevel> for LevelDocument {
    fn from(found: ClusterLevel) -> Self {
        let nodes = found.nodes.into_iter().map(|node| NodeDocument {
            id: node.node.0,
            newest: node.newest.map(|level| level.0),
            build: node.build,
        });
        Self {
            level: found.level.0,
            newest: found.newest.0,
            nodes: nodes.collect(),
            rollback: None,
        }
    }
}

impl LevelDocument {
    fn cells(&self) -> Vec<(&'static str, String)> {
        let level = match self.level < self.newest {
            true => format!("{}; feature level {} is available", self.level, self.newest),
            false if self.nodes.iter().any(|it| it.newest > Some(self.level)) => {
                format!(
                    "{}; a newer one requires that all nodes are upgraded",
                    self.level
                )
            }
            false => format!("{}, the newest", self.level),
        };
        let nodes = self.nodes.iter().map(|node| match node.newest {
            Some(newest) if node.build.is_empty() => {
                format!("node {} supports feature levels up to {newest}", node.id)
            }
            Some(newest) => format!(
                "node {} supports feature levels up to {newest} (build {})",
                node.id, node.build
            ),
            None => format!("node {} is unreachable", node.id),
        });
        let nodes: Vec<String> = nodes.collect();

        let mut cells = vec![("level", level), ("nodes", nodes.join("; "))];
        if let Some(rollback) = &self.rollback {
            cells.push(("note", rollback.what.clone()));
        }
        cells
    }
}
