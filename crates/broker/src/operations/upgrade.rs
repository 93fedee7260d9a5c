//! The cluster's level: disks are marked for it first, then it rises.
//!
//! A node marks its disk when it meets one that is, and when it is asked to. A marked disk refuses builds
//! that would skip what is of the level, and a node with one talks to none of them. Only when every node
//! has answered is `RaiseLevel` proposed, behind which commands of that level may stand. A rise that was
//! interrupted is begun again; marks stay.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, State};
use floe_model::{Level, NodeId};
use floe_rpc::{ClusterLevel, ClusterReply, ClusterRequest, NodeLevel, UpgradeCluster};

use crate::core::{Core, METADATA_TIMEOUT};
use crate::error::Error;
use crate::{Broker, NodeFailure};

/// How long a node may take to mark its disk.
const SEAL_LIMIT: Duration = Duration::from_secs(10);

/// Marks the disk when another node's is marked for a higher level. Runs until it is dropped.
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

/// Marks this node's disk for a level, and cuts off the peers that cannot read it.
pub(crate) async fn seal(core: &Core, level: Level) -> Result<(), NodeFailure> {
    let newest = core.config.level_newest;
    if level > newest {
        return Err(NodeFailure::TooOld { level, newest });
    }
    if core.journal.level() < level {
        core.journal.seal(level).await?;
        tracing::info!(cluster_level = %level, "the disk is marked for this level: older builds refuse it from now on");
    }
    core.raft.set_level(level);
    Ok(())
}

/// Why the level cannot rise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The node is silent, so that nobody knows what it reads.
    Silent,
    /// Its build does not read the level.
    Reads(Level),
    /// It did not mark its disk.
    Unsealed,
}

/// The nodes that are in the way of a rise, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Obstacles(pub(crate) BTreeMap<NodeId, Obstacle>);

impl fmt::Display for Obstacles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (node, obstacle)) in self.0.iter().enumerate() {
            let comma = if place > 0 { "; " } else { "" };
            match obstacle {
                Obstacle::Silent => write!(f, "{comma}node {node} is silent")?,
                Obstacle::Reads(level) => {
                    write!(
                        f,
                        "{comma}node {node} runs a build that reads up to level {level}"
                    )?;
                }
                Obstacle::Unsealed => write!(f, "{comma}node {node} did not mark its disk")?,
            }
        }
        Ok(())
    }
}

/// The nodes that could not read a level, but for those in `without`.
pub(crate) fn obstacles(
    core: &Core,
    state: &State,
    level: Level,
    without: &BTreeSet<NodeId>,
) -> Obstacles {
    let nodes = state.nodes().map(|node| node.registration.node_id);
    let counted = nodes.filter(|node| !without.contains(node));
    let in_the_way = counted.filter_map(|node| Some((node, obstacle(core, node, level)?)));
    Obstacles(in_the_way.collect())
}

fn obstacle(core: &Core, node: NodeId, level: Level) -> Option<Obstacle> {
    let newest = match node == core.config.node_id {
        true => core.config.level_newest,
        false => match core.raft.process_at(node).filter(|_| core.is_alive(node)) {
            Some(process) => process.levels.newest,
            None => return Some(Obstacle::Silent),
        },
    };
    (newest < level).then_some(Obstacle::Reads(newest))
}

impl Broker {
    /// The cluster's level, raised to the newest that this node reads unless that was only a question.
    ///
    /// # Errors
    /// Nodes are in the way; the failure names them.
    pub async fn upgrade_cluster(&self, request: UpgradeCluster) -> Result<ClusterLevel, Error> {
        self.check_serving()?;
        let core = &self.core;
        let newest = core.config.level_newest;
        let without: BTreeSet<NodeId> = request.without.into_iter().collect();
        if let Some(alive) = without.iter().find(|&&node| core.is_alive(node)) {
            let reason = format!("node {alive} is alive: update it, or stop it first");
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
    let process = core.raft.process_at(node).filter(|_| core.is_alive(node));
    NodeLevel {
        node,
        newest: process.map(|process| process.levels.newest),
        build: core
            .cluster
            .peer_facts
            .get(node)
            .map_or_else(String::new, |said| said.facts.build),
    }
}

/// Raises the cluster's level, without the nodes named: they may never come back with an older build.
///
/// # Errors
/// Names the nodes that prevent it. Disks that were marked stay marked.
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
    let mut nodes: Vec<NodeId> = nodes.filter(|node| !without.contains(node)).collect();
    // The controller first: what it writes must reach no older build from then on.
    let controller = core.controller.leader();
    nodes.sort_by_key(|&node| Some(node) != controller);
    for node in nodes {
        let request = ClusterRequest::Seal { level };
        let asked = core.raft.cluster_call(node, request, SEAL_LIMIT).await;
        if !matches!(asked, Ok(ClusterReply::Done)) {
            tracing::warn!(%node, ?asked, "disk not marked for the next level");
            return Err(Obstacles([(node, Obstacle::Unsealed)].into()));
        }
    }
    let at_ms = core.env.clock.wall_ms();
    let command = Command::RaiseLevel { level, at_ms };
    match core.controller.propose(&command, METADATA_TIMEOUT).await {
        Ok(_) => tracing::info!(cluster_level = %level, "the cluster has risen to this level"),
        Err(error) => tracing::warn!(cluster_level = %level, %error, "level not raised yet"),
    }
    Ok(())
}
