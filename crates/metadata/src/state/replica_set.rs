//! The replica set of one Raft group: its founding, desired and reported replicas.
//!
//! `replicas` is the desired state, and `membership` is what the group's leader last reported.
//!
//! Invariants:
//! - `founding` never changes, because it is the first log entry of every founding replica.
//! - Reports are ordered by epoch and log index, so a delayed report never overwrites a newer one.
//! - During a reassignment, nodes keep the leaving replicas until the leader reports completion.

use floe_model::{LeaderEpoch, LogIndex, NodeId, NodeUuid, RaftGroupId, ReplicaId};
use serde::{Deserialize, Serialize};

use crate::ReplicaMove;

/// A replica with its node and disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Replica {
    /// The Raft voter or learner.
    pub replica_id: ReplicaId,
    /// Its node.
    pub node_id: NodeId,
    /// Its disk.
    pub node_uuid: NodeUuid,
}

/// A leader as it reported itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderReport {
    /// The leading node.
    pub node_id: NodeId,
    /// The epoch in which it leads.
    pub epoch: LeaderEpoch,
}

/// A committed Raft membership as the leader reported it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipReport {
    /// Epoch of the reporting leader.
    pub epoch: LeaderEpoch,
    /// The index of the membership entry in the group's log.
    pub log_index: LogIndex,
    /// All voters. During joint consensus this includes both the old and the new voters.
    pub voters: Vec<ReplicaId>,
    /// Every learner.
    pub learners: Vec<ReplicaId>,
}

impl MembershipReport {
    /// Whether the replica is a voter or learner in this membership.
    #[must_use]
    pub fn contains(&self, replica: ReplicaId) -> bool {
        self.voters.contains(&replica) || self.learners.contains(&replica)
    }
}

/// The replicas of one Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSet {
    /// The group.
    pub raft_group: RaftGroupId,
    /// The initial replicas, sorted by replica id, with the preferred leader first. They never
    /// change.
    pub founding: Vec<Replica>,
    /// The assigned replicas, with the preferred leader first.
    pub replicas: Vec<Replica>,
    /// The newest known leader.
    pub leader: Option<LeaderReport>,
    /// The newest Raft membership that a leader has reported. It is `None` until a leader reports a membership, and
    /// until then the members are the initial replicas in `founding`.
    pub membership: Option<MembershipReport>,
    /// The move under way.
    pub moving: Option<ReplicaMove>,
}

impl ReplicaSet {
    pub(crate) fn founded(raft_group: RaftGroupId, founding: Vec<Replica>) -> Self {
        Self {
            raft_group,
            replicas: founding.clone(),
            founding,
            leader: None,
            membership: None,
            moving: None,
        }
    }

    /// The node that should lead while all replicas are healthy.
    #[must_use]
    pub fn preferred_leader(&self) -> Option<NodeId> {
        self.replicas.first().map(|replica| replica.node_id)
    }

    /// The assigned replica on a node.
    #[must_use]
    pub fn replica_on(&self, node: NodeId) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.node_id == node)
    }

    /// The replicas that their nodes must keep: the assigned ones, followed by the leaving ones. A
    /// node has at most one of them.
    pub fn kept(&self) -> impl Iterator<Item = &Replica> {
        let leaving = self.moving.iter().flat_map(|moving| &moving.leaving);
        self.replicas.iter().chain(leaving)
    }

    /// The replica that a node must keep.
    #[must_use]
    pub fn kept_on(&self, node: NodeId) -> Option<&Replica> {
        self.kept().find(|replica| replica.node_id == node)
    }

    /// The voters that were reported last, including those on lost disks.
    #[must_use]
    pub fn voters(&self) -> Vec<ReplicaId> {
        match &self.membership {
            Some(reported) => reported.voters.clone(),
            None => self.founding.iter().map(|it| it.replica_id).collect(),
        }
    }

    /// Whether the current reassignment adds a replica on a node that had none.
    #[must_use]
    pub fn is_adding(&self, node: NodeId) -> bool {
        let is_new = |moving: &ReplicaMove| !moving.from.contains(&node);
        self.moving.as_ref().is_some_and(is_new) && self.replica_on(node).is_some()
    }

    /// Replaces the replica on `node` with `successor`, and returns the old replica. If a reassignment is already
    /// moving the old replica off `node`, the old replica is removed and `successor` is not added.
    pub(crate) fn replace_on(&mut self, node: NodeId, successor: Replica) -> Option<Replica> {
        let mut replicas = self.replicas.iter_mut();
        if let Some(wanted) = replicas.find(|replica| replica.node_id == node) {
            return Some(std::mem::replace(wanted, successor));
        }
        let leaving = &mut self.moving.as_mut()?.leaving;
        let index = leaving.iter().position(|replica| replica.node_id == node)?;
        Some(leaving.remove(index))
    }

    /// Makes `replica` the group's replica on its node. If that node has none, it takes the place at the index `spare`.
    pub(crate) fn assign(&mut self, replica: Replica, spare: usize) {
        let leaving = self
            .moving
            .iter_mut()
            .flat_map(|moving| &mut moving.leaving);
        let mut kept = self.replicas.iter_mut().chain(leaving);

        if let Some(former) = kept.find(|former| former.node_id == replica.node_id) {
            *former = replica;
        } else if let Some(former) = self.replicas.get_mut(spare) {
            *former = replica;
        }
    }

    /// Stores a leader report if it is newer than the known one, and returns whether it was stored.
    pub(crate) fn report_leader(&mut self, report: LeaderReport) -> bool {
        let newer = self.leader.is_none_or(|known| report.epoch > known.epoch);
        if newer {
            self.leader = Some(report);
        }
        newer
    }

    /// Whether a membership report is at least as new as the known leader and membership.
    pub(crate) fn accepts(&self, report: &MembershipReport) -> bool {
        let led_later = self
            .leader
            .is_some_and(|leader| leader.epoch > report.epoch);
        let known = self
            .membership
            .as_ref()
            .map(|known| (known.epoch, known.log_index));
        !led_later && known.is_none_or(|known| (report.epoch, report.log_index) >= known)
    }
}
