//! Checks a [`Delivery`] after each change, in debug builds only.
//!
//! Invariants:
//! - Every open record lies between the log start offset and the cursor.
//! - An open record is in exactly one state, so a locked record cannot be delivered to a second consumer.
//! - A blocked record follows an open one with its key, whose end makes it due.
//! - The deadline is no later than the end of any lock or backoff, so none of them lasts forever.

use std::ops::Range;

use floe_model::Offset;

use super::Delivery;
use crate::ranges::Ranges;

/// Only this many ranges of each state are examined, so that the cost does not grow with a backlog of retries.
const CHECKED_RANGES_MAX: usize = 32;

impl Delivery {
    pub(super) fn check_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }

        self.check_state("available", &self.available);
        self.check_state("locked", &self.locked);
        self.check_state("committing", &self.committing);
        self.check_state("waiting", &self.waiting);
        self.check_state("dead", &self.dead);
        self.check_state("blocked", &self.blocked);

        for offsets in self.blocked.offsets().take(CHECKED_RANGES_MAX) {
            let successor = self
                .order
                .as_ref()
                .and_then(|it| it.first_successor(&offsets));
            assert!(
                successor == Some(offsets.start),
                "no earlier record blocks {offsets:?}"
            );
        }
        for (offsets, lock) in self.locked.iter().take(CHECKED_RANGES_MAX) {
            self.check_deadline(&offsets, lock.until_ms);
        }
        for (offsets, waiting) in self.waiting.iter().take(CHECKED_RANGES_MAX) {
            self.check_deadline(&offsets, waiting.until_ms);
        }
    }

    fn check_state<V: Clone + Eq>(&self, name: &str, ranges: &Ranges<V>) {
        let Some(first) = ranges.first_offset() else {
            return;
        };
        assert!(
            self.log_start <= first && !ranges.overlaps(&(self.cursor..Offset(i64::MAX))),
            "{name} records lie outside of {}..{}: {self:?}",
            self.log_start,
            self.cursor
        );

        for (offsets, _) in ranges.iter().take(CHECKED_RANGES_MAX) {
            let state_count = u8::from(self.available.overlaps(&offsets))
                + u8::from(self.locked.overlaps(&offsets))
                + u8::from(self.committing.overlaps(&offsets))
                + u8::from(self.waiting.overlaps(&offsets))
                + u8::from(self.blocked.overlaps(&offsets))
                + u8::from(self.dead.overlaps(&offsets));
            assert!(
                state_count == 1,
                "the {name} records {offsets:?} are also in another state: {self:?}"
            );
        }
    }

    fn check_deadline(&self, offsets: &Range<Offset>, until_ms: i64) {
        assert!(
            self.deadline_ms
                .is_some_and(|deadline_ms| deadline_ms <= until_ms),
            "the deadline {:?} misses the lock or backoff of {offsets:?}, which ends at {until_ms}",
            self.deadline_ms
        );
    }
}

#[cfg(test)]
#[cfg(debug_assertions)]
mod tests {
    use super::*;
    use crate::delivery::Lock;
    use crate::{Holder, Now, SharePartition};

    fn with_four_locked_records() -> Delivery {
        let lock = Lock {
            holder: Holder(1),
            failures: 0,
            until_ms: 100,
            is_native: false,
        };
        let mut delivery = Delivery::resume(&SharePartition::default(), Now::default());
        delivery.cursor = Offset(4);
        delivery.add_lock(Offset(0)..Offset(4), lock);
        delivery
    }

    #[test]
    #[should_panic(expected = "also in another state")]
    fn a_locked_record_must_not_be_available() {
        let mut delivery = with_four_locked_records();
        delivery.available.insert(Offset(2)..Offset(3), 0);
        delivery.check_invariants();
    }

    #[test]
    #[should_panic(expected = "locked records lie outside")]
    fn a_locked_record_must_not_count_as_new() {
        let mut delivery = with_four_locked_records();
        delivery.cursor = Offset(3);
        delivery.check_invariants();
    }

    #[test]
    #[should_panic(expected = "misses the lock")]
    fn a_lock_must_expire_on_time() {
        let mut delivery = with_four_locked_records();
        delivery.deadline_ms = Some(101);
        delivery.check_invariants();
    }
}
