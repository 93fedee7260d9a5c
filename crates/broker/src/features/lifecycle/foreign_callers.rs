//! Reports that nodes of another cluster keep connecting to this node.
//!
//! They expect one of their own at this address. Usually the seeds have lost their disks, and have created a new cluster
//! while the remaining members of the old one were down.
//!
//! Invariants:
//! - A single call is not reported, because that is how a starting node asks which cluster a seed belongs to.
//! - At most [`CLUSTERS_MAX`] clusters are remembered, and the finding ends soon after their last call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_model::ClusterId;
use floe_rpc::FindingReport;

use super::Lifecycle;
use crate::report::message::Message;

const CLUSTERS_MAX: usize = 16;
/// A member reconnects at least once a second.
const REPORTED_AFTER: Duration = Duration::from_secs(2);
const FORGOTTEN_AFTER: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct ForeignCallers(BTreeMap<ClusterId, Calls>);

struct Calls {
    first_at: Duration,
    last_at: Duration,
}

impl ForeignCallers {
    fn note(&mut self, cluster: ClusterId, now: Duration) {
        self.forget_silent(now);

        if let Some(calls) = self.0.get_mut(&cluster) {
            calls.last_at = now;
        } else if self.0.len() < CLUSTERS_MAX {
            self.0.insert(
                cluster,
                Calls {
                    first_at: now,
                    last_at: now,
                },
            );
        }
    }

    fn persistent(&mut self, now: Duration) -> BTreeSet<ClusterId> {
        self.forget_silent(now);

        self.0
            .iter()
            .filter(|(_, calls)| calls.last_at >= calls.first_at + REPORTED_AFTER)
            .map(|(cluster, _)| *cluster)
            .collect()
    }

    fn forget_silent(&mut self, now: Duration) {
        self.0
            .retain(|_, calls| now < calls.last_at + FORGOTTEN_AFTER);
    }
}

/// Records the refused handshakes. Runs until the future is dropped.
pub(super) async fn watch(lifecycle: Arc<Lifecycle>) {
    let core = &lifecycle.core;
    let mut sought_by = core.raft.sought_by();

    while sought_by.changed().await.is_ok() {
        if let Some(cluster) = *sought_by.borrow_and_update() {
            lifecycle
                .foreign_callers
                .lock()
                .note(cluster, core.env.clock.now());
        }
    }
}

pub(super) fn findings(lifecycle: &Lifecycle) -> Vec<FindingReport> {
    let core = &lifecycle.core;
    let Some(own) = core.journal.identity().cluster_id else {
        return Vec::new();
    };

    let mut clusters = lifecycle
        .foreign_callers
        .lock()
        .persistent(core.env.clock.now());
    // A peer that connected before this node had a cluster id was not refused.
    clusters.extend(
        core.raft
            .inbound_peers()
            .iter()
            .filter_map(|peer| peer.cluster_id),
    );
    clusters.remove(&own);

    let node = core.config.node_id;
    let report = |cluster| {
        let message = Message::new(
            format!(
                "nodes of the cluster {cluster} keep connecting to node {node}, which belongs to the cluster {own}"
            ),
            "if the seeds lost their disks, your data is in the other cluster; decide which cluster continues, and start \
             the remaining nodes with empty data directories",
        );
        message.warning("contacted_by_other_cluster", Some(node))
    };
    clusters.into_iter().map(report).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_and_recent_calls_count_and_few_are_remembered() {
        let mut callers = ForeignCallers::default();
        for id in 0..100 {
            callers.note(ClusterId([id; 16]), Duration::ZERO);
        }
        assert_eq!(callers.0.len(), CLUSTERS_MAX);

        let member = ClusterId([3; 16]);
        callers.note(member, REPORTED_AFTER);
        assert_eq!(callers.persistent(REPORTED_AFTER), BTreeSet::from([member]));
        assert!(
            callers
                .persistent(REPORTED_AFTER + FORGOTTEN_AFTER)
                .is_empty()
        );
    }
}
