//! Hands a node's leaderships over and closes its replicas when it stops.
//!
//! Invariants:
//! - Transfers start with the metadata and the offsets partitions, and continue with the most recently written groups.
//! - The work in flight does not grow with the number of groups.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::RaftGroupId;
use futures::future::{BoxFuture, join_all};
use futures::stream::{self, StreamExt as _};

use super::RaftNode;
use crate::RoleState;

/// Up to this many leaderships are transferred at once, which slow disks and distant peers need to finish in time.
const TRANSFERS_AT_ONCE_MAX: usize = 1000;
/// How many transfers run concurrently if there are more. With thousands, all of them would time out.
const TRANSFERS: usize = 128;
/// How many replicas are closed concurrently. This is enough to use all locks that serialize openings and closings.
const CLOSINGS: usize = 128;

/// A leadership that a stopping node gives up.
#[derive(Clone, Copy)]
struct Handover {
    group: RaftGroupId,
    busy_until: Duration,
}

impl RaftNode {
    /// Transfers leaderships to other live voters before a shutdown, waiting at most `deadline`.
    ///
    /// The transfers of idle groups start only in the first half of that time, because a stopping node serves nothing
    /// and must flush every log that a transfer has changed. The remaining groups elect their leaders once it is gone.
    pub fn transfer_all(&self, deadline: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let begun = self.core.now();
            let transfers = hand_over(self.handovers(), |handover| async move {
                let is_busy = begun < handover.busy_until;
                if !is_busy && self.core.now() >= begun + deadline / 2 {
                    return;
                }
                if let Some(group) = self.group(handover.group) {
                    group.transfer_away().await;
                }
            });

            if tokio::time::timeout(deadline, transfers).await.is_err() {
                tracing::warn!("some leader transfers did not finish before the shutdown deadline");
            }
        })
    }

    fn handovers(&self) -> Vec<Handover> {
        let mut handovers = Vec::new();
        for replica in self.core.replicas() {
            if matches!(replica.role.borrow().state, RoleState::Leader { .. }) {
                handovers.push(Handover {
                    group: replica.spec.group,
                    busy_until: replica.busy_until(),
                });
            }
        }
        handovers
    }

    /// Stops all groups, links and tasks. The journal gets the state of each partition, so that the next start replays nothing.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        self.close_all(true)
    }

    /// Like [`shutdown`](Self::shutdown), but saves no final states.
    pub fn shutdown_at_once(&self) -> BoxFuture<'_, ()> {
        self.close_all(false)
    }

    async fn close_keeping_state(&self, group: RaftGroupId, keeps_state: bool) {
        // Openraft drops the state machine when it stops.
        let replica = self.core.replica(group);
        let replica = replica.filter(|replica| keeps_state && !replica.is_stopped());
        let applier = replica.and_then(|replica| replica.applier.upgrade());

        self.core.close_group(group).await;
        if let Some(applier) = applier {
            applier.lock().await.keep_state();
        }
    }

    fn close_all(&self, keeps_states: bool) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.core.stop.cancel();

            let replicas = self.core.replicas().into_iter();
            let groups: Vec<_> = replicas.map(|replica| replica.spec.group).collect();
            stream::iter(groups)
                .for_each_concurrent(CLOSINGS, |group| {
                    self.close_keeping_state(group, keeps_states)
                })
                .await;

            let links = self.core.links.set(BTreeMap::new());
            join_all(links.stopped.into_iter().map(|(_, link)| link.shutdown())).await;

            self.core.tasks.close();
            self.core.tasks.wait().await;
        })
    }
}

/// Runs `transfer` for each leadership, the busiest first.
async fn hand_over<F: Future<Output = ()>>(
    mut handovers: Vec<Handover>,
    transfer: impl FnMut(Handover) -> F,
) {
    handovers.sort_by_key(|handover| Reverse(handover.busy_until));
    let concurrent = match handovers.len() {
        0..=TRANSFERS_AT_ONCE_MAX => TRANSFERS_AT_ONCE_MAX,
        _ => TRANSFERS,
    };

    stream::iter(handovers)
        .for_each_concurrent(concurrent, transfer)
        .await;
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    /// The groups whose transfers start while none finishes. A higher id means a later write.
    fn started_of(count: u64) -> Vec<u64> {
        let handovers = (0..count).map(|id| Handover {
            group: RaftGroupId(id),
            busy_until: Duration::from_millis(id),
        });

        let mut started = Vec::new();
        let transfers = hand_over(handovers.collect(), |handover| {
            started.push(handover.group.0);
            std::future::pending::<()>()
        });
        assert_eq!(transfers.now_or_never(), None);
        started
    }

    #[test]
    fn a_large_node_hands_over_its_most_recently_written_groups_first() {
        let newest: Vec<u64> = (0..10_000_u64).rev().take(TRANSFERS).collect();
        assert_eq!(started_of(10_000), newest);
    }

    #[test]
    fn a_small_node_hands_over_all_groups_at_once() {
        assert_eq!(started_of(400).len(), 400);
    }
}
