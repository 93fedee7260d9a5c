//! Withholds new records until the group's delivery delay has passed (ADR 89).
//!
//! The replicated arrival times outlast leaders, but follow the log's time, which stands still after a clock was ahead.
//! The leader therefore also notes arrivals by its monotonic clock, and a record is due when either says so.
//!
//! Invariant: a delayed record is not open, so it takes no memory and counts toward no limit.

use floe_model::Offset;

use super::{Delivery, Now, Rules};
use crate::arrivals::Arrivals;
use crate::{SharePartition, Step};

#[derive(Clone, Debug)]
pub(super) struct Delay {
    /// The length in the newest [`Step::Delay`], which may not be committed yet.
    length_ms: u32,
    observed: Arrivals,
    /// The first offset that is withheld.
    pub(super) due_before: Offset,
    /// When more records become due, by the monotonic clock.
    next_due_ms: Option<i64>,
}

impl Delay {
    pub(super) fn new(length_ms: u32) -> Self {
        Self {
            length_ms,
            observed: Arrivals::default(),
            due_before: Offset(i64::MAX),
            next_due_ms: None,
        }
    }
}

impl Delivery {
    /// Whether [`Self::follow_delay`] must be called before each decision.
    #[must_use]
    pub fn has_delay(&self, rules: &Rules) -> bool {
        rules.delay_ms > 0 || self.delay.length_ms > 0
    }

    /// Determines which records are due in a log that ends at `end`. The step tells the replicas of a changed delay.
    pub fn follow_delay(
        &mut self,
        state: &SharePartition,
        end: Offset,
        rules: &Rules,
        now: Now,
    ) -> Option<Step> {
        let length_ms = rules.delay_ms;
        let delay = &mut self.delay;
        let step = (length_ms != delay.length_ms).then_some(Step::Delay { length_ms });
        if length_ms == 0 {
            *delay = Delay::new(0);
            return step;
        }

        delay.length_ms = length_ms;
        delay.observed.note(end, now.monotonic_ms, length_ms);
        let cutoffs = [
            (&state.history.arrivals, now.wall_ms - i64::from(length_ms)),
            (&delay.observed, now.monotonic_ms - i64::from(length_ms)),
        ];

        let ends = cutoffs
            .iter()
            .map(|(arrivals, cutoff_ms)| arrivals.end_at(*cutoff_ms));
        let due_before = ends.fold(self.cursor, Offset::max);
        let waits_ms = cutoffs.iter().filter_map(|(arrivals, cutoff_ms)| {
            Some(arrivals.time_of(due_before)?.saturating_sub(*cutoff_ms))
        });

        delay.next_due_ms = waits_ms.min().map(|it| now.monotonic_ms.saturating_add(it));
        delay.due_before = due_before;
        step
    }

    /// Whether all new records below `end` wait for the timer. One whose arrival is not noted yet needs a visit first.
    pub(super) fn withholds_all(&self, end: Offset) -> bool {
        self.withheld_until_ms().is_some() && end <= self.delay.observed.end()
    }

    /// When the next new record becomes due, if it is being withheld.
    pub(super) fn withheld_until_ms(&self) -> Option<i64> {
        if self.cursor < self.delay.due_before {
            return None;
        }
        self.delay.next_due_ms
    }
}
