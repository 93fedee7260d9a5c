//! Starts the moves of a plan as fast as the nodes complete earlier ones.
//!
//! Planning visits every partition, whereas a small replica moves in a fraction of a second. The controller therefore
//! keeps a plan in memory, and each round only looks at the running moves and at the first waiting ones.
//!
//! Invariants:
//! - A backlog has at most two moves per group, and can be discarded at any time.
//! - A move is dropped if its group was deleted, was reassigned or has lost a replica since the plan was made.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use floe_model::ordering::OrderBy as _;
use floe_model::{NodeId, RaftGroupId};

use super::cluster_view::{
    ClusterView, FULL, Group, Kind, NEARLY_FULL, Node, NodeIndex, incomplete_replicas, without,
};
use super::{Cause, Facts, Move};
use crate::{Operations, ReplicaSet, State};

/// The limit on the weight of the moves that a node sends or receives at once. A nearly empty replica weighs 1. Its move
/// mostly waits for synced writes, which concurrent moves share.
const LOAD_MAX: u64 = 32;
/// A small replica weighs 1 more for each of these, so that a node still takes eight of the largest.
const WEIGHT_BYTES: u64 = 16 << 20;
/// From this size on, the disks and the network limit a move, so a node takes only two.
const LARGE_BYTES: u64 = 64 << 20;
/// The moves that start in one round. Each delays its partition's producers briefly, so they must not all start together.
const STARTS_MAX: usize = 16;
/// The waiting moves that a round examines in search of nodes that are not busy. This bounds its time.
const EXAMINED_MAX: usize = 1024;

/// Mandatory moves are planned again after this time, to include the groups that could not move before.
const MANDATORY_LIFETIME: Duration = Duration::from_secs(10);
/// A balance is kept until its sizes are stale, because a new plan would stop as soon as the traffic is just tolerable.
const BALANCE_LIFETIME: Duration = Duration::from_secs(3600);

/// What a plan assumes about the nodes and the operator's requests. A plan is void once this changes.
#[derive(Debug, PartialEq, Eq)]
pub struct Situation {
    operations: Operations,
    nodes: Vec<NodeSituation>,
}

#[derive(Debug, PartialEq, Eq)]
struct NodeSituation {
    id: NodeId,
    rack: Option<String>,
    is_reachable: bool,
    is_lost: bool,
    is_gone: bool,
    is_settled: bool,
    is_nearly_full: bool,
    is_full: bool,
}

impl Situation {
    /// The present situation. It visits no partition.
    #[must_use]
    pub fn of(state: &State, facts: &Facts) -> Self {
        let nodes = state.nodes().map(|record| {
            let node = Node::new(state, facts, record.registration.node_id);
            NodeSituation {
                id: node.id,
                rack: record.registration.rack.clone(),
                is_reachable: node.is_reachable,
                is_lost: node.is_lost,
                is_gone: node.is_gone,
                is_settled: node.is_settled,
                is_nearly_full: node.filled() > NEARLY_FULL,
                is_full: node.filled() > FULL,
            }
        });

        Self {
            operations: state.operations().clone(),
            nodes: nodes.collect(),
        }
    }
}

/// The moves of a plan that have not started yet.
#[derive(Debug, Default)]
pub struct Backlog {
    waiting: VecDeque<Waiting>,
    running: Vec<Running>,
    is_balance: bool,
    is_final: bool,
}

#[derive(Debug)]
struct Waiting {
    planned: Move,
    kind: Kind,
    /// The nodes that get a new replica.
    receivers: Vec<NodeId>,
    weight: u64,
    /// How many of the group's replicas were incomplete when the plan was made.
    incomplete: usize,
}

/// The load of a move on the nodes that copy its data.
#[derive(Debug)]
struct Running {
    raft_group: RaftGroupId,
    sender: Option<NodeId>,
    receivers: Vec<NodeId>,
    weight: u64,
}

/// The weight of the running moves of each node.
#[derive(Default)]
struct Loads(BTreeMap<NodeId, u64>);

impl Loads {
    fn add(&mut self, running: &Running) {
        for &receiver in &running.receivers {
            for node in running.sender.into_iter().chain([receiver]) {
                *self.0.entry(node).or_default() += running.weight;
            }
        }
    }

    fn have_room(&self, waiting: &Waiting, sender: Option<NodeId>) -> bool {
        let load = |node: &NodeId| self.0.get(node).copied().unwrap_or(0);
        let mut nodes = waiting.receivers.iter().chain(&sender);
        waiting.receivers.is_empty() || nodes.all(|node| load(node) + waiting.weight <= LOAD_MAX)
    }
}

impl Backlog {
    pub(super) fn of(view: &ClusterView) -> Self {
        let mut waiting: Vec<Waiting> = Vec::new();
        for &index in &view.planned {
            waiting.extend(view.steps_of(&view.groups[index]));
        }
        // Leaders change before any data moves.
        waiting.order_by_key(|one| (!one.receivers.is_empty(), one.kind, one.planned.cause));

        // A move puts no load on its nodes while it waits for an unreachable one, and must not hold up its own redirection.
        let running = view
            .groups
            .iter()
            .filter(|group| group.under_way.is_some() && group.planned.is_none())
            .filter(|group| view.awaited(group).is_empty())
            .map(|group| Running {
                raft_group: group.raft_group,
                sender: group.leader,
                receivers: view.ids_of(&group.added()),
                weight: weight(group.bytes),
            });

        let balances =
            |one: &Waiting| one.kind == Kind::Partition && one.planned.cause.is_optional();
        Self {
            is_balance: waiting.iter().any(balances),
            is_final: waiting.is_empty() && !view.is_moving(),
            waiting: waiting.into(),
            running: running.collect(),
        }
    }

    pub(super) fn into_moves(self) -> Vec<Move> {
        self.waiting.into_iter().map(|one| one.planned).collect()
    }

    /// Whether no move is waiting.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether the plan balances partitions. It then has no mandatory move.
    #[must_use]
    pub fn is_balance(&self) -> bool {
        self.is_balance
    }

    /// Whether the planner found nothing to move, and no running move to wait for.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.is_final
    }

    /// How long the plan may be followed while the [`Situation`] stays the same.
    #[must_use]
    pub fn lifetime(&self) -> Duration {
        if self.is_balance {
            BALANCE_LIFETIME
        } else {
            MANDATORY_LIFETIME
        }
    }

    /// Removes and returns the moves to start now, which belong to distinct groups. `state` must include those that the
    /// previous call returned.
    pub fn take_startable(&mut self, state: &State) -> Vec<Move> {
        let mut loads = self.loads(state);
        let mut started: Vec<Move> = Vec::new();
        let mut postponed = Vec::new();

        for _ in 0..EXAMINED_MAX {
            let Some(waiting) = self.waiting.pop_front() else {
                break;
            };
            let raft_group = waiting.planned.raft_group;
            let Some(set) = state.replica_set(raft_group) else {
                continue;
            };

            let sender = set.leader.map(|leader| leader.node_id);
            let is_second_step = started.iter().any(|one| one.raft_group == raft_group);
            if is_second_step || !loads.have_room(&waiting, sender) {
                postponed.push(waiting);
                continue;
            }
            if !waiting.applies_to(state, set) {
                continue;
            }

            let running = Running {
                raft_group,
                sender,
                receivers: waiting.receivers,
                weight: waiting.weight,
            };
            loads.add(&running);
            self.running.push(running);
            started.push(waiting.planned);
            if started.len() == STARTS_MAX {
                break;
            }
        }

        for waiting in postponed.into_iter().rev() {
            self.waiting.push_front(waiting);
        }
        started
    }

    /// Forgets the moves that have ended, and adds up the others.
    fn loads(&mut self, state: &State) -> Loads {
        self.running.retain(|running| {
            let set = state.replica_set(running.raft_group);
            set.is_some_and(|set| set.moving.is_some())
        });

        let mut loads = Loads::default();
        for running in &self.running {
            loads.add(running);
        }
        loads
    }
}

impl Waiting {
    /// Whether the group is still as the planner saw it.
    fn applies_to(&self, state: &State, set: &ReplicaSet) -> bool {
        let nodes = set.replicas.iter().map(|replica| &replica.node_id);
        let is_redirection = self.planned.cause == Cause::TargetLost;

        nodes.eq(&self.planned.from)
            && set.moving.is_some() == is_redirection
            && incomplete_replicas(state, set).len() <= self.incomplete
    }
}

fn weight(bytes: u64) -> u64 {
    if bytes < LARGE_BYTES {
        1 + bytes / WEIGHT_BYTES
    } else {
        LOAD_MAX / 2
    }
}

impl ClusterView {
    /// The moves that take a group to its planned nodes. An optional move first reorders the present replicas, and then
    /// replaces them in their positions, which is where a cancelled drain puts a replica back.
    fn steps_of(&self, group: &Group) -> Vec<Waiting> {
        let Some(planned) = &group.planned else {
            return Vec::new();
        };
        let reordered = if planned.cause.is_optional() {
            self.predecessors(&planned.from, &group.nodes)
        } else {
            planned.from.clone()
        };

        [(&planned.from, &reordered), (&reordered, &group.nodes)]
            .into_iter()
            .filter(|(from, to)| from != to)
            .map(|(from, to)| Waiting {
                planned: self.describe(group, from, to, planned.cause),
                kind: group.kind,
                receivers: self.ids_of(&without(to, from)),
                weight: weight(group.bytes),
                incomplete: group.incomplete.len(),
            })
            .collect()
    }

    /// `to` with each new node replaced by a node that leaves, if possible by one in the same rack.
    fn predecessors(&self, from: &[NodeIndex], to: &[NodeIndex]) -> Vec<NodeIndex> {
        let mut predecessors = to.to_vec();
        let added = predecessors.iter_mut().filter(|node| !from.contains(node));
        for (node, leaving) in added.zip(without(from, to)) {
            *node = leaving;
        }

        self.align_racks(&mut predecessors, to);
        predecessors
    }
}
