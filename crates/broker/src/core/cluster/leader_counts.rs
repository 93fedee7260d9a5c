//! Counts the partitions that each node leads, without scanning all partitions.
//!
//! The counts are based on the totals in the metadata, and corrected for the groups whose leader has changed or resigned
//! since. During a failover, those can be thousands.

use std::collections::{BTreeMap, BTreeSet};

use floe_metadata::State;
use floe_model::{NodeId, RaftGroupId};

use crate::core::Core;
use crate::core::scans::SLICE_VISITS;

impl Core {
    /// The number of partitions that each live node leads according to the metadata.
    pub(crate) fn reported_leader_counts(&self, state: &State) -> BTreeMap<NodeId, u64> {
        let nodes = state.nodes().map(|node| node.registration.node_id);
        let reported = |node| (node, state.load_of(node).reported_leaders);
        let alive = nodes.filter(|&node| self.is_running(node));
        alive.map(reported).collect()
    }

    /// The number of partitions that each live node leads, as far as this node knows.
    pub(crate) fn leader_counts(&self, state: &State) -> BTreeMap<NodeId, u64> {
        let mut counts = self.reported_leader_counts(state);

        // Every reconnecting client asks for these counts. In a large failover, they therefore follow the metadata,
        // unless it cannot record the new leaders.
        let mut unreported = self.cluster.role_changes.unconfirmed();
        if unreported.len() > SLICE_VISITS && self.live_controller().is_some() {
            return counts;
        }
        unreported.retain(|&group| !self.confirm_leader(state, group));

        let mut changed = BTreeSet::from_iter(unreported);
        for received in self.health.reports.read().values() {
            let report = &received.report;
            changed.extend(report.resigned.iter().map(|&(group, _)| group));
            changed.extend(report.withheld.iter());
        }
        for group in changed {
            let Some((_, partition)) = state.partition_of(group) else {
                continue;
            };
            let set = &partition.replica_set;
            if let Some(count) = set
                .leader
                .and_then(|report| counts.get_mut(&report.node_id))
            {
                *count -= 1;
            }
            if let Some(leader) = self.live_leader(set) {
                *counts.entry(leader).or_default() += 1;
            }
        }
        counts
    }

    /// Whether the local replica and the metadata name the same leader. If so, they are not compared again until the
    /// replica's role changes.
    pub(super) fn confirm_leader(&self, state: &State, group: RaftGroupId) -> bool {
        self.cluster.role_changes.confirm_if(group, || {
            state.replica_set(group).is_some_and(|set| {
                let reported = set
                    .leader
                    .map(|report| (Some(report.node_id), report.epoch));
                reported == Some(self.recorded_leader(set))
            })
        })
    }
}
