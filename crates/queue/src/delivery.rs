//! A leader's view of one share partition: which records may be delivered, and who holds their locks.
//!
//! It is created from the replicated state once in a leader epoch. The leader must commit the returned steps in their
//! order, and report each with [`Delivery::committed`].
//!
//! Invariants:
//! - An offset below `cursor` is in at most one of the six maps, and is finished if it is in none.
//! - A record whose step is being committed neither expires nor is delivered.

mod backoff;
mod delay;
mod handover;
mod invariants;
mod locking;
mod order;
mod outcomes;
mod purging;
mod reopening;

use std::ops::Range;
use std::sync::Arc;

use floe_model::Offset;

use self::delay::Delay;
pub use self::handover::Claim;
pub use self::locking::{Acquired, Demand, Read};
use self::order::Order;
pub use self::order::{KeyHash, KeyedRecord, Keys, LongestKey};
pub use self::outcomes::{Acknowledgement, NotLocked, Outcome};
pub use self::reopening::ReopenRefusal;
use crate::ranges::{Ranges, length};
use crate::redrives::Redrives;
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
    /// At this number of open records that are not blocked, no new ones are delivered.
    pub open_max: u64,
    /// The same applies at this number of blocked records.
    pub blocked_max: u64,
    /// At this number of records that wait for their dead letters, nothing is delivered.
    pub dead_max: u64,
    /// The backoff after the first failure. It doubles with each further one.
    pub backoff_ms: u32,
    /// The longest backoff.
    pub backoff_max_ms: u32,
    /// The largest part of a backoff that is cut off at random.
    pub jitter_percent: u32,
    /// How long after its arrival a record is first delivered.
    pub delay_ms: u32,
    /// Whether a record that is given up gets a dead letter.
    pub has_dead_letters: bool,
    /// Whether a record is blocked until the earlier ones with its key are finished.
    pub is_ordered: bool,
}

impl Rules {
    fn lock_end_ms(&self, now: Now) -> i64 {
        now.monotonic_ms + i64::from(self.lock_ms)
    }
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
    is_native: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Waiting {
    failures: u16,
    until_ms: i64,
}

/// The state of a record once its step is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Becoming {
    Open,
    Finished,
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
    /// Those that wait for an earlier record with their key.
    pub blocked: u64,
    /// All open records, including those above.
    pub open: u64,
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
    committing: Ranges<Becoming>,
    waiting: Ranges<Waiting>,
    dead: Ranges<DeadRecords>,
    /// The records that are due but for an earlier one with their key, with their failed deliveries.
    blocked: Ranges<u16>,
    /// The keys of the open records, if the queue is ordered.
    order: Option<Order>,
    /// No lock or backoff ends before this time.
    deadline_ms: Option<i64>,
    /// The most records that were due together since deliveries last went smoothly. Throttled retries get a part of that.
    retry_batch: u64,
    stall: Option<locking::Stall>,
    delay: Delay,
    /// Until then, native consumers get no locks, because the leader is about to change.
    paused_until_ms: Option<i64>,
    /// When the previous leader's holds end at the latest, if it may have left any.
    holds_end_ms: Option<i64>,
    /// When this leader took over, if jobs may have been running then.
    taken_over_ms: Option<i64>,
    /// Until then, an ordered queue delivers nothing, so that those jobs can be claimed.
    claims_end_ms: Option<i64>,
    redrives: Redrives,
    is_committing_redrive: bool,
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
            blocked: Ranges::default(),
            order: None,
            deadline_ms: None,
            retry_batch: 0,
            stall: None,
            delay: Delay::new(state.history.delay_ms),
            paused_until_ms: None,
            holds_end_ms: handover::holds_end_ms(state, now),
            taken_over_ms: None,
            claims_end_ms: None,
            redrives: state.history.redrives.clone(),
            is_committing_redrive: false,
            discarded: 0,
        };

        for (offsets, open) in state.open.iter() {
            match &open.dead {
                Some(reason) => delivery.add_dead(offsets, open.failures, reason),
                None => delivery.add_open(offsets, open.failures, open.backoff, now),
            }
        }

        delivery.check_invariants();
        delivery
    }

    fn add_dead(&mut self, offsets: Range<Offset>, deliveries: u16, reason: &Arc<str>) {
        let reason = Arc::clone(reason);
        self.dead
            .insert(offsets, DeadRecords { deliveries, reason });
    }

    fn add_open(&mut self, offsets: Range<Offset>, failures: u16, backoff: Backoff, now: Now) {
        // The backoff's length limits the wait if this leader's clock is behind.
        let remaining_ms = backoff
            .until_ms
            .saturating_sub(now.wall_ms)
            .min(backoff.length_ms.into());
        if remaining_ms <= 0 {
            self.available.insert(offsets, failures);
            return;
        }

        let until_ms = now.monotonic_ms + remaining_ms;
        self.waiting.insert(offsets, Waiting { failures, until_ms });
        self.note_deadline(until_ms);
    }

    fn add_lock(&mut self, offsets: Range<Offset>, lock: Lock) {
        self.locked.insert(offsets, lock);
        self.note_deadline(lock.until_ms);
    }

    /// How many more records may be opened.
    fn open_room(&self, rules: &Rules) -> u64 {
        let counts = self.counts();
        rules.open_max.saturating_sub(counts.open - counts.blocked)
    }

    /// Opens the new offsets below `end` without delivering them, if all are due and there are at most `count_max`.
    fn open_before(&mut self, end: Offset, count_max: u64) {
        let offsets = self.cursor..end;
        if end <= self.delay.due_before && (1..=count_max).contains(&length(&offsets)) {
            self.note_unread(offsets.clone());
            self.available.insert(offsets, 0);
            self.cursor = end;
            self.check_invariants();
        }
    }

    /// Notes that records have been opened without a read.
    fn note_unread(&mut self, offsets: Range<Offset>) {
        if let Some(order) = &mut self.order {
            order.add_unread(offsets);
        }
    }

    fn note_deadline(&mut self, at_ms: i64) {
        if self
            .deadline_ms
            .is_none_or(|deadline_ms| at_ms < deadline_ms)
        {
            self.deadline_ms = Some(at_ms);
        }
    }

    /// When [`Self::tick`] must be called, by the monotonic clock.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<i64> {
        let deadlines = [
            self.deadline_ms,
            self.paused_until_ms,
            self.claims_end_ms,
            self.withheld_until_ms(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Whether no record below `end` is due before the next deadline. The limits of [`Rules`] play no part in this.
    #[must_use]
    pub fn is_drained(&self, end: Offset) -> bool {
        (self.cursor >= end || self.withholds_all(end)) && self.available.offset_count() == 0
    }

    /// The number of records in each state.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let locked = self.locked.offset_count();
        let waiting = self.waiting.offset_count();
        let others = self.available.offset_count() + self.committing.offset_count();
        let dead = self.dead.offset_count();
        let blocked = self.blocked.offset_count();

        Counts {
            locked,
            waiting,
            dead,
            blocked,
            open: locked + waiting + dead + blocked + others,
        }
    }

    /// Notes that a step which this value has returned is committed.
    pub fn committed(&mut self, step: &Step, now: Now) {
        if let Step::Redriven(position) = step {
            self.redrives.set(*position);
            self.is_committing_redrive = false;
        }

        let (Step::Finish(offsets)
        | Step::Reopen(offsets)
        | Step::Fail { offsets, .. }
        | Step::Dead { offsets, .. }) = step
        else {
            return;
        };

        // A trim may have removed some of the records meanwhile.
        for (offsets, _) in self.committing.take(offsets.clone()) {
            match step {
                Step::Fail {
                    failures, backoff, ..
                } => self.add_open(offsets, *failures, *backoff, now),
                Step::Dead {
                    failures, reason, ..
                } => self.add_dead(offsets, *failures, reason),
                Step::Reopen(_) => self.available.insert(offsets, 0),
                _ => self.forget_keys(offsets),
            }
        }

        self.check_invariants();
    }

    /// Ends the locks and backoffs that are over.
    pub fn tick(&mut self, rules: &Rules, now: Now) -> Vec<Step> {
        let has_passed = |at_ms: i64| at_ms <= now.monotonic_ms;
        if self.paused_until_ms.is_some_and(has_passed) {
            self.paused_until_ms = None;
        }
        if self.claims_end_ms.is_some_and(has_passed) {
            self.claims_end_ms = None;
        }
        if !self.deadline_ms.is_some_and(has_passed) {
            return Vec::new();
        }

        for (offsets, waiting) in self.waiting.take_if(|waiting| has_passed(waiting.until_ms)) {
            self.available.insert(offsets, waiting.failures);
        }
        let expired = self.locked.take_if(|lock| has_passed(lock.until_ms));

        let lock_ends = self.locked.iter().map(|(_, lock)| lock.until_ms);
        let backoff_ends = self.waiting.iter().map(|(_, waiting)| waiting.until_ms);
        self.deadline_ms = lock_ends.chain(backoff_ends).min();

        self.fail_all(expired, rules, now)
    }

    /// Forgets the records below the log start offset. Returns how many of those were not being finished.
    pub fn trim_before(&mut self, start: Offset) -> u64 {
        if start <= self.log_start {
            return 0;
        }

        let undelivered = length(&(self.cursor..start));
        self.log_start = start;
        self.cursor = self.cursor.max(start);

        let mut unfinished = self.locked.trim(start)
            + self.dead.trim(start)
            + self.available.trim(start)
            + self.blocked.trim(start)
            + self.waiting.trim(start);
        for (offsets, becoming) in self.committing.take(Offset::ZERO..start) {
            if becoming == Becoming::Open {
                unfinished += length(&offsets);
            }
        }

        self.forget_keys(Offset::ZERO..start);
        self.check_invariants();
        undelivered + unfinished
    }

    /// The records that wait for their dead letters, in offset order.
    pub fn dead(&self) -> impl Iterator<Item = (Range<Offset>, &DeadRecords)> {
        self.dead.iter()
    }

    /// Finishes the dead records within `offsets`, because their dead letters are committed.
    pub fn finish_dead(&mut self, offsets: Range<Offset>) -> Vec<Step> {
        let mut steps = Vec::new();
        for (offsets, _) in self.dead.take(offsets) {
            steps.push(self.finish(offsets));
        }

        self.check_invariants();
        steps
    }

    /// Finishes the records within `offsets` that wait for a delivery.
    fn finish_undelivered(&mut self, offsets: Range<Offset>) -> Vec<Step> {
        let mut due = self.available.take(offsets.clone());
        due.extend(self.blocked.take(offsets.clone()));
        let waiting = self.waiting.take(offsets);

        let due = due.into_iter().map(|(offsets, _)| offsets);
        let waiting = waiting.into_iter().map(|(offsets, _)| offsets);
        due.chain(waiting).map(|it| self.finish(it)).collect()
    }

    fn finish(&mut self, offsets: Range<Offset>) -> Step {
        self.committing.insert(offsets.clone(), Becoming::Finished);
        Step::Finish(offsets)
    }
}
