//! Lets a consumer keep a running job when the leader changes (ADR 89).
//!
//! The consumer *claims* its record from the new leader. Before a planned change, the old leader *holds* the locked
//! records, which is a backoff without a failure, so that no fetch is faster than the claim. A crash leaves no hold, so
//! the new leader of an ordered queue delivers nothing for as long.
//!
//! Invariant: a claim succeeds only if nobody else has the lock, and the claimed delivery has not ended.

use floe_model::Offset;

use super::{Delivery, Holder, Lock, NotLocked, Now, Rules};
use crate::{Backoff, SharePartition, Step};

/// How long a consumer has for its claim.
const HOLD_MS: u32 = 5_000;
/// How long the old leader grants no locks that its hold would miss. This matters only if the transfer fails.
const PAUSE_MS: i64 = 2_000;

/// A delivery that an earlier leader has made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The record.
    pub offset: Offset,
    /// The number of the delivery, from 1.
    pub delivery: u16,
}

/// The replicated state does not distinguish a hold from a retry's backoff of the same length, so both count.
pub(super) fn holds_end_ms(state: &SharePartition, now: Now) -> Option<i64> {
    let may_have_holds = state
        .open
        .iter()
        .any(|(_, open)| open.backoff.length_ms == HOLD_MS);
    if !may_have_holds {
        return None;
    }

    Some(now.monotonic_ms + i64::from(HOLD_MS))
}

impl Delivery {
    /// Holds the records of the consumers that can claim them. Their locks remain valid on this leader.
    pub fn hand_over(&mut self, now: Now) -> Vec<Step> {
        self.paused_until_ms = Some(now.monotonic_ms + PAUSE_MS);

        let claimable = self.locked.iter().filter(|(_, lock)| lock.is_native);
        claimable
            .map(|(offsets, lock)| Step::Hold {
                offsets,
                failures: lock.failures,
                backoff: Backoff::starting(now.wall_ms, HOLD_MS),
            })
            .collect()
    }

    /// Whether [`Self::hand_over`] was called a moment ago. Claims should then wait for the next leader.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.paused_until_ms.is_some()
    }

    /// Notes that the state is that of an earlier leader, which may have delivered any unfinished record below `end`.
    pub fn take_over(&mut self, end: Offset, now: Now) {
        if self.first_unfinished_offset() < end {
            self.taken_over_ms = Some(now.monotonic_ms);
        }
    }

    /// Suspends deliveries after a takeover. Otherwise a second consumer could finish a running job and start its successor.
    pub(super) fn wait_for_claims(&mut self, rules: &Rules, now: Now) {
        let wait_ms = i64::from(HOLD_MS.min(rules.lock_ms));
        let end_ms = self.taken_over_ms.map(|at_ms| at_ms + wait_ms);
        self.claims_end_ms = end_ms.filter(|&end_ms| now.monotonic_ms < end_ms);
    }

    /// Whether a record that is not locked may be a running job that its consumer has yet to claim.
    pub(super) fn awaits_claims(&self) -> bool {
        if self.claims_end_ms.is_some() {
            return true;
        }

        let Some(end_ms) = self.holds_end_ms else {
            return false;
        };
        self.waiting
            .iter()
            .any(|(_, waiting)| waiting.until_ms <= end_ms)
    }

    /// How many records a claim may open. In an ordered queue, the earlier leader may have passed blocked ones.
    fn claim_room(&self, rules: &Rules) -> u64 {
        if self.order.is_none() {
            return self.open_room(rules);
        }
        (rules.open_max + rules.blocked_max).saturating_sub(self.counts().open)
    }

    /// Locks a record below `end` without delivering it. As with acknowledgements, a trimmed record is ignored.
    ///
    /// # Errors
    /// The delivery has ended, or another consumer has the record.
    pub fn claim(
        &mut self,
        holder: Holder,
        claim: Claim,
        end: Offset,
        rules: &Rules,
        now: Now,
    ) -> Result<(), NotLocked> {
        let offset = claim.offset;
        let failures = claim.delivery.checked_sub(1).ok_or(NotLocked)?;
        let is_own = |lock: &Lock| lock.holder == holder && lock.failures == failures;
        if offset < self.log_start || self.locked.get(offset).is_some_and(is_own) {
            return Ok(());
        }

        // A leader that has crashed leaves no trace of first deliveries.
        if failures == 0 && offset < end {
            self.open_before(offset + 1, self.claim_room(rules));
        }

        // With another number of failures, the claimed delivery is not the current one.
        let known_failures = match self.waiting.get(offset) {
            Some(waiting) => Some(waiting.failures),
            None => self
                .available
                .get(offset)
                .or(self.blocked.get(offset))
                .copied(),
        };
        if known_failures != Some(failures) {
            return Err(NotLocked);
        }

        let offsets = offset..offset + 1;
        self.waiting.take(offsets.clone());
        self.available.take(offsets.clone());
        self.blocked.take(offsets.clone());
        let lock = Lock {
            holder,
            failures,
            until_ms: rules.lock_end_ms(now),
            is_native: true,
        };
        self.add_lock(offsets, lock);

        self.check_invariants();
        Ok(())
    }
}
