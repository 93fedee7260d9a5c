//! Names, lists and durations as the messages of findings print them.

use std::fmt;

use floe_metadata::{RaftGroupOwner, State};
use floe_model::{NodeId, RaftGroupId};
use floe_rpc::CopyOf;

/// How many names a message lists. The remaining ones are only counted.
const NAMES_MAX: usize = 3;

/// A list of names that keeps the first few and counts the rest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    first: Vec<String>,
    count: usize,
    /// The offsets partitions in the list. They are reported apart, so that the number of topic partitions is the
    /// same as in the cluster's status.
    coordinators: Vec<usize>,
}

impl Names {
    pub(crate) fn add_coordinator(&mut self, index: usize) {
        self.coordinators.push(index);
    }

    pub(crate) fn add(&mut self, name: impl FnOnce() -> String) {
        self.add_up_to(NAMES_MAX, name);
    }

    /// Like [`add`](Self::add), for a list that shows up to `shown` names.
    pub(crate) fn add_up_to(&mut self, shown: usize, name: impl FnOnce() -> String) {
        if self.first.len() < shown {
            self.first.push(name());
        }
        self.count += 1;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0 && self.coordinators.is_empty()
    }

    /// Returns the only name in the list if the list has exactly one. Otherwise returns the placeholder `any`.
    pub(crate) fn or<'a>(&'a self, any: &'a str) -> &'a str {
        match &self.first[..] {
            [only] => only,
            _ => any,
        }
    }

    /// Formats the list as topic names: `topic 'a'`, or `topics 'a' and 'b'`.
    pub(crate) fn as_topics(&self) -> String {
        let quoted = Self {
            first: self.first.iter().map(|name| format!("'{name}'")).collect(),
            ..self.clone()
        };
        format!("{} {quoted}", self.choose("topic", "topics"))
    }

    /// `one` for a single name, else `many`.
    pub(crate) fn choose<'a>(&self, one: &'a str, many: &'a str) -> &'a str {
        choose(self.count + self.coordinators.len(), one, many)
    }
}

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = self.first.clone();
        if self.count > parts.len() {
            parts.push(format!("{} more", self.count - parts.len()));
        }
        match &self.coordinators[..] {
            [] => {}
            [index] => parts.push(format!("group coordinator {index}")),
            many => parts.push(format!("{} group coordinators", many.len())),
        }
        f.write_str(&listed(&parts))
    }
}

pub(crate) fn choose<'a>(count: usize, one: &'a str, many: &'a str) -> &'a str {
    match count {
        1 => one,
        _ => many,
    }
}

/// Joins `parts` into an English list: `a`, `a and b`, or `a, b and c`.
pub(crate) fn listed(parts: &[String]) -> String {
    match parts.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
        None => String::new(),
    }
}

pub(crate) fn nodes(ids: &[NodeId]) -> String {
    let numbers: Vec<_> = ids.iter().map(NodeId::to_string).collect();
    let word = choose(ids.len(), "node", "nodes");
    format!("{word} {}", listed(&numbers))
}

/// Formats a duration in the largest unit that fits.
pub(crate) fn span(ms: u64) -> String {
    let units = [
        ("days", 86_400_000),
        ("hours", 3_600_000),
        ("minutes", 60_000),
    ];
    let unit = units.iter().find(|(_, unit_ms)| ms >= 2 * unit_ms);
    match unit {
        Some((name, unit_ms)) => format!("{} {name}", ms / unit_ms),
        None => format!("{} s", ms / 1000),
    }
}

/// The name of a Raft group in messages.
pub(crate) fn name_of(state: &State, group: RaftGroupId) -> String {
    match state.owner_of(group) {
        Some(RaftGroupOwner::Metadata) => "the metadata".to_owned(),
        Some(RaftGroupOwner::Offsets(index)) => coordinator(index as usize),
        Some(RaftGroupOwner::Partition(id)) => {
            let topic = state.topic(&id.topic_id).map(|topic| topic.name.as_str());
            format!("{}-{}", topic.unwrap_or("?"), id.partition)
        }
        None => format!("group {group}"),
    }
}

/// The partition or coordinator that a Raft group stores, as clients name it.
pub(crate) fn partition_of(state: &State, raft_group: RaftGroupId) -> Option<CopyOf> {
    match state.owner_of(raft_group)? {
        RaftGroupOwner::Metadata => None,
        RaftGroupOwner::Offsets(index) => Some(CopyOf::Coordinator(index)),
        RaftGroupOwner::Partition(id) => {
            let topic = state.topic(&id.topic_id)?;
            Some(CopyOf::Partition(topic.name.clone(), id.partition))
        }
    }
}

fn coordinator(index: usize) -> String {
    format!("group coordinator {index}")
}
