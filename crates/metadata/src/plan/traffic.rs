//! Relieves the nodes that lead too much of the produced traffic.
//!
//! A partition's traffic counts for its preferred leader, and the plan changes that preference, so preferred leader
//! election completes the result instead of undoing it. Traffic fluctuates, so a plan begins only for a clear
//! imbalance, and then goes well beyond the point at which the next one would begin.
//!
//! Invariants:
//! - Data is copied only if no change of leaders helps any more.
//! - A node that receives a partition then leads less than the giver did before, so the excess always falls.
//! - Moves that even out disks or counts make no node hot.

use std::cmp::Reverse;

use floe_model::ordering::OrderBy as _;

use super::Cause;
use super::cluster_view::{ClusterView, Group, Kind, NodeIndex, OPTIONAL_MOVE_MAX};

/// A lower mean counts as this much, so that a few stray records move nothing in an idle cluster.
const MEAN_BYTES_PER_S_MIN: u64 = 4 << 10;
/// The percentage of the mean that a plan aims for. It leaves half of the tolerance for fluctuations.
const GOAL_PERCENT: u64 = 115;
/// Copying data is expensive, so it stops a little earlier.
const COPY_GOAL_PERCENT: u64 = 120;

/// Limits on the traffic that a node leads.
struct Tolerance {
    /// Above this percentage of the mean, the node gives leaderships to their followers.
    hot_percent: u64,
    /// Above this percentage of the mean, data is copied to relieve the node.
    copy_percent: u64,
    /// Up to this percentage of the mean, the node accepts busy partitions for the sake of disks and counts.
    cool_percent: u64,
    /// A relief by less than this percentage of the node's own traffic is not worth a move.
    gain_percent: u64,
}

/// Decides on the first move of a plan. Traffic fluctuates, so only a clear imbalance and a clear gain start one (ADR
/// 28).
const TO_BEGIN: Tolerance = Tolerance {
    hot_percent: 130,
    copy_percent: 130,
    cool_percent: 105,
    gain_percent: 10,
};
/// Decides on all further moves. The differences to the above absorb the fluctuations of a steady load.
const TO_CONTINUE: Tolerance = Tolerance {
    hot_percent: GOAL_PERCENT,
    copy_percent: 125,
    cool_percent: GOAL_PERCENT,
    gain_percent: 3,
};

/// Where a partition's leadership may go.
#[derive(Clone, Copy)]
enum Relief {
    ToFollower,
    ToNewReplica,
}

impl ClusterView {
    pub(super) fn mean_traffic(&self) -> u64 {
        let takers = self.nodes.iter().filter(|node| node.takes_load());
        let count = takers.clone().count().max(1) as u64;
        let total = takers.map(|node| node.led_bytes_per_s);
        (total.fold(0, u64::saturating_add) / count).max(MEAN_BYTES_PER_S_MIN)
    }

    /// Whether `node` may become the group's preferred leader for the sake of disks or counts.
    pub(super) fn may_lead(&self, group: &Group, node: NodeIndex) -> bool {
        let limit = percent_of(self.mean_bytes_per_s, self.tolerance().cool_percent);
        self.nodes[node].is_settled
            && (group.bytes_per_s == 0 || self.led_with(group, node) <= limit)
    }

    pub(super) fn even_traffic(&mut self) {
        while self.relieve_hot_nodes(Relief::ToFollower)
            || self.relieve_hot_nodes(Relief::ToNewReplica)
        {}
    }

    fn tolerance(&self) -> Tolerance {
        if self.has_planned() {
            TO_CONTINUE
        } else {
            TO_BEGIN
        }
    }

    /// The traffic that `node` would lead with the group.
    fn led_with(&self, group: &Group, node: NodeIndex) -> u64 {
        let led_bytes_per_s = self.nodes[node].led_bytes_per_s;
        led_bytes_per_s.saturating_add(group.bytes_per_s)
    }

    /// Returns whether any partition moved.
    fn relieve_hot_nodes(&mut self, relief: Relief) -> bool {
        let percent = match relief {
            Relief::ToFollower => self.tolerance().hot_percent,
            Relief::ToNewReplica => self.tolerance().copy_percent,
        };
        let limit = percent_of(self.mean_bytes_per_s, percent);

        let mut hot = self.nodes_where(|node| node.led_bytes_per_s > limit);
        hot.order_by_key(|&node| Reverse(self.nodes[node].led_bytes_per_s));
        if hot.is_empty() {
            return false;
        }

        let mut busy = vec![Vec::new(); self.nodes.len()];
        for index in self.groups_of(Kind::Partition) {
            let group = &self.groups[index];
            if let Some(&leader) = group.nodes.first()
                && group.bytes_per_s > 0
                && self.is_movable(group)
            {
                busy[leader].push(index);
            }
        }

        let changes = self.changes;
        for node in hot {
            self.relieve(node, std::mem::take(&mut busy[node]), relief);
        }
        self.changes > changes
    }

    /// Gives away the partitions in `busy`, which `source` leads. The busiest go first, so that few have to move.
    fn relieve(&mut self, source: NodeIndex, mut busy: Vec<usize>, relief: Relief) {
        let goal = match relief {
            Relief::ToFollower => percent_of(self.mean_bytes_per_s, GOAL_PERCENT),
            Relief::ToNewReplica => percent_of(self.mean_bytes_per_s, COPY_GOAL_PERCENT),
        };

        busy.order_by_key(|&index| Reverse(self.groups[index].bytes_per_s));
        let rates = busy.iter().map(|&index| self.groups[index].bytes_per_s);
        let mut untried_bytes_per_s = rates.fold(0, u64::saturating_add);

        for index in busy {
            // A node that is hot because of one partition keeps its quiet ones.
            let led_bytes_per_s = self.nodes[source].led_bytes_per_s;
            let gain_min = percent_of(led_bytes_per_s, self.tolerance().gain_percent);
            if led_bytes_per_s <= goal || untried_bytes_per_s < gain_min {
                return;
            }

            let group = &self.groups[index];
            untried_bytes_per_s = untried_bytes_per_s.saturating_sub(group.bytes_per_s);
            let limit = goal.max(led_bytes_per_s - gain_min);
            let Some(target) = self.coolest(group, relief, limit) else {
                continue;
            };

            if let Some(replaced) = self.replaced_by(group, target) {
                self.replace(index, replaced, target, Cause::Traffic);
            }
            self.prefer(index, target, Cause::Traffic);
        }
    }

    /// The node with the least traffic that can lead the group within the limit.
    fn coolest(&self, group: &Group, relief: Relief, bytes_per_s_max: u64) -> Option<NodeIndex> {
        let candidates = match relief {
            Relief::ToFollower => group.nodes[1..].to_vec(),
            Relief::ToNewReplica => self.nodes_where(|node| {
                node.takes_load() && node.has_space(group.bytes, OPTIONAL_MOVE_MAX)
            }),
        };

        candidates
            .into_iter()
            .filter(|&node| self.led_with(group, node) <= bytes_per_s_max)
            .min_by_key(|&node| (self.nodes[node].led_bytes_per_s, group.tie_breaker(node)))
    }

    /// The replica that makes room for one on `target`, or `None` if `target` has one. There is always a replica that
    /// keeps the spread: one in the same rack, or any if that rack has none.
    fn replaced_by(&self, group: &Group, target: NodeIndex) -> Option<NodeIndex> {
        if group.nodes.contains(&target) {
            return None;
        }

        let nodes = group.nodes.iter().copied();
        nodes
            .filter(|&node| self.keeps_spread(group, node, self.nodes[target].rack))
            .max_by_key(|&node| self.load_rank(group.kind, node))
    }
}

fn percent_of(value: u64, percent: u64) -> u64 {
    value.saturating_mul(percent) / 100
}
