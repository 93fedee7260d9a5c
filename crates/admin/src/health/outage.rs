//! Names the unavailable partitions in the list of topics, which needs no permission on the cluster.

use floe_client::{Severity, TopicInfo};

use super::{Diagnosis, FindingRow, Reason};
use crate::topics::live_leader;

/// The maximum number of partitions that a sentence names. Further ones are only counted.
const PARTITIONS_NAMED: usize = 3;

/// Says which partitions of `topics` have no leader, if any.
pub fn leaderless_partitions(topics: &[TopicInfo]) -> Option<String> {
    let mut names = Vec::new();
    for topic in topics {
        for info in &topic.partitions {
            if live_leader(info).is_none() {
                names.push(format!("{}-{}", topic.name, info.partition));
            }
        }
    }

    if names.len() > PARTITIONS_NAMED {
        let others = names.split_off(PARTITIONS_NAMED);
        names.push(format!("{} more", others.len()));
    }
    match names.split_last()? {
        (only, []) => Some(format!("{only} has no leader")),
        (last, others) => Some(format!("{} and {last} have no leader", others.join(", "))),
    }
}

impl Diagnosis {
    /// Reports the outage of a user's own `topics`, if that user may not ask the nodes for their findings.
    pub fn add_own_outage(&mut self, topics: &[TopicInfo]) {
        let mut reasons = self.unknown.iter().map(|node| node.reason);
        if !reasons.any(|it| matches!(it, Reason::Denied)) || self.has(&["without_leader"]) {
            return;
        }
        let Some(what) = leaderless_partitions(topics) else {
            return;
        };

        let finding = FindingRow {
            severity: Severity::Error,
            finding: "without_leader".to_owned(),
            node: None,
            what,
            advice: "a partition without a leader serves no producers or consumers; if this lasts, tell the cluster's operator"
                .to_owned(),
            command: None,
            told_by: Vec::new(),
        };
        self.findings.insert(0, finding);
        self.errors += 1;
    }
}
