//! Checks the order of a log's watermarks after each change, in debug builds.
//!
//! The checks take constant time. They also hold for a damaged log, because recovery derives the watermarks from the
//! entries that it could read.

use crate::log::position::next_index;
use crate::log::state::LogState;

impl LogState {
    /// Panics in a debug build if an invariant of the [log's state](crate::log::state) is violated.
    #[track_caller]
    pub(crate) fn check_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }

        let start = self.start.next_index();
        let written = self.written.next_index();
        let applied = self.applied.next_index();
        let appended = self.tail.end().next_index();
        assert!(
            [start, written, applied, appended].is_sorted(),
            "watermarks out of order: start {start:?}, written {written:?}, applied {applied:?}, appended {appended:?}"
        );

        // A snapshot moves `start` and `written` before the journal has made it durable.
        let durable = next_index(self.durable);
        assert!(
            [written, durable.max(start), appended].is_sorted(),
            "durable {durable:?} is not between written {written:?} and appended {appended:?}"
        );

        let durable_start = self.durable_start.next_index();
        let wanted_start = self.wanted_start.next_index();
        assert!(
            [durable_start, start, wanted_start, applied].is_sorted(),
            "log starts out of order: durable {durable_start:?}, current {start:?}, wanted {wanted_start:?}, applied {applied:?}"
        );

        // Such a log has dropped its entries from memory.
        if self.deleted || self.rescued {
            return;
        }

        if let Some(first) = self.suspended_entries().first() {
            assert_eq!(
                first.id.index, appended,
                "the log has changed while its end is suspended"
            );
        }

        let in_memory_from = self.tail.front().next_index();
        assert!(
            in_memory_from <= written,
            "the entries from {written:?} to {in_memory_from:?} are neither in memory nor in a segment"
        );
        assert!(
            (self.uncommitted_bytes == 0) == (applied == appended),
            "{} uncommitted bytes between applied {applied:?} and appended {appended:?}",
            self.uncommitted_bytes
        );
    }
}

#[cfg(test)]
#[cfg(debug_assertions)]
mod tests {
    use floe_model::LogId;

    use super::*;
    use crate::log::position::LogPosition;

    #[test]
    #[should_panic(expected = "watermarks out of order")]
    fn an_entry_that_is_written_before_it_is_applied_is_noticed() {
        let mut state = LogState::new(LogPosition::ORIGIN);
        state.written.id = Some(LogId::default());

        state.check_invariants();
    }
}
