//! Delays what would add to a partition's state while a replica's node has no budget for it.
//!
//! Invariants:
//! - A known producer is never delayed for the producer budget, and a transaction that is open in the partition can
//!   always continue and end.
//! - A delayed batch is refused with a retriable error, and no later batch of its producer overtakes it.
//! - A new producer counts against the budget from the moment when its first batch is queued.

use std::time::Duration;

use floe_model::ProducerId;

use super::Sequencer;
use crate::partition::producer::{BatchIdentity, Producers};

impl Sequencer {
    /// Whether the partition has no applied or pending batch or marker of the producer.
    pub(super) fn is_new(&self, id: ProducerId, producers: &Producers) -> bool {
        producers.get(id).is_none()
            && !self.unapplied.contains_key(&id)
            && !self.markers.contains_key(&id)
    }

    /// The number of producers once everything that is queued has been applied. Known producers with pending batches
    /// count twice, which errs on the safe side.
    pub(super) fn producer_count(&self, producers: &Producers) -> u64 {
        (producers.len() + self.unapplied.len() + self.markers.len()) as u64
    }

    /// Notes that a batch is refused because there is no room for it.
    pub(super) fn delay(&mut self, batch: BatchIdentity, is_new: bool, now: Duration) {
        // Remembering every new producer would take the memory that its refusal saves. The later batches of one that
        // is not remembered start the wait for a predecessor, which brings it into the table.
        if !is_new || self.missing.has(batch.producer_id) {
            self.missing.refused(batch, now);
        }
    }

    /// Charges the batch or marker that was queued last as a new producer, until it has an outcome.
    pub(super) fn reserve_for_newest(&mut self) {
        if let Some(mut newest) = self.accepted.last_entry() {
            newest.get_mut().reserved = Some(self.reservations.another(1));
        }
    }
}
