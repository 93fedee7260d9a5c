//! Records what clients observed of a cluster, and checks that history for anomalies.
//!
//! A workload records the invocation and the outcome of every operation in a [`History`]. [`check`] decides
//! from the history alone whether records were lost, duplicated, reordered or invented, and [`report`] presents
//! the result.
//!
//! Invariants:
//! - The checker shares no code with the broker. It is a pure function whose time and memory are linear in the
//!   history.
//! - The verdict is `valid` only if the run could have exposed an anomaly. Too few operations, no faults or a
//!   missing final read make it `unknown`.

mod anomaly;
mod availability;
mod canary;
mod checker;
mod evidence;
mod history;
pub mod live;
pub mod report;
#[cfg(test)]
mod story;
mod verdict;
mod version_order;

pub use anomaly::{Anomaly, AnomalyKind, Dependency, Link, Moment, OperationIndex};
pub use canary::{finds_planted_loss, judge};
pub use checker::check;
pub use history::{
    Access, Action, Batch, Event, Header, History, HistoryError, Identity, Join, Key, Loss,
    NodeChange, Operation, Place, Plan, PolledValues, Positions, Produce, Protocol, Recorder,
    Replica, SCHEMA, SentValue, Stage, Step, TopicChange, Value, Watermarks, read_history,
};
pub use verdict::{Doubt, Downtime, Findings, Observations, Report, Verdict};
