//! Gathers the queued batches into Raft entries, and decides when the next entry may be proposed.
//!
//! Invariant: batches leave the queue in their order, with at most [`floe_rpc::Pace::DEPTH_MAX`] entries in flight.

use std::time::Duration;

use floe_model::LeaderEpoch;
use floe_model::limits::{ENTRY_BATCHES_MAX, ENTRY_BYTES_MAX};

use super::{AcceptedBatch, ENTRIES_IN_FLIGHT_MAX, GATHERED_BYTES_MIN, NextEntry, Sequencer};

/// The number of small entries in flight while the followers are near.
const LANES: usize = 1;
/// The size limit for an entry that holds more than one batch.
const SHARED_ENTRY_BYTES_MAX: usize = 1 << 20;
const _: () = assert!(SHARED_ENTRY_BYTES_MAX < ENTRY_BYTES_MAX);

impl Sequencer {
    /// From when on the next entry may be proposed, or `None` if the passing of time alone does not allow one.
    pub(in crate::partition) fn next_entry_at(&self) -> Option<Duration> {
        let is_throttled = self.allowance_bytes.is_some_and(|bytes| bytes <= 0);
        if self.queue.is_empty() || is_throttled || self.is_held {
            return None;
        }

        let is_gathered =
            self.queued_bytes >= GATHERED_BYTES_MIN || self.queue.len() >= ENTRY_BATCHES_MAX;
        let entries_max = if is_gathered {
            ENTRIES_IN_FLIGHT_MAX
        } else {
            LANES
        };
        if self.entries_in_flight < entries_max {
            return Some(Duration::ZERO);
        }

        self.pace.next_at(LANES, self.entries_in_flight)
    }

    /// Whether a proposed entry has no outcome yet.
    pub(in crate::partition) fn has_entry_in_flight(&self) -> bool {
        self.entries_in_flight > 0
    }

    /// Allows only `bytes` more to be proposed, less any excess over the previous allowance. `None` removes the limit.
    pub(in crate::partition) fn allow(&mut self, bytes: Option<i32>) {
        let excess_bytes = self.allowance_bytes.unwrap_or(0).min(0);
        self.allowance_bytes = bytes.map(|bytes| bytes + excess_bytes);
    }

    /// Takes the batches of the next entry from the queue, if an entry may be proposed now.
    pub(crate) fn next_entry(&mut self, now: Duration) -> Option<NextEntry> {
        if now < self.next_entry_at()? {
            return None;
        }

        let count_max = self.queue.len().min(ENTRY_BATCHES_MAX);
        let mut batches = Vec::with_capacity(count_max);
        let mut ids = Vec::with_capacity(count_max);
        let mut bytes = 0;
        let mut wants_local = false;
        while let Some((_, batch)) = self.queue.front() {
            bytes += batch.size_bytes();
            let full = batches.len() == ENTRY_BATCHES_MAX || bytes > SHARED_ENTRY_BYTES_MAX;
            if full && !batches.is_empty() {
                break;
            }

            let (id, batch) = self.queue.pop_front().expect("the queue has a front");
            self.queued_bytes -= batch.size_bytes();
            if let Some(bytes) = &mut self.allowance_bytes {
                *bytes -= i32::try_from(batch.size_bytes()).unwrap_or(0);
            }

            wants_local |= self
                .accepted
                .get(&id)
                .is_some_and(AcceptedBatch::wants_local);
            ids.push(id);
            batches.push(batch);
        }

        self.entries_in_flight += 1;
        self.pace.note_sent(LANES, now);
        self.check_invariants();

        Some(NextEntry {
            epoch: self.epoch,
            wants_local,
            ids,
            batches,
        })
    }

    /// Puts the batches of an entry back at the front of the queue, because the journal had no space for it.
    pub(crate) fn put_back(&mut self, entry: NextEntry) {
        self.leave_flight(entry.epoch);
        for (id, batch) in entry.ids.into_iter().zip(entry.batches).rev() {
            self.queued_bytes += batch.size_bytes();
            self.queue.push_front((id, batch));
        }
        self.check_invariants();
    }

    pub(super) fn leave_flight(&mut self, epoch: LeaderEpoch) {
        if epoch == self.epoch {
            self.entries_in_flight = self.entries_in_flight.saturating_sub(1);
        }
    }
}
