//! The planner's model of the nodes and Raft groups, including running and newly planned
//! reassignments.
//!
//! A planned reassignment is accounted for immediately: its bytes count against the target disk,
//! and its load counts against the sending and receiving nodes, whose concurrency is limited.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{NodeId, RaftGroupId, TopicId};

use super::{Cause, Facts, Move, NodeCondition, Sizes};
use crate::{DesiredNodeState, Replica, ReplicaSet, State};

/// Disk usage is measured in millionths of the disk's size.
const WHOLE: u64 = 1_000_000;
/// Replicas are moved off a disk that is fuller than this, and no move may fill a disk beyond it.
pub(super) const NEARLY_FULL: u64 = WHOLE / 100 * 90;
/// A reassignment that is not mandatory, such as one for balancing, may fill the destination disk up to this usage.
pub(super) const OPTIONAL_MOVE_MAX: u64 = WHOLE / 100 * 80;
/// Below this disk usage, balancing gives replica counts priority over disk usage.
pub(super) const HALF_FULL: u64 = WHOLE / 2;
/// If the disk that a replica is moving to gets fuller than this, the replica is sent to another node instead.
pub(super) const FULL: u64 = WHOLE / 100 * 95;

/// The limit on the load that concurrent reassignments put on one node. It allows moving two large replicas or eight
/// small replicas. Even moving a small replica costs a few synced writes and elections, which delay producers.
const LOAD_MAX: u32 = 8;
const SMALL_BYTES: u64 = 64 << 20;

/// `bytes` in millionths of the disk's size, or 0 if the size is unknown.
pub(super) fn parts(bytes: u64, size_bytes: u64) -> u64 {
    let parts = u128::from(bytes) * u128::from(WHOLE) / u128::from(size_bytes.max(1));
    match size_bytes {
        0 => 0,
        _ => u64::try_from(parts).unwrap_or(u64::MAX),
    }
}

/// A node.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) rack: Option<String>,
    /// Whether the node keeps its replicas, that is, it is not draining.
    pub(super) stays: bool,
    pub(super) is_reachable: bool,
    pub(super) unreachable_for: Duration,
    pub(super) size_bytes: u64,
    used_bytes: u64,
    /// Bytes that reassignments will still copy to this node.
    incoming_bytes: u64,
    /// About to be deleted.
    outgoing_bytes: u64,
    pub(super) replicas: u64,
    load: u32,
}

impl Node {
    fn new(rack: Option<String>, desired: DesiredNodeState, condition: NodeCondition) -> Self {
        Self {
            rack,
            stays: desired == DesiredNodeState::Stay,
            is_reachable: condition.is_reachable,
            unreachable_for: condition.unreachable_for,
            size_bytes: condition.disk_size_bytes,
            used_bytes: condition
                .disk_size_bytes
                .saturating_sub(condition.disk_free_bytes),
            incoming_bytes: 0,
            outgoing_bytes: 0,
            replicas: 0,
            load: 0,
        }
    }

    /// How full the disk is now.
    pub(super) fn filled(&self) -> u64 {
        parts(self.used_bytes, self.size_bytes)
    }

    /// The disk usage after all running and planned reassignments have completed.
    pub(super) fn will_be_filled(&self) -> u64 {
        let used = self.used_bytes + self.incoming_bytes;
        parts(used.saturating_sub(self.outgoing_bytes), self.size_bytes)
    }

    /// Whether the disk usage stays within `limit` after adding `bytes`. Space that pending deletions will free is not
    /// counted as available.
    pub(super) fn has_space(&self, bytes: u64, limit: u64) -> bool {
        let used = self.used_bytes + self.incoming_bytes + bytes;
        parts(used, self.size_bytes) <= limit
    }
}

/// A Raft group.
#[derive(Clone, Debug)]
pub(super) struct RaftGroupPlacement {
    pub(super) raft_group: RaftGroupId,
    /// Whether the group is an offsets partition, whose leader coordinates consumer groups.
    pub(super) is_coordinator: bool,
    /// The topic of a partition.
    pub(super) topic: Option<TopicId>,
    /// The assigned nodes, with the preferred leader first.
    pub(super) nodes: Vec<NodeId>,
    /// The assigned nodes whose replica is not a voter yet, or is damaged.
    incomplete: Vec<NodeId>,
    pub(super) under_way: Option<UnderWay>,
    /// The size of a complete replica.
    pub(super) bytes: u64,
    /// The current size of each existing replica.
    present: BTreeMap<NodeId, u64>,
    leader: Option<NodeId>,
}

/// A move that has begun.
#[derive(Clone, Debug)]
pub(super) struct UnderWay {
    /// The nodes before.
    pub(super) from: Vec<NodeId>,
    pub(super) leaving: Vec<NodeId>,
}

impl RaftGroupPlacement {
    fn new(state: &State, set: &ReplicaSet, sizes: &Sizes) -> Self {
        let votes = |replica: &Replica| match &set.membership {
            Some(reported) => reported.voters.contains(&replica.replica_id),
            None => set.founding.contains(replica),
        };
        let lacks = |one: &&Replica| !votes(one) || state.is_damaged(one.replica_id);
        let incomplete = set.replicas.iter().filter(lacks);
        let under_way = set.moving.as_ref().map(|moving| UnderWay {
            from: moving.from.clone(),
            leaving: moving.leaving.iter().map(|one| one.node_id).collect(),
        });
        let present = sizes.get(&set.raft_group).cloned().unwrap_or_default();
        Self {
            raft_group: set.raft_group,
            is_coordinator: set.raft_group < RaftGroupId::PARTITIONS_FIRST,
            topic: state
                .partition_of(set.raft_group)
                .map(|(topic, _)| topic.topic_id),
            nodes: set.replicas.iter().map(|one| one.node_id).collect(),
            incomplete: incomplete.map(|one| one.node_id).collect(),
            under_way,
            bytes: present.values().copied().max().unwrap_or(0),
            present,
            leader: set.leader.map(|leader| leader.node_id),
        }
    }

    /// The nodes to which the current reassignment adds a replica.
    pub(super) fn added(&self) -> Vec<NodeId> {
        let Some(under_way) = &self.under_way else {
            return Vec::new();
        };
        let is_new = |node: &&NodeId| !under_way.from.contains(node);
        self.nodes.iter().filter(is_new).copied().collect()
    }

    /// The number of bytes that `node` must still receive to have a complete replica.
    fn lacking(&self, node: NodeId) -> u64 {
        self.bytes
            .saturating_sub(self.present.get(&node).copied().unwrap_or(0))
    }

    /// The replicas that are no longer assigned but still on disk, with their sizes.
    fn surplus(&self) -> Vec<(NodeId, u64)> {
        let present = self.present.iter().map(|(&node, &bytes)| (node, bytes));
        present
            .filter(|(node, _)| !self.nodes.contains(node))
            .collect()
    }

    fn weight(&self) -> u32 {
        match self.bytes < SMALL_BYTES {
            true => 1,
            false => LOAD_MAX / 2,
        }
    }
}

/// The cluster as the planner sees it.
#[derive(Clone)]
pub(super) struct ClusterView {
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) groups: Vec<RaftGroupPlacement>,
    pub(super) gone_after: Duration,
    pub(super) succeeded_after: Duration,
    pub(super) is_balancing: bool,
    /// Whether the limit on concurrent reassignments per node applies.
    pub(super) is_paced: bool,
    /// The moves of the present round.
    planned: Vec<Move>,
    /// Whether a reassignment was postponed because its nodes are busy.
    pub(super) is_held_up: bool,
}

impl ClusterView {
    pub(super) fn of(state: &State, facts: &Facts, sizes: &Sizes) -> Self {
        let node = |node: &crate::NodeRecord| {
            let node_id = node.registration.node_id;
            let condition = facts.nodes.get(&node_id).copied().unwrap_or_default();
            let rack = node.registration.rack.clone();
            (
                node_id,
                Node::new(rack, state.desired_state(node_id), condition),
            )
        };
        let sets = state.replica_sets();
        let mut view = Self {
            nodes: state.nodes().map(node).collect(),
            groups: sets
                .map(|set| RaftGroupPlacement::new(state, set, sizes))
                .collect(),
            gone_after: facts.gone_after,
            succeeded_after: facts.succeeded_after,
            is_balancing: state.operations().is_balancing,
            is_paced: true,
            planned: Vec::new(),
            is_held_up: false,
        };
        for group in &view.groups {
            for node in &group.nodes {
                if let Some(node) = view.nodes.get_mut(node) {
                    node.replicas += 1;
                }
            }
        }
        view.charge_all();
        view
    }

    pub(super) fn has_planned(&self) -> bool {
        !self.planned.is_empty()
    }

    /// The moves planned since the last call.
    pub(super) fn take_planned(&mut self) -> Vec<Move> {
        std::mem::take(&mut self.planned)
    }

    /// The reassignments that were already in progress when the planner built this model of the cluster.
    pub(super) fn under_way(&self) -> Vec<Move> {
        let moving = self.groups.iter().filter_map(|group| {
            let under_way = group.under_way.as_ref()?;
            let added = group.added();
            (!added.is_empty() || !under_way.leaving.is_empty()).then(|| Move {
                raft_group: group.raft_group,
                from: under_way.from.clone(),
                to: group.nodes.clone(),
                bytes: added.iter().map(|&node| group.lacking(node)).sum(),
                cause: Cause::UnderWay,
            })
        });
        moving.collect()
    }

    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.is_reachable)
    }

    /// Whether the group's replica on `node` is a reachable, undamaged voter.
    pub(super) fn is_up(&self, group: &RaftGroupPlacement, node: NodeId) -> bool {
        self.is_reachable(node) && !group.incomplete.contains(&node)
    }

    /// The unreachable nodes whose replicas must catch up before the group's reassignment can end.
    pub(super) fn awaited(&self, group: &RaftGroupPlacement) -> Vec<NodeId> {
        let nodes = group.nodes.iter().copied();
        nodes
            .filter(|&id| group.incomplete.contains(&id) && !self.is_reachable(id))
            .collect()
    }

    /// Plans a reassignment of the Raft group at `index` to the nodes `to`. The reassignment is postponed if a node
    /// that would send or receive data is too busy.
    pub(super) fn begin(&mut self, index: usize, to: Vec<NodeId>, cause: Cause) {
        let group = &self.groups[index];
        let added = to.iter().filter(|node| !group.nodes.contains(node));
        let added: Vec<NodeId> = added.copied().collect();
        if !added.iter().all(|&node| self.can_take(group, node)) {
            self.is_held_up = true;
            return;
        }
        let from = group.nodes.clone();
        let (before, mut leaving) = match &group.under_way {
            Some(under_way) => (under_way.from.clone(), under_way.leaving.clone()),
            None => (from.clone(), Vec::new()),
        };
        leaving.extend(&from);
        leaving.retain(|node| !to.contains(node));
        for node in &to {
            if let Some(node) = self.nodes.get_mut(node) {
                node.replicas += 1;
            }
        }
        for node in &from {
            if let Some(node) = self.nodes.get_mut(node) {
                node.replicas = node.replicas.saturating_sub(1);
            }
        }
        let group = &mut self.groups[index];
        self.planned.push(Move {
            raft_group: group.raft_group,
            from,
            to: to.clone(),
            bytes: added.iter().map(|&node| group.lacking(node)).sum(),
            cause,
        });
        group.nodes = to;
        group.under_way = Some(UnderWay {
            from: before,
            leaving,
        });
        self.charge(index);
    }

    /// Whether `node`, which would receive a replica, and the Raft group's leader, which would send the data, both have
    /// capacity for another reassignment.
    pub(super) fn can_take(&self, group: &RaftGroupPlacement, node: NodeId) -> bool {
        let mut busy = [Some(node), group.leader].into_iter().flatten();
        !self.is_paced
            || busy.all(|node| {
                let load = self.nodes.get(&node).map_or(0, |node| node.load);
                load + group.weight() <= LOAD_MAX
            })
    }

    /// Adds the disk space and the load of a reassignment to the totals of the nodes involved. If a node that receives
    /// a replica is unreachable, only the disk space is added.
    fn charge(&mut self, index: usize) {
        let group = &self.groups[index];
        let is_stuck = !self.awaited(group).is_empty();
        for id in group.added() {
            let goes_on = !is_stuck && self.is_reachable(id);
            if let Some(node) = self.nodes.get_mut(&id) {
                node.incoming_bytes += group.lacking(id);
            }
            for busy in [Some(id), group.leader].into_iter().flatten() {
                if let Some(node) = self.nodes.get_mut(&busy).filter(|_| goes_on) {
                    node.load += group.weight();
                }
            }
        }
        for (id, bytes) in group.surplus() {
            if let Some(node) = self.nodes.get_mut(&id) {
                node.outgoing_bytes += bytes;
            }
        }
    }

    fn charge_all(&mut self) {
        for node in self.nodes.values_mut() {
            (node.incoming_bytes, node.outgoing_bytes, node.load) = (0, 0, 0);
        }
        for index in 0..self.groups.len() {
            self.charge(index);
        }
    }

    /// Simulates the completion of all reassignments, except those that move a replica to an unreachable node.
    pub(super) fn settle(&mut self) {
        for index in 0..self.groups.len() {
            let group = &self.groups[index];
            let added = group.added();
            let goes_on = added.iter().all(|&node| self.is_reachable(node));
            let Some(under_way) = group.under_way.clone().filter(|_| goes_on) else {
                continue;
            };
            for id in &added {
                if let Some(node) = self.nodes.get_mut(id) {
                    node.used_bytes += group.lacking(*id);
                }
            }
            let group = &mut self.groups[index];
            for id in &under_way.leaving {
                let deleted = group.present.remove(id).unwrap_or(0);
                if let Some(node) = self.nodes.get_mut(id) {
                    node.used_bytes = node.used_bytes.saturating_sub(deleted);
                }
            }
            let bytes = group.bytes;
            group.present.extend(added.iter().map(|&id| (id, bytes)));
            group.under_way = None;
            group.incomplete.retain(|node| !added.contains(node));
            // An unknown leader stays unknown, or the forecast would pace the next moves differently from the plan.
            if group
                .leader
                .is_some_and(|leader| !group.nodes.contains(&leader))
            {
                group.leader = group.nodes.first().copied();
            }
        }
        self.charge_all();
    }
}
