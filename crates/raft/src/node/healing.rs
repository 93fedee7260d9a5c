//! What the healing of damaged files needs from the Raft layer: the links to the peers, the format of saved states, and
//! a purge of a running replica's log.

use std::time::Duration;

use bytes::Bytes;
use floe_journal::Replay;
use floe_model::{NodeId, Offset, RaftGroupId, Term};
use floe_record::{Entry, EntryBody};
use floe_rpc::LinkState;
use futures::future::BoxFuture;

use super::rejoin::answers_for_its_disk;
use crate::binding::layout::{self, RaftGroupState};
use crate::binding::type_config::{StoredMembership, to_raft};
use crate::survivor::is_after_loss;
use crate::{RaftNode, StateMachine};

/// A peer checks a whole file before it sends the first part.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

impl RaftNode {
    /// Sends a request of the healer to `node`. Returns `None` if there is no reply.
    pub fn read_stored(
        &self,
        node: NodeId,
        group: RaftGroupId,
        request: Bytes,
    ) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let link = self.core.links.get(node)?;
            let mut state = link.state();
            let call = link.bulk(READ_TIMEOUT, |api, ctx| async move {
                api.read_stored(ctx, group, request.into()).await
            });
            let reply = tokio::select! {
                biased;
                _ = state.wait_for(|state| matches!(state, LinkState::Down { .. })) => return None,
                reply = call => reply.ok()?,
            };

            answers_for_its_disk(&self.core, node, group).then_some(reply.0)
        })
    }

    /// Makes the running replica of `group` save its state and purge its log as far as possible.
    pub fn purge_now(&self, group: RaftGroupId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(replica) = self.core.replica(group) else {
                return;
            };
            // A trigger fails only if the replica has stopped.
            drop(replica.raft.trigger().snapshot().await);
            if let Some(upto) = replica.log.purgeable() {
                drop(replica.raft.trigger().purge_log(upto.index.0).await);
            }
        })
    }
}

/// Restores `machine` from a saved state, or leaves it empty, so that entries can be replayed on it. Returns `None` if
/// the state cannot be decoded.
#[must_use]
pub fn replay_on(
    mut machine: Box<dyn StateMachine>,
    saved: Option<&Bytes>,
) -> Option<Box<dyn Replay>> {
    let saved = saved.map(layout::decode_state).transpose().ok()?;
    machine
        .restore(saved.as_ref().map(|saved| &saved.machine[..]))
        .ok()?;
    let (membership, next_offset) = match saved {
        Some(saved) => (saved.membership, saved.next_offset),
        None => (StoredMembership::default(), Offset::ZERO),
    };
    Some(Box::new(Replaying {
        machine,
        membership,
        next_offset,
    }))
}

struct Replaying {
    machine: Box<dyn StateMachine>,
    membership: StoredMembership,
    next_offset: Offset,
}

impl Replay for Replaying {
    fn apply(&mut self, previous: Term, entry: &Entry) -> bool {
        if is_after_loss(previous, entry.term) {
            self.machine.reconcile_after_loss();
        }
        self.next_offset = entry.next_offset();
        match &entry.body {
            EntryBody::Blank => true,
            EntryBody::Data(_) | EntryBody::Control(_) => self.machine.apply(entry).is_ok(),
            EntryBody::Membership(bytes) => {
                let Ok(membership) = layout::decode_membership(bytes) else {
                    return false;
                };
                self.membership = StoredMembership::new(Some(to_raft(entry.log_id())), membership);
                true
            }
        }
    }

    fn state(&mut self) -> Bytes {
        layout::encode_state(&RaftGroupState {
            membership: self.membership.clone(),
            next_offset: self.next_offset,
            machine: self.machine.snapshot(),
        })
    }
}
