//! Plans replica reassignments: which replicas move, to which nodes, and in which order.
//!
//! A plan is a pure function of the metadata, the nodes' health, and the sizes and traffic of the partitions. Any
//! controller can therefore compute it, and no plan is stored. The metadata holds only the desired state and the
//! reassignments in progress.
//!
//! The priorities are:
//! 1. Replace the replicas on failed nodes, if they are one node or one rack. A larger outage may
//!    be a network partition, so it is left to the operator. Offsets partitions with too few
//!    replicas also get more.
//! 2. Move replicas off draining nodes.
//! 3. Move replicas off nearly full disks.
//! 4. Spread the offsets partitions over racks and nodes.
//! 5. If balancing is enabled, even out the topics' partitions.
//!
//! Invariants:
//! - The replicas of a group are on distinct nodes.
//! - A group that tolerates the loss of any rack still does after its move, unless the operator has given up a rack.
//! - Optional moves skip a group that lacks a replica or is already being reassigned.
//! - Planning terminates, because no step undoes another.

mod backlog;
mod balance;
mod cluster_view;
mod constraints;
mod counts;
mod partners;
mod traffic;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};

pub use self::backlog::{Backlog, Situation};
use self::cluster_view::{ClusterView, NEARLY_FULL};
use crate::State;

/// A forecast follows at most this many plans, which bounds its time. Each plan needs the disk space that the previous
/// one has freed, so only nearly full disks take more than a few.
const FORECAST_PLANS_MAX: usize = 256;

/// The size in bytes of each known replica. A group's size is that of its largest replica.
pub type Sizes = BTreeMap<RaftGroupId, BTreeMap<NodeId, u64>>;

/// What is known of the nodes, and how the controller is configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The condition of each node. A node without an entry neither gains nor loses replicas.
    pub nodes: BTreeMap<NodeId, NodeCondition>,
    /// A node that is unreachable for this long counts as failed, and its replicas are recreated
    /// elsewhere.
    pub gone_after: Duration,
    /// Replaces `gone_after` with a shorter timeout in two cases: for replicas of offsets partitions, which are small,
    /// and for nodes that a reassignment is moving a replica to. A node must also run this long before offsets
    /// partitions spread to it by themselves.
    pub succeeded_after: Duration,
    /// Whether a replica waits for its rack if moving it would give another rack a majority.
    pub keeps_rack_spread: bool,
    /// The bytes per second that each partition has received in the last minute. Idle partitions need no entry.
    pub traffic: BTreeMap<RaftGroupId, u64>,
}

/// The health and disk usage of a node, as the controller sees them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeCondition {
    /// Whether the node is reachable.
    pub is_reachable: bool,
    /// How long the node has been unreachable.
    pub unreachable_for: Duration,
    /// How long the node's process has been running.
    pub running_for: Duration,
    /// How long ago the node returned from its last outage, if it had one.
    pub since_outage: Option<Duration>,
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

/// Why replicas move, from the most to the least urgent reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    /// A node leads too much of the traffic.
    Traffic,
    /// Other disks are emptier.
    Disks,
    /// Other nodes have fewer replicas.
    Replicas,
    /// A node shares most of its partitions with one other node.
    Partners,
    /// Preferred leaders are unevenly distributed.
    Leaders,
    /// The reassignment was already in progress when this plan was made.
    UnderWay,
}

impl Cause {
    /// Whether the move only improves the spread or the balance.
    #[must_use]
    pub fn is_optional(self) -> bool {
        (Self::Racks..=Self::Leaders).contains(&self)
    }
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
    /// The only nodes that could receive the replica are in racks that have enough of the group's replicas.
    #[error(
        "moving it would give one rack a majority; its own rack needs another running node with disk space, \
         or must be given up with floe node drain --rack if it is lost"
    )]
    RackSpread,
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

/// Plans all reassignments that need not wait for the end of another.
#[must_use]
pub fn next(state: &State, facts: &Facts, sizes: &Sizes) -> Backlog {
    let mut view = ClusterView::of(state, facts, sizes);
    view.plan();
    Backlog::of(&view)
}

/// Predicts all reassignments until the desired state is reached, assuming that the nodes do not
/// change.
#[must_use]
pub fn forecast(state: &State, facts: &Facts, sizes: &Sizes) -> Forecast {
    let mut view = ClusterView::of(state, facts, sizes);
    let mut moves = view.under_way();
    view.settle();

    for _ in 0..FORECAST_PLANS_MAX {
        view.plan();
        let backlog = Backlog::of(&view);
        if backlog.is_empty() {
            break;
        }
        moves.extend(backlog.into_moves());
        view.settle();
    }

    let stuck = view.stuck();
    Forecast { moves, stuck }
}

/// Whether any replica might have to move. The check needs no replica sizes, and visits no topic.
#[must_use]
pub fn has_cause(state: &State, facts: &Facts) -> bool {
    let mut view = ClusterView::of_coordinators(state, facts, &Sizes::new());
    let has_troubled_node = view.nodes.iter().any(|node| {
        let has_partitions = state.load_of(node.id).replicas > 0;
        let is_left = !node.stays || node.is_lost || node.is_gone;
        (has_partitions && is_left) || node.filled() > NEARLY_FULL
    });
    if view.is_balancing || has_troubled_node {
        return true;
    }

    view.plan();
    view.has_planned()
}
