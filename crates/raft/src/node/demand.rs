//! Tracks which groups clients need: those that are being written, and those whose leader a client is waiting for.
//!
//! A client may wait at any node, even at one without a replica, so its request is passed on to the peers.
//!
//! Invariants:
//! - This state affects only the order of work. A lost request is harmless, because the client repeats it.
//! - A group with a live leader causes no message, and a peer's request is not passed on again.
//! - Each set holds a group at most once, and is emptied by its reader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use floe_model::{Level, NodeId, RaftGroupId};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::RaftNode;
use super::core::NodeCore;
use crate::replica::Replica;

/// How long a group counts as busy after a write. This outlasts the detection of a failure and several elections.
const BUSY_FOR: Duration = Duration::from_secs(10);
/// A group's writes are recorded only this often, because that takes a lock of the whole node.
const RECORD_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after requests were passed on, in which those of all clients accumulate.
const FORWARD_PAUSE: Duration = Duration::from_millis(50);
/// This is short, because later requests wait for the slowest peer.
const FORWARD_TIMEOUT: Duration = Duration::from_millis(200);
/// The groups in one message, which its receiver handles without yielding.
const FORWARDED_GROUPS_MAX: usize = 4096;

/// The recent writes of one replica.
#[derive(Debug, Default)]
pub(crate) struct WriteActivity {
    busy_until_ms: AtomicU64,
    /// Wakes its waiters whenever a write is recorded.
    pub(super) recorded: Notify,
}

impl Replica {
    /// Until when the group counts as busy. The metadata and the offsets partitions always do.
    pub(crate) fn busy_until(&self) -> Duration {
        if self.spec.group < RaftGroupId::PARTITIONS_FIRST {
            return Duration::MAX;
        }
        Duration::from_millis(self.signals.writes.busy_until_ms.load(Ordering::SeqCst))
    }
}

/// The groups whose leaders clients are waiting for.
#[derive(Default)]
pub(crate) struct LeaderRequests {
    unsent: Mutex<BTreeSet<RaftGroupId>>,
    has_unsent: Notify,
    /// Those that have a log on this disk, but no open replica yet.
    unopened: Mutex<BTreeSet<RaftGroupId>>,
}

impl RaftNode {
    /// Declares that a client needs the leaders of these groups, which must exist but need no replica here. Those
    /// without a leader are then opened and elected before other partitions, on all nodes.
    pub fn request_leaders(&self, groups: &[RaftGroupId]) {
        let core = &self.core;
        for &group in groups {
            if self.claimant(group).is_some() {
                continue;
            }

            core.note_requested(group);
            core.leader_requests.unsent.lock().insert(group);
            core.leader_requests.has_unsent.notify_one();
        }
    }

    /// The stored replicas that clients have [requested](Self::request_leaders) since the last call, and that were not
    /// open then.
    #[must_use]
    pub fn take_requested_replicas(&self) -> BTreeSet<RaftGroupId> {
        std::mem::take(&mut *self.core.leader_requests.unopened.lock())
    }
}

impl NodeCore {
    /// Records that the replica has got a proposal, or records from its leader.
    pub(crate) fn note_written(&self, replica: &Replica, now: Duration) {
        let until = now + BUSY_FOR;
        if until.saturating_sub(replica.busy_until()) < RECORD_INTERVAL {
            return;
        }

        let writes = &replica.signals.writes;
        let until_ms = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
        writes.busy_until_ms.store(until_ms, Ordering::SeqCst);
        writes.recorded.notify_waiters();
        self.liveness.lock().note_busy(replica.spec.group, until);
    }

    /// Records that a client of this node or of a peer is waiting for the leader of `group`.
    pub(super) fn note_requested(&self, group: RaftGroupId) {
        if self.replica(group).is_some() {
            let now = self.now();
            self.liveness.lock().note_requested(group, now);
            self.queue_wake.notify_one();
        } else if self.journal.group(group).is_some() {
            self.leader_requests.unopened.lock().insert(group);
        }
    }
}

/// Passes the requests of this node's clients on to its peers, until the future is dropped.
pub(super) async fn forward_requests(core: Arc<NodeCore>) {
    loop {
        core.leader_requests.has_unsent.notified().await;
        let unsent = std::mem::take(&mut *core.leader_requests.unsent.lock());
        let groups = Vec::from_iter(unsent);

        let mut calls = Vec::new();
        for node in core.links.addresses().into_keys() {
            calls.push(forward_to(&core, node, &groups));
        }
        join_all(calls).await;

        tokio::time::sleep(FORWARD_PAUSE).await;
    }
}

async fn forward_to(core: &NodeCore, node: NodeId, groups: &[RaftGroupId]) {
    let peer = core.links.process_at(node);
    let is_supported = peer.is_some_and(|peer| peer.levels.newest >= Level::LARGE_CLUSTERS);
    if !is_supported || core.liveness.lock().suspects(node) {
        return;
    }
    let Some(link) = core.links.get(node) else {
        return;
    };

    for chunk in groups.chunks(FORWARDED_GROUPS_MAX) {
        let chunk = chunk.to_vec();
        let call = link.control(FORWARD_TIMEOUT, |api, ctx| async move {
            api.request_leaders(ctx, chunk).await
        });
        if let Err(error) = call.await {
            tracing::debug!(%node, %error, "cannot pass on the requests for leaders");
            return;
        }
    }
}
