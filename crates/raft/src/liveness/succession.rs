//! Informs former leaders that they have been replaced.
//!
//! A former leader to which no node can open a connection still gets replies to its own beats, so
//! it would keep serving stale data. The reply to a beat therefore lists the newer leader epochs of the Raft groups
//! that the sender no longer leads.

use floe_model::{NodeId, RaftGroupId};
use floe_rpc::Claim;

use super::Liveness;

/// The maximum number of Raft groups for which one reply tells a former leader that it has been replaced. The remaining
/// groups follow in later replies. This keeps the reply far below the size limit of a control frame.
const SUCCESSORS_MAX: usize = 1000;

impl Liveness {
    /// Records which peers claim to lead `group` in an earlier epoch than the newest epoch that this node knows.
    pub(super) fn note_former_leaders(&mut self, group: RaftGroupId) {
        let Some(view) = self.groups.get(&group) else {
            return;
        };
        let epoch = view.facts.epoch;
        for (&node, claims) in &self.peer_claims {
            if claims.epoch(group).is_some_and(|claimed| claimed < epoch) {
                self.former_leaders.insert((node, group));
            }
        }
    }

    /// The newer leader epochs of the Raft groups that the replaced leader `former` still claims to lead.
    pub(super) fn successors_of(&mut self, former: NodeId) -> Vec<Claim> {
        let first = RaftGroupId(0);
        let last = RaftGroupId(u64::MAX);
        let noted = self.former_leaders.range((former, first)..=(former, last));

        let mut successors = Vec::new();
        let mut settled = Vec::new();
        for &(_, group) in noted.take(SUCCESSORS_MAX) {
            let claimed = self.peer_claims.get(&former);
            let claimed = claimed.and_then(|claims| claims.epoch(group));
            let facts = self.groups.get(&group).map(|view| &view.facts);
            match (claimed, facts) {
                (Some(claimed), Some(facts)) if claimed < facts.epoch => {
                    let epoch = facts.epoch;
                    let is_claimed = |leader| self.claims(leader, group, epoch);
                    // A failed election also raises the epoch, so report it only if the epoch has a
                    // leader.
                    if facts.leads || facts.leader.is_some_and(is_claimed) {
                        successors.push(Claim { group, epoch });
                    }
                }
                _ => settled.push((former, group)),
            }
        }

        for settled in settled {
            self.former_leaders.remove(&settled);
        }
        successors
    }
}
