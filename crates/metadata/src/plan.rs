//! Plans replica reassignments: which replicas move, to which nodes, and in which order.
//!
//! A plan is a pure function of the metadata, the nodes' health and the sizes of the replicas.
//! Every controller therefore computes the same plan, and no plan is stored. The metadata holds
//! only the desired state and the reassignments in progress.
//!
//! The priorities are:
//! 1. Replace the replicas on failed nodes, if they are one node or one rack. A larger outage may
//!    be a network partition, so it is left to the operator. Offsets partitions with too few
//!    replicas also get more.
//! 2. Move replicas off draining nodes.
//! 3. Move replicas off nearly full disks.
//! 4. If balancing is enabled, even out racks, then disks, replica counts and preferred leaders.
//!
//! Invariants:
//! - The replicas of a group are on distinct nodes, and on as many racks as possible.
//! - Optional moves skip a group that lacks a replica or is already being reassigned.
//! - Planning terminates, because no step undoes another.

mod balance;
mod cluster_view;
mod constraints;
mod counts;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};

use self::cluster_view::ClusterView;
use crate::{DesiredNodeState, State};

/// The size in bytes of each known replica. A group's size is that of its largest replica.
pub type Sizes = BTreeMap<RaftGroupId, BTreeMap<NodeId, u64>>;

/// What is known of the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The condition of each node. A node without an entry neither gains nor loses replicas.
    pub nodes: BTreeMap<NodeId, NodeCondition>,
    /// A node that is unreachable for this long counts as failed, and its replicas are recreated
    /// elsewhere.
    pub gone_after: Duration,
    /// Replaces `gone_after` with a shorter timeout in two cases: for replicas of offsets partitions, which are small,
    /// and for nodes that a reassignment is moving a replica to.
    pub succeeded_after: Duration,
}

/// The health and disk usage of a node, as the controller sees them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeCondition {
    /// Whether the node is reachable.
    pub is_reachable: bool,
    /// How long the node has been unreachable.
    pub unreachable_for: Duration,
    /// The size of the node's disk, or 0 if it is unknown.
    pub disk_size_bytes: u64,
    /// The free space on that disk.
    pub disk_free_bytes: u64,
}

/// A planned reassignment of one Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The group.
    pub raft_group: RaftGroupId,
    /// The current nodes, with the preferred leader first.
    pub from: Vec<NodeId>,
    /// The target nodes, with the preferred leader first.
    pub to: Vec<NodeId>,
    /// The number of bytes that the new replicas must receive.
    pub bytes: u64,
    /// The reason for the reassignment.
    pub cause: Cause,
}

/// Why replicas move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A node has failed.
    NodeGone,
    /// The node that a reassignment is moving a replica to is unreachable, full or draining.
    TargetLost,
    /// An offsets partition has too few replicas.
    TooFew,
    /// A node is draining.
    NodeLeaves,
    /// A disk is nearly full.
    DiskFull,
    /// The group's replicas could span more racks.
    Racks,
    /// Other disks are emptier.
    Disks,
    /// Other nodes have fewer replicas.
    Replicas,
    /// Preferred leaders are unevenly distributed.
    Leaders,
    /// The reassignment was already in progress when this plan was made.
    UnderWay,
}

/// The predicted reassignments until the cluster reaches its desired state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    /// The reassignments, in the order in which they start.
    pub moves: Vec<Move>,
    /// The replicas that cannot be moved off draining nodes.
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
    /// Too few nodes would remain, because each replica needs its own node.
    #[error("{replicas} replicas need {replicas} nodes, but only {nodes} would remain")]
    TooFewNodes {
        /// Replicas of the group.
        replicas: u32,
        /// The number of nodes that are not draining.
        nodes: u32,
    },
    /// Fewer than a majority of the group's replicas are available.
    #[error(
        "no majority of its replicas is available (unavailable: {})",
        list(unreachable)
    )]
    NoMajority {
        /// The nodes of the unavailable replicas.
        unreachable: Vec<NodeId>,
    },
    /// The reassignment is waiting for unreachable nodes, which either hold another replica of the Raft group or could
    /// receive the stuck replica.
    #[error("waiting for unreachable nodes: {}", list(nodes))]
    Waiting {
        /// The nodes.
        nodes: Vec<NodeId>,
    },
    /// No disk has enough space for the replica.
    #[error("no other node has disk space for its {} MiB", bytes >> 20)]
    NoSpace {
        /// Size of the replica.
        bytes: u64,
    },
}

fn list(nodes: &[NodeId]) -> String {
    if nodes.is_empty() {
        return "none".to_owned();
    }

    let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!("node {}", ids.join(", "))
}

/// The reassignments to start now. Fewer are returned if the nodes are already busy with reassignments in progress.
#[must_use]
pub fn next(state: &State, facts: &Facts, sizes: &Sizes) -> Vec<Move> {
    ClusterView::of(state, facts, sizes).next()
}

/// Predicts all reassignments until the desired state is reached, assuming that the nodes do not
/// change.
#[must_use]
pub fn forecast(state: &State, facts: &Facts, sizes: &Sizes) -> Forecast {
    let mut limited = ClusterView::of(state, facts, sizes);
    let mut unlimited = limited.clone();
    unlimited.is_paced = false;
    let forecast = simulate(&mut unlimited);

    // The forecast above ignores the limit on concurrent reassignments. Simulating thousands of reassignments with that
    // limit takes seconds, so do it only if disks may fill up, in which case their order matters.
    let may_fill_up = unlimited
        .nodes
        .values()
        .any(|node| node.filled() > cluster_view::OPTIONAL_MOVE_MAX);
    if may_fill_up && !unlimited.is_balancing {
        return simulate(&mut limited);
    }
    forecast
}

/// Simulates planning and completing reassignments until none are left.
fn simulate(view: &mut ClusterView) -> Forecast {
    let mut moves = view.under_way();
    loop {
        view.settle();
        let next = view.next();
        if next.is_empty() {
            let stuck = view.stuck();
            return Forecast { moves, stuck };
        }
        moves.extend(next);
    }
}

/// A cheap check, without replica sizes, of whether any replica might have to move.
#[must_use]
pub fn has_cause(state: &State, facts: &Facts) -> bool {
    let operations = state.operations();
    let is_draining = operations
        .desired_states
        .values()
        .any(|&desired| desired != DesiredNodeState::Stay);

    let is_failed_or_full = |node: &NodeCondition| {
        let used = node.disk_size_bytes.saturating_sub(node.disk_free_bytes);
        node.unreachable_for >= facts.succeeded_after.min(facts.gone_after)
            || cluster_view::parts(used, node.disk_size_bytes) > cluster_view::NEARLY_FULL
    };

    operations.is_balancing
        || is_draining
        || facts.nodes.values().any(is_failed_or_full)
        || can_grow_offsets_partition(state)
}

/// Whether an offsets partition has too few replicas, although the cluster has enough nodes.
fn can_grow_offsets_partition(state: &State) -> bool {
    let wanted = constraints::COORDINATOR_REPLICAS;
    state.nodes().count() >= wanted
        && state
            .offsets_partitions()
            .any(|partition| partition.replica_set.replicas.len() < wanted)
}

/// Whether any reassignment is in progress whose nodes are all reachable.
#[must_use]
pub fn is_moving(state: &State, facts: &Facts) -> bool {
    let is_reachable = |node: &NodeId| facts.nodes.get(node).is_some_and(|node| node.is_reachable);
    let mut moving = state.replica_sets().filter(|set| set.moving.is_some());
    moving.any(|set| {
        set.replicas
            .iter()
            .all(|replica| is_reachable(&replica.node_id))
    })
}
