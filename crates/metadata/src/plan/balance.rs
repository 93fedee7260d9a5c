//! Plans `floe cluster balance`: spreads replicas over racks, then evens out disk usage, replica
//! counts and leader counts.
//!
//! Disk usage and replica counts can conflict. Counts take priority on disks that are at most half
//! full, and disk usage takes priority above that. Counts are also evened out as long as all disks
//! stay equally full.
//!
//! Balancing terminates, and a second run moves nothing, because every move improves one of these
//! measures without worsening an earlier one:
//! 1. the number of replica pairs that share a rack;
//! 2. until all disks are equally full, the usage of those that are more than half full, fullest
//!    first;
//! 3. the variance of replica counts;
//! 4. the variance of disk usage;
//! 5. the variance of preferred leader counts.

use std::collections::BTreeMap;

use floe_model::NodeId;
use floe_model::ordering::OrderBy as _;

use super::Cause;
use super::cluster_view::{
    ClusterView, HALF_FULL, Node, OPTIONAL_MOVE_MAX, RaftGroupPlacement, parts,
};
use super::constraints::replaced;
use super::counts::Counts;

/// Disks count as equally full if their usage, in millionths of each disk's size, differs by at most this value.
pub(super) const EVEN: u64 = 20_000;
/// Replicas smaller than this are ignored when disk usage is balanced.
pub(super) const BYTES_MIN: u64 = 1 << 20;

impl ClusterView {
    pub(super) fn balance(&mut self) {
        for index in 0..self.groups.len() {
            if let Some(to) = self.over_racks(&self.groups[index]) {
                self.begin(index, to, Cause::Racks);
            }
        }
        for step in [Self::even_disks, Self::even_replicas, Self::even_leaders] {
            if self.has_planned() || self.is_held_up {
                return;
            }
            step(self);
        }
    }

    /// Looks for a replica that can move to a rack with at least two fewer of the Raft group's replicas than its
    /// current rack. Returns the group's nodes after that move.
    fn over_racks(&self, group: &RaftGroupPlacement) -> Option<Vec<NodeId>> {
        let beside = |node: NodeId| {
            let others = group.nodes.iter().copied().filter(|&one| one != node);
            let others: Vec<NodeId> = others.collect();
            let in_rack = self.nodes.get(&node).map(|one| self.in_rack(&others, one));
            (in_rack.unwrap_or(0), others)
        };
        let filled = |node: &NodeId| self.nodes.get(node).map_or(0, Node::will_be_filled);
        let source = group.nodes.iter().copied();
        let source = source.max_by_key(|node| (beside(*node).0, filled(node)))?;
        let (in_rack, others) = beside(source);
        if in_rack == 0 || !self.is_whole_on(group, source) {
            return None;
        }
        let is_allowed = |target: &Node| self.in_rack(&others, target) < in_rack;
        let target = self.target(group, &others, OPTIONAL_MOVE_MAX, is_allowed)?;
        Some(replaced(&group.nodes, source, target))
    }

    /// Moves replicas off the fullest disk, largest replica first, as long as a move reduces the difference in usage
    /// between that disk and an emptier disk. Each replica is considered once.
    fn even_disks(&mut self) {
        let mut left: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        let mut indexes: Vec<usize> = (0..self.groups.len()).collect();
        indexes.retain(|&index| self.groups[index].bytes >= BYTES_MIN);
        indexes.order_by_key(|&index| self.groups[index].bytes);
        for index in indexes {
            for &node in &self.groups[index].nodes {
                left.entry(node).or_default().push(index);
            }
        }
        let filled = |view: &Self, id: NodeId| {
            let node = view.nodes.get(&id).filter(|node| takes_part(node));
            node.map(Node::will_be_filled)
        };
        let mut counts = Counts::of_replicas(&self.groups);
        loop {
            let sources = left.iter_mut().filter(|(_, indexes)| !indexes.is_empty());
            let fullest = sources.max_by_key(|(id, _)| (filled(self, **id), **id));
            let Some((&source, indexes)) = fullest else {
                return;
            };
            let Some(index) = indexes.pop() else { return };
            if let Some(to) = self.to_emptier(&self.groups[index], source, &counts) {
                self.begin_counted(index, to, Cause::Disks, &mut counts);
            }
        }
    }

    /// The group's nodes after moving its replica from `source` to the emptiest suitable disk.
    /// Returns `None` if no move narrows the gap in disk usage.
    fn to_emptier(
        &self,
        group: &RaftGroupPlacement,
        source: NodeId,
        counts: &Counts,
    ) -> Option<Vec<NodeId>> {
        let full = self.nodes.get(&source).filter(|node| takes_part(node))?;
        if !self.is_whole_on(group, source) {
            return None;
        }
        let others = group.nodes.iter().copied().filter(|&one| one != source);
        let others: Vec<NodeId> = others.collect();
        let in_rack = self.in_rack(&others, full);
        let is_closer = |(id, node): &(&NodeId, &Node)| {
            let gap = full.will_be_filled().saturating_sub(node.will_be_filled());
            let shift = parts(group.bytes, full.size_bytes) + parts(group.bytes, node.size_bytes);
            let keeps_counts_even = counts.total(group, source) > counts.total(group, **id);
            gap > EVEN
                && (keeps_counts_even || full.will_be_filled() > HALF_FULL)
                && parts(group.bytes, node.size_bytes) < gap
                && 2 * shift < 3 * gap
                && takes_part(node)
                && !group.nodes.contains(id)
                && node.has_space(group.bytes, OPTIONAL_MOVE_MAX)
                && self.in_rack(&others, node) <= in_rack
        };
        let closer = self.nodes.iter().filter(is_closer);
        let emptiest = closer.min_by_key(|(id, node)| (node.will_be_filled(), **id));
        emptiest.map(|(&target, _)| replaced(&group.nodes, source, target))
    }
}

pub(super) fn takes_part(node: &Node) -> bool {
    node.stays && node.is_reachable && node.size_bytes > 0
}
