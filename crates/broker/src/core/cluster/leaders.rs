//! Determines the current leader and replicas of a Raft group, from the metadata, local roles and claims.

use floe_metadata::{LeaderReport, Partition, Replica, ReplicaSet};
use floe_model::{LeaderEpoch, NodeId, RaftGroupId};
use floe_raft::{Role, RoleState};

use super::availability::is_voter;
use crate::core::Core;

impl Core {
    /// Whether this node serves any partition as its leader.
    pub(crate) fn leads_partitions(&self) -> bool {
        self.cluster.role_changes.leads_any(|group| {
            let partition = self.partitions.by_group(group);
            partition.is_some_and(|partition| partition.role().serving_epoch().is_some())
        })
    }

    /// Whether a replica is in sync: a healthy voter that does not lag behind `leader`.
    pub(crate) fn is_in_sync(
        &self,
        set: &ReplicaSet,
        replica: &Replica,
        leader: Option<NodeId>,
    ) -> bool {
        self.is_healthy_voter(set, replica) && !self.is_out_of_sync(set, replica.node_id, leader)
    }

    /// The replicas on which a Raft group currently depends. The group is under-replicated if one of these replicas is
    /// out of sync.
    ///
    /// As in Kafka, a reassignment alone never makes a group under-replicated: a new replica is included only once it
    /// is in sync, and an old replica is included until it has left the group.
    pub(crate) fn current_replicas<'a>(
        &'a self,
        set: &'a ReplicaSet,
        leader: Option<NodeId>,
    ) -> impl Iterator<Item = &'a Replica> {
        set.kept().filter(move |replica| {
            let node = replica.node_id;
            match &set.moving {
                None => true,
                Some(moving) if moving.from.contains(&node) => {
                    set.replica_on(node).is_some()
                        || is_voter(set, replica)
                        || self.metadata.state().is_damaged(replica.replica_id)
                }
                Some(_) => self.is_in_sync(set, replica, leader),
            }
        })
    }

    /// The leader of a Raft group according to the local replica, the metadata or the nodes' claims, whichever has the
    /// newest information. The returned node may have failed since it was elected.
    pub(crate) fn newest_leader(&self, set: &ReplicaSet) -> (Option<NodeId>, LeaderEpoch) {
        let (leader, epoch) = self.recorded_leader(set);
        match self.claimant(set.raft_group) {
            Some((claimant, claimed)) if claimed >= epoch => (Some(claimant), claimed),
            Some(_) | None => (leader, epoch),
        }
    }

    /// Like [`Self::newest_leader`], without the claims.
    pub(crate) fn recorded_leader(&self, set: &ReplicaSet) -> (Option<NodeId>, LeaderEpoch) {
        let role = self.raft.group(set.raft_group).map(|group| group.role());
        let role = role.map(|role| unless_cut_off(self.config.node_id, role));
        let may_lead = |node| node != self.config.node_id && self.is_running(node);
        newest(role.as_ref(), set.leader, may_lead)
    }

    /// The leader of the metadata group, if this node receives its heartbeats.
    pub(crate) fn live_controller(&self) -> Option<NodeId> {
        let controller = self.running_controller();
        controller.filter(|&controller| self.is_alive(controller))
    }

    /// The controller that reports may name. Followers remember one that has lost its majority until another is elected.
    pub(crate) fn working_controller(&self) -> Option<NodeId> {
        let voters = self.controller.group()?.voters();
        let running = voters.iter().filter(|voter| self.is_running(voter.node_id));
        let has_majority = 2 * running.count() > voters.len();

        self.running_controller().filter(|_| has_majority)
    }

    /// The leader of the metadata group, if it is running. This node may be unable to reach it.
    pub(crate) fn running_controller(&self) -> Option<NodeId> {
        let role = self.controller.group()?.role();
        let role = unless_cut_off(self.config.node_id, role);
        // On a slow disk, the local replica records a new controller long after the election.
        let claim = self.claimant(RaftGroupId::METADATA);
        let successor = claim.filter(|&(_, epoch)| epoch > role.epoch);
        // A repaired replica that waits for its peers still names the leader from before the repair.
        let is_held = self.raft.held_groups().contains(&RaftGroupId::METADATA);
        let known = role.leader.filter(|_| !is_held);
        let leader = successor.map(|(node, _)| node).or(known);
        leader.filter(|&leader| self.is_running(leader))
    }
}

/// Returns `role` with the leader cleared if `role` names this node as the leader although this node no longer leads.
/// This is needed because a replica that has lost its majority or has stopped still names itself as the leader.
fn unless_cut_off(me: NodeId, role: Role) -> Role {
    let leads = matches!(role.state, RoleState::Leader { .. });
    let leader = role.leader.filter(|&leader| leads || leader != me);
    Role { leader, ..role }
}

/// Returns the leader and epoch known to the local replica (`role`) or those stored in the metadata (`reported`),
/// whichever are newer.
///
/// A replica that lost an election knows the new epoch but not who won. In that case the leader that the metadata
/// stores for the same epoch is used, if `may_lead` returns true for that node.
fn newest(
    role: Option<&Role>,
    reported: Option<LeaderReport>,
    may_lead: impl Fn(NodeId) -> bool,
) -> (Option<NodeId>, LeaderEpoch) {
    let Some(role) = role else {
        let epoch = reported.map_or(LeaderEpoch(0), |reported| reported.epoch);
        return (reported.map(|reported| reported.node_id), epoch);
    };
    let is_newer = |reported: &LeaderReport| {
        role.epoch < reported.epoch
            || (role.epoch == reported.epoch && role.leader.is_none() && may_lead(reported.node_id))
    };
    reported
        .filter(is_newer)
        .map_or((role.leader, role.epoch), |reported| {
            (Some(reported.node_id), reported.epoch)
        })
}

pub(crate) fn has_been_led(partition: &Partition) -> bool {
    partition.replica_set.leader.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_without_its_majority_leads_no_more() {
        let me = NodeId(1);
        let named = |leader, state| {
            let (leader, epoch) = (Some(NodeId(leader)), LeaderEpoch(3));
            let role = Role {
                leader,
                epoch,
                state,
            };
            unless_cut_off(me, role).leader
        };
        assert_eq!(named(1, RoleState::Leader { ready: false }), Some(me));
        assert_eq!(named(1, RoleState::Fenced), None);
        assert_eq!(named(1, RoleState::Stopped), None);
        assert_eq!(named(2, RoleState::Follower), Some(NodeId(2)));
    }

    #[test]
    fn a_replica_that_stood_in_vain_names_the_reported_leader_of_its_epoch() {
        let role = |leader: Option<u32>, epoch| Role {
            leader: leader.map(NodeId),
            epoch: LeaderEpoch(epoch),
            state: RoleState::Follower,
        };
        let reported = |epoch| {
            let (node_id, epoch) = (NodeId(2), LeaderEpoch(epoch));
            Some(LeaderReport { node_id, epoch })
        };
        let newest = |role: Role, reported, alive: bool| newest(Some(&role), reported, |_| alive);
        let of_epoch = |leader: Option<u32>, epoch| (leader.map(NodeId), LeaderEpoch(epoch));
        assert_eq!(
            newest(role(None, 3), reported(3), true),
            of_epoch(Some(2), 3)
        );
        assert_eq!(newest(role(None, 3), reported(3), false), of_epoch(None, 3));
        assert_eq!(newest(role(None, 4), reported(3), true), of_epoch(None, 4));
        assert_eq!(
            newest(role(Some(1), 3), reported(4), false),
            of_epoch(Some(2), 4)
        );
        assert_eq!(
            newest(role(Some(1), 4), reported(3), true),
            of_epoch(Some(1), 4)
        );
    }
}
