//! The result of checking a history.
//!
//! Invariant: a run is `Valid` only if it could have exposed an anomaly. Each reason to doubt that is a
//! [`Doubt`], and any doubt turns `Valid` into `Unknown`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Anomaly, AnomalyKind, Key};

/// What a run showed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// No anomaly, in a run that could have shown one.
    Valid,
    /// At least one anomaly.
    Invalid,
    /// No anomaly, but the run shows nothing.
    Unknown,
}

impl Verdict {
    /// The exit code of a command with this verdict.
    #[must_use]
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Valid => 0,
            Self::Invalid => 1,
            Self::Unknown => 5,
        }
    }

    /// The name in documents.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Invalid => "invalid",
            Self::Unknown => "unknown",
        }
    }
}

/// Why a run without anomalies shows nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(tag = "doubt", rename_all = "kebab-case")]
pub enum Doubt {
    /// Nothing was acknowledged.
    #[error("no record was acknowledged")]
    NothingSent,
    /// Fewer than one operation in a hundred succeeded.
    #[error("only {ok} of {all} operations succeeded")]
    MostlyFailed {
        /// Operations that succeeded.
        ok: u64,
        /// All operations of clients.
        all: u64,
    },
    /// Fewer operations succeeded than the plan asks for.
    #[error("only {ok} operations succeeded, but the run requires {planned}")]
    TooFewOperations {
        /// Operations that succeeded.
        ok: u64,
        /// Operations planned at least.
        planned: u64,
    },
    /// The final read did not reach the end of a key that has acknowledged values.
    #[error("the final read did not reach the end of {key}")]
    NotDrained {
        /// The key.
        key: Key,
    },
    /// A missing value was acknowledged without an offset, so it may have been either trimmed or lost.
    #[error(
        "{key} was trimmed, and it is unknown whether that explains all of its missing records"
    )]
    PerhapsTrimmed {
        /// The key.
        key: Key,
    },
    /// The faults of the plan did not land.
    #[error("only {landed} faults landed, but the run requires {planned}")]
    FaultsMissing {
        /// Faults that landed.
        landed: u64,
        /// Faults planned at least.
        planned: u64,
    },
    /// An event that the plan requires did not occur often enough.
    #[error("the event {what} occurred {seen} times, but the run requires {planned}")]
    CoverageMissed {
        /// What.
        what: String,
        /// How often it was seen.
        seen: u64,
        /// How often it had to be.
        planned: u64,
    },
    /// No client tried to write a key after all faults were healed.
    #[error("no client tried to write to {key} after the faults were healed")]
    NotTriedAfterHeal {
        /// The key.
        key: Key,
    },
    /// The linearizability search for an item of metadata had too many possible orders.
    #[error("{name} had too many concurrent operations for the linearizability check")]
    SearchExhausted {
        /// The piece of metadata.
        name: String,
    },
    /// The checker itself is in doubt.
    #[error("the checker failed its self-test: it did not detect a deliberately removed record")]
    PlantedLossMissed,
}

/// The findings of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// How many there are.
    pub count: u64,
    /// The first of them.
    pub examples: Vec<Anomaly>,
}

/// How long one key could not be written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Downtime {
    /// The number of outages: periods in which a producer waited too long for an acknowledgement.
    pub windows: u64,
    /// The longest, ms.
    pub longest_ms: u64,
    /// All, ms.
    pub total_ms: u64,
}

/// What is worth knowing and not wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observations {
    /// The maximum age of an acknowledged value that a poll could have returned and did not.
    pub realtime_lag_max_ms: u64,
    /// The 99th percentile of that age over all polls.
    pub realtime_lag_p99_ms: u64,
    /// Values that one member of a group polled more than once.
    pub consumed_again: u64,
    /// The highest number of times that a member polled the same value.
    pub consume_count_max: u64,
    /// The number of other producers' writes that were stored between the values of one send.
    pub internal_send_skips: u64,
    /// Forward jumps between two polls of a group member, which a rebalance explains.
    pub subscribed_poll_skips: u64,
    /// Backward jumps between two polls of a group member, which a rebalance explains.
    pub subscribed_nonmonotonic_polls: u64,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The verdict.
    pub verdict: Verdict,
    /// What is wrong, by kind.
    pub anomalies: BTreeMap<AnomalyKind, Findings>,
    /// Why the run may show nothing.
    pub doubts: Vec<Doubt>,
    /// Operations of clients.
    pub operations: u64,
    /// Those that succeeded.
    pub operations_ok: u64,
    /// Values acknowledged.
    pub sent_ok: u64,
    /// Values of sends whose outcome nobody knows.
    pub sent_unknown: u64,
    /// Values read by successful polls, repetitions included.
    pub polled_ok: u64,
    /// Acknowledged values that are gone.
    pub lost: u64,
    /// Faults that landed.
    pub faults_landed: u64,
    /// Faults that landed, by kind.
    pub faults: BTreeMap<String, u64>,
    /// How long each key could not be written.
    pub downtime: BTreeMap<Key, Downtime>,
    /// What is worth knowing and not wrong.
    pub observations: Observations,
}
