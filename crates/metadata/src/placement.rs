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

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, VecDeque};

use floe_model::{NodeId, RaftGroupId};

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
) -> Vec<Vec<NodeId>> {
    let mut racks: BTreeMap<Option<&str>, Rack> = BTreeMap::new();
    for (index, candidate) in candidates.iter().enumerate() {
        let rack = racks.entry(candidate.rack.as_deref()).or_default();
        rack.members.push(index);
        rack.before += candidate.replicas;
    }
    let mut racks: Vec<Rack> = racks.into_values().collect();
    let mut given = vec![0; candidates.len()];
    let mut sets: Vec<Vec<usize>> = raft_groups
        .iter()
        .map(|group| choose(candidates, &mut racks, &mut given, replication, group.0))
        .collect();
    Leaders {
        candidates,
        given: vec![0; candidates.len()],
        sets: &mut sets,
    }
    .balance();
    let name = |set: Vec<usize>| {
        set.into_iter()
            .map(|index| candidates[index].node_id)
            .collect()
    };
    sets.into_iter().map(name).collect()
}

#[derive(Default)]
struct Rack {
    members: Vec<usize>,
    /// The number of replicas that the rack had before the current call of `place`. The field `given` counts the
    /// replicas that the call has added.
    before: u64,
    given: u64,
}

impl Rack {
    /// Compares two racks by their number of replicas per node. The replicas that the current call of `place` has added
    /// are compared first, and the replicas that existed before the call break ties.
    fn load_order(&self, other: &Self) -> Ordering {
        let per_node = |left: u64, right: u64| {
            let left = u128::from(left) * other.members.len() as u128;
            left.cmp(&(u128::from(right) * self.members.len() as u128))
        };
        per_node(self.given, other.given).then(per_node(self.before, other.before))
    }
}

/// Chooses the nodes of one group. For each replica, it picks the rack that the group uses least,
/// breaking ties by load, and then the least loaded node in that rack.
fn choose(
    candidates: &[Candidate],
    racks: &mut [Rack],
    given: &mut [u64],
    replication: usize,
    seed: u64,
) -> Vec<usize> {
    let mut chosen: Vec<usize> = Vec::with_capacity(replication);
    let mut used = vec![0_usize; racks.len()];
    while chosen.len() < replication.min(candidates.len()) {
        let open = (0..racks.len()).filter(|&rack| used[rack] < racks[rack].members.len());
        let rack = open.min_by(|&a, &b| {
            let tie = scatter(seed, a as u64).cmp(&scatter(seed, b as u64));
            used[a]
                .cmp(&used[b])
                .then(racks[a].load_order(&racks[b]))
                .then(tie)
        });
        let Some(rack) = rack else { break };
        let free = racks[rack]
            .members
            .iter()
            .copied()
            .filter(|index| !chosen.contains(index));
        let node = free.min_by_key(|&index| {
            let Candidate {
                node_id, replicas, ..
            } = &candidates[index];
            (given[index], *replicas, scatter(seed, node_id.0.into()))
        });
        let Some(node) = node else { break };
        used[rack] += 1;
        racks[rack].given += 1;
        given[node] += 1;
        chosen.push(node);
    }
    chosen
}

/// A hash (the `SplitMix64` finalizer) that breaks ties differently for each group. A node's groups
/// then share replicas with many other nodes, so its load is spread widely if it fails.
fn scatter(seed: u64, salt: u64) -> u64 {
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
