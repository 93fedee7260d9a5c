//! Informs former leaders that they have been replaced.
//!
//! If no node can open a connection to a former leader, its own liveness beats are still answered,
//! and it would keep serving stale data. The reply to a beat therefore names the newer epochs.

use floe_model::{NodeId, RaftGroupId};
use floe_rpc::Claim;

use super::Liveness;

/// The maximum number of replaced leaderships in one reply. The rest follow in later replies.
const SUCCESSORS_MAX: usize = 1000;

impl Liveness {
    /// Notes which peers claim a group in an earlier epoch than the one known here.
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

    /// The newer epochs of the groups that `former` still claims.
    pub(super) fn successors_of(&mut self, former: NodeId) -> Vec<Claim> {
        let (first, last) = (RaftGroupId(0), RaftGroupId(u64::MAX));
        let noted = self.former_leaders.range((former, first)..=(former, last));
        let (mut successors, mut settled) = (Vec::new(), Vec::new());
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
