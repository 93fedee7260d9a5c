//! Why a node did not start, stopped by itself, or did not stop cleanly.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use floe_journal::{PoisonCause, StoreError};
use floe_model::{ClusterId, Level, NodeId, NodeUuid};

/// Why a node did not start. Nothing was changed on disk unless the variant says so.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A node id outside `1..=i32::MAX`.
    #[error("node id {node_id} is not in 1..=2147483647")]
    InvalidNodeId {
        /// As configured.
        node_id: NodeId,
    },
    /// Two seeds with one node id or one address.
    #[error("seed {node_id} appears twice")]
    DuplicateSeed {
        /// The seed.
        node_id: NodeId,
    },
    /// A listener would tell others an address that only means "here".
    #[error("listen address {addr} is a wildcard; set the advertised address")]
    WildcardWithoutAdvertised {
        /// As configured.
        addr: String,
    },
    /// A listener could not be bound.
    #[error("cannot listen on {addr}: {source}")]
    Listen {
        /// As configured.
        addr: String,
        /// What the system says; `AddrInUse` when another process has the port.
        source: io::Error,
    },
    /// The data directory could not be opened.
    #[error("data directory {dir}: {source}")]
    Store {
        /// As configured.
        dir: PathBuf,
        /// The reason.
        source: floe_journal::OpenError,
    },
    /// The data belongs to another cluster than most seeds'.
    #[error("data directory belongs to cluster {ours}, the peers to {theirs}")]
    WrongCluster {
        /// On our disk.
        ours: ClusterId,
        /// At the seeds.
        theirs: ClusterId,
    },
    /// The cluster of this disk was founded under another name than the configured one.
    #[error("cluster.name is '{configured}', and this disk belongs to the cluster '{stored}'")]
    ClusterRenamed {
        /// Our name.
        configured: String,
        /// The cluster's.
        stored: String,
    },
    /// The Raft layer did not start.
    #[error(transparent)]
    Raft(#[from] floe_raft::StartError),
}

/// Why a running node must stop.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NodeFailure {
    /// A sync or journal write failed; nothing is written any more.
    #[error("the store failed: {cause}")]
    StorePoisoned {
        /// The first failure.
        cause: PoisonCause,
    },
    /// The store refused what the node needs to take part in the cluster.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The data belongs to another cluster than the peers'.
    #[error("data directory belongs to cluster {ours}, the peers to {theirs}")]
    WrongCluster {
        /// On our disk.
        ours: ClusterId,
        /// At the peer.
        theirs: ClusterId,
    },
    /// A peer is configured with another cluster name.
    #[error("node {peer} belongs to cluster '{theirs}', this node to '{ours}'")]
    WrongClusterName {
        /// The peer.
        peer: NodeId,
        /// Our name.
        ours: String,
        /// The peer's.
        theirs: String,
    },
    /// The node runs on another disk, and this one is of before.
    #[error("another disk has taken the place of node {node_id}: {theirs}; this one is {ours}")]
    DiskReplaced {
        /// This node.
        node_id: NodeId,
        /// Its disk.
        ours: NodeUuid,
        /// The disk that the cluster has for the node.
        theirs: NodeUuid,
        /// When that one registered, ms since 1970; unknown when only peers told of it.
        since_ms: Option<i64>,
    },
    /// A node of this id runs, and this disk was never part of a cluster.
    #[error("node {node_id} runs already, on disk {theirs}")]
    NodeIdTaken {
        /// This node.
        node_id: NodeId,
        /// The disk of the other.
        theirs: NodeUuid,
    },
    /// Another process of the node runs, on a copy of this disk or on the disk that this one copies.
    #[error("node {node_id} runs already, on another copy of this disk")]
    DiskInUse {
        /// This node.
        node_id: NodeId,
    },
    /// A peer of a cluster that is not founded yet is configured with other seeds.
    #[error("node {peer} is configured with other seeds")]
    SeedsDiffer {
        /// The peer.
        peer: NodeId,
    },
    /// The seeds of this node belong to different clusters.
    #[error("the seeds {other} and {peer} belong to different clusters")]
    TwoClusters {
        /// One seed.
        peer: NodeId,
        /// A seed of another cluster.
        other: NodeId,
    },
    /// The cluster refuses this disk.
    #[error("the cluster refuses disk {node_uuid} of node {node_id}: {refusal}")]
    Rejected {
        /// This node.
        node_id: NodeId,
        /// Its disk.
        node_uuid: NodeUuid,
        /// Why.
        refusal: floe_metadata::Refusal,
    },
    /// This node founded a cluster, and nodes of another one look for it: its disk was lost.
    #[error(
        "nodes of cluster {theirs} look for this node here, and it founded an empty cluster instead"
    )]
    SecondCluster {
        /// The cluster that it was part of.
        theirs: ClusterId,
    },
    /// The cluster has risen to a level that this build cannot read.
    #[error("the cluster is at level {level}, and this build reads up to level {newest}")]
    TooOld {
        /// That of the cluster.
        level: Level,
        /// The newest that this build reads.
        newest: Level,
    },
    /// The node was removed from the cluster.
    #[error("node {node_id} was removed from the cluster, and its disk {node_uuid} may not return")]
    Removed {
        /// This node.
        node_id: NodeId,
        /// Its disk.
        node_uuid: NodeUuid,
    },
    /// The cluster is closed, and whoever reaches this node's port for nodes would pass for a node.
    #[error(
        "the cluster is closed, and anybody could pass for a node at this one's port for nodes"
    )]
    Unguarded,
    /// The metadata log on this disk lacks entries that the node had acknowledged.
    #[error(
        "the metadata log has lost entries that this node had acknowledged; the data directory was restored from \
         an older snapshot or backup, or it is damaged"
    )]
    MetadataLost,
    /// The replica of the metadata group ended by an error.
    #[error("the replica of the metadata group ended by an error; the log says which")]
    MetadataStopped,
    /// The replica of the metadata group on this disk cannot be opened.
    #[error("metadata: {0}")]
    Metadata(Arc<floe_raft::OpenRaftGroupError>),
}

/// Why a node did not stop cleanly. It is stopped all the same.
#[derive(Debug, thiserror::Error)]
pub enum ShutdownError {
    /// Some work did not end in time and was abandoned.
    #[error("not drained within {deadline_ms} ms")]
    Deadline {
        /// The limit.
        deadline_ms: u64,
    },
    /// The store did not close; what was acknowledged is on disk all the same.
    #[error(transparent)]
    Store(#[from] StoreError),
}
