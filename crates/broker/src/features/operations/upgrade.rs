//! Raises the cluster's feature level (ADR 29).
//!
//! An older build would skip or misread entries of a newer level. Each node therefore first marks its data
//! directory for the new level, on request or when it connects to a marked peer. Older builds refuse to open a
//! marked directory, and a marked node refuses connections from them.
//!
//! Invariants:
//! - `RaiseLevel` is proposed only after every node has marked its directory.
//! - Commands of a level appear in the log only after its `RaiseLevel`.
//! - Marks are never removed, so an interrupted upgrade can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, State};
use floe_model::ordering::{CollectMap as _, OrderBy as _};
use floe_model::{Level, NodeId};
use floe_rpc::{ClusterLevel, ClusterReply, ClusterRequest, NodeLevel, UpgradeCluster};

use super::Operations;
use crate::core::Core;
use crate::error::{Error, NodeFailure};
use crate::metadata::METADATA_TIMEOUT;

/// How long a node may take to record a new feature level in its data directory.
const SEAL_LIMIT: Duration = Duration::from_secs(10);

/// Records a higher feature level in this node's data directory whenever a peer has recorded that level in its own
/// directory. Runs until the future is dropped.
pub(crate) async fn follow(core: Arc<Core>) {
    let mut met = core.raft.level_met();
    let stored = core.journal.level();
    loop {
        let level = stored.max(*met.borrow_and_update());
        if let Err(failure) = seal(&core, level).await {
            core.fail(failure);
            return;
        }
        if met.changed().await.is_err() {
            return;
        }
    }
}

/// Records a feature level in the data directory, so that builds without support for the level refuse to open the
/// directory. Also disconnects the peers that do not support the level.
pub(crate) async fn seal(core: &Core, level: Level) -> Result<(), NodeFailure> {
    let newest = core.config.level_newest;
    if level > newest {
        return Err(NodeFailure::TooOld { level, newest });
    }
    if core.journal.level() < level {
        core.journal.seal(level).await?;
        tracing::info!(cluster_level = %level, "marked the data directory for this feature level; older builds can no longer open it");
    }
    core.raft.set_level(level);
    Ok(())
}

/// Why a node prevents raising the feature level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The node is unreachable, so the levels that it supports are unknown.
    Unreachable,
    /// The node's build supports only up to this level.
    Reads(Level),
    /// The node failed to record the new feature level in its data directory.
    Unsealed,
}

/// The nodes that prevent raising the feature level, with the reasons.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Obstacles(pub(crate) BTreeMap<NodeId, Obstacle>);

impl fmt::Display for Obstacles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (node, obstacle)) in self.0.iter().enumerate() {
            let comma = if place > 0 { "; " } else { "" };
            match obstacle {
                Obstacle::Unreachable => write!(f, "{comma}node {node} is unreachable")?,
                Obstacle::Reads(level) => {
                    write!(
                        f,
                        "{comma}node {node} runs a build that supports only up to feature level {level}"
                    )?;
                }
                Obstacle::Unsealed => {
                    write!(f, "{comma}node {node} could not mark its data directory")?
                }
            }
        }
        Ok(())
    }
}

/// Returns the nodes that prevent raising the feature level, because their support for the new level is missing or
/// unknown. The nodes listed in `without` are ignored.
pub(crate) fn obstacles(
    core: &Core,
    state: &State,
    level: Level,
    without: &BTreeSet<NodeId>,
) -> Obstacles {
    let nodes = state.nodes().map(|node| node.registration.node_id);
    let counted = nodes.filter(|node| !without.contains(node));
    let in_the_way = counted.filter_map(|node| Some((node, obstacle(core, node, level)?)));
    Obstacles(in_the_way.collect_map())
}

fn obstacle(core: &Core, node: NodeId, level: Level) -> Option<Obstacle> {
    match supported_by(core, node) {
        None => Some(Obstacle::Unreachable),
        Some(newest) => (newest < level).then_some(Obstacle::Reads(newest)),
    }
}

/// The highest feature level that a node supports, or `None` if the node is unreachable.
pub(super) fn supported_by(core: &Core, node: NodeId) -> Option<Level> {
    if node == core.config.node_id {
        return Some(core.config.level_newest);
    }

    let process = core.raft.process_at(node).filter(|_| core.is_alive(node));
    process.map(|process| process.levels.newest)
}

/// The highest feature level that all these nodes support, or `None` if one of them is unreachable.
pub(crate) fn supported_by_all(core: &Core, nodes: impl Iterator<Item = NodeId>) -> Option<Level> {
    let levels: Option<Vec<Level>> = nodes.map(|node| supported_by(core, node)).collect();
    levels?.into_iter().min()
}

impl Operations {
    /// Raises the cluster's feature level to the highest level that this node supports, and returns the resulting
    /// level. A dry run changes nothing.
    ///
    /// # Errors
    /// Some nodes prevent the upgrade. The error names them.
    pub(crate) async fn upgrade_cluster(
        &self,
        request: UpgradeCluster,
    ) -> Result<ClusterLevel, Error> {
        self.core.check_serving_metadata()?;
        let core = &self.core;
        let newest = core.config.level_newest;
        let without: BTreeSet<NodeId> = request.without.into_iter().collect();
        if let Some(alive) = without.iter().find(|&&node| core.is_alive(node)) {
            let reason = format!("node {alive} is running: upgrade it, or stop it first");
            return Err(refused(reason));
        }
        while !request.is_question && core.metadata.state().level() < newest {
            let next = Level(core.metadata.state().level().0 + 1);
            let raised = raise(core, next, &without).await;
            raised.map_err(|obstacles| refused(obstacles.to_string()))?;
            if core.metadata.state().level() < next {
                return Err(Error::NotController(None));
            }
        }
        let state = core.metadata.state();
        let nodes = state
            .nodes()
            .map(|node| node_level(core, node.registration.node_id));
        Ok(ClusterLevel {
            level: state.level(),
            newest,
            nodes: nodes.collect(),
        })
    }
}

fn refused(reason: String) -> Error {
    Error::invalid_request(reason)
}

fn node_level(core: &Core, node: NodeId) -> NodeLevel {
    if node == core.config.node_id {
        return NodeLevel {
            node,
            newest: Some(core.config.level_newest),
            build: core.config.commit.to_owned(),
        };
    }
    NodeLevel {
        node,
        newest: supported_by(core, node),
        build: core
            .cluster
            .peer_facts
            .get(node)
            .map_or_else(String::new, |said| said.facts.build),
    }
}

/// Raises the feature level without waiting for the nodes in `without`. Those nodes can afterwards return only with
/// a build that supports the level.
///
/// # Errors
/// The nodes that prevent the upgrade. Directories that were already marked stay marked.
pub(crate) async fn raise(
    core: &Core,
    level: Level,
    without: &BTreeSet<NodeId>,
) -> Result<(), Obstacles> {
    let state = core.metadata.state();
    let obstacles = obstacles(core, &state, level, without);
    if !obstacles.0.is_empty() {
        return Err(obstacles);
    }

    let nodes = state.nodes().map(|node| node.registration.node_id);
    let nodes = nodes.filter(|node| !without.contains(node)).collect();
    seal_nodes(core, nodes, level).await?;

    let at_ms = core.env.clock.wall_ms();
    let command = Command::RaiseLevel { level, at_ms };
    match core.controller.propose(&command, METADATA_TIMEOUT).await {
        Ok(_) => tracing::info!(cluster_level = %level, "raised the feature level"),
        Err(error) => {
            tracing::warn!(cluster_level = %level, %error, "could not raise the feature level")
        }
    }

    Ok(())
}

/// Marks the data directories of these nodes for a feature level, which all of them must support.
///
/// # Errors
/// The first node that failed. Directories that were already marked stay marked.
pub(crate) async fn seal_nodes(
    core: &Core,
    mut nodes: Vec<NodeId>,
    level: Level,
) -> Result<(), Obstacles> {
    // Record the new feature level on the controller first. The controller then refuses connections from older builds,
    // so its log entries no longer reach them.
    let controller = core.controller.leader();
    nodes.order_by_key(|&node| Some(node) != controller);

    for node in nodes {
        let request = ClusterRequest::Seal { level };
        let asked = core.raft.cluster_call(node, request, SEAL_LIMIT).await;
        if !matches!(asked, Ok(ClusterReply::Done)) {
            tracing::warn!(%node, ?asked, "a node could not mark its data directory for the next feature level");
            return Err(Obstacles([(node, Obstacle::Unsealed)].into()));
        }
    }

    Ok(())
}
