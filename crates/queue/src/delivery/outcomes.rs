//! Ends locks, because a consumer has acknowledged its records or has gone.
//!
//! Invariant: a list of acknowledgements takes effect completely or not at all.

use std::ops::Range;

use floe_model::{Offset, truncated};

use super::{Becoming, Delivery, Holder, Lock, Now, Rules};
use crate::Step;
use crate::ranges::length;

const REASON_BYTES_MAX: usize = 200;
const REJECTED: &str = "The consumer rejected the record.";
const EXHAUSTED: &str = "The record reached the delivery limit.";

/// What a consumer has decided about records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// They are processed.
    Accept,
    /// They should be delivered again.
    Release {
        /// Replaces the group's backoff. It is limited to 12 hours.
        delay_ms: Option<u32>,
    },
    /// They can never be processed.
    Reject {
        /// The text of their dead letters, of which 200 bytes are kept.
        reason: Option<String>,
    },
    /// The consumer needs another lock duration.
    Renew,
    /// The application never saw them, so the delivery does not count.
    Return,
}

/// The outcome of consecutive records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The records.
    pub offsets: Range<Offset>,
    /// Their outcome.
    pub outcome: Outcome,
}

/// The consumer does not hold the lock of a record that it has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotLocked;

impl Delivery {
    /// Applies acknowledgements, whose ranges must not overlap. Records that a trim has removed are ignored.
    ///
    /// # Errors
    /// The holder lacks one of the locks. Nothing is changed then.
    pub fn acknowledge(
        &mut self,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
        rules: &Rules,
        now: Now,
    ) -> Result<Vec<Step>, NotLocked> {
        for acknowledgement in acknowledgements {
            if !self.has_locks(holder, &acknowledgement.offsets) {
                return Err(NotLocked);
            }
        }

        let mut steps = Vec::new();
        for acknowledgement in acknowledgements {
            for (offsets, lock) in self.locked.take(acknowledgement.offsets.clone()) {
                steps.extend(self.unlock(offsets, lock, &acknowledgement.outcome, rules, now));
            }
        }

        self.check_invariants();
        Ok(steps)
    }

    /// Whether the holder has locked all of `offsets` that are still in the log.
    fn has_locks(&self, holder: Holder, offsets: &Range<Offset>) -> bool {
        let in_log = offsets.start.max(self.log_start)..offsets.end;
        let locked_count: u64 = self
            .locked
            .within(in_log.clone())
            .filter(|(_, lock)| lock.holder == holder)
            .map(|(range, _)| length(&range))
            .sum();

        locked_count == length(&in_log)
    }

    /// Like [`Self::acknowledge`], but ignores all offsets below the first unfinished one, as Kafka does.
    ///
    /// # Errors
    /// The holder lacks one of the other locks. Nothing is changed then.
    pub fn acknowledge_from_start(
        &mut self,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
        rules: &Rules,
        now: Now,
    ) -> Result<Vec<Step>, NotLocked> {
        if let Ok(steps) = self.acknowledge(holder, acknowledgements, rules, now) {
            return Ok(steps);
        }

        let start = self.first_unfinished_offset();
        let mut from_start = acknowledgements.to_vec();
        for acknowledgement in &mut from_start {
            acknowledgement.offsets.start = acknowledgement.offsets.start.max(start);
        }
        self.acknowledge(holder, &from_start, rules, now)
    }

    pub(super) fn first_unfinished_offset(&self) -> Offset {
        let firsts = [
            self.available.first_offset(),
            self.locked.first_offset(),
            self.committing.first_offset(),
            self.waiting.first_offset(),
            self.dead.first_offset(),
            self.blocked.first_offset(),
        ];
        firsts.into_iter().flatten().fold(self.cursor, Offset::min)
    }

    /// Counts a failed delivery for every record that a consumer still holds.
    pub fn release_all(&mut self, holder: Holder, rules: &Rules, now: Now) -> Vec<Step> {
        let held = self.locked.take_if(|lock| lock.holder == holder);
        self.fail_all(held, rules, now)
    }

    pub(super) fn fail_all(
        &mut self,
        locks: Vec<(Range<Offset>, Lock)>,
        rules: &Rules,
        now: Now,
    ) -> Vec<Step> {
        let release = Outcome::Release { delay_ms: None };
        let mut steps = Vec::new();
        for (offsets, lock) in locks {
            steps.extend(self.unlock(offsets, lock, &release, rules, now));
        }

        self.check_invariants();
        steps
    }

    /// Applies an outcome to records that the caller has removed from `locked`.
    fn unlock(
        &mut self,
        offsets: Range<Offset>,
        lock: Lock,
        outcome: &Outcome,
        rules: &Rules,
        now: Now,
    ) -> Vec<Step> {
        let failures = lock.failures.saturating_add(1);

        match outcome {
            Outcome::Accept => vec![self.finish(offsets)],
            Outcome::Renew => {
                let until_ms = rules.lock_end_ms(now);
                self.add_lock(offsets, Lock { until_ms, ..lock });
                Vec::new()
            }
            Outcome::Return => {
                self.available.insert(offsets, lock.failures);
                Vec::new()
            }
            Outcome::Release { delay_ms } if failures < rules.deliveries_max => {
                self.retry(offsets, lock, *delay_ms, rules, now)
            }
            Outcome::Release { .. } => vec![self.give_up(offsets, failures, EXHAUSTED, rules)],
            Outcome::Reject { reason } => {
                let reason = reason.as_deref().unwrap_or(REJECTED);
                vec![self.give_up(offsets, failures, reason, rules)]
            }
        }
    }

    /// Stops delivering records. They wait for their dead letters, or are discarded if the group has none.
    fn give_up(
        &mut self,
        offsets: Range<Offset>,
        failures: u16,
        reason: &str,
        rules: &Rules,
    ) -> Step {
        if !rules.has_dead_letters {
            self.discarded += length(&offsets);
            return self.finish(offsets);
        }

        self.committing.insert(offsets.clone(), Becoming::Open);
        Step::Dead {
            offsets,
            failures,
            reason: truncated(reason, REASON_BYTES_MAX).into(),
        }
    }

    /// The number of records that were given up without a dead letter since the last call.
    pub fn take_discarded(&mut self) -> u64 {
        std::mem::take(&mut self.discarded)
    }
}
