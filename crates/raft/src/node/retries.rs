//! Limits the rate at which idle leaders try again to replicate to a peer.
//!
//! A returning node refuses appends until it has opened their replicas. Each group retries on its own, so thousands of
//! them would occupy both nodes, and the cost of a restart would grow with the square of the partitions.
//!
//! Invariants:
//! - A group that is busy or waits for a commit is never delayed, and a proposal ends a delay.
//! - Idle groups take turns, and hold nothing while they replicate. One that keeps failing blocks no other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};
use futures::FutureExt as _;

use super::core::NodeCore;
use crate::binding::network::RetryTurn;

/// The interval between the retries to one peer. It is several times the CPU time of an append.
const SPACING: Duration = Duration::from_millis(1);
/// How much unused time is saved up, so that the groups of a small cluster need not wait.
const BURST: Duration = Duration::from_millis(200);

/// The time of the last turn that was given out for each peer.
#[derive(Default)]
pub(crate) struct RetryTurns(BTreeMap<NodeId, Duration>);

impl RetryTurns {
    /// Reserves the next turn for `node`, and returns the time until it comes.
    fn reserve(&mut self, node: NodeId, now: Duration) -> Duration {
        let earliest = now.saturating_sub(BURST);
        self.0.retain(|_, last| *last > earliest);

        let last = self.0.entry(node).or_insert(earliest);
        *last += SPACING;
        last.saturating_sub(now)
    }
}

impl NodeCore {
    pub(super) fn retry_turn_of(self: &Arc<Self>, group: RaftGroupId) -> RetryTurn {
        let core = Arc::downgrade(self);
        Arc::new(move |node| {
            let core = core.upgrade();
            async move {
                if let Some(core) = core {
                    core.wait_for_retry(group, node).await;
                }
            }
            .boxed()
        })
    }

    async fn wait_for_retry(&self, group: RaftGroupId, node: NodeId) {
        let Some(replica) = self.replica(group) else {
            return;
        };

        // The wait begins before the check, so that no proposal is missed.
        let written = replica.signals.writes.recorded.notified();
        let now = self.now();
        if now < replica.busy_until() || !self.is_quiet(&replica) {
            return;
        }

        let delay = self.retry_turns.lock().reserve(node, now);
        if delay.is_zero() {
            return;
        }
        tokio::select! {
            biased;
            () = written => {}
            () = replica.closed.cancelled() => {}
            () = tokio::time::sleep(delay) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use floe_testkit::until;

    use super::*;
    use crate::binding::sim_log::GROUP;
    use crate::node::lone_node::lone_node;
    use crate::{OnFullDisk, Proposal};

    const NOW: Duration = Duration::from_secs(100);
    const WEEK: Duration = Duration::from_secs(7 * 86_400);

    #[tokio::test]
    async fn a_proposal_ends_the_wait_for_a_turn_and_a_busy_group_needs_none() {
        let node = lone_node().await;
        let group = node.group(GROUP).unwrap();
        let epoch = until("a leader", || group.role().serving_epoch()).await;

        let peer = NodeId(2);
        let last_turn = node.core.now() + WEEK;
        node.core.retry_turns.lock().0.insert(peer, last_turn);
        let retry_turn = node.core.retry_turn_of(GROUP);
        let mut waiting = retry_turn(peer);
        assert!(futures::poll!(&mut waiting).is_pending());

        let proposal = Proposal::Control(Bytes::from_static(b"a"), OnFullDisk::Accept);
        let committed = group.propose(epoch, proposal);
        assert!(futures::poll!(waiting).is_ready());

        committed.await.unwrap();
        assert!(futures::poll!(retry_turn(peer)).is_ready());
        node.shutdown().await;
    }

    #[test]
    fn retries_beyond_a_burst_are_spaced_for_each_peer() {
        let mut turns = RetryTurns::default();
        let delays: Vec<_> = (0..5000).map(|_| turns.reserve(NodeId(2), NOW)).collect();

        let at_once = delays.iter().filter(|delay| delay.is_zero()).count();
        assert_eq!(SPACING * u32::try_from(at_once).unwrap(), BURST);
        for pair in delays[at_once..].windows(2) {
            assert_eq!(pair[0] + SPACING, pair[1]);
        }
        assert_eq!(turns.reserve(NodeId(3), NOW), Duration::ZERO);
    }

    #[test]
    fn an_idle_week_forgets_peers_and_saves_up_only_one_burst() {
        let mut turns = RetryTurns::default();
        turns.reserve(NodeId(2), NOW);
        turns.reserve(NodeId(3), NOW);

        let later = NOW + WEEK;
        let longest = (0..5000).map(|_| turns.reserve(NodeId(2), later)).max();
        assert_eq!(longest, Some(5000 * SPACING - BURST));
        assert_eq!(turns.0.len(), 1);
    }
}
