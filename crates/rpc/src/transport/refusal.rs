//! The reasons for refusing a handshake.
//!
//! Refusals are sent over the wire. New variants must be added at the end, and sent only to
//! releases that can decode them.

use floe_model::{ClusterId, Level, NodeId, NodeUuid};
use serde::{Deserialize, Serialize};

/// Why one side refused a handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// Another protocol.
    #[error("protocol version mismatch: expected {ours}, got {theirs}")]
    UnsupportedVersion {
        /// Of the side that refuses.
        ours: u16,
        /// Of the other side.
        theirs: u16,
    },
    /// Another cluster.
    #[error("cluster id mismatch: expected {ours}, got {theirs}")]
    WrongCluster {
        /// Of the side that refuses.
        ours: ClusterId,
        /// Of the other side.
        theirs: ClusterId,
    },
    /// A cluster of another name.
    #[error("cluster name mismatch: expected {ours:?}, got {theirs:?}")]
    WrongClusterName {
        /// Of the side that refuses.
        ours: String,
        /// Of the other side.
        theirs: String,
    },
    /// Another node listens here.
    #[error("this is node {actual}, not {expected}")]
    WrongNode {
        /// The node that the connecting side expected.
        expected: NodeId,
        /// Who answered.
        actual: NodeId,
    },
    /// The node id belongs to another disk.
    #[error("node {node_id} is registered with disk {expected}, not {actual}")]
    ForeignDisk {
        /// The node.
        node_id: NodeId,
        /// The disk on record.
        expected: NodeUuid,
        /// The disk presented.
        actual: NodeUuid,
    },
    /// A client connected to the peer listener, or a node to the client listener.
    #[error("wrong listener")]
    WrongListener,
    /// The node cannot serve yet.
    #[error("the node is not ready")]
    NotReady,
    /// Not a hello.
    #[error("malformed handshake")]
    Malformed,
    /// An HTTP server answered, as on a node's metrics port.
    #[error("an HTTP server responded")]
    Http,
    /// Another process of this node is running with the same disk id, so one of the two disks is a
    /// clone.
    #[error("node {node_id} is already running on another copy of this disk")]
    DiskInUse {
        /// The node.
        node_id: NodeId,
    },
    /// One of the two nodes runs a release that does not support the cluster's feature level.
    #[error(
        "the cluster is at feature level {level}, but this node's build supports only up to level {newest}"
    )]
    OldBuild {
        /// The higher of the feature levels that the two nodes have recorded in their data directories.
        level: Level,
        /// The newest feature level that the node with the older release supports.
        newest: Level,
    },
    /// One node has recorded a feature level in its data directory, and the other node has not recorded that level
    /// yet. This condition is temporary.
    #[error("the data directory is not marked for feature level {level} yet")]
    Unsealed {
        /// The level.
        level: Level,
    },
    /// The port requires TLS, and the connection did not use it. Older releases report this as a
    /// malformed reply.
    #[error("this port requires TLS")]
    TlsRequired,
    /// One side does not trust the other's certificate.
    #[error("{reason}")]
    Untrusted {
        /// What is wrong with it.
        reason: String,
    },
    /// The cluster requires authentication. Older clients report this as a malformed reply.
    #[error("this cluster requires authentication")]
    LoginRequired,
    /// The user does not exist, or the password is wrong.
    #[error("user name or password is wrong")]
    LoginFailed,
    /// The node does not accept the client's token. Only a client that sends a token receives this refusal.
    #[error("{reason}")]
    TokenRejected {
        /// What is wrong with the token.
        reason: String,
    },
    /// The node cannot verify the client's token at the moment. Only a client that sends a token receives this refusal.
    #[error("the identity provider's keys are not available; the node's log has the cause")]
    KeysUnavailable,
}
