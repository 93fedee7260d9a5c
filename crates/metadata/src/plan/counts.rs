//! Evens out the number of replicas and preferred leaderships per node.
//!
//! Topic partitions and offsets partitions are counted separately. Moves that also even out a topic
//! come first, so that a new node receives a share of every topic's load and not only idle
//! partitions.
//!
//! Invariant: a replica or leadership moves only to a node that has at least two fewer, so the
//! variance always falls.

use std::collections::{BTreeMap, VecDeque};

use floe_model::{NodeId, TopicId};

use super::Cause;
use super::balance::{BYTES_MIN, EVEN, takes_part};
use super::cluster_view::{
    ClusterView, HALF_FULL, Node, OPTIONAL_MOVE_MAX, RaftGroupPlacement, parts,
};
use super::constraints::replaced;

/// The maximum number of preferred leader changes per round. Each costs a metadata command and a
/// leader transfer.
const LEADER_CHANGES_MAX: usize = 64;

/// Replicas or preferred leaderships per node.
#[derive(Default)]
pub(super) struct Counts {
    /// The number of replicas or preferred leaderships on each node. The `bool` in the key is `true` for offsets
    /// partitions and `false` for topic partitions, which are counted separately.
    totals: BTreeMap<(bool, NodeId), i64>,
    by_topic: BTreeMap<(Option<TopicId>, NodeId), i64>,
}

impl Counts {
    pub(super) fn of_replicas(groups: &[RaftGroupPlacement]) -> Self {
        Self::of_first(groups, usize::MAX)
    }

    /// Counts the replicas per node, including only the first `positions` replicas of each Raft group. With a value of
    /// 1, this counts preferred leaders.
    fn of_first(groups: &[RaftGroupPlacement], positions: usize) -> Self {
        let mut counts = Self::default();
        for group in groups {
            for &node in group.nodes.iter().take(positions) {
                counts.add(group, node, 1);
            }
        }
        counts
    }

    fn add(&mut self, group: &RaftGroupPlacement, node: NodeId, change: i64) {
        *self.totals.entry((group.is_coordinator, node)).or_default() += change;
        *self.by_topic.entry((group.topic, node)).or_default() += change;
    }

    /// The number of replicas or preferred leaderships that `node` has among the partitions of the same kind as
    /// `group`. The two kinds are offsets partitions and topic partitions.
    pub(super) fn total(&self, group: &RaftGroupPlacement, node: NodeId) -> i64 {
        self.of_kind(group.is_coordinator, node)
    }

    fn of_kind(&self, is_coordinator: bool, node: NodeId) -> i64 {
        let count = self.totals.get(&(is_coordinator, node));
        count.copied().unwrap_or(0)
    }

    fn in_topic(&self, group: &RaftGroupPlacement, node: NodeId) -> i64 {
        let count = self.by_topic.get(&(group.topic, node));
        count.copied().unwrap_or(0)
    }

    /// Chooses, from `pairs` of a source node and a target node, the pair whose numbers of replicas or preferred
    /// leaderships differ most. Counting only the topic of `group`, the source must have at least `topic_gap_min` more
    /// than the target.
    fn best(
        &self,
        group: &RaftGroupPlacement,
        pairs: impl Iterator<Item = (NodeId, NodeId)>,
        topic_gap_min: i64,
        is_allowed: impl Fn(NodeId, NodeId) -> bool,
    ) -> Option<(NodeId, NodeId)> {
        let gaps = |(source, target): (NodeId, NodeId)| {
            let total = self.total(group, source) - self.total(group, target);
            let in_topic = self.in_topic(group, source) - self.in_topic(group, target);
            (total, in_topic)
        };
        let useful = pairs.filter(|&pair| {
            let (total, in_topic) = gaps(pair);
            total >= 2 && in_topic >= topic_gap_min && is_allowed(pair.0, pair.1)
        });
        useful.max_by_key(|&pair| gaps(pair))
    }
}

/// For each of three balancing passes, how many more of a topic's replicas or leaderships the source node must have
/// than the target node. The first pass allows only moves that spread the topic more evenly, the second pass also
/// allows moves that leave the topic equally even, and the third pass allows any move.
const TOPIC_GAPS: [i64; 3] = [2, 1, i64::MIN];

impl ClusterView {
    /// Plans a move, unless its nodes are busy, and updates the replica counts.
    pub(super) fn begin_counted(
        &mut self,
        index: usize,
        to: Vec<NodeId>,
        cause: Cause,
        counts: &mut Counts,
    ) {
        let mut count = |group: &RaftGroupPlacement, change| {
            for &node in &group.nodes {
                counts.add(group, node, change);
            }
        };
        count(&self.groups[index], -1);
        self.begin(index, to, cause);
        count(&self.groups[index], 1);
    }

    pub(super) fn even_replicas(&mut self) {
        let mut counts = Counts::of_replicas(&self.groups);
        let targets = self.nodes.iter().filter(|(_, node)| takes_load(node));
        let targets: Vec<NodeId> = targets.map(|(&id, _)| id).collect();
        for topic_gap_min in TOPIC_GAPS {
            for index in 0..self.groups.len() {
                let group = &self.groups[index];
                if !self.is_movable(group) {
                    continue;
                }
                let pairs = group.nodes.iter().flat_map(|&source| {
                    let free = targets.iter().filter(|node| !group.nodes.contains(node));
                    free.map(move |&target| (source, target))
                });
                let fits = |source, target| self.fits(group, source, target);
                if let Some((source, target)) = counts.best(group, pairs, topic_gap_min, fits) {
                    let to = replaced(&group.nodes, source, target);
                    self.begin_counted(index, to, Cause::Replicas, &mut counts);
                }
            }
            if self.has_planned() || self.is_held_up {
                return;
            }
        }
    }

    fn is_movable(&self, group: &RaftGroupPlacement) -> bool {
        let first = group.nodes.first();
        first.is_some_and(|&first| self.is_whole_on(group, first))
    }

    /// Whether a replica can move without undoing the spread over racks or the balance of disks.
    fn fits(&self, group: &RaftGroupPlacement, source: NodeId, target: NodeId) -> bool {
        let (Some(from), Some(to)) = (self.nodes.get(&source), self.nodes.get(&target)) else {
            return false;
        };
        let others = group.nodes.iter().copied().filter(|&one| one != source);
        let others: Vec<NodeId> = others.collect();
        let filled = to.will_be_filled() + parts(group.bytes, to.size_bytes);
        let disks_stay_even = || {
            let left = from
                .will_be_filled()
                .saturating_sub(parts(group.bytes, from.size_bytes));
            let disks = self.nodes.values().filter(|node| takes_part(node));
            let usages = disks.map(Node::will_be_filled);
            let (least, most) = usages.fold((left, filled), |(least, most), usage| {
                (least.min(usage), most.max(usage))
            });
            most.saturating_sub(least) <= EVEN
        };
        self.in_rack(&others, to) <= self.in_rack(&others, from)
            && to.has_space(group.bytes, OPTIONAL_MOVE_MAX)
            && (group.bytes < BYTES_MIN
                || filled <= HALF_FULL
                || filled < from.will_be_filled()
                || disks_stay_even())
    }

    pub(super) fn even_leaders(&mut self) {
        let mut counts = Counts::of_first(&self.groups, 1);
        let mut changes = 0;
        for topic_gap_min in TOPIC_GAPS {
            for index in 0..self.groups.len() {
                if self.is_paced && changes == LEADER_CHANGES_MAX {
                    return;
                }
                let group = &self.groups[index];
                let pairs = self.leader_changes(group);
                let best = counts.best(group, pairs, topic_gap_min, |_, _| true);
                if let Some((source, target)) = best {
                    counts.add(group, source, -1);
                    counts.add(group, target, 1);
                    self.prefer(index, target);
                    changes += 1;
                }
            }
            if changes > 0 {
                return;
            }
        }
        for is_coordinator in [false, true] {
            for (index, node) in self.leader_chain(&counts, is_coordinator) {
                self.prefer(index, node);
            }
        }
    }

    /// The group's preferred leader, paired with each node that could replace it.
    fn leader_changes<'a>(
        &'a self,
        group: &'a RaftGroupPlacement,
    ) -> impl Iterator<Item = (NodeId, NodeId)> + 'a {
        let is_movable = self.is_movable(group);
        let followers = group.nodes.iter().skip(1);
        followers
            .filter(move |node| is_movable && self.nodes.get(node).is_some_and(takes_load))
            .map(|&follower| (group.nodes[0], follower))
    }

    fn prefer(&mut self, index: usize, leader: NodeId) {
        let mut to = self.groups[index].nodes.clone();
        to.sort_by_key(|&node| node != leader);
        self.begin(index, to, Cause::Leaders);
    }

    /// Finds a chain of preferred leader changes that shifts one leadership from a node that leads many Raft groups to
    /// a node that leads few. A chain is needed when no group has replicas on both nodes. The change that gives the
    /// less loaded node a leadership comes first in the result.
    fn leader_chain(&self, counts: &Counts, is_coordinator: bool) -> Vec<(usize, NodeId)> {
        let mut edges: BTreeMap<NodeId, BTreeMap<NodeId, usize>> = BTreeMap::new();
        let groups = self.groups.iter().enumerate();
        for (index, group) in groups.filter(|(_, group)| group.is_coordinator == is_coordinator) {
            for (source, target) in self.leader_changes(group) {
                edges.entry(source).or_default().insert(target, index);
            }
        }
        let led = |node| counts.of_kind(is_coordinator, node);
        for &start in edges.keys() {
            // For each node that the search has visited: the Raft group whose leadership the node would take over, and
            // the current preferred leader of that group.
            let mut reached: BTreeMap<NodeId, (usize, NodeId)> = BTreeMap::new();
            let mut queue = VecDeque::from([start]);
            while let Some(mut node) = queue.pop_front() {
                if led(node) + 2 <= led(start) {
                    let mut chain = Vec::new();
                    while let Some(&(index, giver)) = reached.get(&node) {
                        chain.push((index, node));
                        node = giver;
                    }
                    return chain;
                }
                for (&next, &index) in edges.get(&node).into_iter().flatten() {
                    if next != start && !reached.contains_key(&next) {
                        reached.insert(next, (index, node));
                        queue.push_back(next);
                    }
                }
            }
        }
        Vec::new()
    }
}

fn takes_load(node: &Node) -> bool {
    node.stays && node.is_reachable
}
