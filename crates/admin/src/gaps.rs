//! The rule for partial reports: a report shows all that it has learned, and names what it could not ask.
//!
//! Invariants:
//! - A JSON object names its gaps in the field `incomplete`, which is empty if it has none. A row of a JSON array has
//!   that field only if it is affected.
//! - A figure that depends on a gap is `null`, and never a partial sum.
//! - What ACLs hide from a user is not a gap, because naming it would reveal it.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;

use floe_client::{ClusterInfo, NodeId, PartitionInfo, PartitionKey, TopicInfo, TopicSizes};
use serde::{Serialize, Serializer};

use crate::cluster::NodeRow;
use crate::health::{Diagnosis, Reason};
use crate::offsets::key_of;
use crate::topics::live_leader;

/// How many subjects with the same kind and reason a JSON document names. One more entry counts the others.
const NAMED_IN_JSON_MAX: usize = 100;
/// How many of them a line of text names.
const NAMED_IN_TEXT_MAX: usize = 5;

/// The reason for a subject that should be available, but has not answered.
pub const NO_RESPONSE: &str = "no response";
/// The reason for a partition or a coordinator that is unavailable.
pub const NO_LEADER: &str = "no leader";
/// The reason if it is unknown which of those two applies.
pub const NO_LEADER_ANSWERED: &str = "no leader has answered";

/// Something that a report could not ask.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The leader of the metadata.
    Controller,
    /// A node.
    Node(NodeId),
    /// The coordinator with this index, and therefore its groups, queues and transactional ids.
    Coordinator(u32),
    /// Some partitions of a topic.
    Topic(String),
    /// A partition.
    Partition {
        /// The name of its topic.
        topic: String,
        /// Its index.
        partition: u32,
    },
    /// A consumer group.
    Group(String),
    /// A queue.
    Queue(String),
    /// Any of the queues.
    Queues,
}

impl Subject {
    fn kind(&self) -> &'static str {
        match self {
            Self::Controller => "controller",
            Self::Node(_) => "node",
            Self::Coordinator(_) => "coordinator",
            Self::Topic(_) => "topic",
            Self::Partition { .. } => "partition",
            Self::Group(_) => "group",
            Self::Queue(_) | Self::Queues => "queue",
        }
    }

    fn name(&self) -> Option<String> {
        match self {
            Self::Controller | Self::Queues => None,
            Self::Node(node) => Some(node.to_string()),
            Self::Coordinator(index) => Some(index.to_string()),
            Self::Partition { topic, partition } => Some(format!("{topic}-{partition}")),
            Self::Topic(name) | Self::Group(name) | Self::Queue(name) => Some(name.clone()),
        }
    }
}

/// What a report could not ask, with the reasons.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gaps(BTreeMap<Subject, String>);

/// An entry of the field `incomplete`.
#[derive(Serialize)]
struct GapRow<'a> {
    kind: &'static str,
    name: Option<String>,
    reason: &'a str,
    /// The number of subjects that this entry stands for, instead of naming them.
    #[serde(skip_serializing_if = "Option::is_none")]
    unnamed: Option<usize>,
}

/// The subjects that have the same kind and reason.
struct SimilarGaps<'a> {
    kind: &'static str,
    reason: &'a str,
    subjects: Vec<&'a Subject>,
}

#[derive(Serialize)]
struct MarkedDocument<T> {
    #[serde(flatten)]
    document: T,
    incomplete: Gaps,
}

#[derive(Serialize)]
struct MarkedRow<T> {
    #[serde(flatten)]
    row: T,
    #[serde(skip_serializing_if = "Gaps::is_empty")]
    incomplete: Gaps,
}

impl Gaps {
    /// The gaps of every report about `cluster`. Without a controller, a node cannot tell whether its metadata is current.
    #[must_use]
    pub fn of_cluster(cluster: &ClusterInfo) -> Self {
        let mut gaps = Self::default();
        if cluster.controller.is_none() {
            gaps.add(
                Subject::Controller,
                "none is reachable, so the metadata may be outdated",
            );
        }
        gaps
    }

    /// Adds a gap. A subject keeps its first reason.
    pub fn add(&mut self, subject: Subject, reason: impl Display) {
        self.0.entry(subject).or_insert_with(|| reason.to_string());
    }

    /// Adds the gaps of a part of the report.
    pub fn add_all(&mut self, other: &Self) {
        for (subject, reason) in &other.0 {
            self.add(subject.clone(), reason);
        }
    }

    /// Adds the nodes that the cluster does not hear from.
    pub fn add_unreachable_nodes(&mut self, cluster: &ClusterInfo) {
        for node in cluster.nodes.iter().filter(|node| !node.alive) {
            self.add(Subject::Node(node.node), "unreachable");
        }
    }

    /// Adds a node if it has not reported its counters.
    pub fn add_unless_counted(&mut self, node: &NodeRow) {
        if node.store.is_none() {
            let reason = if node.alive {
                "its counters could not be read"
            } else {
                "unreachable"
            };
            self.add(Subject::Node(NodeId(node.id)), reason);
        }
    }

    /// Adds the running nodes that `diagnosis` does not cover.
    pub fn add_unchecked_nodes(&mut self, diagnosis: &Diagnosis) {
        for unchecked in &diagnosis.unknown {
            let reason = match unchecked.reason {
                Reason::OlderBuild | Reason::LagNotReported => "an older build",
                Reason::NoAnswer => NO_RESPONSE,
                Reason::Denied => "permission denied",
                Reason::OtherNode => "another node answers at its address",
                Reason::Tls => "the TLS handshake failed",
            };
            self.add(Subject::Node(NodeId(unchecked.node)), reason);
        }
    }

    /// Adds the coordinators that have no leader, or whose leader is among the nodes that were not reached.
    pub fn add_coordinators(&mut self, cluster: &ClusterInfo, silent_nodes: &[NodeId]) {
        for (index, leader) in (0..).zip(&cluster.coordinators) {
            match leader {
                None => self.add(Subject::Coordinator(index), NO_LEADER),
                Some(node) if silent_nodes.contains(node) => {
                    self.add(Subject::Coordinator(index), NO_RESPONSE);
                }
                Some(_) => {}
            }
        }
    }

    /// Adds a partition whose leader has not reported.
    pub fn add_partition(&mut self, topic: &TopicInfo, info: &PartitionInfo) {
        let subject = Subject::Partition {
            topic: topic.name.to_string(),
            partition: info.partition.0,
        };
        let reason = live_leader(info).map_or(NO_LEADER, |_| NO_RESPONSE);
        self.add(subject, reason);
    }

    /// Adds a partition if it has no entry in `offsets`, or no leader that could confirm its entry.
    pub fn add_unless_reported(
        &mut self,
        topic: &TopicInfo,
        info: &PartitionInfo,
        offsets: &HashMap<PartitionKey, i64>,
    ) {
        if live_leader(info).is_none() || !offsets.contains_key(&key_of(topic.topic_id, info)) {
            self.add_partition(topic, info);
        }
    }

    /// Calls [`Self::add_unless_reported`] for all partitions of `topic`.
    pub fn add_missing_offsets(&mut self, topic: &TopicInfo, offsets: &HashMap<PartitionKey, i64>) {
        for info in &topic.partitions {
            self.add_unless_reported(topic, info, offsets);
        }
    }

    /// Adds the nodes that have replicas of `topic`, but have not reported their sizes.
    pub fn add_missing_sizes(&mut self, topic: &TopicInfo, sizes: &TopicSizes) {
        let hosts = topic.partitions.iter().flat_map(|info| &info.replicas);
        for &node in hosts.filter(|&&node| !sizes.has_reported(node)) {
            self.add(Subject::Node(node), "the sizes of replicas are unknown");
        }
    }

    /// Drops the gaps of all other subjects.
    #[must_use]
    pub fn only(mut self, subject: &Subject) -> Self {
        self.0.retain(|other, _| other == subject);
        self
    }

    /// Whether the report is complete.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Gives a JSON object the field `incomplete`.
    pub fn mark<T: Serialize>(self, document: T) -> impl Serialize {
        MarkedDocument {
            document,
            incomplete: self,
        }
    }

    /// Gives a row of a JSON array the field `incomplete`, unless it would be empty.
    pub fn mark_row<T: Serialize>(self, row: T) -> impl Serialize {
        MarkedRow {
            row,
            incomplete: self,
        }
    }

    /// Describes the gaps for people, with one line for each kind and reason.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        self.grouped().iter().map(SimilarGaps::line).collect()
    }

    fn grouped(&self) -> Vec<SimilarGaps<'_>> {
        let mut groups: Vec<SimilarGaps<'_>> = Vec::new();
        let mut places = BTreeMap::new();

        for (subject, reason) in &self.0 {
            let kind = subject.kind();
            let place = *places.entry((kind, reason)).or_insert(groups.len());
            if place == groups.len() {
                groups.push(SimilarGaps {
                    kind,
                    reason,
                    subjects: Vec::new(),
                });
            }
            groups[place].subjects.push(subject);
        }
        groups
    }
}

impl SimilarGaps<'_> {
    fn line(&self) -> String {
        let Self { kind, reason, .. } = self;
        let plural = match self.subjects[..] {
            [Subject::Queues] | [_, _, ..] => "s",
            _ => "",
        };

        // Clients choose the names of groups, so these may contain control characters.
        let names = self.subjects.iter().take(NAMED_IN_TEXT_MAX);
        let names = names.filter_map(|subject| subject.name());
        let names = Vec::from_iter(names.map(|name| format!(" {}", name.escape_debug())));
        let names = names.join(",");

        match self.subjects.len().saturating_sub(NAMED_IN_TEXT_MAX) {
            0 => format!("{kind}{plural}{names}: {reason}"),
            more => format!("{kind}{plural}{names} and {more} more: {reason}"),
        }
    }
}

impl Serialize for Gaps {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut rows = Vec::new();

        for group in self.grouped() {
            let row = |name, unnamed| GapRow {
                kind: group.kind,
                name,
                reason: group.reason,
                unnamed,
            };
            let named = group.subjects.iter().take(NAMED_IN_JSON_MAX);
            rows.extend(named.map(|subject| row(subject.name(), None)));

            let unnamed = group.subjects.len().saturating_sub(NAMED_IN_JSON_MAX);
            if unnamed > 0 {
                rows.push(row(None, Some(unnamed)));
            }
        }

        rows.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn partitions(count: u32) -> Gaps {
        let mut gaps = Gaps::default();
        for partition in 0..count {
            let topic = "orders".to_owned();
            gaps.add(Subject::Partition { topic, partition }, NO_LEADER);
        }
        gaps
    }

    #[test]
    fn an_object_always_has_the_field_and_a_row_only_if_it_is_affected() {
        let plain = json!({ "lag": null });
        let entry = json!({ "kind": "partition", "name": "orders-0", "reason": "no leader" });

        assert_eq!(json!(partitions(0).mark(&plain))["incomplete"], json!([]));
        assert_eq!(json!(partitions(0).mark_row(&plain)), plain);
        assert_eq!(
            json!(partitions(1).mark_row(&plain)),
            json!({ "lag": null, "incomplete": [entry] })
        );
    }

    #[test]
    fn a_large_outage_is_counted_and_hides_no_other_gap() {
        let mut gaps = partitions(30_000);
        gaps.add(Subject::Group("a\x1b[2Jb".to_owned()), NO_RESPONSE);
        gaps.add(Subject::Controller, NO_RESPONSE);

        assert_eq!(
            gaps.lines(),
            [
                "controller: no response",
                "partitions orders-0, orders-1, orders-2, orders-3, orders-4 and 29995 more: no leader",
                "group a\\u{1b}[2Jb: no response",
            ]
        );

        let rows = json!(gaps);
        assert_eq!(rows.as_array().unwrap().len(), NAMED_IN_JSON_MAX + 3);
        assert_eq!(rows[NAMED_IN_JSON_MAX + 1]["unnamed"], 29_900);
    }
}
