//! Withholds new records until the group's delivery delay has passed (ADR 108).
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
        let step = if length_ms == delay.length_ms {
            None
        } else {
            Some(Step::Delay { length_ms })
        };
        if length_ms == 0 {
            *delay = Delay::new(0);
            return step;
        }

        delay.length_ms = length_ms;
        delay.observed.note(end, now.monotonic_ms, length_ms);

        // A record is due if it had arrived by the cutoff of either clock.
        let replicated = &state.history.arrivals;
        let wall_cutoff_ms = now.wall_ms - i64::from(length_ms);
        let monotonic_cutoff_ms = now.monotonic_ms - i64::from(length_ms);
        let due_before = self
            .cursor
            .max(replicated.end_at(wall_cutoff_ms))
            .max(delay.observed.end_at(monotonic_cutoff_ms));
        delay.due_before = due_before;

        // The first withheld record becomes due when one of the cutoffs reaches its arrival.
        let due_at_ms = |arrivals: &Arrivals, cutoff_ms: i64| {
            let wait_ms = arrivals.time_of(due_before)?.saturating_sub(cutoff_ms);
            Some(now.monotonic_ms.saturating_add(wait_ms))
        };
        let due_times_ms = [
            due_at_ms(replicated, wall_cutoff_ms),
            due_at_ms(&delay.observed, monotonic_cutoff_ms),
        ];
        delay.next_due_ms = due_times_ms.into_iter().flatten().min();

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
