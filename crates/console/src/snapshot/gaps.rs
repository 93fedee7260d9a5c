//! Says what a snapshot could not ask, for each part of it that a response can show.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_admin::gaps::{Gaps, Subject};
use floe_client::{NodeId, TopicInfo};

use super::{ClusterSnapshot, STALE_AFTER};

impl ClusterSnapshot {
    /// Says how old the snapshot is, if the polls since it have failed or hang.
    pub(crate) fn outdated(&self, now_ms: i64) -> Option<String> {
        let age = Duration::from_millis(u64::try_from(now_ms - self.at_ms).ok()?);
        let age_s = age.as_secs();
        (age > STALE_AFTER).then(|| format!("its latest view of the cluster is {age_s} s old"))
    }

    /// The nodes whose counters, traffic or findings are missing.
    pub(crate) fn node_gaps(&self) -> Gaps {
        let mut gaps = Gaps::default();
        gaps.add_unreachable_nodes(&self.cluster);

        // A user who may not describe the cluster is shown nothing that the nodes report.
        if self.traffic.is_some() {
            gaps.add_unchecked_nodes(&self.diagnosis);
        }
        gaps
    }

    /// The node itself, if its counters, traffic or findings are missing.
    pub(crate) fn gaps_of_node(&self, node: NodeId) -> Gaps {
        self.node_gaps().only(&Subject::Node(node))
    }

    /// What the offsets and sizes of these topics lack.
    pub(crate) fn topic_gaps<'a>(&self, topics: impl IntoIterator<Item = &'a TopicInfo>) -> Gaps {
        let mut gaps = Gaps::default();
        for topic in topics {
            gaps.add_missing_offsets(topic, &self.ends);
            gaps.add_missing_sizes(topic, &self.sizes);
        }
        gaps
    }

    /// The coordinators whose groups may be missing.
    pub(crate) fn coordinator_gaps(&self) -> &Gaps {
        &self.coordinator_gaps
    }

    /// What the list of groups and their lags lack.
    pub(crate) fn group_gaps(&self) -> Gaps {
        let consumed = self.groups.iter().flat_map(|group| group.topics.keys());
        let consumed = BTreeSet::from_iter(consumed);

        let mut gaps = self.coordinator_gaps.clone();
        for topic in &self.topics {
            if consumed.contains(&topic.topic_id) {
                gaps.add_missing_offsets(topic, &self.ends);
            }
        }
        gaps
    }
}
