//! The replicated state of a partition: its producers, leader epochs, log start offset and compaction marks.
//!
//! Invariants:
//! - The state is a pure function of the committed entries and reads no clock, so it is equal on all replicas
//!   at the same log index.
//! - The log start offset never decreases and never passes the high watermark.
//! - Log time, the latest timestamp of an applied entry, never decreases.

use floe_model::{LeaderEpoch, Offset};
use floe_record::{Entry, EntryBody};

use super::control::{CompactionMarks, Control};
use super::producer::{BatchIdentity, IDLE_STEP_MAX_MS, Producers};

/// The replicated state of a partition, apart from its records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PartitionState {
    /// Its idempotent producers.
    pub(crate) producers: Producers,
    /// Each leader epoch that has an entry, with the first offset written in it. Ascending.
    pub(crate) epochs: Vec<(LeaderEpoch, Offset)>,
    /// First readable offset.
    pub(crate) log_start_offset: Offset,
    /// One past the last applied record.
    pub(crate) next_offset: Offset,
    /// The largest `appended_at_ms` of all applied entries.
    pub(crate) log_time_ms: i64,
    /// How far the partition may be compacted.
    pub(crate) compaction: CompactionMarks,
}

impl PartitionState {
    /// Applies a committed entry.
    pub(crate) fn apply(&mut self, entry: &Entry) {
        let passed_ms = entry.appended_at_ms.saturating_sub(self.log_time_ms);
        if passed_ms > 0 {
            self.producers.postpone_expiry(passed_ms - IDLE_STEP_MAX_MS);
            self.log_time_ms = entry.appended_at_ms;
        }
        self.enter_epoch(entry);
        match &entry.body {
            EntryBody::Data(batches) => {
                for batch in batches {
                    if let Some(identity) = BatchIdentity::of(&batch.header()) {
                        self.producers
                            .record(&identity, batch.base_offset(), self.log_time_ms);
                    }
                }
            }
            EntryBody::Control(bytes) => match Control::decode(bytes) {
                Some(Control::TrimBefore(offset)) => self.trim_before(offset),
                Some(Control::CleanBefore(marks)) => self.clean_before(marks),
                None => {}
            },
            EntryBody::Blank | EntryBody::Membership(_) => {}
        }
        self.next_offset = entry.next_offset();
        self.producers.expire(self.log_time_ms);
    }

    /// Whether there is no record to read.
    pub(crate) fn is_empty(&self) -> bool {
        self.log_start_offset >= self.next_offset
    }

    fn enter_epoch(&mut self, entry: &Entry) {
        let Some(epoch) = LeaderEpoch::from_term(entry.term) else {
            return;
        };
        if self.epochs.last().is_none_or(|&(last, _)| last < epoch) {
            // Drop the previous leader epoch if it has no records, because the new epoch starts at the same offset.
            if self
                .epochs
                .last()
                .is_some_and(|&(_, first)| first == entry.base_offset)
            {
                self.epochs.pop();
            }
            self.epochs.push((epoch, entry.base_offset));
        }
    }

    fn clean_before(&mut self, marks: CompactionMarks) {
        let own = &mut self.compaction;
        own.before = own.before.max(marks.before.min(self.next_offset));
        own.tombstones_before = own
            .tombstones_before
            .max(marks.tombstones_before.min(own.before));
    }

    fn trim_before(&mut self, offset: Offset) {
        self.log_start_offset = self.log_start_offset.max(offset.min(self.next_offset));
        // Drop the epochs before the one that contains the log start offset.
        let start = self.log_start_offset;
        let below = self.epochs.partition_point(|&(_, first)| first <= start);
        self.epochs.drain(..below.saturating_sub(1));
    }
}

#[cfg(test)]
mod tests;
