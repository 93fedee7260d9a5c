//! Chooses the 1, 3 or 5 nodes that vote in the metadata group.
//!
//! Every node already replicates the metadata log, so changing the voters costs only two log entries.
//!
//! Invariants:
//! - Each step adds two voters, removes two, or replaces one.
//! - The number of voters falls below three only when nodes are decommissioned. Failures never
//!   cause it, because failed nodes may return.
//! - No rack keeps a majority of the votes if the available nodes allow that. A node without a rack counts as a rack of its
//!   own.
//! - A failure gives a rack a majority only if the quorum could otherwise not tolerate another node failure. A rack that
//!   returns therefore usually still has a vote, and another rack may fail at once.
//! - While the nodes do not change, no step undoes another.

use floe_model::NodeId;

use crate::State;

/// Five voters tolerate a failure while another voter restarts. More would only enlarge the quorum of every commit.
const VOTERS_MAX: usize = 5;

/// A node as a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The node.
    pub node_id: NodeId,
    /// Its failure domain.
    pub rack: Option<String>,
    /// Whether the node stays in the cluster, that is, it is not draining.
    pub stays: bool,
    /// Whether the node has been unreachable for so long that another node should replace it as a
    /// voter.
    pub is_lost: bool,
    /// Whether the node has been reachable for a while.
    pub is_settled: bool,
}

/// The next set of voters, with the preferred controller first, or `None` if no change is needed.
#[must_use]
pub fn next(state: &State, candidates: &[Candidate]) -> Option<Vec<NodeId>> {
    let set = &state.metadata_set.replicas;
    let votes = set.iter().take(state.metadata_votes());
    let now: Vec<NodeId> = votes.map(|replica| replica.node_id).collect();

    let nodes = Nodes(candidates);
    nodes
        .replace(&now)
        .or_else(|| nodes.grow(&now))
        .or_else(|| nodes.shrink(&now))
        .or_else(|| nodes.spread(&now))
}

/// All nodes of the cluster. Each kind of step takes the current voters, and returns the next ones if it applies.
struct Nodes<'a>(&'a [Candidate]);

impl Nodes<'_> {
    /// Replaces a failed or draining voter.
    fn replace(&self, now: &[NodeId]) -> Option<Vec<NodeId>> {
        for (index, &voter) in now.iter().enumerate() {
            if !self.should_go(voter) {
                continue;
            }

            let next = self.with_successor(now, index)?;
            if self.is_leaving(voter) || self.is_acceptable(now, &next) {
                return Some(next);
            }
        }
        None
    }

    /// Adds two voters.
    fn grow(&self, now: &[NodeId]) -> Option<Vec<NodeId>> {
        if self.wanted_count() <= now.len() {
            return None;
        }

        let mut next = now.to_vec();
        for _ in 0..2 {
            let added = self.best_spare(&next, &next)?;
            next.push(added);
        }
        self.is_acceptable(now, &next).then_some(next)
    }

    /// Removes two voters: failed or draining ones, or else the last ones of the racks with the most votes.
    fn shrink(&self, now: &[NodeId]) -> Option<Vec<NodeId>> {
        if self.wanted_count() >= now.len() {
            return None;
        }

        let mut next = now.to_vec();
        for _ in 0..2 {
            let index = (0..next.len()).max_by_key(|&index| {
                let voter = next[index];
                (self.should_go(voter), self.in_rack_of(voter, &next))
            })?;
            next.remove(index);
        }

        let is_allowed = if now.iter().any(|&voter| self.is_leaving(voter)) {
            true
        } else if now.iter().any(|&voter| self.should_go(voter)) {
            self.is_acceptable(now, &next)
        } else {
            // The step only serves the spread, so it waits while the smaller quorum would lack a voter.
            next.iter().all(|&voter| self.is_settled(voter))
        };
        is_allowed.then_some(next)
    }

    /// Moves one vote out of a rack that has a majority, if enough such steps end that majority.
    fn spread(&self, now: &[NodeId]) -> Option<Vec<NodeId>> {
        let available: Vec<NodeId> = now.iter().copied().chain(self.spares(now)).collect();
        if self.is_spread(now) || !self.can_spread(&available, now.len()) {
            return None;
        }

        // Ties go to the last voter, which is the least likely to be the controller.
        let index = (0..now.len()).max_by_key(|&index| {
            let voter = now[index];
            (self.in_rack_of(voter, now), !self.is_settled(voter))
        })?;
        self.with_successor(now, index)
    }

    /// The number of voters that the cluster should have.
    fn wanted_count(&self) -> usize {
        let all = self.0.iter().map(|node| node.node_id);
        let present: Vec<NodeId> = all.filter(|&node| !self.should_go(node)).collect();

        // With racks of three, one and one nodes, only three voters tolerate the loss of the large rack.
        if self.can_spread(&present, 3) && !self.can_spread(&present, VOTERS_MAX) {
            return 3;
        }

        let staying = self.0.iter().filter(|node| node.stays).count();
        size(present.len()).max(size(staying).min(3))
    }

    /// Whether a change keeps the spread, or is needed to tolerate another node failure.
    fn is_acceptable(&self, now: &[NodeId], next: &[NodeId]) -> bool {
        let present = now.iter().filter(|&&voter| !self.should_go(voter)).count();
        let majority = now.len() / 2 + 1;

        self.is_spread(next) || !self.is_spread(now) || present <= majority
    }

    /// Whether `voters` keep a majority without any one rack.
    fn is_spread(&self, voters: &[NodeId]) -> bool {
        self.can_spread(voters, voters.len())
    }

    /// Whether `count` of `nodes` can vote, without a majority in any rack.
    fn can_spread(&self, nodes: &[NodeId], count: usize) -> bool {
        let minority = count / 2;
        let fits = |&index: &usize| self.in_rack_of(nodes[index], &nodes[..index]) < minority;
        (0..nodes.len()).filter(fits).count() >= count
    }

    /// The voters after the best spare node has replaced the one at `index`.
    fn with_successor(&self, now: &[NodeId], index: usize) -> Option<Vec<NodeId>> {
        let mut next = now.to_vec();
        next.remove(index);

        let successor = self.best_spare(now, &next)?;
        next.insert(index, successor);
        Some(next)
    }

    /// The spare node whose rack has the fewest of the `remaining` voters. Ties go to the lowest node id.
    fn best_spare(&self, voters: &[NodeId], remaining: &[NodeId]) -> Option<NodeId> {
        let spares = self.spares(voters).into_iter();
        spares.min_by_key(|&node| (self.in_rack_of(node, remaining), node))
    }

    /// The nodes that could join `voters`.
    fn spares(&self, voters: &[NodeId]) -> Vec<NodeId> {
        self.0
            .iter()
            .filter(|node| node.stays && node.is_settled && !node.is_lost)
            .map(|node| node.node_id)
            .filter(|node| !voters.contains(node))
            .collect()
    }

    /// How many of `nodes` are in the rack of `node`, or zero if it has no rack.
    fn in_rack_of(&self, node: NodeId, nodes: &[NodeId]) -> usize {
        let Some(rack) = self.rack_of(node) else {
            return 0;
        };
        let others = nodes.iter().filter_map(|&other| self.rack_of(other));
        others.filter(|&other| other == rack).count()
    }

    fn rack_of(&self, node: NodeId) -> Option<&str> {
        self.find(node)?.rack.as_deref()
    }

    fn should_go(&self, node: NodeId) -> bool {
        self.find(node).is_none_or(|it| !it.stays || it.is_lost)
    }

    fn is_leaving(&self, node: NodeId) -> bool {
        self.find(node).is_none_or(|it| !it.stays)
    }

    fn is_settled(&self, node: NodeId) -> bool {
        self.find(node).is_some_and(|it| it.is_settled)
    }

    fn find(&self, node: NodeId) -> Option<&Candidate> {
        self.0.iter().find(|it| it.node_id == node)
    }
}

/// The largest odd number of voters, at most five, that `nodes` nodes can provide.
fn size(nodes: usize) -> usize {
    match nodes.clamp(1, VOTERS_MAX) {
        even if even % 2 == 0 => even - 1,
        odd => odd,
    }
}

#[cfg(test)]
mod tests;
