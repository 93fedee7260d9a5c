//! Decides when the last delivery of a record runs, and keeps other jobs away from it.
//!
//! A job that crashes its consumer fails all records that the consumer holds. If last deliveries run alone, only the guilty
//! record becomes a dead letter. The consumer keeps the record while its other jobs end, because giving it back would make
//! every consumer of the queue wait in turn.
//!
//! Invariant: both waits are limited, so an application that finishes a job only after it has got the next one continues.

use std::time::Duration;

/// How long a last delivery waits for the consumer's other jobs.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// A delivery limit of this age is requested again when a retry arrives.
const LIMIT_FRESH_FOR: Duration = Duration::from_secs(1);
/// The default limit, which is assumed if the leaders' release does not report it.
const USUAL_DELIVERIES_MAX: u16 = 5;

struct IsolatedJob {
    id: u64,
    until: Duration,
}

pub(super) struct Isolation {
    alone_for: Duration,
    deliveries_max: Option<u16>,
    limit_fresh_until: Duration,
    running: Option<IsolatedJob>,
    /// The locks up to this one have outlasted a wait, so no later one waits for them.
    pub(super) outlasted_id: u64,
}

impl Isolation {
    pub(super) fn new(alone_for: Duration) -> Self {
        Self {
            alone_for,
            deliveries_max: None,
            limit_fresh_until: Duration::ZERO,
            running: None,
            outlasted_id: 0,
        }
    }

    pub(super) fn needs_limit(&self, now: Duration) -> bool {
        !self.alone_for.is_zero() && now >= self.limit_fresh_until
    }

    pub(super) fn set_limit(&mut self, deliveries_max: u16, now: Duration) {
        self.deliveries_max = Some(deliveries_max);
        self.limit_fresh_until = now + LIMIT_FRESH_FOR;
    }

    pub(super) fn applies_to(&self, delivery: u16) -> bool {
        let is_last = match self.deliveries_max {
            Some(limit) => delivery >= limit,
            None => delivery == USUAL_DELIVERIES_MAX,
        };
        is_last && !self.alone_for.is_zero()
    }

    /// How long a last delivery waits before it starts beside other jobs.
    pub(super) fn drain_timeout(&self) -> Duration {
        DRAIN_TIMEOUT.min(self.alone_for)
    }

    pub(super) fn begin(&mut self, id: u64, now: Duration) {
        let until = now.saturating_add(self.alone_for);
        self.running = Some(IsolatedJob { id, until });
    }

    /// Ends the isolation if its job's outcome is stored, or its time is over. Returns whether it has ended now.
    pub(super) fn end_if_over(&mut self, is_locked: impl Fn(u64) -> bool, now: Duration) -> bool {
        let is_over = |job: &mut IsolatedJob| now >= job.until || !is_locked(job.id);
        self.running.take_if(is_over).is_some()
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }
}
