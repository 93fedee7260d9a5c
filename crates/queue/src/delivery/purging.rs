//! Finishes a backlog without delivering it.
//!
//! Invariant: locked, held and dead records are left alone, so a purge loses no dead letter. It interrupts a job only if
//! the previous leader has left no hold, as after a crash, and the consumer has not claimed the record yet.

use floe_model::Offset;

use super::Delivery;
use crate::Step;

impl Delivery {
    /// Finishes the offsets below `before` that are new, due, blocked or in their backoff, and returns how many there were.
    /// While held records wait for their claims, it does nothing and returns no count.
    pub fn purge(&mut self, before: Offset) -> (Option<u64>, Vec<Step>) {
        if self.awaits_claims() {
            return (None, Vec::new());
        }

        let committing_before = self.committing.offset_count();
        let mut steps = self.finish_undelivered(Offset::ZERO..before);
        if self.cursor < before {
            steps.push(self.finish(self.cursor..before));
            self.cursor = before;
        }

        let count = self.committing.offset_count() - committing_before;
        self.check_invariants();
        (Some(count), steps)
    }
}
