//! The shared state of the detection and repair of restored disks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_model::{Incarnation, NodeId, NodeUuid, RaftGroupId};
use parking_lot::Mutex;
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct RestoreState {
    /// Whether startup has loaded the metadata replica, or has given it up, and knows the peers.
    pub(crate) has_loaded: watch::Sender<bool>,
    /// Evidence of a restore that arrived in the controller's reply to a registration.
    pub(crate) evidence: watch::Sender<Option<Evidence>>,
    /// For each peer, its disk and those of its starts that this node's metadata may not show.
    pub(crate) witnessed: Mutex<BTreeMap<NodeId, (NodeUuid, BTreeSet<Incarnation>)>>,
    /// Whether the controller last refused to rebuild this node because of the cluster's feature level.
    pub(crate) is_below_level: Mutex<bool>,
    /// The Raft groups that continued from their only, outdated replica, and when they did.
    pub(crate) rewound: Mutex<Option<(Duration, Vec<RaftGroupId>)>>,
}

/// What proves that this disk has forgotten something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Evidence {
    #[error("node {witness} knows of a start of this node that the disk does not remember")]
    Peer { witness: NodeId, start: Incarnation },
    #[error("the metadata has a start of this node that the disk does not remember")]
    Registration(Incarnation),
    #[error("the metadata log lacks entries that this node had acknowledged")]
    MetadataEntries,
    #[error("the metadata replica on the disk has since been replaced")]
    MetadataReplica,
}

impl Evidence {
    /// The forgotten start, if that is the evidence.
    pub(crate) fn start(self) -> Option<Incarnation> {
        match self {
            Self::Peer { start, .. } | Self::Registration(start) => Some(start),
            Self::MetadataEntries | Self::MetadataReplica => None,
        }
    }
}
