//! Hands the leadership of Raft groups over to other nodes, several at a time.
//!
//! Invariant: a transfer starts only after its target has shown that it replicates, because a transfer that fails blocks
//! writes and ends in an election.

use floe_model::{NodeId, RaftGroupId};
use floe_raft::{Member, RaftGroup};
use futures::{StreamExt, stream};

use super::Leadership;
use crate::features::replicas::reconfiguration::is_caught_up;

/// How many leadership transfers run concurrently.
const TRANSFERS: usize = 64;

/// Replaces `TRANSFERS` on a slow disk, where a transfer is known to have succeeded only after the successor's next beat.
const TRANSFERS_SLOW_DISK: usize = 192;

impl Leadership {
    /// Transfers the leadership of Raft groups to reachable nodes, and returns how many transfers succeeded. Busy
    /// groups go first. The controller moves last, because it records the other transfers.
    pub(crate) async fn transfer_leaders(&self, mut moves: Vec<(RaftGroupId, NodeId)>) -> u32 {
        moves.sort_by_cached_key(|&(group, _)| {
            let raft = self.core.raft.group(group);
            let is_busy = raft.is_some_and(|raft| raft.is_busy());
            (group == RaftGroupId::METADATA, !is_busy)
        });

        let me = self.core.config.node_id;
        let moves = moves
            .into_iter()
            .filter(|&(_, node)| self.core.is_alive(node));
        let concurrent = match self.core.has_slow_disk(me) {
            true => TRANSFERS_SLOW_DISK,
            false => TRANSFERS,
        };
        let transfers = stream::iter(moves).map(|(group, node)| async move {
            let Some(raft) = self.core.raft.group(group) else {
                return 0;
            };
            if self.is_far_behind(&raft, node) {
                tracing::debug!(%group, %node, "not transferring leadership to a lagging replica");
                self.failures.note(group, node);
                return 0;
            }
            self.chosen_groups.lock().remove(&group);
            let transfer = async {
                raft.prepare_transfer(node).await?;
                if node != me {
                    self.core.hooks.before_transfer(&[group]).await;
                }
                raft.transfer_to(node).await
            };
            match transfer.await {
                Ok(()) => 1,
                Err(error) => {
                    tracing::debug!(%group, %node, %error, "leadership transfer failed");
                    self.failures.note(group, node);
                    0
                }
            }
        });
        transfers
            .buffer_unordered(concurrent)
            .fold(0, async |moved, one: u32| moved + one)
            .await
    }

    /// Whether the replica on `node` lags too much to become the leader. A leadership transfer to such a replica would
    /// block writes until the transfer timed out, and would then leave the Raft group without a leader.
    ///
    /// The periodic report of lagging replicas can be a second old, so the replica's current progress is checked too.
    fn is_far_behind(&self, raft: &RaftGroup, node: NodeId) -> bool {
        let lagging = self.core.health.report_of(self.core.config.node_id).lagging;
        let end = raft.log().last_log_id().unwrap_or_default().index;
        let is_behind =
            |member: &Member| member.replica.node_id == node && !is_caught_up(member, end);
        lagging.contains(&(raft.id(), node)) && raft.members().iter().any(is_behind)
    }
}
