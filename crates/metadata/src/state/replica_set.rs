//! The replicas of one Raft group: founded, wanted, and reported.
//!
//! `founding` never changes: every one of these replicas begins its log with it. `replicas`
//! says what should be; `membership` what the group's leader last reported. Reports are
//! ordered by epoch (and log index), so that a delayed one never undoes a newer one. During a
//! move `moving` has the replicas that are wanted no more: their nodes keep them until the leader
//! reports that the move is over.

use floe_model::{LeaderEpoch, LogIndex, NodeId, NodeUuid, RaftGroupId, ReplicaId};
use serde::{Deserialize, Serialize};

use crate::ReplicaMove;

/// One replica and its place.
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
    /// Where the membership stands in the group's log.
    pub log_index: LogIndex,
    /// Every voter, of both halves of a joint membership.
    pub voters: Vec<ReplicaId>,
    /// Every learner.
    pub learners: Vec<ReplicaId>,
}

impl MembershipReport {
    /// Whether the replica is a voter or learner of it.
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
    /// The set with which the group begins, preferred leader first, in ascending order of the
    /// replica ids. Immutable.
    pub founding: Vec<Replica>,
    /// The set that should be, preferred leader first.
    pub replicas: Vec<Replica>,
    /// The newest known leader.
    pub leader: Option<LeaderReport>,
    /// The newest known membership; `None` until the first report, when it is `founding`.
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

    /// Where the leader should be when all is well.
    #[must_use]
    pub fn preferred_leader(&self) -> Option<NodeId> {
        self.replicas.first().map(|replica| replica.node_id)
    }

    /// The wanted replica on a node.
    #[must_use]
    pub fn replica_on(&self, node: NodeId) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.node_id == node)
    }

    /// The replicas that their nodes must keep: the wanted ones, then those that are leaving. No
    /// two are on one node.
    pub fn kept(&self) -> impl Iterator<Item = &Replica> {
        let leaving = self.moving.iter().flat_map(|moving| &moving.leaving);
        self.replicas.iter().chain(leaving)
    }

    /// The replica that a node must keep.
    #[must_use]
    pub fn kept_on(&self, node: NodeId) -> Option<&Replica> {
        self.kept().find(|replica| replica.node_id == node)
    }

    /// Whether a move brings a replica to the node, where none was before.
    #[must_use]
    pub fn is_adding(&self, node: NodeId) -> bool {
        let is_new = |moving: &ReplicaMove| !moving.from.contains(&node);
        self.moving.as_ref().is_some_and(is_new) && self.replica_on(node).is_some()
    }

    /// Puts another replica in the place of the one on a node, and answers that one. What was
    /// leaving gets no successor.
    pub(crate) fn replace_on(&mut self, node: NodeId, successor: Replica) -> Option<Replica> {
        let mut replicas = self.replicas.iter_mut();
        if let Some(wanted) = replicas.find(|replica| replica.node_id == node) {
            return Some(std::mem::replace(wanted, successor));
        }
        let leaving = &mut self.moving.as_mut()?.leaving;
        let place = leaving.iter().position(|replica| replica.node_id == node)?;
        Some(leaving.remove(place))
    }

    /// Takes a leader report over if it is newer; tells whether it was.
    pub(crate) fn report_leader(&mut self, report: LeaderReport) -> bool {
        let newer = self.leader.is_none_or(|known| report.epoch > known.epoch);
        if newer {
            self.leader = Some(report);
        }
        newer
    }

    /// Whether a membership report is newer than all that is known of the group.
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
