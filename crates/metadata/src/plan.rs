//! Which replicas are to move, to which nodes, and in which order.
//!
//! Pure functions of the metadata, of what is known of the nodes and of the sizes of Raft groups. So
//! every controller comes to the same plan and none is stored: what is under way stands in the replica
//! sets, what is wanted in the operator's wishes. In this order:
//!
//! 1. replicas on nodes that are gone, while that is one node or one rack: more looks like a broken
//!    network and waits for an order. Coordinators of groups also get replicas that they lack;
//! 2. replicas on nodes that are to leave;
//! 3. replicas on disks that are nearly full;
//! 4. if ordered: what evens out racks, then disks, then replica counts, then preferred leaders.
//!
//! Invariants: replicas of a group are on distinct nodes, and a move uses as many racks as it can. Who
//! lacks a replica, or is on the move, is left alone. It ends: no rule undoes what another one did.

mod balance;
mod cluster_view;
mod constraints;
mod counts;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};

use self::cluster_view::Picture;
use crate::{NodeWish, State};

/// Bytes of each replica that is known. A group is as large as the largest of them.
pub type Sizes = BTreeMap<RaftGroupId, BTreeMap<NodeId, u64>>;

/// What is known of the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// By node. Of one that is missing nothing is known: it gets nothing and loses nothing.
    pub nodes: BTreeMap<NodeId, NodeCondition>,
    /// Silence after which a node is taken for gone, and its replicas are made again elsewhere.
    pub gone_after: Duration,
    /// The same for coordinators of groups, which are small, and for nodes that replicas are moving to.
    pub succeeded_after: Duration,
}

/// A node as others see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeCondition {
    /// Whether it shows signs of life.
    pub is_there: bool,
    /// How long it has said nothing.
    pub silent_for: Duration,
    /// Size of its disk; 0 where that is not known.
    pub disk_size_bytes: u64,
    /// What is free there.
    pub disk_free_bytes: u64,
}

/// Replicas of one group that are to move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The group.
    pub raft_group: RaftGroupId,
    /// Where its replicas are, preferred leader first.
    pub from: Vec<NodeId>,
    /// Where they are to be.
    pub to: Vec<NodeId>,
    /// What its new replicas have to receive.
    pub bytes: u64,
    /// Why.
    pub cause: Cause,
}

/// Why replicas move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A node is gone.
    NodeGone,
    /// The node that they were moving to is silent, full, or to leave.
    TargetLost,
    /// A coordinator of groups lacks replicas.
    TooFew,
    /// A node is to leave.
    NodeLeaves,
    /// A disk is nearly full.
    DiskFull,
    /// Other racks have none.
    Racks,
    /// Other disks are emptier.
    Disks,
    /// Other nodes have fewer replicas.
    Replicas,
    /// Other nodes are the preferred leader of fewer groups.
    Leaders,
    /// Somebody ordered it before this plan was made.
    UnderWay,
}

/// All that is going to move, as far as that can be foreseen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    /// The moves, in order of their beginning.
    pub moves: Vec<Move>,
    /// What will stay on nodes that are to leave.
    pub stuck: Vec<StuckReplica>,
}

/// A replica that cannot leave its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StuckReplica {
    /// Its group.
    pub raft_group: RaftGroupId,
    /// The node.
    pub node_id: NodeId,
    /// Why.
    pub obstacle: Obstacle,
}

/// Why a replica cannot leave.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// Each replica is on a node of its own.
    #[error("{copies} copies need {copies} nodes, and {nodes} would stay")]
    TooFewNodes {
        /// Replicas of the group.
        copies: u32,
        /// Nodes that are not to leave.
        nodes: u32,
    },
    /// Less than a majority of its replicas is there.
    #[error("too few of its copies are there to move it; silent: {}", list(silent))]
    NoMajority {
        /// The nodes of the others.
        silent: Vec<NodeId>,
    },
    /// It waits for nodes that have another replica or could take this one.
    #[error("it waits for nodes that are silent: {}", list(nodes))]
    Waiting {
        /// The nodes.
        nodes: Vec<NodeId>,
    },
    /// No disk has room for it.
    #[error("no other node has room for its {} MiB", bytes >> 20)]
    NoRoom {
        /// Size of the replica.
        bytes: u64,
    },
}

fn list(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    match nodes.is_empty() {
        true => "none".to_owned(),
        false => format!("node {}", nodes.join(", ")),
    }
}

/// The moves to begin now: as many as the nodes can do at once beside those under way.
#[must_use]
pub fn next(state: &State, facts: &Facts, sizes: &Sizes) -> Vec<Move> {
    Picture::of(state, facts, sizes).next()
}

/// What moves until everything is as it is wanted, if the nodes stay as they are.
#[must_use]
pub fn forecast(state: &State, facts: &Facts, sizes: &Sizes) -> Forecast {
    let mut paced = Picture::of(state, facts, sizes);
    let mut at_once = paced.clone();
    at_once.is_paced = false;
    let forecast = carry_out(&mut at_once);
    // The order of moves matters only where disks get full. To follow thousands of moves takes seconds.
    let mut nodes = at_once.nodes.values();
    match at_once.is_balancing || nodes.all(|node| node.filled() <= cluster_view::ROOMY) {
        true => forecast,
        false => carry_out(&mut paced),
    }
}

/// Plans and ends moves until there are none.
fn carry_out(picture: &mut Picture) -> Forecast {
    let mut moves = picture.under_way();
    loop {
        picture.settle();
        let next = picture.next();
        if next.is_empty() {
            let stuck = picture.stuck();
            return Forecast { moves, stuck };
        }
        moves.extend(next);
    }
}

/// Whether anything could have to move: cheap, and without the sizes of groups.
#[must_use]
pub fn has_cause(state: &State, facts: &Facts) -> bool {
    let operations = state.operations();
    let is_cause = |node: &NodeCondition| {
        let used = node.disk_size_bytes.saturating_sub(node.disk_free_bytes);
        node.silent_for >= facts.succeeded_after.min(facts.gone_after)
            || cluster_view::parts(used, node.disk_size_bytes) > cluster_view::NEARLY_FULL
    };
    let may_grow = state.nodes().count() >= constraints::COORDINATOR_REPLICAS;
    let mut coordinators = state
        .offsets_partitions()
        .map(|one| &one.replica_set.replicas);
    operations.is_balancing
        || operations
            .wishes
            .values()
            .any(|&wish| wish != NodeWish::Stay)
        || facts.nodes.values().any(is_cause)
        || may_grow
            && coordinators.any(|replicas| replicas.len() < constraints::COORDINATOR_REPLICAS)
}

/// Whether moves are under way that nothing holds up.
#[must_use]
pub fn is_moving(state: &State, facts: &Facts) -> bool {
    let is_there = |node: &NodeId| facts.nodes.get(node).is_some_and(|node| node.is_there);
    let mut moving = state.replica_sets().filter(|set| set.moving.is_some());
    moving.any(|set| set.replicas.iter().all(|one| is_there(&one.node_id)))
}
