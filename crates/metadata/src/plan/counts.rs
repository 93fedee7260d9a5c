//! Evens out the number of replicas and preferred leaderships per node.
//!
//! Topic partitions and offsets partitions are counted separately. Moves that also even out a topic
//! come first, so that a new node receives a share of every topic's load and not only idle
//! partitions.
//!
//! Invariant: a replica or leadership moves only to a node that has at least two fewer, so the
//! variance always falls.

use std::collections::{BTreeMap, VecDeque};

use super::Cause;
use super::balance::{BYTES_MIN, EVEN, has_known_disk};
use super::cluster_view::{ClusterView, Group, HALF_FULL, Kind, Node, NodeIndex};

/// For each of three stages, how many more of a topic's replicas or leaderships the source node must have than the
/// target node. The first stage allows only moves that spread the topic more evenly, the second also allows moves that
/// leave the topic equally even, and the third allows any move.
const TOPIC_GAPS: [i64; 3] = [2, 1, i64::MIN];

/// What is evened out.
#[derive(Clone, Copy)]
enum Counted {
    Replicas,
    Leaders,
}

impl Counted {
    fn on(self, node: &Node, kind: Kind) -> u64 {
        match self {
            Self::Replicas => node.replicas(kind),
            Self::Leaders => node.leaders(kind),
        }
    }

    /// The nodes for which the group counts.
    fn nodes(self, group: &Group) -> &[NodeIndex] {
        match self {
            Self::Replicas => &group.nodes,
            Self::Leaders => group.nodes.get(..1).unwrap_or_default(),
        }
    }
}

/// One visit of all groups of a kind.
struct Sweep {
    counted: Counted,
    topic_gap_min: i64,
    /// The lowest count in each rack when the sweep began.
    lowest: Vec<u64>,
    /// Each node's count in the topic that is being visited.
    in_topic: Vec<i64>,
}

/// A possible move of a replica or a leadership. Greater is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Shift {
    gap: u64,
    topic_gap: i64,
    tie_breaker: u64,
    source: NodeIndex,
    target: NodeIndex,
}

/// A change of a group's preferred leader.
#[derive(Clone, Copy)]
struct Handover {
    index: usize,
    source: NodeIndex,
    target: NodeIndex,
}

/// The groups that one node leads, listed under each of their followers.
type LedGroups = BTreeMap<NodeIndex, Vec<usize>>;

impl ClusterView {
    pub(super) fn even_replicas(&mut self, kind: Kind) {
        self.even_directly(kind, Counted::Replicas);
    }

    pub(super) fn even_leaders(&mut self, kind: Kind) {
        self.even_directly(kind, Counted::Leaders);
        if self.is_uneven(kind, Counted::Leaders) {
            self.even_through_chains(kind);
        }
    }

    fn is_uneven(&self, kind: Kind, counted: Counted) -> bool {
        let takers = self.nodes.iter().filter(|node| node.takes_load());
        let counts = takers.map(|node| counted.on(node, kind));
        counts.clone().max().unwrap_or(0) >= counts.min().unwrap_or(0) + 2
    }

    fn even_directly(&mut self, kind: Kind, counted: Counted) {
        for topic_gap_min in TOPIC_GAPS {
            while self.is_uneven(kind, counted) && self.sweep(kind, counted, topic_gap_min) {}
        }
    }

    /// Changes each group at most once, so that new nodes mix with the old ones. Returns whether any group changed.
    fn sweep(&mut self, kind: Kind, counted: Counted, topic_gap_min: i64) -> bool {
        let lowest = self.racks.iter().map(|rack| {
            let takers = rack.takers.iter();
            let counts = takers.map(|&node| counted.on(&self.nodes[node], kind));
            counts.min().unwrap_or(u64::MAX)
        });
        let mut sweep = Sweep {
            counted,
            topic_gap_min,
            lowest: lowest.collect(),
            in_topic: Vec::new(),
        };
        let changes = self.changes;

        for topic in self.topics_of(kind) {
            sweep.in_topic = vec![0; self.nodes.len()];
            for group in &self.groups[topic.clone()] {
                for &node in counted.nodes(group) {
                    sweep.in_topic[node] += 1;
                }
            }

            for index in topic {
                let best = self.best_shift(&self.groups[index], &sweep);
                let Some(Shift { source, target, .. }) = best else {
                    continue;
                };

                sweep.in_topic[source] -= 1;
                sweep.in_topic[target] += 1;
                match counted {
                    Counted::Replicas => self.replace(index, source, target, Cause::Replicas),
                    Counted::Leaders => self.prefer(index, target, Cause::Leaders),
                }
            }
        }
        self.changes > changes
    }

    /// The allowed move between the two nodes whose counts differ most.
    fn best_shift(&self, group: &Group, sweep: &Sweep) -> Option<Shift> {
        let count_of = |node: NodeIndex| sweep.counted.on(&self.nodes[node], group.kind);
        let mut best = None;

        for &source in sweep.counted.nodes(group) {
            let count = count_of(source);
            let has_fewer = |rack: usize| count.saturating_sub(sweep.lowest[rack]) >= 2;
            let targets = match sweep.counted {
                Counted::Replicas => self.substitutes(group, source, has_fewer),
                Counted::Leaders => group.nodes[1..].to_vec(),
            };

            for target in targets {
                let gap = count.saturating_sub(count_of(target));
                let topic_gap = sweep.in_topic[source] - sweep.in_topic[target];
                if gap < 2 || topic_gap < sweep.topic_gap_min {
                    continue;
                }

                let shift = Some(Shift {
                    gap,
                    topic_gap,
                    tie_breaker: group.tie_breaker(source) ^ group.tie_breaker(target),
                    source,
                    target,
                });
                let is_allowed = || match sweep.counted {
                    Counted::Replicas => self.fits(group, source, target),
                    Counted::Leaders => self.may_lead(group, target),
                };
                if shift > best && is_allowed() {
                    best = shift;
                }
            }
        }
        best.filter(|_| self.is_movable(group))
    }

    /// Whether a replica can move without undoing the balance of disks or traffic.
    fn fits(&self, group: &Group, source: NodeIndex, target: NodeIndex) -> bool {
        let from = &self.nodes[source];
        let filled = self.nodes[target].filled_after(group.bytes, 0);
        let disks_stay_even = || {
            let mut least = from.filled_after(0, group.bytes);
            let mut most = filled;
            let mut disks = self.nodes.iter().filter(|node| has_known_disk(node));
            disks.all(|node| {
                least = least.min(node.will_be_filled());
                most = most.max(node.will_be_filled());
                most - least <= EVEN
            })
        };

        self.may_receive(group, source, target)
            && (group.kind == Kind::Coordinator
                || group.bytes < BYTES_MIN
                || filled <= HALF_FULL
                || filled < from.will_be_filled()
                || disks_stay_even())
    }

    /// Shifts leaderships between nodes that share no suitable group, through the nodes in between.
    fn even_through_chains(&mut self, kind: Kind) {
        let mut led = vec![LedGroups::new(); self.nodes.len()];
        for index in self.groups_of(kind) {
            let group = &self.groups[index];
            if let Some((&leader, followers)) = group.nodes.split_first()
                && self.is_movable(group)
            {
                for &follower in followers {
                    led[leader].entry(follower).or_default().push(index);
                }
            }
        }

        for start in 0..self.nodes.len() {
            while let Some(chain) = self.leader_chain(kind, start, &mut led) {
                for handover in chain {
                    self.prefer(handover.index, handover.target, Cause::Leaders);
                }
            }
        }
    }

    /// Finds the shortest chain of handovers from `start` to a node that leads at least two fewer groups. Groups that
    /// can no longer be handed over are removed from `led`.
    fn leader_chain(
        &self,
        kind: Kind,
        start: NodeIndex,
        led: &mut [LedGroups],
    ) -> Option<Vec<Handover>> {
        let mut reached: Vec<Option<Handover>> = vec![None; self.nodes.len()];
        let mut queue = VecDeque::from([start]);

        while let Some(source) = queue.pop_front() {
            if self.nodes[source].leaders(kind) + 2 <= self.nodes[start].leaders(kind) {
                let chain = std::iter::successors(reached[source], |last| reached[last.source]);
                return Some(chain.collect());
            }

            for (&target, indexes) in &mut led[source] {
                if target == start || reached[target].is_some() {
                    continue;
                }

                while let Some(&index) = indexes.last() {
                    let group = &self.groups[index];
                    if group.nodes[0] == source && self.may_lead(group, target) {
                        reached[target] = Some(Handover {
                            index,
                            source,
                            target,
                        });
                        queue.push_back(target);
                        break;
                    }
                    indexes.pop();
                }
            }
        }
        None
    }
}
