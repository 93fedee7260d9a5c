//! Gathers the queued batches into Raft entries, and decides when the next entry may be proposed.
//!
//! Invariant: batches leave the queue in their order, with at most [`ENTRIES_IN_FLIGHT_MAX`] entries in flight.

use floe_model::LeaderEpoch;
use floe_model::limits::{ENTRY_BATCHES_MAX, ENTRY_BYTES_MAX};

use super::{AcceptedBatch, ENTRIES_IN_FLIGHT_MAX, GATHERED_BYTES_MIN, NextEntry, Sequencer};

/// The size limit for an entry that holds more than one batch.
const SHARED_ENTRY_BYTES_MAX: usize = 1 << 20;
const _: () = assert!(SHARED_ENTRY_BYTES_MAX < ENTRY_BYTES_MAX);

impl Sequencer {
    /// Whether an entry may be proposed.
    pub(in crate::partition) fn has_next_entry(&self) -> bool {
        if self.allowance_bytes.is_some_and(|bytes| bytes <= 0) {
            return false;
        }
        let is_gathered =
            self.queued_bytes >= GATHERED_BYTES_MIN || self.queue.len() >= ENTRY_BATCHES_MAX;
        match self.entries_in_flight {
            0 => !self.queue.is_empty(),
            in_flight => in_flight < ENTRIES_IN_FLIGHT_MAX && is_gathered,
        }
    }

    /// Allows only `bytes` more to be proposed, less any excess over the previous allowance. `None` removes the limit.
    pub(in crate::partition) fn allow(&mut self, bytes: Option<i32>) {
        let excess_bytes = self.allowance_bytes.unwrap_or(0).min(0);
        self.allowance_bytes = bytes.map(|bytes| bytes + excess_bytes);
    }

    /// Takes the batches of the next entry from the queue, if an entry may be proposed now.
    pub(crate) fn next_entry(&mut self) -> Option<NextEntry> {
        if !self.has_next_entry() {
            return None;
        }
        // The entry keeps this vector in memory, and by default even a single batch would get room for four.
        let mut batches = Vec::with_capacity(self.queue.len().min(4));
        let (mut ids, mut bytes) = (Vec::new(), 0);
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
    }

    pub(super) fn leave_flight(&mut self, epoch: LeaderEpoch) {
        if epoch == self.epoch {
            self.entries_in_flight = self.entries_in_flight.saturating_sub(1);
        }
    }
}
