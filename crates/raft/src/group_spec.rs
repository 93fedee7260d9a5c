//! The parameters for opening a replica: its identity and the group's founding members.

use floe_journal::LogKind;
use floe_model::{NodeId, NodeUuid, RaftGroupId, ReplicaId, Term};
use serde::{Deserialize, Serialize};

/// One replica of one group on this node.
#[derive(Clone, Debug)]
pub struct RaftGroupSpec {
    /// The group.
    pub group: RaftGroupId,
    /// Whether the log holds records or the commands of a state machine.
    pub kind: LogKind,
    /// Whether the group uses ordinary Raft election timers, as the metadata group does. In other
    /// groups, the node's failure detector triggers elections.
    pub timers: bool,
    /// The id of the local replica. Replica ids are never reused, even on another disk.
    pub replica_id: ReplicaId,
    /// The initial members of the Raft group, which each of them writes as its first log entry. The list is sorted by
    /// replica id, with the preferred leader first. It is empty if the local replica joined the group later.
    pub founders: Vec<Voter>,
    /// The term in which the founders start, so that every leader has a higher one. The log does not store it.
    pub base_term: Term,
}

/// A voting replica, with its node and disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Voter {
    /// The replica.
    pub replica_id: ReplicaId,
    /// The node that holds it.
    pub node_id: NodeId,
    /// That node's disk.
    pub node_uuid: NodeUuid,
}
