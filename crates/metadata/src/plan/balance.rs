//! Plans the optional reassignments: the spread of the offsets partitions, and `floe cluster balance`.
//!
//! Disk usage and replica counts can conflict. Counts take priority on disks that are at most half
//! full, and disk usage takes priority above that. Counts are also evened out as long as all disks
//! stay equally full.
//!
//! Balancing terminates, and a second run moves nothing, because every move improves one of these
//! measures without worsening an earlier one:
//! 1. the number of replica pairs that share a rack;
//! 2. the traffic that nodes lead beyond the tolerance;
//! 3. until all disks are equally full, the usage of those that are more than half full, fullest
//!    first;
//! 4. the variance of replica counts;
//! 5. the variance of disk usage;
//! 6. the variance of preferred leader counts.
//!
//! The exchanges of `partners.rs` may disturb the disks and the leader counts, so only the first passes make them.

use floe_model::Level;
use floe_model::ordering::OrderBy as _;

use super::Cause;
use super::cluster_view::{
    ClusterView, Group, HALF_FULL, Kind, NEARLY_FULL, Node, NodeIndex, OPTIONAL_MOVE_MAX, parts,
    without,
};
use super::constraints::TargetLimits;

/// Disks count as equally full if their usage, in millionths of each disk's size, differs by at most this value (2%).
/// Sizes change all the time, so without a tolerance every plan would find something to move.
pub(super) const EVEN: u64 = 20_000;
/// Replicas smaller than this are ignored when disk usage is balanced, because moving one frees almost nothing.
pub(super) const BYTES_MIN: u64 = 1 << 20;
/// Bounds the time for one plan. The next plan continues with whatever is left.
const PASSES_MAX: usize = 32;
/// A pass exchanges at most one replica of a partition, and a set of five may need four exchanges.
const EXCHANGE_PASSES: usize = 4;

impl ClusterView {
    /// Evens out the offsets partitions. This needs no request, because they are small, and an operator cannot assign
    /// them.
    pub(super) fn spread_coordinators(&mut self) {
        self.spread_over_racks(Kind::Coordinator, NEARLY_FULL);
        self.even_replicas(Kind::Coordinator);
        self.even_leaders(Kind::Coordinator);
    }

    /// Evens out the topics' partitions.
    pub(super) fn balance(&mut self) {
        self.mean_bytes_per_s = self.mean_traffic();
        self.spread_over_racks(Kind::Partition, OPTIONAL_MOVE_MAX);

        for pass in 0..PASSES_MAX {
            let changes = self.changes;

            self.even_disks();
            self.even_replicas(Kind::Partition);
            // Any node makes forecasts, and a controller of an earlier release would never start these moves.
            if pass < EXCHANGE_PASSES && self.level >= Level::LARGE_CLUSTERS {
                self.vary_partners();
            }

            // Traffic comes this late so that leaders can use the replicas that move anyway.
            self.even_traffic();
            self.even_leaders(Kind::Partition);

            if self.changes == changes {
                return;
            }
        }
    }

    /// Whether an optional move of the replica on `source` leaves `target` with enough disk space and little enough
    /// traffic.
    pub(super) fn may_receive(&self, group: &Group, source: NodeIndex, target: NodeIndex) -> bool {
        let node = &self.nodes[target];
        node.is_settled
            && node.has_space(group.bytes, OPTIONAL_MOVE_MAX)
            && (group.nodes[0] != source || self.may_lead(group, target))
    }

    fn spread_over_racks(&mut self, kind: Kind, filled_max: u64) {
        for index in self.groups_of(kind) {
            while self.move_to_emptier_rack(index, filled_max) {}
        }
    }

    /// Moves a replica from the group's fullest rack to one with at least two fewer. Returns whether there was one.
    fn move_to_emptier_rack(&mut self, index: usize, filled_max: u64) -> bool {
        let group = &self.groups[index];
        let in_rack = |node: NodeIndex| self.in_rack(&group.nodes, self.nodes[node].rack);
        let source = group
            .nodes
            .iter()
            .copied()
            .filter(|&node| in_rack(node) > 1 && self.is_movable(group))
            .max_by_key(|&node| (in_rack(node), self.load_rank(group.kind, node)));
        let Some(source) = source else {
            return false;
        };

        let limits = TargetLimits {
            filled_max,
            in_rack_max: in_rack(source) - 1,
            must_be_settled: true,
        };
        let Some(target) = self.target(group, &without(&group.nodes, &[source]), limits) else {
            return false;
        };

        self.replace(index, source, target, Cause::Racks);
        true
    }

    /// Moves replicas off the fullest disk, largest replica first, as long as a move reduces the difference in usage
    /// between that disk and an emptier disk. Each replica is considered once.
    fn even_disks(&mut self) {
        let mut sources = self.nodes_where(has_known_disk);
        sources.retain(|&source| self.emptier_racks(source).contains(&true));
        if sources.is_empty() {
            return;
        }

        let mut untried = self.movable_partitions();
        for &source in &sources {
            untried[source].retain(|&index| self.groups[index].bytes >= BYTES_MIN);
            untried[source].order_by_key(|&index| self.groups[index].bytes);
        }

        while let Some(&source) = sources
            .iter()
            .max_by_key(|&&node| self.nodes[node].will_be_filled())
        {
            if !self.move_to_emptier_disk(source, &mut untried[source]) {
                sources.retain(|&node| node != source);
            }
        }
    }

    /// For each node, the indexes of its partitions that an optional move may change, in ascending order.
    pub(super) fn movable_partitions(&self) -> Vec<Vec<usize>> {
        let mut hosted = vec![Vec::new(); self.nodes.len()];
        for index in self.groups_of(Kind::Partition) {
            let group = &self.groups[index];
            if self.is_movable(group) {
                for &node in &group.nodes {
                    hosted[node].push(index);
                }
            }
        }
        hosted
    }

    /// Takes replicas from the end of `untried` until one can move off `source`. Returns whether one did.
    fn move_to_emptier_disk(&mut self, source: NodeIndex, untried: &mut Vec<usize>) -> bool {
        let emptier_racks = self.emptier_racks(source);

        while let Some(index) = untried.pop() {
            let group = &self.groups[index];
            let target = self
                .substitutes(group, source, |rack| emptier_racks[rack])
                .into_iter()
                .filter(|&target| self.narrows_disk_gap(group, source, target))
                .min_by_key(|&node| (self.nodes[node].will_be_filled(), group.tie_breaker(node)));

            if let Some(target) = target {
                self.replace(index, source, target, Cause::Disks);
                return true;
            }
        }
        false
    }

    /// For each rack, whether it has a disk that should take data from `source`.
    fn emptier_racks(&self, source: NodeIndex) -> Vec<bool> {
        let is_emptier = |&target: &NodeIndex| self.disk_gap(source, target).is_some();
        let racks = self.racks.iter();
        racks
            .map(|rack| rack.takers.iter().any(is_emptier))
            .collect()
    }

    /// How much fuller the disk of `source` is than that of `target`, if that is a reason to move data.
    fn disk_gap(&self, source: NodeIndex, target: NodeIndex) -> Option<u64> {
        let from = &self.nodes[source];
        let to = &self.nodes[target];
        let filled = from.will_be_filled();

        let keeps_counts_even = from.replicas(Kind::Partition) > to.replicas(Kind::Partition);
        if !has_known_disk(to) || (filled <= HALF_FULL && !keeps_counts_even) {
            return None;
        }

        let gap = filled.saturating_sub(to.will_be_filled());
        (gap > EVEN).then_some(gap)
    }

    fn narrows_disk_gap(&self, group: &Group, source: NodeIndex, target: NodeIndex) -> bool {
        let Some(gap) = self.disk_gap(source, target) else {
            return false;
        };

        let gained = parts(group.bytes, self.nodes[target].size_bytes);
        let freed = parts(group.bytes, self.nodes[source].size_bytes);
        let shift = gained + freed;

        // The target must stay emptier than the source was. A move that reverses the gap leaves one of `shift - gap`,
        // which must be less than half of the old gap.
        gained < gap && 2 * shift < 3 * gap && self.may_receive(group, source, target)
    }
}

/// Whether the node takes part in the balance of disks.
pub(super) fn has_known_disk(node: &Node) -> bool {
    node.takes_load() && node.size_bytes > 0
}
