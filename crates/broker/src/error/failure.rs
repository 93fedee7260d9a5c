//! The errors of starting, running and stopping a node.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use floe_journal::{PoisonCause, StoreError};
use floe_model::{ClusterId, Level, NodeId, NodeUuid};

/// Why a node did not start. Nothing was changed on disk unless the variant says so.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A node id outside `1..=i32::MAX`.
    #[error("node id {node_id} must be between 1 and 2147483647")]
    InvalidNodeId {
        /// The configured value.
        node_id: NodeId,
    },
    /// Two seeds have the same node id or the same address.
    #[error("seed {node_id} appears twice")]
    DuplicateSeed {
        /// The seed.
        node_id: NodeId,
    },
    /// A listener has a wildcard address and no advertised address, so others could not connect to it.
    #[error("listen address {addr} is a wildcard; set the advertised address")]
    WildcardWithoutAdvertised {
        /// The configured value.
        addr: String,
    },
    /// A listener could not be bound.
    #[error("cannot listen on {addr}: {source}")]
    Listen {
        /// The configured value.
        addr: String,
        /// The operating system's error, such as `AddrInUse` if another process has the port.
        source: io::Error,
    },
    /// The data directory could not be opened.
    #[error("data directory {dir}: {source}")]
    Store {
        /// The configured value.
        dir: PathBuf,
        /// The reason.
        source: floe_journal::OpenError,
    },
    /// The data directory belongs to a different cluster than a majority of the seeds.
    #[error("data directory belongs to cluster {ours}, the peers to {theirs}")]
    WrongCluster {
        /// The cluster id in the data directory.
        ours: ClusterId,
        /// The cluster id of the seeds.
        theirs: ClusterId,
    },
    /// The data directory has a different cluster name than the configuration.
    #[error(
        "cluster.name is '{configured}', but the data directory belongs to the cluster '{stored}'"
    )]
    ClusterRenamed {
        /// The configured cluster name.
        configured: String,
        /// The cluster name in the data directory.
        stored: String,
    },
    /// The Raft layer did not start.
    #[error(transparent)]
    Raft(#[from] floe_raft::StartError),
}

/// Why a running node must stop.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NodeFailure {
    /// A journal write or sync failed, and the storage accepts no more writes.
    #[error("the store failed: {cause}")]
    StorePoisoned {
        /// The first failure.
        cause: PoisonCause,
    },
    /// A storage operation failed that the node needs in order to join the cluster.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The data directory belongs to a different cluster than the peers.
    #[error("data directory belongs to cluster {ours}, the peers to {theirs}")]
    WrongCluster {
        /// The cluster id in the data directory.
        ours: ClusterId,
        /// The cluster id of the peer.
        theirs: ClusterId,
    },
    /// A peer is configured with another cluster name.
    #[error("node {peer} belongs to cluster '{theirs}', this node to '{ours}'")]
    WrongClusterName {
        /// The peer.
        peer: NodeId,
        /// The configured cluster name.
        ours: String,
        /// The peer's cluster name.
        theirs: String,
    },
    /// This node's data directory is outdated, because the same node id has since registered with a different data
    /// directory.
    #[error(
        "node {node_id} is now registered with disk {theirs}, which replaced this disk, {ours}"
    )]
    DiskReplaced {
        /// This node.
        node_id: NodeId,
        /// Its disk.
        ours: NodeUuid,
        /// The disk that is currently registered for the node.
        theirs: NodeUuid,
        /// When the node's current disk was registered, in milliseconds since the Unix epoch. `None` if this node
        /// learned of the conflict only from its peers.
        since_ms: Option<i64>,
    },
    /// This disk is new, and another node with the same id is running, or was at an earlier start.
    #[error("node {node_id} is already running, on disk {theirs}")]
    NodeIdTaken {
        /// This node.
        node_id: NodeId,
        /// The disk of the running node.
        theirs: NodeUuid,
    },
    /// Another process is running as this node, on a copy of the same data directory.
    #[error("node {node_id} is already running, on a copy of this data directory")]
    DiskInUse {
        /// This node.
        node_id: NodeId,
    },
    /// The cluster has not been created yet, and a peer is configured with a different list of seed nodes.
    #[error("node {peer} is configured with different seeds")]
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
        refusal: floe_metadata::MetadataRefusal,
    },
    /// This node lost its disk and created a new, empty cluster, but members of its former cluster are trying to reach
    /// it.
    #[error(
        "this node founded an empty cluster, but members of cluster {theirs} expect one of their nodes at its address"
    )]
    SecondCluster {
        /// The node's former cluster.
        theirs: ClusterId,
    },
    /// The cluster's feature level is higher than this build supports.
    #[error(
        "the cluster is at feature level {level}, but this build supports only up to level {newest}"
    )]
    TooOld {
        /// The cluster's feature level.
        level: Level,
        /// The highest feature level that this build supports.
        newest: Level,
    },
    /// The node was removed from the cluster.
    #[error(
        "node {node_id} was removed from the cluster, and its disk {node_uuid} must not be used again"
    )]
    Removed {
        /// This node.
        node_id: NodeId,
        /// Its disk.
        node_uuid: NodeUuid,
    },
    /// `floe cluster recover` has given this disk up.
    #[error("disk {node_uuid} of node {node_id} was given up as lost, and must not be used again")]
    GivenUp {
        /// This node.
        node_id: NodeId,
        /// Its disk.
        node_uuid: NodeUuid,
    },
    /// The cluster requires authentication, but this node's peer port would accept any client as a node.
    #[error(
        "the cluster requires authentication, but this node's peer port would accept any client as a node"
    )]
    Unguarded,
    /// The metadata log on this disk lacks entries that the node had acknowledged.
    #[error(
        "the metadata log has lost entries that this node had acknowledged; the data directory was restored from \
         an older snapshot or backup, or it is damaged"
    )]
    MetadataLost,
    /// The metadata replica stopped because of an error.
    #[error("the metadata replica stopped because of an error; see the log for details")]
    MetadataStopped,
    /// The replica of the metadata group on this disk cannot be opened.
    #[error("metadata: {0}")]
    Metadata(Arc<floe_raft::OpenRaftGroupError>),
}

/// Why a node did not shut down cleanly. The node is stopped regardless.
#[derive(Debug, thiserror::Error)]
pub enum ShutdownError {
    /// Some tasks did not finish before the deadline and were abandoned.
    #[error("the shutdown did not finish within {deadline_ms} ms")]
    Deadline {
        /// The limit.
        deadline_ms: u64,
    },
    /// The storage was left open, as in a crash.
    #[error("the disk has stopped completing writes")]
    DiskHangs,
    /// The storage could not be closed. Acknowledged data is still on disk.
    #[error(transparent)]
    Store(#[from] StoreError),
}
