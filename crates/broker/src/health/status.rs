//! What a node says of itself to consoles and health checks.

use floe_model::{LeaderEpoch, NodeId, Offset, PartitionIndex, RaftGroupId, TopicName};
use serde::Serialize;

/// Why a node should get no traffic yet, or no more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum NotReadyReason {
    /// The node has not joined a cluster.
    NotJoined,
    /// The cluster is not founded yet, which needs every seed.
    WaitingForSeed {
        /// The seed.
        seed: NodeId,
        /// Its peer address.
        address: String,
        /// Why this node is still waiting for it.
        why: String,
    },
    /// A seed refuses this node, or the other way round.
    Refused {
        /// The seed.
        seed: NodeId,
        /// What one of them says.
        why: String,
    },
    /// The metadata group has no leader that is alive, or no majority. Where a majority is alive a
    /// leader is being elected.
    NoController {
        /// Nodes with a vote in that group.
        voters: usize,
        /// Those of them that this node hears.
        voters_alive: usize,
    },
    /// None of the partitions here has a leader that is alive.
    WithoutLeaders {
        /// How many there are.
        partitions: usize,
    },
    /// Replicas are still being opened.
    OpeningReplicas {
        /// How many are to be opened.
        remaining: usize,
    },
    /// Replicas here are damaged and not replaced from their peers yet.
    DamagedReplicas {
        /// How many.
        remaining: usize,
    },
    /// Replicas here have not caught up since the restart, or replace lost ones and do not vote yet.
    CatchingUp {
        /// How many.
        remaining: usize,
    },
    /// The disk is full, and this node leads partitions that cannot be written now.
    DiskFull,
    /// The store failed.
    StoreFailed,
    /// The node is stopping.
    Draining,
}

/// A node at a glance.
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
