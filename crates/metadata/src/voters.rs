//! Chooses the 1, 3 or 5 nodes that vote in the metadata group.
//!
//! Every node already replicates the metadata log, so changing the voters costs only two log entries.
//!
//! Invariants:
//! - Each step adds two voters, removes two, or replaces one.
//! - The number of voters falls below three only when nodes are decommissioned. Failures never
//!   cause it, because failed nodes may return.

use std::collections::BTreeMap;

use floe_model::NodeId;

use crate::State;

/// Most voters.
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
    let find = |node: NodeId| candidates.iter().find(|one| one.node_id == node);
    let mut spare: Vec<&Candidate> = candidates
        .iter()
        .filter(|one| one.stays && one.is_settled && !one.is_lost && !now.contains(&one.node_id))
        .collect();
    let should_go = |node: &NodeId| find(*node).is_none_or(|one| !one.stays || one.is_lost);

    // Replace a failed or draining voter if a spare node exists.
    if let Some(index) = now.iter().position(should_go) {
        let others: Vec<NodeId> = now
            .iter()
            .copied()
            .filter(|&one| one != now[index])
            .collect();
        if let Some(replacement) = take_best(&mut spare, &others, find) {
            let mut next = now;
            next[index] = replacement;
            return Some(next);
        }
    }
    let staying = candidates.iter().filter(|one| one.stays);
    let wanted = size(staying.clone().filter(|one| !one.is_lost).count());
    let wanted = wanted.max(size(staying.count()).min(3));
    if wanted > now.len() {
        let mut next = now;
        for _ in 0..2 {
            let replacement = take_best(&mut spare, &next, find)?;
            next.push(replacement);
        }
        return Some(next);
    }
    if wanted < now.len() {
        let mut next = now;
        for _ in 0..2 {
            // Remove the last failed or draining voter, or else the last voter.
            let index = next.iter().rposition(should_go).unwrap_or(next.len() - 1);
            next.remove(index);
        }
        return Some(next);
    }
    None
}

/// The largest odd number of voters, at most five, that `nodes` nodes can provide.
fn size(nodes: usize) -> usize {
    match nodes.clamp(1, VOTERS_MAX) {
        even if even % 2 == 0 => even - 1,
        odd => odd,
    }
}

/// Chooses the best new voter from the non-voting nodes in `spare`, and removes it from that list. The best node is the
/// one whose rack has the fewest of the voters in `others`. Ties go to the lowest node id.
fn take_best<'a>(
    spare: &mut Vec<&'a Candidate>,
    others: &[NodeId],
    find: impl Fn(NodeId) -> Option<&'a Candidate>,
) -> Option<NodeId> {
    let mut used: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    for other in others.iter().filter_map(|&other| find(other)) {
        *used.entry(other.rack.as_deref()).or_default() += 1;
    }
    let load = |one: &Candidate| used.get(&one.rack.as_deref()).copied().unwrap_or(0);
    let indexes = 0..spare.len();
    let best = indexes.min_by_key(|&index| (load(spare[index]), spare[index].node_id))?;
    Some(spare.remove(best).node_id)
}

#[cfg(test)]
mod tests;
