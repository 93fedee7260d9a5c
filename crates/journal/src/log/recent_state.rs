//! Keeps a snapshot of a partition's state machine from near the end of its log, from which a restart replays.
//!
//! A [checkpoint saves it](crate::background::recent_states). It only shortens the replay, so it may be lost at any time.
//!
//! Invariants:
//! - At most two snapshots are kept, and a snapshot is returned only if its entries are applied and durable.
//! - A snapshot that a checkpoint could save is not replaced by one that it cannot save yet.

use bytes::Bytes;
use floe_model::LogId;

use crate::log::position::LogPosition;

/// The next snapshot is due after this many bytes of entries for each byte of the last one, which bounds their cost.
const ENTRY_BYTES_PER_STATE_BYTE: u64 = 16;
/// A restart reads at least a page anyway.
const INTERVAL_BYTES_MIN: u64 = 4 << 10;

/// The newest snapshots of one log.
#[derive(Default)]
pub(crate) struct RecentState {
    /// The newest one whose entries were seen to be durable.
    settled: Option<(LogPosition, Bytes)>,
    /// A later one. A leader applies entries that only its followers have synced.
    pending: Option<(LogPosition, Bytes)>,
    applied_bytes: u64,
    last_size_bytes: u64,
    /// Whether the group's directory has the file for a large snapshot.
    pub(crate) has_file: bool,
}

impl RecentState {
    /// Counts applied entries, and returns whether a snapshot is due. The entries up to `floor` are durable.
    pub(crate) fn note_applied(&mut self, size_bytes: u64, floor: Option<LogId>) -> bool {
        self.applied_bytes += size_bytes;
        let interval_bytes = ENTRY_BYTES_PER_STATE_BYTE * self.last_size_bytes;
        if self.applied_bytes < interval_bytes.max(INTERVAL_BYTES_MIN) {
            return false;
        }

        self.settle(floor);
        self.pending.is_none()
    }

    /// Keeps the snapshot that was taken at `position`.
    pub(crate) fn keep(&mut self, position: LogPosition, state: Bytes, floor: Option<LogId>) {
        self.applied_bytes = 0;
        self.last_size_bytes = state.len() as u64;

        self.settle(floor);
        self.pending = Some((position, state));
        self.settle(floor);
    }

    /// The newest snapshot that covers no entry after `floor`.
    pub(crate) fn at(&self, floor: Option<LogId>) -> Option<(LogPosition, Bytes)> {
        let mut newest_first = self.pending.iter().chain(&self.settled);
        newest_first.find(|(at, _)| at.id <= floor).cloned()
    }

    /// Frees the snapshots up to the entry `last`.
    pub(crate) fn release(&mut self, last: Option<LogId>) {
        self.pending.take_if(|(at, _)| at.id <= last);
        self.settled.take_if(|(at, _)| at.id <= last);
    }

    fn settle(&mut self, floor: Option<LogId>) {
        if let Some(durable) = self.pending.take_if(|(at, _)| at.id <= floor) {
            self.settled = Some(durable);
        }
    }
}

#[cfg(test)]
mod tests {
    use floe_model::{LogIndex, Term};

    use super::*;

    fn after(index: u64) -> LogPosition {
        let id = LogId {
            term: Term(1),
            index: LogIndex(index),
        };
        LogPosition {
            id: Some(id),
            ..LogPosition::ORIGIN
        }
    }

    #[test]
    fn a_leader_whose_disk_always_lags_still_has_a_recent_state() {
        const LAG_ENTRIES: u64 = 5;
        let mut recent = RecentState::default();

        for index in LAG_ENTRIES..100 {
            let floor = after(index - LAG_ENTRIES).id;
            if recent.note_applied(INTERVAL_BYTES_MIN, floor) {
                recent.keep(after(index), Bytes::new(), floor);
            }

            if index >= 2 * LAG_ENTRIES {
                let saved = recent.at(floor).and_then(|(at, _)| at.id);
                assert!((after(index - 2 * LAG_ENTRIES).id..=floor).contains(&saved));
            }
        }
    }

    #[test]
    fn a_larger_state_is_taken_less_often() {
        let floor = after(0).id;
        let mut recent = RecentState::default();
        assert!(!recent.note_applied(INTERVAL_BYTES_MIN - 1, floor));
        assert!(recent.note_applied(1, floor));

        recent.keep(after(0), vec![0; 100_000].into(), floor);
        assert!(!recent.note_applied(1_599_999, floor));
        assert!(recent.note_applied(1, floor));
    }
}
