//! Assigns the replicas and preferred leaders of new Raft groups evenly to racks and nodes.
//!
//! The assignment is a pure function of the nodes' current load and the Raft group ids. Nodes
//! without a rack count as one rack.
//!
//! Invariants:
//! - The replicas of a group are on distinct nodes, and on as many racks as possible.
//! - If all racks have the same size, the numbers of replicas that one call gives to any two nodes
//!   differ by at most one. The same holds for preferred leaders.
//! - The remainder goes to the least loaded nodes, so many small topics are spread evenly too.
//! - A new node gets only its share of each topic, so it does not become a hot spot.
//! - From [`Level::LARGE_CLUSTERS`] on, replica sets vary, so that a failed node's leaders and its recovery spread over
//!   the cluster.
//! - The results at a released level never change, because nodes compute them again when they replay the metadata log.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, VecDeque};

use floe_model::{Level, NodeId, RaftGroupId};

/// Nodes whose replica counts differ by more than this need many topics to even out. It is twice the difference that the
/// offsets partitions cause, so a new cluster does not reach it.
const SKEW_REPLICAS_MAX: u64 = 16;
/// The most replicas of a new group on impaired nodes. One call of [`place`] puts two into different racks if it can,
/// whereas a third could overfill a rack.
const IMPAIRED_REPLICAS_MAX: usize = 2;

/// A node that can receive replicas, with its current load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The node.
    pub node_id: NodeId,
    /// Its failure domain.
    pub rack: Option<String>,
    /// Replicas it has.
    pub replicas: u64,
    /// Groups whose preferred leader it is.
    pub leaders: u64,
}

/// Chooses `replication` nodes for each group, with the preferred leader first. If there are fewer
/// candidates than that, every group gets all of them.
#[must_use]
pub fn place(
    candidates: &[Candidate],
    replication: usize,
    raft_groups: &[RaftGroupId],
    level: Level,
) -> Vec<Vec<NodeId>> {
    let replication = replication.min(candidates.len());
    let mut dealer = Dealer::new(candidates, replication * raft_groups.len(), level);

    // All racks are chosen first, because a rack's total determines where its remainder begins.
    let racks: Vec<Vec<usize>> = raft_groups
        .iter()
        .map(|&group| dealer.choose_racks(group, replication))
        .collect();
    let mut sets: Vec<Vec<usize>> = raft_groups
        .iter()
        .zip(&racks)
        .map(|(&group, racks)| dealer.choose_nodes(group, racks))
        .collect();

    Leaders {
        candidates,
        given: vec![0; candidates.len()],
        sets: &mut sets,
    }
    .balance();
    if level >= Level::LARGE_CLUSTERS {
        vary_successors(&mut sets, raft_groups);
    }

    let name = |set: Vec<usize>| {
        set.into_iter()
            .map(|index| candidates[index].node_id)
            .collect()
    };
    sets.into_iter().map(name).collect()
}

/// Like [`place`] on the `healthy` nodes. If those alone would make the groups depend on one rack, as few replicas as
/// possible go to `impaired` nodes. They come last and are a minority, so the groups can start without them.
///
/// Returns `None` if more would have to go there, as it seems to a node whose own rack is cut off.
pub(crate) fn place_with_impaired(
    healthy: &[Candidate],
    mut impaired: Vec<Candidate>,
    replication: usize,
    raft_groups: &[RaftGroupId],
    level: Level,
) -> Option<Vec<Vec<NodeId>>> {
    let minority = replication.saturating_sub(1) / 2;
    let on_healthy = capacity(healthy.iter(), minority);
    let on_impaired = replication.saturating_sub(on_healthy);
    let can_spread = capacity(healthy.iter().chain(&impaired), minority) >= replication;
    if on_impaired == 0 || !can_spread {
        return Some(place(healthy, replication, raft_groups, level));
    }
    if on_impaired > minority.min(IMPAIRED_REPLICAS_MAX) {
        return None;
    }

    impaired.retain(|node| healthy.iter().filter(|it| it.rack == node.rack).count() < minority);

    let mut sets = place(healthy, on_healthy, raft_groups, level);
    let additions = place(&impaired, on_impaired, raft_groups, level);
    for (set, addition) in sets.iter_mut().zip(additions) {
        set.extend(addition);
    }
    Some(sets)
}

/// How many replicas of one group fit on `nodes`, if no rack gets more than `per_rack`.
fn capacity<'a>(nodes: impl Iterator<Item = &'a Candidate>, per_rack: usize) -> usize {
    let mut sizes: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    for node in nodes {
        *sizes.entry(node.rack.as_deref()).or_default() += 1;
    }
    sizes.into_values().map(|size| size.min(per_rack)).sum()
}

/// Which choices prefer the node or rack that had the fewest replicas before. That order is the same for all groups, so
/// these choices repeat the same replica sets.
#[derive(Clone, Copy)]
enum LoadRule {
    /// All choices, as below [`Level::LARGE_CLUSTERS`].
    Always,
    /// Those of the last, incomplete round. The order within a complete round does not affect the counts.
    Remainder,
    /// Half of those. Otherwise three new nodes would share all small topics until they have caught up.
    HalfOfRemainder,
}

impl LoadRule {
    fn of(candidates: &[Candidate], level: Level) -> Self {
        let counts = candidates.iter().map(|candidate| candidate.replicas);
        let fewest = counts.clone().min().unwrap_or(0);
        let most = counts.max().unwrap_or(0);

        if level < Level::LARGE_CLUSTERS {
            Self::Always
        } else if most - fewest > SKEW_REPLICAS_MAX {
            Self::HalfOfRemainder
        } else {
            Self::Remainder
        }
    }

    /// Whether the earlier load counts for the replica at `position` of `group`.
    fn applies(self, is_remainder: bool, group: RaftGroupId, position: usize) -> bool {
        match self {
            Self::Always => true,
            Self::Remainder => is_remainder,
            // The seed is inverted, so that this hash is independent of those that break ties.
            Self::HalfOfRemainder => {
                is_remainder && scatter(!group.0, position as u64).is_multiple_of(2)
            }
        }
    }
}

/// The replicas that one call of [`place`] deals out in rounds, to all racks or to the nodes of one rack.
#[derive(Default)]
struct Share {
    total: usize,
    dealt: usize,
}

impl Share {
    /// Whether the next replica belongs to a round that does not reach all `receivers`.
    fn is_at_remainder(&self, receivers: usize) -> bool {
        self.dealt >= self.total - self.total % receivers
    }
}

#[derive(Default)]
struct Rack {
    members: Vec<usize>,
    /// The number of replicas that the rack had before the current call of `place`.
    before: u64,
    share: Share,
}

impl Rack {
    /// Compares two racks by their new replicas per node. With `counts_load`, their earlier replicas break ties.
    fn load_order(&self, other: &Self, counts_load: bool) -> Ordering {
        let per_node = |left: u64, right: u64| {
            let left = u128::from(left) * other.members.len() as u128;
            left.cmp(&(u128::from(right) * self.members.len() as u128))
        };

        let order = per_node(self.share.total as u64, other.share.total as u64);
        if counts_load {
            order.then(per_node(self.before, other.before))
        } else {
            order
        }
    }
}

/// Deals replicas out to racks and nodes, which it identifies by their indexes.
struct Dealer<'a> {
    candidates: &'a [Candidate],
    racks: Vec<Rack>,
    load_rule: LoadRule,
    share: Share,
    /// The new replicas of each node.
    given: Vec<u64>,
}

impl<'a> Dealer<'a> {
    fn new(candidates: &'a [Candidate], total: usize, level: Level) -> Self {
        let mut racks: BTreeMap<Option<&str>, Rack> = BTreeMap::new();
        for (index, candidate) in candidates.iter().enumerate() {
            let rack = racks.entry(candidate.rack.as_deref()).or_default();
            rack.members.push(index);
            rack.before += candidate.replicas;
        }

        Self {
            candidates,
            racks: racks.into_values().collect(),
            load_rule: LoadRule::of(candidates, level),
            share: Share { total, dealt: 0 },
            given: vec![0; candidates.len()],
        }
    }

    /// For each replica of a group, chooses the least loaded of the racks that the group uses least.
    fn choose_racks(&mut self, group: RaftGroupId, replication: usize) -> Vec<usize> {
        let mut chosen = Vec::with_capacity(replication);
        let mut used = vec![0_usize; self.racks.len()];

        for position in 0..replication {
            let racks = &self.racks;
            let is_remainder = self.share.is_at_remainder(racks.len());
            let counts_load = self.load_rule.applies(is_remainder, group, position);

            let open = (0..racks.len()).filter(|&rack| used[rack] < racks[rack].members.len());
            let rack = open.min_by(|&a, &b| {
                let tie = scatter(group.0, a as u64).cmp(&scatter(group.0, b as u64));
                used[a]
                    .cmp(&used[b])
                    .then(racks[a].load_order(&racks[b], counts_load))
                    .then(tie)
            });
            let Some(rack) = rack else { break };

            used[rack] += 1;
            self.racks[rack].share.total += 1;
            self.share.dealt += 1;
            chosen.push(rack);
        }
        chosen
    }

    /// In each of `racks`, chooses the least loaded node that the group does not use yet.
    fn choose_nodes(&mut self, group: RaftGroupId, racks: &[usize]) -> Vec<usize> {
        let mut chosen: Vec<usize> = Vec::with_capacity(racks.len());

        for (position, &rack) in racks.iter().enumerate() {
            let Rack { members, share, .. } = &self.racks[rack];
            let is_remainder = share.is_at_remainder(members.len());
            let counts_load = self.load_rule.applies(is_remainder, group, position);

            let free = members.iter().copied().filter(|it| !chosen.contains(it));
            let node = free.min_by_key(|&index| {
                let candidate = &self.candidates[index];
                let load = if counts_load { candidate.replicas } else { 0 };
                let tie = scatter(group.0, candidate.node_id.0.into());
                (self.given[index], load, tie)
            });
            let Some(node) = node else { break };

            self.racks[rack].share.dealt += 1;
            self.given[node] += 1;
            chosen.push(node);
        }
        chosen
    }
}

/// Chooses the second replica of each set, which leads while the first has failed, so that the groups of one leader pass
/// to as many nodes as possible.
fn vary_successors(sets: &mut [Vec<usize>], raft_groups: &[RaftGroupId]) {
    let mut inherited_by_leader: BTreeMap<usize, BTreeMap<usize, u64>> = BTreeMap::new();

    for (set, group) in sets.iter_mut().zip(raft_groups) {
        let Some((&mut leader, followers)) = set.split_first_mut() else {
            continue;
        };
        let inherited = inherited_by_leader.entry(leader).or_default();
        let seed = scatter(group.0, leader as u64);

        let successor = (0..followers.len()).min_by_key(|&position| {
            let node = followers[position];
            let count = inherited.get(&node).copied().unwrap_or(0);
            (count, scatter(seed, node as u64))
        });
        if let Some(position) = successor {
            followers.swap(0, position);
            *inherited.entry(followers[0]).or_default() += 1;
        }
    }
}

/// A hash (the `SplitMix64` finalizer) that breaks ties differently for each group. A node's groups
/// then share replicas with many other nodes, so its load is spread widely if it fails.
pub(crate) fn scatter(seed: u64, salt: u64) -> u64 {
    let mut mixed =
        seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ salt.wrapping_mul(0xd1b5_4a32_d192_ed03);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Chooses the preferred leader of each replica set by moving it to the first position.
struct Leaders<'a> {
    candidates: &'a [Candidate],
    /// For each node, the number of newly placed Raft groups for which the node is the preferred leader.
    given: Vec<u64>,
    sets: &'a mut [Vec<usize>],
}

impl Leaders<'_> {
    /// Spreads the preferred leaders evenly over the nodes. After a greedy assignment, it repeatedly moves one
    /// leadership from a node to another node that leads at least two fewer groups, if necessary through a chain of
    /// replica sets. Each step lowers the variance, so the loop ends with the most even distribution.
    fn balance(&mut self) {
        for set in self.sets.iter_mut() {
            let first = (0..set.len()).min_by_key(|&index| {
                let node = set[index];
                (self.given[node], self.candidates[node].leaders)
            });
            if let Some(first) = first {
                set.swap(0, first);
                self.given[set[0]] += 1;
            }
        }
        let mut nodes: Vec<usize> = (0..self.given.len()).collect();
        loop {
            nodes.sort_by_key(|&node| (Reverse(self.given[node]), node));
            if !nodes.iter().any(|&node| self.relieve(node)) {
                return;
            }
        }
    }

    /// Moves one preferred leadership from the node `start` to a node that leads at least two fewer groups. Returns
    /// `false` if no chain of overlapping replica sets connects `start` to such a node.
    fn relieve(&mut self, start: usize) -> bool {
        let mut led: Vec<Vec<usize>> = vec![Vec::new(); self.given.len()];
        for (index, set) in self.sets.iter().enumerate() {
            if let Some(&leader) = set.first() {
                led[leader].push(index);
            }
        }

        // For each node that the search has visited: the replica set whose leadership the node would take over, and the
        // current leader of that set.
        let mut reached: BTreeMap<usize, (usize, usize)> = BTreeMap::new();
        let mut queue = VecDeque::from([start]);
        while let Some(node) = queue.pop_front() {
            // With a difference of one, the two nodes would only swap their counts.
            if self.given[node] + 2 <= self.given[start] {
                self.shift(start, node, &reached);
                return true;
            }

            for &index in &led[node] {
                for &next in &self.sets[index][1..] {
                    if next != start && !reached.contains_key(&next) {
                        reached.insert(next, (index, node));
                        queue.push_back(next);
                    }
                }
            }
        }

        false
    }

    fn shift(&mut self, start: usize, end: usize, reached: &BTreeMap<usize, (usize, usize)>) {
        let mut taker = end;
        while taker != start {
            let (index, giver) = reached[&taker];
            let set = &mut self.sets[index];
            if let Some(position) = set.iter().position(|&node| node == taker) {
                set.swap(0, position);
            }
            taker = giver;
        }
        self.given[start] -= 1;
        self.given[end] += 1;
    }
}

#[cfg(test)]
mod tests;
