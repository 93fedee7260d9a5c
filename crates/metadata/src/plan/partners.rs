//! Loosens fixed sets of nodes that replicate only to each other.
//!
//! If a node shares most of its partitions with one partner, that partner takes over most of its leaderships and sends
//! most of its data after a failure. Two partitions therefore exchange one replica each. An even mix would move nearly
//! all data, so the exchanges stop when the partner has about half of the node's partitions, or about three times as
//! many as a node that could take its place.
//!
//! Invariants:
//! - An exchange changes no replica count, and does not worsen the spread over racks.
//! - An exchange lowers the variance of the number of partitions that two nodes share.

use std::cmp::Reverse;

use floe_model::ordering::OrderBy as _;

use super::Cause;
use super::balance::EVEN;
use super::cluster_view::{ClusterView, Group, HALF_FULL, Kind, NodeIndex, without};

/// A partner is relieved only by a node that shares this many times fewer partitions. Small clusters and small racks
/// cannot avoid sharing much.
const SHARED_RATIO_MAX: i64 = 3;
/// A plan begins only if two nodes share this many partitions beyond the limits, because a few may coincide by chance.
/// It then continues to half of that, so that another partition or two do not start the next plan.
const EXCESS_MIN: i64 = 6;
/// How many partitions are compared in a search for a counterpart, which keeps the planner linear.
const SAMPLE: usize = 8;

/// The state of one pass of exchanges.
struct Partners {
    /// For each pair of distinct nodes, the number of partitions that have a replica on both.
    shared: Vec<Vec<i64>>,
    /// The movable partitions of each node when the pass began, in ascending order.
    hosted: Vec<Vec<usize>>,
    /// For each group, whether the pass has changed it. The first exchange of a partition separates the most pairs.
    is_exchanged: Vec<bool>,
}

impl Partners {
    fn count(&mut self, group: &Group, change: i64) {
        for &node in &group.nodes {
            for &partner in &group.nodes {
                if node != partner {
                    self.shared[node][partner] += change;
                }
            }
        }
    }

    fn shared_with(&self, nodes: &[NodeIndex], partner: NodeIndex) -> i64 {
        nodes.iter().map(|&node| self.shared[node][partner]).sum()
    }

    /// Half of the amount by which the sum of the squares of `shared` falls if each of `nodes` shares one partition
    /// with `target` instead of `source`.
    fn gain(&self, nodes: &[NodeIndex], source: NodeIndex, target: NodeIndex) -> i64 {
        self.shared_with(nodes, source) - self.shared_with(nodes, target) - nodes.len() as i64
    }
}

/// The move of one replica, which is half of an exchange.
#[derive(Clone, Copy)]
struct Transfer {
    index: usize,
    source: NodeIndex,
    target: NodeIndex,
}

impl ClusterView {
    pub(super) fn vary_partners(&mut self) {
        let mut partners = Partners {
            shared: vec![vec![0; self.nodes.len()]; self.nodes.len()],
            hosted: self.movable_partitions(),
            is_exchanged: vec![false; self.groups.len()],
        };
        for group in &self.groups[self.groups_of(Kind::Partition)] {
            partners.count(group, 1);
        }

        let mut crowded: Vec<usize> = self.groups_of(Kind::Partition).collect();
        crowded.retain(|&index| {
            let group = &self.groups[index];
            let is_crowded =
                |&node: &NodeIndex| !self.dependents(&partners, group, node).is_empty();
            group.nodes.iter().any(is_crowded) && self.is_movable(group)
        });
        // A scattered order gives every topic its share of the exchanges.
        crowded.order_by_key(|&index| self.groups[index].tie_breaker(self.nodes.len()));

        for index in crowded {
            let Some(exchange) = self.exchange(&partners, index) else {
                continue;
            };

            for half in exchange {
                partners.count(&self.groups[half.index], -1);
                self.replace(half.index, half.source, half.target, Cause::Partners);
                partners.count(&self.groups[half.index], 1);
                partners.is_exchanged[half.index] = true;
            }
        }
    }

    fn excess_min(&self) -> i64 {
        if self.has_planned() {
            EXCESS_MIN / 2
        } else {
            EXCESS_MIN
        }
    }

    /// The group's nodes that share clearly more than half of their partitions with `partner`.
    fn dependents(&self, partners: &Partners, group: &Group, partner: NodeIndex) -> Vec<NodeIndex> {
        let depends = |&node: &NodeIndex| {
            let half = self.nodes[node].replicas(Kind::Partition) as i64 / 2;
            partners.shared[node][partner] >= half + self.excess_min()
        };
        group.nodes.iter().copied().filter(depends).collect()
    }

    /// Finds an exchange for the replica that shares the most with the rest of its group, or else for another.
    fn exchange(&self, partners: &Partners, index: usize) -> Option<[Transfer; 2]> {
        if partners.is_exchanged[index] {
            return None;
        }

        let group = &self.groups[index];
        let mut sources = group.nodes.clone();
        sources.order_by_key(|&node| Reverse(partners.shared_with(&group.nodes, node)));

        sources.into_iter().find_map(|source| {
            let target = self.rare_partner(partners, group, source)?;
            let out = Transfer {
                index,
                source,
                target,
            };
            let back = Transfer {
                index: self.counterpart(partners, out)?,
                source: target,
                target: source,
            };
            Some([out, back])
        })
    }

    /// The substitute for `source` that shares the least with the group's other nodes, if they need one.
    fn rare_partner(
        &self,
        partners: &Partners,
        group: &Group,
        source: NodeIndex,
    ) -> Option<NodeIndex> {
        let dependents = self.dependents(partners, group, source);
        if dependents.is_empty() {
            return None;
        }

        let is_rare = |&target: &NodeIndex| {
            dependents.iter().any(|&node| {
                let shared = &partners.shared[node];
                shared[source] >= SHARED_RATIO_MAX * shared[target] + self.excess_min()
            })
        };
        let others = without(&group.nodes, &[source]);

        self.substitutes(group, source, |_| true)
            .into_iter()
            .filter(is_rare)
            .filter(|&node| {
                !partners.hosted[node].is_empty() && self.may_receive(group, source, node)
            })
            .min_by_key(|&node| (partners.shared_with(&others, node), group.tie_breaker(node)))
    }

    /// The partition that moves a replica in the opposite direction. Neighbors are tried first: they mostly belong to
    /// the same topic, so the exchange leaves the topic, the disks and the traffic as even as they were.
    fn counterpart(&self, partners: &Partners, out: Transfer) -> Option<usize> {
        let hosted = &partners.hosted[out.target];
        let nearest = hosted.partition_point(|&index| index < out.index);
        let anywhere = self.groups[out.index].tie_breaker(out.source) % hosted.len() as u64;

        [nearest, anywhere as usize].into_iter().find_map(|middle| {
            let sample = hosted[middle.saturating_sub(SAMPLE / 2)..].iter().copied();
            sample
                .take(SAMPLE)
                .filter(|&index| !partners.is_exchanged[index] && self.may_exchange(out, index))
                .filter(|&index| self.exchange_gain(partners, out, index) > 0)
                .min_by_key(|&index| index.abs_diff(out.index))
        })
    }

    fn may_exchange(&self, out: Transfer, counterpart: usize) -> bool {
        let group = &self.groups[out.index];
        let other = &self.groups[counterpart];
        let source = &self.nodes[out.source];
        let target = &self.nodes[out.target];

        let gap = source.will_be_filled().abs_diff(target.will_be_filled());
        let source_filled = source.filled_after(other.bytes, group.bytes);
        let target_filled = target.filled_after(group.bytes, other.bytes);
        let keeps_disks = source_filled.max(target_filled) <= HALF_FULL
            || source_filled.abs_diff(target_filled) <= gap.max(EVEN);

        keeps_disks
            && !other.nodes.contains(&out.source)
            && self.keeps_spread(other, out.target, source.rack)
            && self.may_receive(other, out.target, out.source)
    }

    fn exchange_gain(&self, partners: &Partners, out: Transfer, counterpart: usize) -> i64 {
        let own = without(&self.groups[out.index].nodes, &[out.source]);
        let other = without(&self.groups[counterpart].nodes, &[out.target]);

        // Nothing changes for a node that has replicas of both partitions.
        partners.gain(&without(&own, &other), out.source, out.target)
            + partners.gain(&without(&other, &own), out.target, out.source)
    }
}
