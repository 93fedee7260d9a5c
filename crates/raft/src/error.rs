//! The errors of this crate, with one enum per kind of operation.

use std::io;
use std::time::Duration;

use floe_journal::{Damage, StoreError};
use floe_model::{LeaderEpoch, NodeId, RaftGroupId, ReplicaId};
use floe_rpc::{Failure, Refusal};

use crate::CorruptState;

/// The reason why the Raft layer of a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configured timeouts are inconsistent.
    #[error("invalid Raft settings: {reason}")]
    Settings {
        /// Openraft's error message.
        reason: std::sync::Arc<str>,
    },
}

/// A group was not opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenRaftGroupError {
    /// The journal failed to create or read the group's log.
    #[error("Raft group {group}: {source}")]
    Store {
        /// The group.
        group: RaftGroupId,
        /// Why.
        source: StoreError,
    },
    /// The local log is damaged. The replica must be replaced under a new replica id.
    #[error("the replica of Raft group {group} on this node is damaged: {damage:?}")]
    Damaged {
        /// The group.
        group: RaftGroupId,
        /// What was found.
        damage: Damage,
    },
    /// Files that the replica needs in order to start are being healed. Try again later.
    #[error("the replica of Raft group {group} is waiting for damaged files to be healed")]
    Healing {
        /// The group.
        group: RaftGroupId,
    },
    /// This disk holds a different replica of the group.
    #[error("this disk holds replica {ours} of Raft group {group}, not replica {asked}")]
    OtherReplica {
        /// The group.
        group: RaftGroupId,
        /// The replica id stored on disk.
        ours: ReplicaId,
        /// The replica id that was requested.
        asked: ReplicaId,
    },
    /// The stored state cannot be restored.
    #[error("Raft group {group}: {source}")]
    State {
        /// The group.
        group: RaftGroupId,
        /// What was wrong.
        source: CorruptState,
    },
    /// The log could not be read back.
    #[error("cannot read the log of Raft group {group}: {source}")]
    Log {
        /// The group.
        group: RaftGroupId,
        /// Why.
        source: io::Error,
    },
    /// Raft refused the stored log and vote.
    #[error("Raft group {group} failed to start: {reason}")]
    Raft {
        /// The group.
        group: RaftGroupId,
        /// Openraft's error message.
        reason: std::sync::Arc<str>,
    },
    /// The node is shutting down, or it is stopping its replicas because its disk was restored.
    #[error("shutting down")]
    ShuttingDown,
}

/// The reason why a proposal failed. After `NotLeader` and `Busy`, nothing was appended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This replica is not the serving leader in the given epoch. The caller may retry on another
    /// node.
    #[error("not the leader: leader {leader:?}, epoch {epoch}")]
    NotLeader {
        /// The node that leads, if known.
        leader: Option<NodeId>,
        /// The newest epoch known here.
        epoch: LeaderEpoch,
    },
    /// Too many bytes are already in flight. The caller may retry on this node.
    #[error("too many bytes are waiting to be committed")]
    Busy,
    /// The disk is full. The caller may retry when space has been freed.
    #[error("disk full")]
    DiskFull,
    /// The store has failed, and this node no longer serves requests.
    #[error("storage failed")]
    StorageFailed,
    /// Leadership was lost after the proposal was queued, so the entry may or may not be committed.
    #[error("outcome unknown")]
    Unknown,
    /// The group or node is closing.
    #[error("shutting down")]
    ShuttingDown,
    /// The proposal exceeds the maximum entry size.
    #[error("too large: {size_bytes} bytes")]
    TooLarge {
        /// Its encoded size.
        size_bytes: usize,
    },
}

/// The reason why a linearizable read could not be confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadIndexError {
    /// This replica does not lead.
    #[error("not the leader: {leader:?}")]
    NotLeader {
        /// The node that leads, if known.
        leader: Option<NodeId>,
    },
    /// No majority answered in time.
    #[error("no majority of the replicas answered in time")]
    NoQuorum,
    /// The group is closing.
    #[error("shutting down")]
    ShuttingDown,
}

/// The reason why a leadership transfer or membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This replica does not lead.
    #[error("not the leader: {leader:?}")]
    NotLeader {
        /// The node that leads, if known.
        leader: Option<NodeId>,
    },
    /// The node holds no replica of the group.
    #[error("node {0} has no voting replica of the group")]
    NoReplica(NodeId),
    /// Another change is under way.
    #[error("another leader transfer or membership change is in progress")]
    InProgress,
    /// Raft refused the new set.
    #[error("the membership change was refused: {reason}")]
    Refused {
        /// Openraft's error message.
        reason: std::sync::Arc<str>,
    },
    /// The change did not finish in time, but may still take effect.
    #[error("the change did not finish within {0:?}")]
    Timeout(Duration),
    /// The group is closing.
    #[error("shutting down")]
    ShuttingDown,
}

/// The reason why a call to another node failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CallError {
    /// No link to that node is configured.
    #[error("node {0} is not a peer")]
    NotAPeer(NodeId),
    /// The node could not be reached, so it did not receive the request.
    #[error("node {0} cannot be reached")]
    Down(NodeId),
    /// The connection handshake was refused, so the node did not receive the request.
    #[error("the handshake with node {node} was refused: {refusal}")]
    Refused {
        /// Which node.
        node: NodeId,
        /// Why.
        refusal: Refusal,
    },
    /// The node did not answer. It may or may not have executed the request.
    #[error("no answer from node {0}")]
    NoAnswer(NodeId),
    /// The node answered with a failure.
    #[error("node {node} returned an error: {failure:?}")]
    Failed {
        /// Which node.
        node: NodeId,
        /// The error that it returned.
        failure: Failure,
    },
}
