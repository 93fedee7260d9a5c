//! The format of a history, which has one JSON object per line.
//!
//! The first line is the header, and every other line is an event. An operation is invoked, and later completes
//! as `ok` (it happened), `fail` (it did not) or `info` (unknown). Record an error as `fail` only if it proves
//! that nothing was written, because a wrong class causes a false alarm or hides a bug.
//!
//! ```json
//! {"i":17,"t":123456789,"p":4,"type":"ok","f":"send","v":[{"k":"orders/0","v":88,"o":104}]}
//! {"i":19,"t":123456999,"p":5,"type":"ok","f":"poll","v":{"orders/0":[[104,88],[105,90]]}}
//! ```

use std::collections::BTreeMap;
use std::fmt;

use floe_model::Offset;
use serde::{Deserialize, Serialize};

mod action;
mod line;
mod loss;
mod offsets;
mod pairing;
mod read;
mod record;
mod unique;

pub use action::{
    Access, Action, Batch, Identity, Join, NodeChange, Place, PolledValues, Positions, Produce,
    Protocol, Replica, SentValue, Step, TopicChange, Watermarks,
};
pub use loss::Loss;
pub use read::{HistoryError, read_history};
pub use record::Recorder;

/// The format version that is written. All versions from 1 on can be read.
pub const SCHEMA: u32 = 2;

/// One log under test: `topic/partition`, or `topic#incarnation/partition` if the topic is deleted and
/// recreated.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Key(pub String);

impl Key {
    /// The topic's name, without its incarnation.
    #[must_use]
    pub fn topic(&self) -> &str {
        let life = self.life();
        life.split_once('#').map_or(life, |(topic, _)| topic)
    }

    /// The topic with its incarnation.
    pub(crate) fn life(&self) -> &str {
        self.0.rsplit_once('/').map_or(&*self.0, |(life, _)| life)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Adds `count` to `offset`, saturating, because a file may contain the largest possible offset.
pub(crate) fn behind(offset: Offset, count: i64) -> Offset {
    Offset(offset.0.saturating_add(count))
}

/// The unique number that identifies a record. A workload never sends the same value to a key twice.
pub type Value = u64;

/// The first line of a history, which has everything that is needed to repeat the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    /// Version of the format.
    pub schema: u32,
    /// The seed of all random choices in the run.
    pub seed: u64,
    /// Version of what was tested.
    pub version: String,
    /// What was to happen.
    pub plan: Plan,
}

/// What a run set out to do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Name of the workload.
    pub workload: String,
    /// The planned faults, in the nemesis's own notation.
    #[serde(default)]
    pub nemesis: Vec<String>,
    /// The number of faults that must land for the run to be conclusive.
    #[serde(default)]
    pub faults_min: u64,
    /// Whether offsets have no gaps: no transactions, no compaction.
    #[serde(default)]
    pub dense_offsets: bool,
    /// The topics that transactions write to. Their offsets have gaps even with `dense_offsets`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transactional_topics: Vec<String>,
    /// Whether every log was created for the run and is never trimmed, so that it starts at offset 0 and so do
    /// the groups that read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub whole_logs: bool,
    /// The number of operations that must succeed for the run to be conclusive.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub operations_min: u64,
    /// The minimum count of each required event. A landed fault counts as `fault:KIND`.
    #[serde(
        default,
        deserialize_with = "unique::map",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub coverage_min: BTreeMap<String, u64>,
    /// After everything is healed each key must be writable within this time, and stay so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub available_within_ms: Option<u32>,
}

impl Plan {
    /// Whether transactions write to this log.
    pub(crate) fn is_transactional(&self, key: &Key) -> bool {
        self.transactional_topics
            .iter()
            .any(|topic| topic == key.topic())
    }

    /// Whether the offsets of this log have no gaps.
    pub(crate) fn is_dense(&self, key: &Key) -> bool {
        self.dense_offsets && !self.is_transactional(key)
    }
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes fields by reference"
)]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Where an operation stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// It begins.
    Invoke,
    /// It happened.
    Ok,
    /// It did not happen.
    Fail,
    /// Nobody knows whether it happened.
    Info,
}

/// One line of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "line::Line")]
pub struct Event {
    /// Counts from 0 without gaps.
    #[serde(rename = "i")]
    pub index: u64,
    /// Nanoseconds since the run began; never falls.
    #[serde(rename = "t")]
    pub time_ns: u64,
    /// The process: one thread of the workload, which performs one operation at a time.
    #[serde(rename = "p")]
    pub process: u64,
    /// Where the operation stands.
    #[serde(rename = "type")]
    pub stage: Stage,
    /// What it does.
    #[serde(flatten)]
    pub action: Action,
    /// The error behind `fail` or `info`.
    #[serde(rename = "err", skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The keys that a rebalance revoked or assigned during the operation.
    #[serde(rename = "rb", skip_serializing_if = "Vec::is_empty")]
    pub rebalanced: Vec<Key>,
}

/// An operation from its invocation to its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Index of the invocation.
    pub invoked: u64,
    /// The index of the completion, or `None` if the history ends first.
    pub completed: Option<u64>,
    /// Time of the invocation.
    pub invoked_ns: u64,
    /// Time of the completion.
    pub completed_ns: Option<u64>,
    /// Who.
    pub process: u64,
    /// `Ok`, `Fail` or `Info`; without completion `Info`.
    pub outcome: Stage,
    /// What, with the results if it completed.
    pub action: Action,
    /// The error behind `Fail` or `Info`.
    pub error: Option<String>,
    /// The keys that a rebalance revoked or assigned during the operation.
    pub rebalanced: Vec<Key>,
}

impl Operation {
    /// The outcome of one value that this operation sent, given the `offset` that was reported for it.
    #[must_use]
    pub fn outcome_of(&self, offset: Option<Offset>) -> Stage {
        match (self.outcome, offset, &self.action) {
            // A transaction is atomic: an offset proves nothing before the commit.
            (Stage::Info, Some(_), Action::Send(_) | Action::Produce(_)) => Stage::Ok,
            (outcome, ..) => outcome,
        }
    }

    /// Index of the completion of an operation that happened.
    pub(crate) fn acknowledged(&self) -> Option<u64> {
        self.completed.filter(|_| self.outcome == Stage::Ok)
    }
}

/// A whole run. Operations are in the order of their invocations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// What was run.
    pub header: Header,
    /// What happened.
    pub operations: Vec<Operation>,
}

impl History {
    /// The operation that was invoked as event `index`.
    #[must_use]
    pub fn operation(&self, index: u64) -> Option<&Operation> {
        let found = self
            .operations
            .binary_search_by_key(&index, |operation| operation.invoked);
        self.operations.get(found.ok()?)
    }

    /// When its last event was.
    #[must_use]
    pub fn end_ns(&self) -> u64 {
        let times = self.operations.iter();
        times
            .map(|operation| operation.completed_ns.unwrap_or(operation.invoked_ns))
            .max()
            .unwrap_or(0)
    }
}

#[cfg(test)]
mod tests;
