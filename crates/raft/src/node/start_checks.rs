//! The operations with which the broker keeps a restored disk out of all Raft groups (ADR 63).

use std::sync::atomic::Ordering::Relaxed;

use floe_model::NodeId;
use floe_rpc::PeerIdentity;

use super::RaftNode;
use super::beats::set_election_timer;

impl RaftNode {
    /// While a node is held, its replicas neither vote nor campaign, and accept no entries.
    pub fn set_held(&self, is_held: bool) {
        self.core.liveness.lock().set_held(is_held);
        for replica in self.core.timed() {
            set_election_timer(&self.core, &replica);
        }
        // The log checks have waited for the release.
        self.core.beat_early.send_replace(());
    }

    /// Says whether the groups that are opened from now on may be older than this process. A disk that has lost its last
    /// writes would found such a group again, so its new log is checked like one that survived the restart.
    pub fn set_catching_up(&self, is_catching_up: bool) {
        self.core.may_refound.store(is_catching_up, Relaxed);
    }

    /// The nodes that are connected to this node, whether or not they are its peers.
    #[must_use]
    pub fn inbound_peers(&self) -> Vec<PeerIdentity> {
        self.core.connections.inbound_peers()
    }

    /// Whether the node is [held](Self::set_held).
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.core.liveness.lock().is_held()
    }

    /// Records that `node` knows of no start that this disk has forgotten.
    pub fn note_start_checked(&self, node: NodeId) {
        self.core.liveness.lock().note_start_checked(node);
        self.core.beat_early.send_replace(());
    }

    /// Whether `node` is a peer that has yet to check this start.
    #[must_use]
    pub fn must_check_start(&self, node: NodeId) -> bool {
        self.core.liveness.lock().must_check_start(node)
    }

    /// Whether every reachable peer has checked this start.
    #[must_use]
    pub fn is_start_checked(&self) -> bool {
        self.core.liveness.lock().is_start_checked()
    }

    /// Resolves when a peer has reported that the local metadata log lacks entries that this node had acknowledged.
    /// Only one task may call this.
    pub async fn metadata_lost(&self) {
        self.core.metadata_lost.notified().await;
    }
}
