//! Summarizes the cluster's health in one or two sentences: the worst problem, and the effect of the next
//! failure.

use floe_client::{ClusterInfo, NodeId, NodeInfo, NodeState, PartitionIndex, Severity, TopicInfo};
use serde::Serialize;

use super::Diagnosis;
use crate::topics::live_leader;

/// The maximum number of nodes that a sentence names. Further nodes are only counted.
const NODES_NAMED: usize = 3;

/// How the cluster is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// In a word.
    pub state: SummaryState,
    /// In a sentence or two.
    pub text: String,
}

/// How the cluster is, in a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SummaryState {
    /// Nothing is wrong.
    Good,
    /// The next failure may stop something.
    Warning,
    /// Something does not work, or is being lost.
    Bad,
}

impl Summary {
    /// Builds the health summary from the problems that the nodes reported and from the replica placement. `states`
    /// tells how long nodes have been unreachable, and may be empty.
    #[must_use]
    pub fn new(
        cluster: &ClusterInfo,
        topics: &[TopicInfo],
        states: &[NodeState],
        diagnosis: &Diagnosis,
    ) -> Self {
        let unreachable: Vec<_> = cluster.nodes.iter().filter(|node| !node.alive).collect();
        let unreachable: Vec<_> = unreachable.iter().map(|node| node.node).collect();
        let worst = diagnosis.findings.first();
        let unchecked = diagnosis.unknown.first().map(|node| sentence(&node.what()));
        let error = worst.filter(|worst| worst.severity == Severity::Error);
        let error = error.map(|error| sentence(&error.what));
        let bad: Vec<_> = outage(cluster, topics).into_iter().chain(error).collect();
        if !bad.is_empty() {
            return Self {
                state: SummaryState::Bad,
                text: bad.join(" "),
            };
        }
        let (state, what) = match worst {
            _ if !unreachable.is_empty() => (SummaryState::Warning, silence(&unreachable, states)),
            Some(warning) => (SummaryState::Warning, sentence(&warning.what)),
            None if unchecked.is_some() => (
                SummaryState::Warning,
                "The health of the cluster is unknown.".to_owned(),
            ),
            None => (SummaryState::Good, "Healthy.".to_owned()),
        };
        // Do not predict the effect of a failure while some nodes are unchecked.
        if let Some(unchecked) = unchecked {
            let text = format!("{what} {unchecked}");
            return Self { state, text };
        }
        let lonely = cluster.nodes.len() == 1;
        let text = match next_failure(cluster, topics, diagnosis, !unreachable.is_empty()) {
            _ if lonely => format!(
                "{what} The cluster has a single node and is unavailable if that node fails."
            ),
            Some(next) => format!("{what} {next}"),
            None => what,
        };
        Self { state, text }
    }
}

/// Says how many partitions are unavailable, if any are.
fn outage(cluster: &ClusterInfo, topics: &[TopicInfo]) -> Option<String> {
    let partitions = || topics.iter().flat_map(|topic| &topic.partitions);
    let unavailable = partitions()
        .filter(|info| live_leader(info).is_none())
        .count();
    let mut nodes = cluster.nodes.iter();
    let is_complete = nodes.all(|node| hidden_replicas(topics, node) == 0);
    match unavailable {
        0 => None,
        1 => Some("One partition is unavailable.".to_owned()),
        all if is_complete && all == partitions().count() => {
            Some(format!("All {all} partitions are unavailable."))
        }
        many => Some(format!("{many} partitions are unavailable.")),
    }
}

/// Describes the effect of one more node failure, if it is known.
fn next_failure(
    cluster: &ClusterInfo,
    topics: &[TopicInfo],
    diagnosis: &Diagnosis,
    is_short: bool,
) -> Option<String> {
    let alive = cluster.nodes.iter().filter(|node| node.alive);
    let stopped = alive.map(|node| (stopped_without(topics, node.node).count(), node.node));
    let (stopped, worst) = stopped.max_by_key(|(stopped, _)| *stopped)?;
    let mut nodes = cluster.nodes.iter();
    let bound = match nodes.any(|node| hidden_replicas(topics, node) > 0) {
        true => "at least ",
        false => "",
    };
    let partitions = match stopped {
        0 => None,
        1 => Some(format!("{bound}one partition becomes unavailable")),
        many => Some(format!("{bound}{many} partitions become unavailable")),
    };
    let metadata = diagnosis.findings.iter();
    let metadata_is_short = metadata
        .filter(|finding| finding.finding == "metadata_at_risk")
        .count();
    match partitions {
        Some(partitions) if is_short => Some(format!("If one more node fails, {partitions}.")),
        Some(partitions) => Some(format!("If node {worst} fails, {partitions}.")),
        None if metadata_is_short > 0 => Some(
            "If one more node fails, the metadata may lose its quorum, which blocks changes to \
             topics and groups."
                .to_owned(),
        ),
        // No visible partition is at risk, so the reported risk must concern the internal partitions that store
        // committed offsets, or topics hidden from the principal. Do not predict the effect of a failure.
        None if diagnosis.has(&["at_risk", "few_replicas"]) => None,
        // The replicas on such a disk may still count as in sync, but they cannot take over from a failed node.
        None if diagnosis.has(&["disk_full", "disk_hangs", "store_failed"]) => None,
        // A replica on a slow disk can take over, but its partitions would become as slow as that disk.
        None if diagnosis.has(&["disk_slow"]) => None,
        None if is_short => Some("The cluster tolerates the loss of one more node.".to_owned()),
        None => Some("The cluster tolerates the loss of any one node.".to_owned()),
    }
}

/// The number of replicas on `node` whose topics are not in `topics`, because the user may not describe them.
pub fn hidden_replicas(topics: &[TopicInfo], node: &NodeInfo) -> usize {
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let listed = partitions.filter(|info| info.replicas.contains(&node.node));
    (node.replicas as usize).saturating_sub(listed.count())
}

/// The partitions that are available now but would lose their quorum without `node`.
pub fn stopped_without(
    topics: &[TopicInfo],
    node: NodeId,
) -> impl Iterator<Item = (&TopicInfo, PartitionIndex)> {
    let partitions = topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |info| (topic, info)));
    let stopped = partitions.filter(move |(_, info)| {
        let majority = info.replicas.len() / 2 + 1;
        live_leader(info).is_some()
            && info.alive_replicas.contains(&node)
            && info.alive_replicas.len() <= majority
    });
    stopped.map(|(topic, info)| (topic, info.partition))
}

fn silence(unreachable: &[NodeId], states: &[NodeState]) -> String {
    let for_ms = states
        .iter()
        .filter(|state| unreachable.contains(&state.node));
    let for_ms = for_ms.map(|state| state.silent_ms).max().unwrap_or(0);
    let time = match for_ms / 1000 {
        0 => String::new(),
        seconds @ 1..120 => format!(" (last seen {seconds} s ago)"),
        seconds @ 120..7200 => format!(" (last seen {} minutes ago)", seconds / 60),
        seconds => format!(" (last seen {} hours ago)", seconds / 3600),
    };
    let names = unreachable.iter().take(NODES_NAMED).map(NodeId::to_string);
    let mut names: Vec<_> = names.collect();
    if unreachable.len() > NODES_NAMED {
        names.push(format!("{} more", unreachable.len() - NODES_NAMED));
    }
    match names.split_last() {
        Some((last, [])) => format!("Node {last} is unreachable{time}."),
        Some((last, others)) => {
            let others = others.join(", ");
            format!("Nodes {others} and {last} are unreachable{time}.")
        }
        None => String::new(),
    }
}

/// Adds a final period, and capitalizes the first word unless it could be a name.
fn sentence(what: &str) -> String {
    let first_word = what.split(' ').next().unwrap_or_default();
    let words = [
        "a", "an", "no", "node", "nodes", "one", "the", "topic", "topics",
    ];
    if !words.contains(&first_word) {
        return format!("{what}.");
    }
    let mut letters = what.chars();
    let first = letters.next().map(|first| first.to_uppercase().to_string());
    format!("{}{}.", first.unwrap_or_default(), letters.as_str())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use floe_client::{LeaderEpoch, PartitionInfo, TopicId, TopicName};
    use floe_model::ClusterId;

    use super::*;
    use crate::health::{FindingRow, Reason, UncheckedNode};

    fn cluster(alive: &[bool]) -> ClusterInfo {
        let node = |(id, &alive): (u32, &bool)| NodeInfo {
            node: NodeId(id),
            client_addr: String::new(),
            kafka_addr: None,
            http_addr: None,
            rack: None,
            alive,
            leaders: 0,
            replicas: 0,
        };
        ClusterInfo {
            cluster_id: ClusterId([1; 16]),
            name: "test".to_owned(),
            controller: Some(NodeId(1)),
            answered_by: NodeId(1),
            nodes: (1..).zip(alive).map(node).collect(),
            metadata_version: 1,
            coordinators: Vec::new(),
        }
    }

    fn topic(replicas: &[u32], alive: &[u32]) -> TopicInfo {
        let nodes = |ids: &[u32]| ids.iter().copied().map(NodeId).collect();
        TopicInfo {
            name: TopicName::new("orders").unwrap(),
            topic_id: TopicId([1; 16]),
            metadata_version: 1,
            configs: BTreeMap::new(),
            partitions: vec![PartitionInfo {
                partition: PartitionIndex(0),
                leader: alive.first().copied().map(NodeId),
                leader_epoch: LeaderEpoch(1),
                replicas: nodes(replicas),
                alive_replicas: nodes(alive),
                log_start_offset: None,
                high_watermark: None,
            }],
        }
    }

    fn diagnosis(findings: &[(Severity, &str)]) -> Diagnosis {
        let row = |&(severity, what): &(Severity, &str)| FindingRow {
            severity,
            finding: "nodes_silent".to_owned(),
            node: None,
            what: what.to_owned(),
            advice: String::new(),
            command: None,
            told_by: Vec::new(),
        };
        Diagnosis {
            errors: 0,
            warnings: 0,
            findings: findings.iter().map(row).collect(),
            unknown: Vec::new(),
            racks: None,
        }
    }

    fn text(alive: &[bool], topic: TopicInfo, findings: &[(Severity, &str)]) -> String {
        Summary::new(&cluster(alive), &[topic], &[], &diagnosis(findings)).text
    }

    #[test]
    fn a_cluster_with_an_unchecked_node_is_not_called_well() {
        let mut diagnosis = diagnosis(&[]);
        let (node, reason) = (2, Reason::Denied);
        diagnosis.unknown.push(UncheckedNode { node, reason });
        let summary = Summary::new(&cluster(&[true; 3]), &[], &[], &diagnosis);
        assert_eq!(summary.state, SummaryState::Warning);
        assert!(
            summary
                .text
                .contains("Node 2 was not checked: permission denied")
        );
        assert!(!summary.text.contains("tolerates"), "{}", summary.text);
    }

    #[test]
    fn an_outage_is_reported_first_and_even_without_findings() {
        let alive = [true, false, false];
        let mut down = topic(&[1, 2, 3], &[1]);
        down.partitions[0].leader = None;
        assert_eq!(
            text(&alive, down.clone(), &[]),
            "One partition is unavailable."
        );
        down.partitions.push(down.partitions[0].clone());
        let quorum = [(Severity::Error, "the metadata quorum has no leader")];
        assert_eq!(
            text(&alive, down.clone(), &quorum),
            "All 2 partitions are unavailable. The metadata quorum has no leader."
        );
        down.partitions.extend(topic(&[1], &[1]).partitions);
        assert_eq!(
            text(&alive, down.clone(), &[]),
            "2 partitions are unavailable."
        );
        assert_eq!(stopped_without(&[down], NodeId(1)).count(), 1);
    }

    #[test]
    fn no_failure_tolerance_is_claimed_while_a_disk_is_full() {
        let mut diagnosis = diagnosis(&[(Severity::Warning, "node 3's disk is full")]);
        diagnosis.findings[0].finding = "disk_full".to_owned();
        let summary = Summary::new(&cluster(&[true; 3]), &[], &[], &diagnosis);
        assert_eq!(summary.text, "Node 3's disk is full.");
    }

    #[test]
    fn the_sentence_says_what_the_next_failure_does() {
        let all = [true; 3];
        let whole = || topic(&[1, 2, 3], &[1, 2, 3]);
        assert_eq!(
            text(&all, whole(), &[]),
            "Healthy. The cluster tolerates the loss of any one node."
        );
        let few = text(
            &all,
            topic(&[2], &[2]),
            &[(Severity::Warning, "orders has one replica")],
        );
        assert_eq!(
            few,
            "orders has one replica. If node 2 fails, one partition becomes unavailable."
        );
        let unreachable = [(Severity::Warning, "node 2 is silent")];
        assert_eq!(
            text(
                &[true, false, true],
                topic(&[1, 2, 3], &[1, 3]),
                &unreachable
            ),
            "Node 2 is unreachable. If one more node fails, one partition becomes unavailable."
        );
        let lost = [(Severity::Error, "orders-0 has no leader")];
        assert_eq!(text(&all, whole(), &lost), "orders-0 has no leader.");
    }
}
