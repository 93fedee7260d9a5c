//! Which nodes vote on metadata: 1, 3 or 5 of those that are there.
//!
//! Every node has that log already, so a change costs two entries. One step at a time: two more, two
//! fewer, or one exchanged. Fewer than three come only by removal of nodes, never by their death: two of
//! three that are gone may return.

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
    /// Nobody wants it to leave.
    pub stays: bool,
    /// It has been silent for so long that another one should vote in its place.
    pub is_lost: bool,
    /// It is there, and has been for a while.
    pub is_settled: bool,
}

/// The next voters, the preferred controller first; `None` when all is as it should be.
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

    // One that is lost or leaves is succeeded, if there is anybody.
    if let Some(place) = now.iter().position(should_go) {
        let others: Vec<NodeId> = now
            .iter()
            .copied()
            .filter(|&one| one != now[place])
            .collect();
        if let Some(heir) = take_best(&mut spare, &others, find) {
            let mut next = now;
            next[place] = heir;
            return Some(next);
        }
    }
    let staying = candidates.iter().filter(|one| one.stays);
    let wanted = size(staying.clone().filter(|one| !one.is_lost).count());
    let wanted = wanted.max(size(staying.count()).min(3));
    if wanted > now.len() {
        let mut next = now;
        for _ in 0..2 {
            let heir = take_best(&mut spare, &next, find)?;
            next.push(heir);
        }
        return Some(next);
    }
    if wanted < now.len() {
        let mut next = now;
        for _ in 0..2 {
            // Remove the last voter that should go anyway, or else the last voter.
            let place = next.iter().rposition(should_go).unwrap_or(next.len() - 1);
            next.remove(place);
        }
        return Some(next);
    }
    None
}

/// The largest odd number of voters that so many nodes can be.
fn size(nodes: usize) -> usize {
    match nodes.clamp(1, VOTERS_MAX) {
        even if even % 2 == 0 => even - 1,
        odd => odd,
    }
}

/// Takes the candidate out whose rack the others use least; among equals the one with the lowest id.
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
    let places = 0..spare.len();
    let best = places.min_by_key(|&place| (load(spare[place]), spare[place].node_id))?;
    Some(spare.remove(best).node_id)
}

#[cfg(test)]
mod tests;
