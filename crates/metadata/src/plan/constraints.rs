//! Plans the mandatory reassignments: off failed nodes, draining nodes and nearly full disks.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_model::NodeId;
use floe_model::ordering::OrderBy as _;

use super::cluster_view::{
    ClusterView, FULL, NEARLY_FULL, Node, OPTIONAL_MOVE_MAX, RaftGroupPlacement, parts,
};
use super::{Cause, Move, Obstacle, StuckReplica};

/// The replication factor of an offsets partition, once the cluster has enough nodes.
pub(super) const COORDINATOR_REPLICAS: usize = 3;
/// When a node is chosen for a new replica, disk usage is compared in steps of 10%, so that similarly full disks share
/// the new replicas.
const TENTH: u64 = 100_000;

impl ClusterView {
    /// The moves to begin in this round.
    pub(super) fn next(&mut self) -> Vec<Move> {
        self.is_held_up = false;
        self.redirect();
        let gone = self.gone(self.gone_after, false);
        let gone_coordinators = self.gone(self.succeeded_after, true);
        let is_gone = |group: &RaftGroupPlacement, node: NodeId| match group.is_coordinator {
            true => gone_coordinators.contains(&node),
            false => gone.contains(&node),
        };
        self.leave(is_gone, Cause::NodeGone);
        self.complete_coordinators();
        let leaving = self.nodes.iter().filter(|(_, node)| !node.stays);
        let leaving: BTreeSet<NodeId> = leaving.map(|(&node_id, _)| node_id).collect();
        self.leave(|_, node| leaving.contains(&node), Cause::NodeLeaves);
        self.relieve_disks();
        if self.is_balancing && !self.has_planned() && !self.is_held_up {
            self.balance();
        }
        self.take_planned()
    }

    /// The nodes that count as failed: they hold replicas and have been unreachable for at least `after`. If several
    /// nodes qualify, they are returned only if they are all in one rack. Otherwise the result is empty.
    fn gone(&self, after: Duration, coordinators: bool) -> BTreeSet<NodeId> {
        let is_host = |id: &NodeId| {
            let groups = self.groups.iter();
            let mut groups = groups.filter(|group| group.is_coordinator == coordinators);
            groups.any(|group| group.nodes.contains(id))
        };
        let is_gone =
            |node: &Node| node.stays && !node.is_reachable && node.unreachable_for >= after;
        let gone = self.nodes.iter().filter(|(_, node)| is_gone(node));
        let gone: Vec<_> = gone.filter(|(id, _)| is_host(id)).collect();
        let racks: BTreeSet<_> = gone.iter().map(|(_, node)| node.rack.as_ref()).collect();
        let is_one_rack = racks.len() == 1 && !racks.contains(&None);
        match gone.len() <= 1 || is_one_rack {
            true => gone.into_iter().map(|(&node_id, _)| node_id).collect(),
            false => BTreeSet::new(),
        }
    }

    /// Replaces every replica for which `is_left` holds.
    fn leave(&mut self, is_left: impl Fn(&RaftGroupPlacement, NodeId) -> bool, cause: Cause) {
        for index in 0..self.groups.len() {
            let group = &self.groups[index];
            let left = group.nodes.iter().copied();
            let left: Vec<NodeId> = left.filter(|&node| is_left(group, node)).collect();
            if left.is_empty() || group.under_way.is_some() || !self.may_move(group, &left) {
                continue;
            }
            let to = self.successors(group, &left);
            if to != group.nodes {
                self.begin(index, to, cause);
            }
        }
    }

    /// Whether the Raft group's replicas on the nodes in `left` may be moved away. A majority of the group's replicas
    /// must be available. If a replica that would move is still available, all replicas that stay must be available
    /// too.
    fn may_move(&self, group: &RaftGroupPlacement, left: &[NodeId]) -> bool {
        let is_up = |node: &&NodeId| self.is_up(group, **node);
        let up = group.nodes.iter().filter(is_up).count();
        let mut others = group.nodes.iter().filter(|node| !left.contains(node));
        2 * up > group.nodes.len()
            && (!left.iter().any(|node| is_up(&node)) || others.all(|node| is_up(&node)))
    }

    /// The group's nodes with each node in `left` replaced, where a suitable target exists.
    fn successors(&self, group: &RaftGroupPlacement, left: &[NodeId]) -> Vec<NodeId> {
        let staying = self.nodes.values().filter(|node| node.stays).count();
        let mut to = group.nodes.clone();
        for &node in left {
            let Some(at) = to.iter().position(|&one| one == node) else {
                continue;
            };
            to.remove(at);
            match self.target(group, &to, NEARLY_FULL, |_| true) {
                Some(target) => to.insert(at, target),
                // Shrink an offsets partition if the cluster will have fewer nodes than it has
                // replicas.
                None if group.is_coordinator && (1..=to.len()).contains(&staying) => {}
                None => to.insert(at, node),
            }
        }
        to
    }

    /// The best node for a new replica of a Raft group whose other replicas are on the nodes `others`. Prefers the rack
    /// with the fewest of those replicas, and then the emptiest disk.
    pub(super) fn target(
        &self,
        group: &RaftGroupPlacement,
        others: &[NodeId],
        filled_max: u64,
        is_allowed: impl Fn(&Node) -> bool,
    ) -> Option<NodeId> {
        let is_free = |id: &NodeId| !group.nodes.contains(id) && !others.contains(id);
        let is_fit = |node: &Node| {
            node.stays
                && node.is_reachable
                && node.has_space(group.bytes, filled_max)
                && is_allowed(node)
        };
        let nodes = self
            .nodes
            .iter()
            .filter(|(id, node)| is_free(id) && is_fit(node));
        let best = nodes.min_by_key(|(id, node)| {
            let in_rack = self.in_rack(others, node);
            let filled = match group.is_coordinator {
                true => 0,
                false => node.will_be_filled() / TENTH,
            };
            (
                in_rack,
                filled,
                !self.can_take(group, **id),
                node.replicas,
                **id,
            )
        });
        best.map(|(&node_id, _)| node_id)
    }

    /// How many of `nodes` share the rack of `node`.
    pub(super) fn in_rack(&self, nodes: &[NodeId], node: &Node) -> usize {
        let nodes = nodes.iter().filter_map(|id| self.nodes.get(id));
        nodes.filter(|other| other.rack == node.rack).count()
    }

    /// Adds missing replicas to offsets partitions, and spreads their preferred leaders over the
    /// nodes.
    fn complete_coordinators(&mut self) {
        let takes = |node: &&Node| node.stays && node.is_reachable;
        let there = self.nodes.values().filter(takes).count();
        for index in 0..self.groups.len() {
            let group = &self.groups[index];
            let is_short = group.is_coordinator && group.nodes.len() < COORDINATOR_REPLICAS;
            let is_ready = || group.under_way.is_none() && self.may_move(group, &group.nodes);
            if !is_short || there < COORDINATOR_REPLICAS || !is_ready() {
                continue;
            }
            let mut to = group.nodes.clone();
            while to.len() < COORDINATOR_REPLICAS
                && let Some(target) = self.target(group, &to, NEARLY_FULL, |_| true)
            {
                to.push(target);
            }
            let coordinators = self.groups.iter().filter(|one| one.is_coordinator);
            let first: Vec<_> = coordinators.filter_map(|one| one.nodes.first()).collect();
            to.order_by_key(|node| first.iter().filter(|first| **first == node).count());
            if to.len() == COORDINATOR_REPLICAS {
                self.begin(index, to, Cause::TooFew);
            }
        }
    }

    /// Chooses a new destination for each reassignment that is still needed but is moving a replica to an unreachable,
    /// full or draining node.
    fn redirect(&mut self) {
        for index in 0..self.groups.len() {
            let group = &self.groups[index];
            let Some(under_way) = &group.under_way else {
                continue;
            };
            let is_lost =
                |node: &Node| !node.is_reachable && node.unreachable_for >= self.succeeded_after;
            let has_reason = |node: &Node| {
                !node.stays || is_lost(node) || node.filled() > NEARLY_FULL || self.is_balancing
            };
            let mut sources = under_way.leaving.iter().filter_map(|id| self.nodes.get(id));
            let is_needed = group.is_coordinator || sources.any(has_reason);
            let is_unfit = |id: &NodeId| {
                let node = self.nodes.get(id);
                node.is_none_or(|node| is_lost(node) || !node.stays || node.filled() > FULL)
            };

            // After a restore, reassignments wait for the former nodes until the operator gives these up.
            let mut unfit = self.awaited(group);
            unfit.retain(|id| self.nodes.get(id).is_some_and(|node| !node.stays));
            if is_needed {
                unfit.extend(group.added().into_iter().filter(is_unfit));
            }

            let to = self.successors(group, &unfit);
            if to != group.nodes {
                self.begin(index, to, Cause::TargetLost);
            }
        }
    }

    /// Moves replicas from nearly full disks to disks that have plenty of space.
    fn relieve_disks(&mut self) {
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        for node_id in nodes {
            while let Some((index, to)) = self.relief(node_id) {
                self.begin(index, to, Cause::DiskFull);
                if self.groups[index].under_way.is_none() {
                    break;
                }
            }
        }
    }

    /// Chooses the replica to move off a nearly full disk: the smallest that frees enough space, or
    /// else the largest.
    fn relief(&self, node_id: NodeId) -> Option<(usize, Vec<NodeId>)> {
        let node = self.nodes.get(&node_id)?;
        let excess = node
            .will_be_filled()
            .checked_sub(NEARLY_FULL)
            .filter(|&over| over > 0)?;
        let groups = self.groups.iter().enumerate();
        let movable =
            groups.filter(|(_, group)| self.is_whole_on(group, node_id) && group.bytes > 0);
        let mut movable: Vec<_> = movable.collect();
        movable.order_by_key(
            |(_, group)| match parts(group.bytes, node.size_bytes) >= excess {
                true => (false, group.bytes),
                false => (true, u64::MAX - group.bytes),
            },
        );
        let mut moves = movable.into_iter();
        moves.find_map(|(index, group)| {
            Some((index, self.elsewhere(group, node_id, OPTIONAL_MOVE_MAX)?))
        })
    }

    /// Whether the Raft group has a replica on `node`, has all of its replicas available, and is not being reassigned.
    pub(super) fn is_whole_on(&self, group: &RaftGroupPlacement, node: NodeId) -> bool {
        let mut nodes = group.nodes.iter();
        group.nodes.contains(&node)
            && group.under_way.is_none()
            && nodes.all(|&node| self.is_up(group, node))
    }

    /// The group's nodes after moving its replica off `node`, without worsening the spread over
    /// racks.
    fn elsewhere(
        &self,
        group: &RaftGroupPlacement,
        node: NodeId,
        filled_max: u64,
    ) -> Option<Vec<NodeId>> {
        let others: Vec<NodeId> = group
            .nodes
            .iter()
            .copied()
            .filter(|&one| one != node)
            .collect();
        let in_rack = self.in_rack(&others, self.nodes.get(&node)?);
        let is_allowed = |target: &Node| self.in_rack(&others, target) <= in_rack;
        let target = self.target(group, &others, filled_max, is_allowed)?;
        Some(replaced(&group.nodes, node, target))
    }

    /// The replicas that remain on draining nodes, each with the reason.
    pub(super) fn stuck(&self) -> Vec<StuckReplica> {
        let mut stuck = Vec::new();
        for group in &self.groups {
            let leaving = group.under_way.iter().flat_map(|one| &one.leaving);
            for &node_id in group.nodes.iter().chain(leaving) {
                if self.nodes.get(&node_id).is_some_and(|node| !node.stays) {
                    stuck.push(StuckReplica {
                        raft_group: group.raft_group,
                        node_id,
                        obstacle: self.obstacle(group, node_id),
                    });
                }
            }
        }
        stuck
    }

    fn obstacle(&self, group: &RaftGroupPlacement, node_id: NodeId) -> Obstacle {
        let (replicas, staying) = (
            group.nodes.len(),
            self.nodes.values().filter(|one| one.stays),
        );
        let staying = staying.count();
        if staying < replicas {
            let (replicas, nodes) = (replicas as u32, staying as u32);
            return Obstacle::TooFewNodes { replicas, nodes };
        }
        let nodes = group.nodes.iter().copied();
        let unreachable: Vec<NodeId> = nodes.filter(|&one| !self.is_up(group, one)).collect();
        if 2 * unreachable.len() >= replicas {
            return Obstacle::NoMajority { unreachable };
        }
        if unreachable.iter().any(|&one| one != node_id) {
            return Obstacle::Waiting { nodes: unreachable };
        }
        let is_lost = |(id, node): &(&NodeId, &Node)| {
            node.stays && !node.is_reachable && !group.nodes.contains(id)
        };
        let nodes: Vec<NodeId> = self
            .nodes
            .iter()
            .filter(is_lost)
            .map(|(&id, _)| id)
            .collect();
        match nodes.is_empty() {
            true => Obstacle::NoSpace { bytes: group.bytes },
            false => Obstacle::Waiting { nodes },
        }
    }
}

/// A copy of `nodes` in which `target` replaces `node`.
pub(super) fn replaced(nodes: &[NodeId], node: NodeId, target: NodeId) -> Vec<NodeId> {
    let successor = |&one: &NodeId| if one == node { target } else { one };
    nodes.iter().map(successor).collect()
}
