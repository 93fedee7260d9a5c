//! The status and readiness of a node, for health checks and the console.

use std::fmt;

use floe_model::{LeaderEpoch, NodeId, Offset, PartitionIndex, RaftGroupId, TopicName};
use serde::Serialize;

/// Why a node is not ready to receive traffic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum NotReadyReason {
    /// The node has not joined a cluster, or has not registered its addresses there yet.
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
    /// The node has found no cluster, and `cluster.bootstrap` is `manual`.
    WaitingForInit,
    /// The data directory is new, and may not replace the node's old one without `floe cluster recover`.
    WaitingForOldDisk {
        /// How many partitions and coordinators have no majority without the old one.
        groups: u64,
    },
    /// The data directory was restored to an older state, and some replicas have not been replaced yet.
    Restored {
        /// How many.
        remaining: usize,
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
    /// Some local replicas are damaged, and are being rebuilt from the other replicas.
    DamagedReplicas {
        /// How many.
        remaining: usize,
    },
    /// Some local replicas have not caught up since the restart, or replace lost replicas and are not voters yet.
    CatchingUp {
        /// How many.
        remaining: usize,
    },
    /// The node cannot check the expiry of tokens, because it has not compared its clock with the other nodes' yet.
    ComparingClocks,
    /// The node has not obtained the identity provider's keys since it started, although another node may have them.
    WithoutTokenKeys,
    /// The disk has stopped completing writes.
    DiskHangs,
    /// The store failed.
    StoreFailed,
    /// The node is stopping.
    Draining,
}

impl fmt::Display for NotReadyReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotJoined => f.write_str("it has not registered with a cluster yet"),
            Self::WaitingForSeed { seed, address, why } => {
                write!(f, "it is waiting for seed node {seed} at {address}: {why}")
            }
            Self::WaitingForInit => {
                f.write_str("it is waiting for an existing cluster, or for floe cluster init")
            }
            Self::WaitingForOldDisk { groups } => write!(
                f,
                "it is waiting for its old disk or for floe cluster recover (partitions without a majority otherwise: {groups})"
            ),
            Self::Restored { remaining } => write!(
                f,
                "its data directory was restored to an older state, and its replicas must be rebuilt ({remaining} remaining)"
            ),
            Self::Refused { seed, why } => {
                write!(f, "its connection to seed node {seed} was refused: {why}")
            }
            Self::NoController {
                voters,
                voters_alive,
            } => write!(
                f,
                "there is no controller (reachable metadata voters: {voters_alive} of {voters})"
            ),
            Self::WithoutLeaders { partitions } => {
                write!(
                    f,
                    "none of its partitions has a leader ({partitions} in total)"
                )
            }
            Self::OpeningReplicas { remaining } => {
                write!(f, "it is opening replicas ({remaining} remaining)")
            }
            Self::DamagedReplicas { remaining } => {
                write!(
                    f,
                    "it is rebuilding damaged replicas ({remaining} remaining)"
                )
            }
            Self::CatchingUp { remaining } => {
                write!(f, "its replicas are catching up ({remaining} remaining)")
            }
            Self::ComparingClocks => {
                f.write_str("it has not compared its clock with the other nodes yet")
            }
            Self::WithoutTokenKeys => f.write_str("it has not loaded the identity provider's keys"),
            Self::DiskHangs => f.write_str("its disk has stopped completing writes"),
            Self::StoreFailed => f.write_str("its storage has failed"),
            Self::Draining => f.write_str("it is stopping"),
        }
    }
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
    /// The leader, if the partition is available.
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
