//! The status and readiness of a node, for health checks and the console.

use floe_model::{LeaderEpoch, NodeId, Offset, PartitionIndex, RaftGroupId, TopicName};
use serde::Serialize;

/// Why a node is not ready to receive traffic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum NotReadyReason {
    /// The node has not joined a cluster.
    NotJoined,
    /// The cluster has not been created yet, because creating it requires a response from every seed node (every
    /// configured initial member).
    WaitingForSeed {
        /// The seed.
        seed: NodeId,
        /// Its peer address.
        address: String,
        /// Why this node is still waiting for the seed node.
        why: String,
    },
    /// The handshake between this node and a seed was refused.
    Refused {
        /// The seed.
        seed: NodeId,
        /// The reason for the refusal.
        why: String,
    },
    /// The metadata quorum has no reachable leader or no majority. If a majority is reachable, an election is in
    /// progress.
    NoController {
        /// The number of metadata voters.
        voters: usize,
        /// The number of voters that this node can reach.
        voters_alive: usize,
    },
    /// None of this node's partitions has a running leader.
    WithoutLeaders {
        /// How many there are.
        partitions: usize,
    },
    /// Replicas are still being opened.
    OpeningReplicas {
        /// How many are to be opened.
        remaining: usize,
    },
    /// Some local replicas are damaged and have not been rebuilt yet.
    DamagedReplicas {
        /// How many.
        remaining: usize,
    },
    /// Some local replicas have not caught up since the restart, or replace lost replicas and are not voters yet.
    CatchingUp {
        /// How many.
        remaining: usize,
    },
    /// The disk is full, and this node leads partitions that cannot be written now.
    DiskFull,
    /// The disk has stopped completing writes.
    DiskHangs,
    /// The store failed.
    StoreFailed,
    /// The node is stopping.
    Draining,
}

/// A summary of a node's state.
#[derive(Clone, Debug, Serialize)]
pub struct NodeStatus {
    /// The node.
    pub node_id: NodeId,
    /// Leader of the metadata group, if one is known and alive.
    pub controller: Option<NodeId>,
    /// Replicas held here.
    pub partitions: Vec<PartitionStatus>,
    /// Empty when the node is ready.
    pub not_ready: Vec<NotReadyReason>,
}

/// A replica held by this node.
#[derive(Clone, Debug, Serialize)]
pub struct PartitionStatus {
    /// Topic name.
    pub topic: TopicName,
    /// Partition.
    pub partition: PartitionIndex,
    /// Raft group.
    pub raft_group: RaftGroupId,
    /// Leader, if known.
    pub leader: Option<NodeId>,
    /// Its epoch.
    pub leader_epoch: LeaderEpoch,
    /// First readable offset.
    pub log_start_offset: Offset,
    /// First uncommitted offset.
    pub high_watermark: Offset,
    /// Bytes on disk and in the tail.
    pub size_bytes: u64,
}
