//! Finishes a backlog without delivering it.
//!
//! Invariant: locked, held and dead records are left alone, so a purge loses no dead letter. It interrupts a job only if
//! the previous leader has left no hold, as after a crash, and the consumer has not claimed the record yet.

use floe_model::Offset;

use super::Delivery;
use crate::Step;
use crate::ranges::length;

impl Delivery {
    /// Finishes the offsets below `before` that are new, due or in their backoff, and returns how many there were.
    /// While held records wait for their claims, it does nothing and returns no count.
    pub fn purge(&mut self, before: Offset) -> (Option<u64>, Vec<Step>) {
        if self.awaits_claims() {
            return (None, Vec::new());
        }

        let due = self.available.take(Offset::ZERO..before);
        let waiting = self.waiting.take(Offset::ZERO..before);
        let mut purged: Vec<_> = due.into_iter().map(|(offsets, _)| offsets).collect();
        purged.extend(waiting.into_iter().map(|(offsets, _)| offsets));

        if self.cursor < before {
            purged.push(self.cursor..before);
            self.cursor = before;
        }

        let count = purged.iter().map(length).sum();
        let steps = purged
            .into_iter()
            .map(|offsets| self.finish(offsets))
            .collect();

        self.check_invariants();
        (Some(count), steps)
    }
}
