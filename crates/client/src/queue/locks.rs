//! The locks of a queue consumer: when to renew them, where to claim them, and how their outcomes reach a leader.
//!
//! A lock ends with its leader's epoch, but its job goes on. The consumer then claims the record from the new leader, or
//! attaches the job to the lock with which a fetch has returned the record again. This file does no I/O.
//!
//! Invariants:
//! - A record has at most one running job, unless that job has exceeded the time for renewals.
//! - After a failure, an outcome is sent again only under a confirmed lock, so it cannot end another delivery.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{ErrorCode, Offset};
use floe_rpc::{ClientConnection, JobOutcome, PartitionKey};
use tokio_util::sync::CancellationToken;

use super::driver::Reply;
use crate::error::Cause;
use crate::routing::is_final;
use crate::{Error, ErrorKind};

/// A refused renewal is how a busy consumer learns of a new leader, which reserves the record for only a few seconds.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// A leader that takes longer to answer may have been replaced.
const LATE_AFTER: Duration = Duration::from_millis(500);
/// How long an outcome follows its partition's leader.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the consumer tries to fetch a record again from a leader whose release has no claims.
const REFETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// A record of one of the queue's topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecordId {
    pub(super) key: PartitionKey,
    pub(super) offset: Offset,
}

/// Where a node has granted locks.
#[derive(Clone)]
pub(super) struct Grant {
    pub(super) addr: Arc<str>,
    /// The locks would end with their connection, which the pool replaces when a token is renewed.
    pub(super) connection: Option<Arc<ClientConnection>>,
}

/// What is sent to a leader about one lock.
#[derive(Clone, Debug)]
pub(super) struct LockOperation {
    id: u64,
    /// Only the answer to a lock's latest operation counts.
    number: u64,
    pub(super) record_id: RecordId,
    pub(super) delivery: u16,
    /// `Renew` in a claim.
    pub(super) outcome: JobOutcome,
}

/// The operations that are due, by the address of a node.
#[derive(Default)]
pub(super) struct Outbox {
    pub(super) acknowledgements: BTreeMap<Arc<str>, Vec<LockOperation>>,
    pub(super) claims: BTreeMap<Arc<str>, Vec<LockOperation>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LockState {
    Held,
    /// The record must be claimed.
    Unconfirmed,
    /// The leader has no claims, so only a fetch can bring the record back.
    Refetching {
        until: Duration,
    },
    Lost,
}

/// The outcome of a job, until a leader confirms it.
struct PendingOutcome {
    outcome: JobOutcome,
    reply: Option<Reply<()>>,
    deadline: Duration,
}

struct Lock {
    record_id: RecordId,
    delivery: u16,
    grant: Grant,
    state: LockState,
    renew_at: Duration,
    renew_until: Duration,
    last_operation: u64,
    /// When the latest operation was sent, until it is answered.
    asked_at: Option<Duration>,
    /// Why the lock is not held.
    failure: Option<Error>,
    pending_outcome: Option<PendingOutcome>,
    lost: CancellationToken,
}

impl Lock {
    /// Sends what the lock needs next: a claim, its outcome or a renewal.
    fn send(&mut self, id: u64, outbox: &mut Outbox, now: Duration) {
        let operations = match self.state {
            LockState::Held => &mut outbox.acknowledgements,
            LockState::Unconfirmed => &mut outbox.claims,
            LockState::Refetching { .. } | LockState::Lost => return,
        };
        let outcome = match &self.pending_outcome {
            Some(pending) if self.state == LockState::Held => pending.outcome.clone(),
            Some(_) | None => JobOutcome::Renew,
        };

        self.last_operation += 1;
        self.asked_at = Some(now);

        let of_node = operations.entry(Arc::clone(&self.grant.addr)).or_default();
        of_node.push(LockOperation {
            id,
            number: self.last_operation,
            record_id: self.record_id,
            delivery: self.delivery,
            outcome,
        });
    }

    /// Changes the state, which makes the answer to an operation in progress obsolete.
    fn set_state(&mut self, state: LockState) {
        self.state = state;
        self.last_operation += 1;
        self.asked_at = None;
    }

    /// Marks the lock for a claim if its connection has closed or its partition has another leader.
    fn follow_leader(&mut self, leader: Option<&Arc<str>>) {
        let connection = self.grant.connection.as_ref();
        let is_cut_off =
            self.asked_at.is_none() && connection.is_some_and(|connection| connection.is_closed());
        let addr = leader.unwrap_or(&self.grant.addr);

        if is_cut_off || *addr != self.grant.addr {
            self.grant = Grant {
                addr: Arc::clone(addr),
                connection: None,
            };
            self.set_state(LockState::Unconfirmed);
        }
    }

    /// Whether another delivery of the record belongs to this lock's job.
    fn continues(&self, now: Duration) -> bool {
        match &self.pending_outcome {
            Some(pending) => matches!(pending.outcome, JobOutcome::Accept | JobOutcome::Reject(_)),
            None => now < self.renew_until,
        }
    }
}

pub(super) struct Locks {
    all: BTreeMap<u64, Lock>,
    /// The newest lock of each record.
    by_record: BTreeMap<RecordId, u64>,
    last_id: u64,
    pending_outcome_count: usize,
    renewal_interval: Duration,
    renew_for: Duration,
    outbox: Outbox,
}

/// What [`Locks::review`] has found.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Review {
    pub(super) is_layout_suspect: bool,
    /// The number of records that should be fetched again, even without room.
    pub(super) refetches: usize,
}

impl Locks {
    pub(super) fn new(renew_for: Duration) -> Self {
        Self {
            all: BTreeMap::new(),
            by_record: BTreeMap::new(),
            last_id: 0,
            pending_outcome_count: 0,
            renewal_interval: RENEWAL_INTERVAL_MAX,
            renew_for,
            outbox: Outbox::default(),
        }
    }

    pub(super) fn set_lock_duration(&mut self, duration: Duration) {
        self.renewal_interval = RENEWAL_INTERVAL_MAX.min(duration / 3);
    }

    /// The number of records without an outcome.
    pub(super) fn undecided(&self) -> usize {
        self.all.len() - self.pending_outcome_count
    }

    /// The number of outcomes that no leader has confirmed yet.
    pub(super) fn pending_outcomes(&self) -> usize {
        self.pending_outcome_count
    }

    /// The number of locks that were granted after the one with this id.
    pub(super) fn count_after(&self, id: u64) -> usize {
        self.all.len() - self.all.range(..=id).count()
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.all.contains_key(&id)
    }

    pub(super) fn take_outbox(&mut self) -> Outbox {
        std::mem::take(&mut self.outbox)
    }

    /// Notes a fetched record. Returns the id of its lock and the signal of its loss, unless it has a job already.
    pub(super) fn fetched(
        &mut self,
        record_id: RecordId,
        delivery: u16,
        grant: &Grant,
        now: Duration,
    ) -> Option<(u64, CancellationToken)> {
        if let Some(&id) = self.by_record.get(&record_id)
            && let Some(earlier) = self.all.get_mut(&id)
        {
            if earlier.continues(now) {
                earlier.delivery = delivery;
                self.confirm(id, grant, now);
                return None;
            }

            // The next delivery can overtake the answer to a release.
            let is_sent = earlier.state == LockState::Held && earlier.asked_at.is_some();
            if is_sent && earlier.pending_outcome.is_some() {
                earlier.state = LockState::Lost;
            } else {
                self.lose(id);
            }
        }

        self.last_id += 1;
        let lost = CancellationToken::new();
        let lock = Lock {
            record_id,
            delivery,
            grant: grant.clone(),
            state: LockState::Held,
            renew_at: now + self.renewal_interval,
            renew_until: now.saturating_add(self.renew_for),
            last_operation: 0,
            asked_at: None,
            failure: None,
            pending_outcome: None,
            lost: lost.clone(),
        };
        self.all.insert(self.last_id, lock);
        self.by_record.insert(record_id, self.last_id);
        Some((self.last_id, lost))
    }

    /// Records the outcome of a job. It is sent at once if the lock is held, and otherwise when the lock is confirmed.
    pub(super) fn finish(
        &mut self,
        id: u64,
        outcome: JobOutcome,
        reply: Option<Reply<()>>,
        now: Duration,
    ) {
        let Some(lock) = self.all.get_mut(&id) else {
            return;
        };
        debug_assert!(lock.pending_outcome.is_none(), "a job has one outcome");

        // A job that was told to stop may have been attached to a later delivery, which has not failed.
        let outcome = match outcome {
            JobOutcome::Retry(None) if lock.lost.is_cancelled() => JobOutcome::Return,
            outcome => outcome,
        };

        self.pending_outcome_count += 1;
        lock.pending_outcome = Some(PendingOutcome {
            outcome,
            reply,
            deadline: now + OUTCOME_TIMEOUT,
        });

        match lock.state {
            LockState::Held => lock.send(id, &mut self.outbox, now),
            LockState::Lost => self.lose(id),
            LockState::Unconfirmed | LockState::Refetching { .. } => {}
        }
    }

    /// Follows the leaders, and sends the renewals and claims that are due.
    pub(super) fn review(
        &mut self,
        mut leader_of: impl FnMut(PartitionKey) -> Option<Arc<str>>,
        now: Duration,
    ) -> Review {
        let mut review = Review::default();
        let mut leaders = BTreeMap::new();
        let mut given_up = Vec::new();

        for (&id, lock) in &mut self.all {
            let is_abandoned = lock.pending_outcome.is_none() && now >= lock.renew_until;
            if lock.state == LockState::Lost || is_abandoned {
                continue;
            }

            // A former leader can still confirm an outcome, which its successor would call lost.
            let is_late = lock.asked_at.is_some_and(|at| now >= at + LATE_AFTER);
            if lock.asked_at.is_none() || is_late {
                let key = lock.record_id.key;
                let leader = leaders.entry(key).or_insert_with(|| leader_of(key));
                lock.follow_leader(leader.as_ref());
            }
            review.is_layout_suspect |= is_late || lock.state == LockState::Unconfirmed;

            let is_overdue = lock
                .pending_outcome
                .as_ref()
                .is_some_and(|pending| now >= pending.deadline);
            match lock.state {
                LockState::Refetching { until } if now < until => review.refetches += 1,
                LockState::Refetching { .. } => given_up.push(id),
                LockState::Unconfirmed if is_overdue => given_up.push(id),
                LockState::Held if now < lock.renew_at => {}
                _ if lock.asked_at.is_some() => {}
                _ => {
                    lock.renew_at = now + self.renewal_interval;
                    lock.send(id, &mut self.outbox, now);
                }
            }
        }

        for id in given_up {
            self.lose(id);
        }
        review
    }

    /// Notes the answer to a renewal or an outcome.
    pub(super) fn acknowledged(&mut self, operation: &LockOperation, result: Result<(), Error>) {
        let is_renewal = operation.outcome == JobOutcome::Renew;
        if result.is_ok() && !is_renewal {
            return self.end(operation.id, result);
        }
        let Some(lock) = self.answered(operation) else {
            return;
        };

        match result {
            Err(error) if lock.state == LockState::Held && may_have_moved(&error) => {
                lock.failure = Some(error);
                lock.set_state(LockState::Unconfirmed);
            }
            // The queue may forbid renewals.
            _ if is_renewal => {}
            refused => self.end(operation.id, refused),
        }
    }

    /// Notes the answer to a claim. Unless the node `supports_claims`, it was asked for a renewal instead.
    pub(super) fn claimed(
        &mut self,
        operation: &LockOperation,
        result: Result<&Grant, Error>,
        supports_claims: bool,
        now: Duration,
    ) {
        let Some(lock) = self.answered(operation) else {
            return;
        };
        let error = match result {
            Ok(grant) => return self.confirm(operation.id, grant, now),
            Err(error) => error,
        };

        let is_refused = error.kind() == ErrorKind::Fenced;
        let is_permanent = !may_have_moved(&error);
        lock.failure = Some(error);

        if is_refused && !supports_claims {
            let until = now + REFETCH_TIMEOUT;
            lock.set_state(LockState::Refetching { until });
        } else if is_refused || (is_permanent && lock.pending_outcome.is_some()) {
            self.lose(operation.id);
        } else if is_permanent {
            // Nothing shows that another consumer has the record, and the next renewal asks again.
            lock.set_state(LockState::Held);
        }
    }

    /// Returns the lock that an answer concerns, unless the answer is obsolete.
    fn answered(&mut self, operation: &LockOperation) -> Option<&mut Lock> {
        let lock = self.all.get_mut(&operation.id)?;
        if lock.last_operation != operation.number {
            return None;
        }

        lock.asked_at = None;
        Some(lock)
    }

    /// Notes that a leader has granted the lock again, and sends the outcome that has waited for that.
    fn confirm(&mut self, id: u64, grant: &Grant, now: Duration) {
        let Some(lock) = self.all.get_mut(&id) else {
            return;
        };

        lock.grant = grant.clone();
        lock.failure = None;
        lock.set_state(LockState::Held);
        if lock.pending_outcome.is_some() {
            lock.send(id, &mut self.outbox, now);
        }
    }

    /// Tells the job that its lock is lost. If the job has finished, its outcome fails.
    fn lose(&mut self, id: u64) {
        let Some(lock) = self.all.get_mut(&id) else {
            return;
        };

        lock.set_state(LockState::Lost);
        lock.lost.cancel();
        if lock.pending_outcome.is_some() {
            let error = lock.failure.take();
            self.end(id, Err(error.unwrap_or_else(|| Cause::LockLost.into())));
        }
    }

    /// Removes a lock, and reports to its job whether the outcome was stored.
    fn end(&mut self, id: u64, result: Result<(), Error>) {
        let Some(lock) = self.all.remove(&id) else {
            return;
        };
        debug_assert!(
            lock.pending_outcome.is_some(),
            "only an outcome ends a lock"
        );

        self.pending_outcome_count -= 1;
        if self.by_record.get(&lock.record_id) == Some(&id) {
            self.by_record.remove(&lock.record_id);
        }

        if let Some(reply) = lock.pending_outcome.and_then(|pending| pending.reply) {
            let result = result.map_err(|error| match error.code() {
                Some(ErrorCode::NotLeader) => Cause::LockLost.into(),
                _ => error,
            });
            drop(reply.send(result));
        }
    }
}

/// Whether a claim at the current leader can help after this error.
fn may_have_moved(error: &Error) -> bool {
    match error.code() {
        Some(ErrorCode::FencedToken) => true,
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::DiskFull) => false,
        _ => !is_final(error),
    }
}

#[cfg(test)]
mod tests;
