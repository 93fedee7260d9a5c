//! Plans the mandatory reassignments: off failed nodes, draining nodes and nearly full disks.
//!
//! Invariant: a replica waits for its rack if moving it would give another rack a majority. Nothing would move it back,
//! because partitions are balanced only on request.

use floe_model::ordering::OrderBy as _;

use super::cluster_view::{
    COORDINATOR_REPLICAS, ClusterView, FULL, Group, Kind, NEARLY_FULL, Node, NodeIndex,
    OPTIONAL_MOVE_MAX, parts, without,
};
use super::{Cause, Obstacle, StuckReplica};

/// When a node is chosen for a new replica, disk usage is compared in steps of 10%, so that similarly full disks share
/// the new replicas.
const TENTH: u64 = 100_000;

/// What a node must satisfy to receive a replica.
#[derive(Clone, Copy)]
pub(super) struct TargetLimits {
    /// The usage of its disk with the replica.
    pub(super) filled_max: u64,
    /// The group's replicas in its rack, with the new one.
    pub(super) in_rack_max: usize,
    pub(super) must_be_settled: bool,
}

impl TargetLimits {
    /// Any node with disk space will do.
    const ANY: Self = Self {
        filled_max: NEARLY_FULL,
        in_rack_max: usize::MAX,
        must_be_settled: false,
    };
}

impl ClusterView {
    /// Plans all moves that need not wait for the end of another.
    pub(super) fn plan(&mut self) {
        self.redirect();

        let draining = self.nodes_where(|node| !node.stays);
        for kind in [Kind::Coordinator, Kind::Partition] {
            let failed = self.failed(kind);
            self.leave(kind, &failed, Cause::NodeGone);
            if kind == Kind::Coordinator {
                self.complete_coordinators();
            }
            self.leave(kind, &draining, Cause::NodeLeaves);
        }

        for node in self.nodes_where(|node| node.will_be_filled() > NEARLY_FULL) {
            self.relieve_disk(node);
        }

        self.spread_coordinators();

        // A group that is moving cannot change its leader, so balancing around it could copy data needlessly.
        if self.is_balancing && !self.has_planned() && !self.is_moving() {
            self.balance();
        }
    }

    pub(super) fn nodes_where(&self, is_wanted: impl Fn(&Node) -> bool) -> Vec<NodeIndex> {
        let nodes = 0..self.nodes.len();
        nodes.filter(|&node| is_wanted(&self.nodes[node])).collect()
    }

    /// The nodes that hold replicas of this kind and have been unreachable for too long. If several nodes qualify, they
    /// are returned only if they are all in one rack.
    fn failed(&self, kind: Kind) -> Vec<NodeIndex> {
        let mut failed = self.nodes_where(|node| {
            let is_overdue = match kind {
                Kind::Coordinator => node.is_lost,
                Kind::Partition => node.is_gone,
            };
            is_overdue && node.stays && node.replicas(kind) > 0
        });

        if failed.len() > 1 {
            let rack = self.nodes[failed[0]].rack;
            if self.racks[rack].name.is_none() || self.in_rack(&failed, rack) < failed.len() {
                return Vec::new();
            }
        }

        failed.retain(|&node| !self.is_returning(self.nodes[node].rack, kind));
        failed
    }

    /// Whether an outage of the whole rack is just ending. Its other nodes then get their timeout again, because the
    /// first one to return would otherwise receive all their replicas.
    fn is_returning(&self, rack: usize, kind: Kind) -> bool {
        let takers = &self.racks[rack].takers;
        let has_just_returned =
            |&node: &NodeIndex| self.nodes[node].has_just_returned[kind as usize];

        self.keeps_rack_spread && !takers.is_empty() && takers.iter().all(has_just_returned)
    }

    /// Replaces the replicas of this kind on `nodes`.
    fn leave(&mut self, kind: Kind, nodes: &[NodeIndex], cause: Cause) {
        if nodes.is_empty() {
            return;
        }

        for index in self.groups_of(kind) {
            let group = &self.groups[index];
            let left = group.nodes.iter().copied();
            let left: Vec<NodeIndex> = left.filter(|node| nodes.contains(node)).collect();
            if left.is_empty() || group.is_reassigned() || !self.may_move(group, &left) {
                continue;
            }

            let to = self.successors(group, &left);
            if to != group.nodes {
                self.assign(index, to, cause);
            }
        }
    }

    /// Whether the Raft group's replicas on the nodes in `left` may be moved away. A majority of the group's replicas
    /// must be available. If a replica that would move is still available, all replicas that stay must be available
    /// too.
    fn may_move(&self, group: &Group, left: &[NodeIndex]) -> bool {
        let is_up = |node: &NodeIndex| self.is_up(group, *node);
        let up = group.nodes.iter().copied().filter(is_up).count();

        2 * up > group.nodes.len()
            && (!left.iter().any(is_up) || without(&group.nodes, left).iter().all(is_up))
    }

    /// The number of nodes that are not draining.
    fn staying(&self) -> usize {
        self.racks.iter().map(|rack| rack.staying).sum()
    }

    /// The group's nodes with each node in `left` replaced, where a suitable target exists.
    fn successors(&self, group: &Group, left: &[NodeIndex]) -> Vec<NodeIndex> {
        let limits = TargetLimits {
            in_rack_max: self.in_rack_max(group),
            ..TargetLimits::ANY
        };

        let mut to = group.nodes.clone();
        for &node in left {
            let Some(at) = to.iter().position(|&one| one == node) else {
                continue;
            };
            to.remove(at);

            // An offsets partition shrinks if the cluster will have fewer nodes than it has replicas.
            let may_shrink =
                group.kind == Kind::Coordinator && (1..=to.len()).contains(&self.staying());
            match self.target(group, &to, limits) {
                Some(target) => to.insert(at, target),
                None if may_shrink => {}
                None => to.insert(at, node),
            }
        }

        if to.len() == group.nodes.len() {
            self.align_racks(&mut to, &group.nodes);
        }
        to
    }

    /// Reorders `nodes` so that as many as possible are in the same rack as the node at that position of `model`. A
    /// cancelled drain restores a single position, which then cannot overfill a rack.
    pub(super) fn align_racks(&self, nodes: &mut [NodeIndex], model: &[NodeIndex]) {
        let rack = |node: NodeIndex| self.nodes[node].rack;

        for (position, &wanted) in model.iter().enumerate() {
            let is_spare =
                |&at: &usize| rack(nodes[at]) == rack(wanted) && rack(model[at]) != rack(wanted);
            if rack(nodes[position]) != rack(wanted)
                && let Some(spare) = (0..nodes.len()).find(is_spare)
            {
                nodes.swap(position, spare);
            }
        }
    }

    /// How many of the group's replicas a mandatory move may bring together in one rack.
    fn in_rack_max(&self, group: &Group) -> usize {
        // Unreachable nodes count, because their rack is expected to return. Draining all of them gives it up.
        let minority = group.nodes.len().saturating_sub(1) / 2;
        let room = self.racks.iter().map(|rack| rack.staying.min(minority));
        let can_spread = room.sum::<usize>() >= group.nodes.len();

        let is_given_up = group.holders().any(|node| self.nodes[node].is_given_up);
        if !self.keeps_rack_spread || !can_spread || is_given_up {
            return usize::MAX;
        }

        // A group that is not spread has nothing to wait for, as long as it gets no worse.
        minority
            .max(self.in_fullest_rack(&group.nodes))
            .max(self.in_fullest_rack(group.origin()))
    }

    fn in_fullest_rack(&self, nodes: &[NodeIndex]) -> usize {
        let racks = nodes.iter().map(|&node| self.nodes[node].rack);
        let counts = racks.map(|rack| self.in_rack(nodes, rack));
        counts.max().unwrap_or(0)
    }

    /// The best node for a new replica of a Raft group whose other replicas are on the nodes `others`. Prefers the rack
    /// with the fewest of those replicas, and then the least loaded node.
    pub(super) fn target(
        &self,
        group: &Group,
        others: &[NodeIndex],
        limits: TargetLimits,
    ) -> Option<NodeIndex> {
        let is_fit = |&index: &NodeIndex| {
            let node = &self.nodes[index];
            !group.nodes.contains(&index)
                && !others.contains(&index)
                && (node.is_settled || !limits.must_be_settled)
                && node.has_space(group.bytes, limits.filled_max)
        };

        (0..limits.in_rack_max.min(others.len() + 1)).find_map(|in_rack| {
            (0..self.racks.len())
                .filter(|&rack| self.in_rack(others, rack) == in_rack)
                .flat_map(|rack| self.racks[rack].takers.iter().copied())
                .filter(is_fit)
                .min_by_key(|&node| (self.load_rank(group.kind, node), group.tie_breaker(node)))
        })
    }

    /// A key that orders nodes by disk usage, which the small offsets partitions ignore, and then by their replicas.
    pub(super) fn load_rank(&self, kind: Kind, node: NodeIndex) -> (u64, u64) {
        let node = &self.nodes[node];
        let filled = match kind {
            Kind::Coordinator => 0,
            Kind::Partition => node.will_be_filled() / TENTH,
        };
        (filled, node.replicas(kind))
    }

    /// Adds missing replicas to offsets partitions, and spreads their preferred leaders over the
    /// nodes.
    fn complete_coordinators(&mut self) {
        if self.nodes_where(Node::takes_load).len() < COORDINATOR_REPLICAS {
            return;
        }

        for index in self.groups_of(Kind::Coordinator) {
            let group = &self.groups[index];
            let is_short = group.nodes.len() < COORDINATOR_REPLICAS;
            if !is_short || group.is_reassigned() || !self.may_move(group, &group.nodes) {
                continue;
            }

            let mut to = group.nodes.clone();
            while to.len() < COORDINATOR_REPLICAS
                && let Some(target) = self.target(group, &to, TargetLimits::ANY)
            {
                to.push(target);
            }

            to.order_by_key(|&node| self.nodes[node].leaders(Kind::Coordinator));
            if to.len() == COORDINATOR_REPLICAS {
                self.assign(index, to, Cause::TooFew);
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

            let is_unfit = |node: NodeIndex, filled_max: u64| {
                let node = &self.nodes[node];
                !node.stays || node.is_lost || node.filled() > filled_max
            };
            let mut sources = under_way.leaving.iter();
            let is_needed = group.kind == Kind::Coordinator
                || sources.any(|&node| self.is_balancing || is_unfit(node, NEARLY_FULL));

            // After a restore, reassignments wait for the former nodes until the operator gives these up.
            let mut unfit = self.awaited(group);
            unfit.retain(|&node| !self.nodes[node].stays);
            if is_needed {
                let added = group.added().into_iter();
                unfit.extend(added.filter(|&node| is_unfit(node, FULL)));
            }

            let to = self.successors(group, &unfit);
            if to != group.nodes {
                self.assign(index, to, Cause::TargetLost);
            }
        }
    }

    /// Moves replicas from a nearly full disk to disks that have plenty of space, without worsening the spread over
    /// racks. It tries the smallest replica that frees enough space, or else the largest.
    fn relieve_disk(&mut self, source: NodeIndex) {
        let mut movable: Vec<usize> = (0..self.groups.len()).collect();
        movable.retain(|&index| {
            let group = &self.groups[index];
            group.nodes.contains(&source)
                && group.bytes > 0
                && !group.is_reassigned()
                && group.nodes.iter().all(|&node| self.is_up(group, node))
        });
        movable.order_by_key(|&index| self.groups[index].bytes);

        while !movable.is_empty() && self.nodes[source].will_be_filled() > NEARLY_FULL {
            let node = &self.nodes[source];
            let excess = node.will_be_filled() - NEARLY_FULL;
            let too_small = movable.partition_point(|&index| {
                parts(self.groups[index].bytes, node.size_bytes) < excess
            });
            let index = movable.remove(too_small.min(movable.len() - 1));

            let group = &self.groups[index];
            let limits = TargetLimits {
                filled_max: OPTIONAL_MOVE_MAX,
                in_rack_max: self.in_rack(&group.nodes, node.rack),
                must_be_settled: false,
            };
            if let Some(target) = self.target(group, &without(&group.nodes, &[source]), limits) {
                self.replace(index, source, target, Cause::DiskFull);
            }
        }
    }

    /// The replicas that remain on draining nodes, each with the reason.
    pub(super) fn stuck(&self) -> Vec<StuckReplica> {
        let mut stuck = Vec::new();
        for group in &self.groups {
            for node in group.holders().filter(|&node| !self.nodes[node].stays) {
                stuck.push(StuckReplica {
                    raft_group: group.raft_group,
                    node_id: self.nodes[node].id,
                    obstacle: self.obstacle(group, node),
                });
            }
        }
        stuck
    }

    fn obstacle(&self, group: &Group, source: NodeIndex) -> Obstacle {
        if self.staying() < group.nodes.len() {
            return Obstacle::TooFewNodes {
                replicas: group.nodes.len() as u32,
                nodes: self.staying() as u32,
            };
        }

        let mut down = group.nodes.clone();
        down.retain(|&node| !self.is_up(group, node));
        let unreachable = self.ids_of(&down);
        if 2 * down.len() >= group.nodes.len() {
            return Obstacle::NoMajority { unreachable };
        }
        if down.iter().any(|&node| node != source) {
            return Obstacle::Waiting { nodes: unreachable };
        }

        let others = without(&group.nodes, &[source]);
        if self.target(group, &others, TargetLimits::ANY).is_some() {
            return Obstacle::RackSpread;
        }

        let away = self.nodes_where(|node| node.stays && !node.is_reachable);
        if away.is_empty() {
            return Obstacle::NoSpace { bytes: group.bytes };
        }
        let nodes = self.ids_of(&away);
        Obstacle::Waiting { nodes }
    }
}
