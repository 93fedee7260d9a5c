//! The building blocks of findings: references to operations, times, and dependencies between operations.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Key, Value};

/// An operation, by the index of its invocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OperationIndex(pub u64);

impl fmt::Display for OperationIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A time of the run, ns since its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Moment(pub u64);

/// Why one operation happened before another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Dependency {
    /// The earlier operation wrote the value directly before the later operation's value.
    Ww,
    /// The other read what it wrote.
    Wr,
    /// One process did both, in this order.
    Process,
    /// The earlier operation completed before the later one was invoked.
    Realtime,
}

/// One step of a cycle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The earlier operation.
    pub from: OperationIndex,
    /// The later.
    pub to: OperationIndex,
    /// Why it is later.
    pub because: Dependency,
    /// For `ww` and `wr`, the log in which the dependency appears.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Key>,
    /// The value that shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Value>,
}
