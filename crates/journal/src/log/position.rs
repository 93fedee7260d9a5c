//! A position in a Raft group's log, together with the next offset and the last append time.
//!
//! The three values are kept together because an append needs all of them. This makes offset and
//! append time assignment a pure function of the preceding log, and thus equal on all replicas.

use floe_model::{LogId, LogIndex, Offset};

/// The position after entry `id`, or the start of the log if `id` is `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogPosition {
    pub(crate) id: Option<LogId>,
    /// The offset that the next record gets.
    pub(crate) next_offset: Offset,
    /// The append time of the last entry, or `i64::MIN` if there is none.
    pub(crate) appended_at_ms: i64,
}

impl LogPosition {
    /// The position before the first entry of a log that starts at index 0.
    pub(crate) const ORIGIN: Self = Self {
        id: None,
        next_offset: Offset::ZERO,
        appended_at_ms: i64::MIN,
    };

    /// The index of the next entry.
    pub(crate) fn next_index(&self) -> LogIndex {
        next_index(self.id)
    }
}

/// The index after `id`.
pub(crate) fn next_index(id: Option<LogId>) -> LogIndex {
    id.map_or(LogIndex(0), |id| id.index.next())
}
