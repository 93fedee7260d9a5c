//! `floe cluster upgrade`: raises the cluster's feature level after a rolling upgrade.

use clap::Args;
use floe_admin::cluster::RollbackDocument;
use floe_admin::gaps::Subject;
use floe_client::{ClusterLevel, NodeId, UpgradeCluster};
use floe_process::failure::CommandError;
use serde::Serialize;

use crate::arguments::{ConnectArgs, OutputArgs};
use crate::connect::connection::Connection;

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
    let see_levels = format!(
        "see what each node supports:  floe cluster upgrade --dry-run{}",
        connection.here()
    );

    let mut report = connection.report().await?;
    let upgraded = connection.working_admin().upgrade_cluster(request).await;
    let found = upgraded.map_err(|error| {
        let shown = connection.explain(&error);
        shown
            .unknown_if(error.is_outcome_unknown())
            .or_next(&see_levels)
    })?;
    if !args.dry_run
        && let Some(what) = older_nodes(&found)
    {
        // A newer node refuses the same request with this exit code.
        return Err(CommandError::usage(what).next(see_levels));
    }

    for node in found.nodes.iter().filter(|node| node.newest.is_none()) {
        report.gaps.add(Subject::Node(node.node), "unreachable");
    }
    let mut document = LevelDocument::from(found);
    if args.dry_run {
        document.rollback = RollbackDocument::ask(&connection.admin()).await;
    }
    report.print(args.output.output, &document, |out| {
        out.fields(document.cells())
    })
}

/// Names the nodes that keep the level below what another one supports. Such a node takes the upgrade for complete.
fn older_nodes(found: &ClusterLevel) -> Option<String> {
    let highest = found.nodes.iter().filter_map(|node| node.newest).max()?;
    if highest <= found.level {
        return None;
    }

    let mut obstacles = Vec::new();
    for node in &found.nodes {
        if let Some(newest) = node.newest.filter(|&newest| newest < highest) {
            obstacles.push(format!(
                "node {} runs a build that supports only up to feature level {}",
                node.node, newest.0
            ));
        }
    }
    Some(format!(
        "the feature level is {}, and has not risen to {}: {}",
        found.level.0,
        highest.0,
        obstacles.join("; ")
    ))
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

#[cfg(test)]
mod tests {
    use floe_client::{Level, NodeLevel};

    use super::*;

    #[test]
    fn an_upgrade_that_an_older_node_takes_for_complete_is_no_success() {
        let answer = |supported: [Option<u32>; 3]| {
            let nodes = (1..).zip(supported).map(|(id, newest)| NodeLevel {
                node: NodeId(id),
                newest: newest.map(Level),
                build: String::new(),
            });
            older_nodes(&ClusterLevel {
                level: Level(18),
                newest: Level(18),
                nodes: nodes.collect(),
            })
        };

        assert_eq!(answer([Some(18), Some(18), None]), None);
        assert_eq!(
            answer([Some(18), Some(19), None]).unwrap(),
            "the feature level is 18, and has not risen to 19: node 1 runs a build that supports only up to feature level 18"
        );
    }
}
