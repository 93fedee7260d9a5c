//! The role of a replica, which determines the requests that its node may serve.

use floe_model::{LeaderEpoch, NodeId};

/// A replica's role and the leadership it knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Role {
    /// The leader's node, if known. On a leader, including a fenced one, this is the local node.
    pub leader: Option<NodeId>,
    /// Epoch of the newest leadership known.
    pub epoch: LeaderEpoch,
    /// What this replica may do.
    pub state: RoleState,
}

/// What a replica may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleState {
    /// The replica is the leader. It is `ready` to serve once it has applied an entry of its own
    /// term, because its state then includes everything that earlier leaders acknowledged.
    Leader {
        /// Whether it may serve.
        ready: bool,
    },
    /// Votes and follows.
    Follower,
    /// Follows without a vote.
    Learner,
    /// The replica considers itself the leader but cannot reach a majority, so it serves no
    /// requests.
    Fenced,
    /// Stopped by an error or closed.
    Stopped,
}

impl Role {
    /// The leader's node, unless this replica is itself the leader.
    #[must_use]
    pub fn other_leader(&self) -> Option<NodeId> {
        match self.state {
            RoleState::Leader { .. } | RoleState::Fenced => None,
            RoleState::Follower | RoleState::Learner | RoleState::Stopped => self.leader,
        }
    }

    /// The role before anything is known.
    pub(crate) const UNKNOWN: Self = Self {
        leader: None,
        epoch: LeaderEpoch(0),
        state: RoleState::Learner,
    };

    /// The leader epoch, if this replica may currently accept writes and serve reads.
    #[must_use]
    pub fn serving_epoch(&self) -> Option<LeaderEpoch> {
        (self.state == RoleState::Leader { ready: true }).then_some(self.epoch)
    }
}
