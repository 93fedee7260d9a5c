//! Remembers when the recent records of a partition arrived, so that their delivery can be delayed (ADR 108).
//!
//! Invariants:
//! - A record never counts as having arrived earlier than it did, and at most one interval later.
//! - The size depends on the number of intervals in a delay, not on the number of records.

use std::collections::VecDeque;

use floe_model::Offset;
use serde::{Deserialize, Serialize};

/// A delay is divided into this many intervals. Replicas must agree on it, so a change requires a feature level.
const INTERVALS: u32 = 200;

/// The offsets below `end` had arrived at `at_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Mark {
    end: Offset,
    at_ms: i64,
}

/// Arrival times by one clock, which must not go backward.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Arrivals {
    /// The delay of the offsets below this one is over, and their marks are gone.
    forgotten_before: Offset,
    marks: VecDeque<Mark>,
}

impl Arrivals {
    /// Notes that the log ends at `end`.
    pub(crate) fn note(&mut self, end: Offset, at_ms: i64, delay_ms: u32) {
        if end <= self.end() {
            return;
        }

        let outdated = self.count_until(at_ms.saturating_sub(delay_ms.into()));
        self.forgotten_before = self.end_of_first(outdated);
        self.marks.drain(..outdated);

        let interval_ms = i64::from(delay_ms.div_ceil(INTERVALS).max(1));
        let mark = Mark { end, at_ms };
        match self.marks.back_mut() {
            Some(last) if last.at_ms / interval_ms == at_ms / interval_ms => *last = mark,
            Some(_) | None => self.marks.push_back(mark),
        }
    }

    /// The end of all offsets that have been noted.
    pub(crate) fn end(&self) -> Offset {
        self.end_of_first(self.marks.len())
    }

    /// The end of the offsets that are known to have arrived by `at_ms`.
    pub(crate) fn end_at(&self, at_ms: i64) -> Offset {
        self.end_of_first(self.count_until(at_ms))
    }

    /// When an offset that is not forgotten arrived, if it has.
    pub(crate) fn time_of(&self, offset: Offset) -> Option<i64> {
        let index = self.marks.partition_point(|mark| mark.end <= offset);
        self.marks.get(index).map(|mark| mark.at_ms)
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.marks.len() * size_of::<Mark>()
    }

    fn count_until(&self, at_ms: i64) -> usize {
        self.marks.partition_point(|mark| mark.at_ms <= at_ms)
    }

    fn end_of_first(&self, count: usize) -> Offset {
        match count.checked_sub(1) {
            Some(last) => self.marks[last].end,
            None => self.forgotten_before,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::*;

    proptest! {
        #[test]
        fn few_marks_place_every_record_within_one_interval(
            delay_ms in 1..5_000_u32,
            pauses_ms in proptest::collection::vec(0..12_i64, 0..1_500),
        ) {
            let interval_ms = i64::from(delay_ms.div_ceil(INTERVALS));
            let mut arrivals = Arrivals::default();
            let mut times_ms = Vec::new();
            let mut now_ms = 0;

            for pause_ms in pauses_ms {
                now_ms += pause_ms;
                times_ms.push(now_ms);
                arrivals.note(Offset(times_ms.len() as i64), now_ms, delay_ms);

                let exact = |at_ms| Offset(times_ms.partition_point(|it| *it <= at_ms) as i64);
                let due_ms = now_ms - i64::from(delay_ms);
                assert!((exact(due_ms - interval_ms)..=exact(due_ms)).contains(&arrivals.end_at(due_ms)));
                assert!(arrivals.marks.len() <= INTERVALS as usize + 1);
            }
        }
    }
}
