//! Decides whether a partition is available, and who leads it (ADR 121).
//!
//! Kafka and native metadata, readiness, metrics and findings all call [`Core::availability`]. The command line and the
//! console only display its result. It needs neither a local replica nor a metadata quorum, because every node receives
//! the claims and the health reports of its peers.
//!
//! Invariants:
//! - A missing claim proves nothing, because a claim arrives up to one beat after the election. A new leader is
//!   therefore named as soon as any source knows it.
//! - A leader's own claim outweighs this node's doubts about who is reachable.

use std::collections::BTreeSet;

use floe_metadata::{Replica, ReplicaSet, State};
use floe_model::{LeaderEpoch, NodeId, RaftGroupId, ReplicaId};
use floe_raft::RoleState;
use floe_rpc::LinkState;

use crate::core::{Core, Selection, Slices};

/// Whether a Raft group can serve requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Availability {
    /// The leader, or `None` if the group is unavailable.
    pub(crate) leader: Option<NodeId>,
    /// The node that was elected last, even if it no longer serves.
    pub(crate) elected: Option<NodeId>,
    /// The newest known leader epoch.
    pub(crate) epoch: LeaderEpoch,
}

/// The Raft groups whose replica on this disk is from before the disk's latest restore.
#[derive(Default)]
pub(super) struct OlderReplicas {
    /// The first replica id after the restore for which the groups were selected.
    below: Option<ReplicaId>,
    groups: Selection,
}

impl Core {
    /// The outdated replicas that `state` assigns to this disk, apart from the metadata replica.
    pub(crate) fn outdated_replicas<'a>(
        &self,
        state: &'a State,
    ) -> Vec<(&'a ReplicaSet, ReplicaId)> {
        let starts = self.journal.starts();
        let Some(below) = starts.outdated_below() else {
            return Vec::new();
        };

        let mut older = self.cluster.older_replicas.lock();
        if older.below.replace(below) != Some(below) {
            older.groups = Selection::default();
        }

        let node_id = self.config.node_id;
        let disk = self.process.identity.node_uuid;
        let groups = older.groups.update(self, state, |set| {
            let replica = set.kept_on(node_id);
            replica.is_some_and(|replica| replica.node_uuid == disk && replica.replica_id < below)
        });

        let mut outdated = Vec::new();
        for set in groups.iter().filter_map(|&group| state.replica_set(group)) {
            if let Some(replica) = set.kept_on(node_id)
                && starts.is_outdated(replica.replica_id)
            {
                outdated.push((set, replica.replica_id));
            }
        }
        outdated
    }

    /// How many replicas must still be replaced because of a restore, including the metadata replica.
    pub(crate) fn outdated_count(&self, state: &State) -> usize {
        let is_metadata_outdated = self.journal.starts().is_all_outdated();
        self.outdated_replicas(state).len() + usize::from(is_metadata_outdated)
    }

    /// A group is available if its leader is running and has not resigned, and a majority of the voters is intact,
    /// running and connected to that leader.
    pub(crate) fn availability(&self, state: &State, set: &ReplicaSet) -> Availability {
        self.availability_if(state, set, |node| self.is_running(node))
    }

    /// The leader of a Raft group, if the group is available. This node may be unable to reach the leader.
    pub(crate) fn live_leader(&self, set: &ReplicaSet) -> Option<NodeId> {
        self.availability(&self.metadata.state(), set).leader
    }

    /// The leader that an unavailable group would have if this node were merely isolated from the others.
    ///
    /// A node without a majority cannot distinguish that case from the failure of its silent peers. A Kafka client that
    /// received no leader would keep asking the isolated node, instead of trying the nodes that still work.
    pub(crate) fn presumed_leader(&self, state: &State, set: &ReplicaSet) -> Option<NodeId> {
        if !self.is_cut_off() {
            return None;
        }

        // Only a refused connection proves that a node is down.
        let may_run = |node| {
            let link = self.raft.link_state(node);
            self.is_running(node) || !matches!(link, Some(LinkState::Down { refused: true, .. }))
        };
        let leader = self.availability_if(state, set, may_run).leader;
        leader.filter(|&leader| !self.is_alive(leader))
    }

    /// The availability of a group, assuming that exactly the nodes for which `is_running` holds are running.
    fn availability_if(
        &self,
        state: &State,
        set: &ReplicaSet,
        is_running: impl Fn(NodeId) -> bool,
    ) -> Availability {
        let (elected, epoch) = self.newest_leader(set);
        let leader =
            elected.filter(|&leader| self.can_serve(state, set, leader, epoch, is_running));

        Availability {
            leader,
            elected,
            epoch,
        }
    }

    /// Whether the leader that was elected in `epoch` still leads, and reaches a majority of intact voters.
    fn can_serve(
        &self,
        state: &State,
        set: &ReplicaSet,
        leader: NodeId,
        epoch: LeaderEpoch,
        is_running: impl Fn(NodeId) -> bool,
    ) -> bool {
        let group = set.raft_group;

        // A leader withdraws its claim when it cannot reach a majority of the voters' nodes. It does not know
        // whether the replicas on those nodes are intact.
        let is_claimed = self.claimant(group) == Some((leader, epoch));
        if is_claimed && self.intact_voters(state, set).count() == voter_count(set) {
            return true;
        }

        // The claim of another node may still be on its way.
        let is_intact = |replica| self.is_intact(state, set, replica);
        let may_lead = leader != self.config.node_id
            && is_running(leader)
            && set.kept_on(leader).is_some_and(is_intact)
            && !self.health.has_resigned(leader, group, epoch);

        let reachable_voters = self
            .intact_voters(state, set)
            .filter(|&node| is_running(node) && !self.is_link_down(leader, node))
            .count();
        (is_claimed || may_lead) && 2 * reachable_voters > voter_count(set)
    }

    /// The node that currently claims to lead a Raft group, which may be this node, and the epoch of its claim.
    pub(crate) fn claimant(&self, group: RaftGroupId) -> Option<(NodeId, LeaderEpoch)> {
        let this_node = self.config.node_id;
        let (node, epoch) = self.raft.claimant(group)?;

        // A peer that cannot connect to this node cannot withdraw its claims.
        if node != this_node && self.health.cannot_reach(node, this_node) {
            return None;
        }
        Some((node, epoch))
    }

    /// The nodes whose replicas are voters, and are able to vote while their node runs.
    pub(crate) fn intact_voters<'a>(
        &'a self,
        state: &'a State,
        set: &'a ReplicaSet,
    ) -> impl Iterator<Item = NodeId> {
        let voters = set.kept().filter(move |replica| is_voter(set, replica));
        let intact = voters.filter(move |replica| self.is_intact(state, set, replica));
        intact.map(|replica| replica.node_id)
    }

    /// Whether the other intact voters form a majority, which this node needs to rebuild its replica of `group`.
    pub(crate) fn can_rebuild(&self, state: &State, group: RaftGroupId) -> bool {
        let Some(set) = state.replica_set(group) else {
            return true;
        };

        let voters = self.intact_voters(state, set);
        let others = voters.filter(|&node| node != self.config.node_id);
        2 * others.count() > voter_count(set)
    }

    /// Whether a replica is an intact voter on a running node. Such a replica may still lag behind the leader.
    pub(crate) fn is_healthy_voter(&self, set: &ReplicaSet, replica: &Replica) -> bool {
        is_voter(set, replica)
            && self.is_running(replica.node_id)
            && self.is_intact(&self.metadata.state(), set, replica)
    }

    /// Whether a replica is still on its disk, and neither the metadata nor its node reports it as unusable.
    fn is_intact(&self, state: &State, set: &ReplicaSet, replica: &Replica) -> bool {
        // Without a quorum, the metadata cannot record that a node has returned with another disk.
        let disk = self.raft.disk_of(replica.node_id);
        disk.is_none_or(|disk| disk == replica.node_uuid)
            && !state.is_damaged(replica.replica_id)
            && !self.health.withholds(replica.node_id, set.raft_group)
    }

    /// Whether either node is alive and reports that it cannot reach the other.
    fn is_link_down(&self, one: NodeId, other: NodeId) -> bool {
        let reports_down = |from, to| self.health.cannot_reach(from, to) && self.is_alive(from);
        reports_down(one, other) || reports_down(other, one)
    }

    /// The Raft groups whose replica on this node can neither vote nor lead. The metadata records damage too, but only
    /// while it has a quorum.
    pub(crate) fn withheld_replicas(&self) -> BTreeSet<RaftGroupId> {
        let is_stopped = |group: &RaftGroupId| {
            let raft = self.raft.group(*group);
            raft.is_none_or(|raft| raft.role().state == RoleState::Stopped)
        };
        let damaged = self
            .journal
            .damaged_groups()
            .into_iter()
            .map(|(group, _)| group);
        let unhealed = self
            .journal
            .unreadable_files()
            .into_iter()
            .map(|(group, _)| group);
        let stopped = damaged.chain(unhealed).filter(is_stopped);

        let state = self.metadata.state();
        let outdated = self
            .outdated_replicas(&state)
            .into_iter()
            .map(|(set, _)| set.raft_group);

        stopped
            .chain(outdated)
            .chain(self.raft.held_groups())
            .collect()
    }

    /// The leaderships that other nodes may attribute to this node, although it no longer serves them.
    pub(crate) async fn resigned_leaderships(&self) -> BTreeSet<(RaftGroupId, LeaderEpoch)> {
        let state = self.metadata.state();
        let mut resigned = BTreeSet::new();

        let mut slices = Slices::default();
        for group in self.cluster.role_changes.unconfirmed() {
            slices.visit(1).await;
            if self.confirm_leader(&state, group) {
                continue;
            }

            let Some(role) = self.raft.group(group).map(|raft| raft.role()) else {
                continue;
            };

            if role.state == RoleState::Fenced {
                resigned.insert((group, role.epoch));
            }

            if let Some(reported) = state.replica_set(group).and_then(|set| set.leader)
                && reported.node_id == self.config.node_id
                && !matches!(role.state, RoleState::Leader { .. })
            {
                resigned.insert((group, reported.epoch));
            }
        }

        resigned
    }
}

/// Whether a replica is a Raft voter, according to the last membership that the leader of its Raft group reported.
pub(super) fn is_voter(set: &ReplicaSet, replica: &Replica) -> bool {
    match &set.membership {
        Some(reported) => reported.voters.contains(&replica.replica_id),
        None => set.founding.contains(replica),
    }
}

/// The number of Raft voters, including those whose disk was replaced.
fn voter_count(set: &ReplicaSet) -> usize {
    let reported = set.membership.as_ref();
    reported.map_or(set.founding.len(), |reported| reported.voters.len())
}
