//! A leader's view of one share partition: which records may be delivered, and who holds their locks.
//!
//! It is created from the replicated state once in a leader epoch. The leader must commit the returned steps in their
//! order, and report each with [`Delivery::committed`].
//!
//! Invariants:
//! - An offset below `cursor` is in at most one of the five maps, and is finished if it is in none.
//! - A record whose step is being committed neither expires nor is delivered.

mod locking;
mod outcomes;

use std::ops::Range;
use std::sync::Arc;

use floe_model::Offset;

pub use self::locking::{Acquired, Demand, Read};
pub use self::outcomes::{Acknowledgement, NotLocked, Outcome};
use crate::ranges::{Ranges, length};
use crate::{Backoff, SharePartition, Step};

/// A group's settings, and the limits of a share partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// How long a lock lasts.
    pub lock_ms: u32,
    /// After this many failed deliveries, a record is given up.
    pub deliveries_max: u16,
    /// The limit on locked records.
    pub locks_max: u64,
    /// At this number of open records, no new ones are delivered.
    pub open_max: u64,
    /// At this number of records that wait for their dead letters, nothing is delivered.
    pub dead_max: u64,
    /// The backoff after the first failure. It doubles with each further one.
    pub backoff_ms: u32,
    /// The longest backoff.
    pub backoff_max_ms: u32,
    /// Whether a record that is given up gets a dead letter.
    pub has_dead_letters: bool,
}

/// The current time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// The leader's monotonic clock, to which all deadlines refer.
    pub monotonic_ms: i64,
    /// Milliseconds since the Unix epoch.
    pub wall_ms: i64,
}

/// A consumer that can hold locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lock {
    holder: Holder,
    failures: u16,
    until_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Waiting {
    failures: u16,
    until_ms: i64,
}

/// Records that wait for their dead letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadRecords {
    /// The number of their deliveries.
    pub deliveries: u16,
    /// Why they were given up.
    pub reason: Arc<str>,
}

/// How many records of a share partition are in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Those that a consumer holds.
    pub locked: u64,
    /// Those in their backoff.
    pub waiting: u64,
    /// Those that wait for their dead letters.
    pub dead: u64,
    /// All open records, including those above.
    pub open: u64,
}

/// Why a record cannot be reopened now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReopenRefusal {
    /// It is about to be finished.
    Settling,
    /// The share partition has too many open records.
    Full,
}

/// The leader's state of one share partition.
#[derive(Clone, Debug)]
pub struct Delivery {
    log_start: Offset,
    /// The first offset that has been neither delivered nor passed.
    cursor: Offset,
    /// The records that are due, with their failed deliveries.
    available: Ranges<u16>,
    locked: Ranges<Lock>,
    committing: Ranges<()>,
    waiting: Ranges<Waiting>,
    dead: Ranges<DeadRecords>,
    /// No lock or backoff ends before this time.
    deadline_ms: Option<i64>,
    discarded: u64,
}

impl Delivery {
    /// Takes over the replicated state. The locks of earlier leaders are gone, so their records are due.
    #[must_use]
    pub fn resume(state: &SharePartition, now: Now) -> Self {
        let mut delivery = Self {
            log_start: Offset::ZERO,
            cursor: state.next,
            available: Ranges::default(),
            locked: Ranges::default(),
            committing: Ranges::default(),
            waiting: Ranges::default(),
            dead: Ranges::default(),
            deadline_ms: None,
            discarded: 0,
        };
        for (offsets, open) in state.open.iter() {
            match &open.dead {
                Some(reason) => delivery.add_dead(offsets, open.failures, reason),
                None => delivery.add_open(offsets, open.failures, open.backoff, now),
            }
        }
        delivery
    }

    fn add_dead(&mut self, offsets: Range<Offset>, deliveries: u16, reason: &Arc<str>) {
        let reason = Arc::clone(reason);
        self.dead
            .insert(offsets, DeadRecords { deliveries, reason });
    }

    fn add_open(&mut self, offsets: Range<Offset>, failures: u16, backoff: Backoff, now: Now) {
        let left_ms = backoff.until_ms.saturating_sub(now.wall_ms);
        match left_ms.min(backoff.length_ms.into()) {
            ..=0 => self.available.insert(offsets, failures),
            left_ms => {
                let until_ms = now.monotonic_ms + left_ms;
                self.waiting.insert(offsets, Waiting { failures, until_ms });
                self.note_deadline(until_ms);
            }
        }
    }

    fn note_deadline(&mut self, at_ms: i64) {
        self.deadline_ms = Some(self.deadline_ms.map_or(at_ms, |it| it.min(at_ms)));
    }

    /// When [`Self::tick`] must be called, by the monotonic clock.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<i64> {
        self.deadline_ms
    }

    /// Whether no record is due again, and none below `end` is new. The limits of [`Rules`] play no part in this.
    #[must_use]
    pub fn is_drained(&self, end: Offset) -> bool {
        self.cursor >= end && self.available.offset_count() == 0
    }

    /// The number of records in each state.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let (locked, waiting) = (self.locked.offset_count(), self.waiting.offset_count());
        let others = self.available.offset_count() + self.committing.offset_count();
        let dead = self.dead.offset_count();
        Counts {
            locked,
            waiting,
            dead,
            open: locked + waiting + dead + others,
        }
    }

    /// Notes that a step which this value has returned is committed.
    pub fn committed(&mut self, step: &Step, now: Now) {
        let (Step::Finish(offsets)
        | Step::Reopen(offsets)
        | Step::Fail { offsets, .. }
        | Step::Dead { offsets, .. }) = step
        else {
            return;
        };
        // A trim may have removed some of the records meanwhile.
        for (offsets, ()) in self.committing.take(offsets.clone()) {
            match step {
                Step::Fail {
                    failures, backoff, ..
                } => self.add_open(offsets, *failures, *backoff, now),
                Step::Dead {
                    failures, reason, ..
                } => self.add_dead(offsets, *failures, reason),
                Step::Reopen(_) => self.available.insert(offsets, 0),
                Step::Begin { .. } | Step::Finish(_) | Step::Drop => {}
            }
        }
    }

    /// Ends the locks and backoffs that are over.
    pub fn tick(&mut self, rules: &Rules, now: Now) -> Vec<Step> {
        if self
            .deadline_ms
            .is_none_or(|at_ms| now.monotonic_ms < at_ms)
        {
            return Vec::new();
        }
        for (offsets, it) in self.waiting.take_if(|it| it.until_ms <= now.monotonic_ms) {
            self.available.insert(offsets, it.failures);
        }
        let expired = self.locked.take_if(|it| it.until_ms <= now.monotonic_ms);
        let locks = self.locked.iter().map(|(_, it)| it.until_ms);
        self.deadline_ms = locks
            .chain(self.waiting.iter().map(|(_, it)| it.until_ms))
            .min();
        self.fail_all(expired, rules, now)
    }

    /// Forgets the records below the log start offset. Returns how many of those were not being finished.
    pub fn trim_before(&mut self, start: Offset) -> u64 {
        if start <= self.log_start {
            return 0;
        }
        let undelivered = length(&(self.cursor..start));
        (self.log_start, self.cursor) = (start, self.cursor.max(start));
        self.committing.trim(start);
        let held = self.locked.trim(start) + self.dead.trim(start);
        undelivered + held + self.available.trim(start) + self.waiting.trim(start)
    }

    /// The records that wait for their dead letters, in offset order.
    pub fn dead(&self) -> impl Iterator<Item = (Range<Offset>, &DeadRecords)> {
        self.dead.iter()
    }

    /// Finishes the dead records within `offsets`, because their dead letters are committed.
    pub fn finish_dead(&mut self, offsets: Range<Offset>) -> Vec<Step> {
        let dead = self.dead.take(offsets).into_iter();
        dead.map(|(offsets, _)| self.finish(offsets)).collect()
    }

    fn finish(&mut self, offsets: Range<Offset>) -> Step {
        self.committing.insert(offsets.clone(), ());
        Step::Finish(offsets)
    }

    /// Opens a finished record again. There is no step if it is going to be delivered anyway, or has been removed.
    ///
    /// # Errors
    /// See [`ReopenRefusal`].
    pub fn reopen(&mut self, offset: Offset, rules: &Rules) -> Result<Option<Step>, ReopenRefusal> {
        if self.dead.contains(offset) || self.committing.contains(offset) {
            return Err(ReopenRefusal::Settling);
        }
        if !(self.log_start..self.cursor).contains(&offset)
            || self.available.contains(offset)
            || self.locked.contains(offset)
            || self.waiting.contains(offset)
        {
            return Ok(None);
        }
        if self.counts().open >= rules.open_max {
            return Err(ReopenRefusal::Full);
        }
        self.committing.insert(offset..offset + 1, ());
        Ok(Some(Step::Reopen(offset..offset + 1)))
    }
}
