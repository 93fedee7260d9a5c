//! Why nodes, or a client and a node, do not talk to each other.
//!
//! Travels in answers to handshakes: new variants come at the end and reach only builds that know them.

use floe_model::{ClusterId, Level, NodeId, NodeUuid};
use serde::{Deserialize, Serialize};

/// Why a node does not talk to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// Another protocol.
    #[error("protocol version {theirs} is not {ours}")]
    UnsupportedVersion {
        /// Of the side that refuses.
        ours: u16,
        /// Of the other side.
        theirs: u16,
    },
    /// Another cluster.
    #[error("cluster {theirs} is not {ours}")]
    WrongCluster {
        /// Of the side that refuses.
        ours: ClusterId,
        /// Of the other side.
        theirs: ClusterId,
    },
    /// A cluster of another name.
    #[error("cluster name {theirs:?} is not {ours:?}")]
    WrongClusterName {
        /// Of the side that refuses.
        ours: String,
        /// Of the other side.
        theirs: String,
    },
    /// Another node listens here.
    #[error("this is node {actual}, not {expected}")]
    WrongNode {
        /// Whom the dialler wanted.
        expected: NodeId,
        /// Who answered.
        actual: NodeId,
    },
    /// The node id belongs to another disk.
    #[error("node {node_id} has disk {expected}, not {actual}")]
    ForeignDisk {
        /// The node.
        node_id: NodeId,
        /// The disk on record.
        expected: NodeUuid,
        /// The disk presented.
        actual: NodeUuid,
    },
    /// The listener serves nodes and a client came, or the other way round.
    #[error("wrong listener")]
    WrongListener,
    /// The node cannot serve yet.
    #[error("not ready")]
    NotReady,
    /// Not a hello.
    #[error("malformed hello")]
    Malformed,
    /// An HTTP server answered, as on a node's metrics port.
    #[error("an HTTP server")]
    Http,
    /// Another process of the node is alive and has the same disk: one of the two is a copy.
    #[error("node {node_id} runs already, on another copy of this disk")]
    DiskInUse {
        /// The node.
        node_id: NodeId,
    },
    /// One side's build is too old for the cluster's level.
    #[error("the cluster is at level {level}, and this node's build reads up to level {newest}")]
    OldBuild {
        /// What the disk of one side may hold.
        level: Level,
        /// What the other side reads.
        newest: Level,
    },
    /// A disk has yet to be marked for the level of the other side, which takes a moment.
    #[error("disk not marked for level {level} yet")]
    Unsealed {
        /// The level.
        level: Level,
    },
    /// The connection began without TLS. Older clients and nodes take this for a malformed answer; they are
    /// refused all the same.
    #[error("this port takes TLS only")]
    TlsRequired,
    /// One side does not trust the other's certificate.
    #[error("{reason}")]
    Untrusted {
        /// What is wrong with it.
        reason: String,
    },
    /// The cluster is closed: it serves only clients that log in. Older clients take this for a malformed answer.
    #[error("this cluster serves only clients that log in")]
    LoginRequired,
    /// No such user, or another password.
    #[error("user name or password is wrong")]
    LoginFailed,
}
