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
const OUTCOME_PATIENCE: Duration = Duration::from_secs(15);
/// How long the consumer tries to fetch a record again from a leader whose release has no claims.
const REFETCH_PATIENCE: Duration = Duration::from_secs(2);

/// A record of one of the queue's topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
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
pub(super) struct Errand {
    id: u64,
    /// Only the answer to a lock's latest errand counts.
    number: u64,
    pub(super) place: Place,
    pub(super) delivery: u16,
    /// `Renew` in a claim.
    pub(super) outcome: JobOutcome,
}

/// The errands that are due, by the address of a node.
#[derive(Default)]
pub(super) struct Outbox {
    pub(super) acknowledgements: BTreeMap<Arc<str>, Vec<Errand>>,
    pub(super) claims: BTreeMap<Arc<str>, Vec<Errand>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Held,
    /// The record must be claimed.
    Doubtful,
    /// The leader has no claims, so only a fetch can bring the record back.
    Refetching {
        until: Duration,
    },
    Lost,
}

struct Ending {
    outcome: JobOutcome,
    reply: Option<Reply<()>>,
    deadline: Duration,
}

struct Lock {
    place: Place,
    delivery: u16,
    grant: Grant,
    standing: Standing,
    renew_at: Duration,
    renew_until: Duration,
    last_errand: u64,
    /// When the latest errand was sent, until it is answered.
    asked_at: Option<Duration>,
    /// Why the lock is not held.
    failure: Option<Error>,
    ending: Option<Ending>,
    lost: CancellationToken,
}

impl Lock {
    /// Sends what the lock needs next: a claim, its outcome or a renewal.
    fn send(&mut self, id: u64, outbox: &mut Outbox, now: Duration) {
        let (errands, outcome) = match (self.standing, &self.ending) {
            (Standing::Held, Some(end)) => (&mut outbox.acknowledgements, end.outcome.clone()),
            (Standing::Held, None) => (&mut outbox.acknowledgements, JobOutcome::Renew),
            (Standing::Doubtful, _) => (&mut outbox.claims, JobOutcome::Renew),
            (Standing::Refetching { .. } | Standing::Lost, _) => return,
        };

        self.last_errand += 1;
        self.asked_at = Some(now);
        let of_node = errands.entry(Arc::clone(&self.grant.addr)).or_default();
        of_node.push(Errand {
            id,
            number: self.last_errand,
            place: self.place,
            delivery: self.delivery,
            outcome,
        });
    }

    /// Changes the standing, which makes the answer to an errand in progress obsolete.
    fn set_standing(&mut self, standing: Standing) {
        self.standing = standing;
        self.last_errand += 1;
        self.asked_at = None;
    }

    fn follow(&mut self, leader: Option<&Arc<str>>) {
        let connection = self.grant.connection.as_ref();
        let is_cut_off = self.asked_at.is_none() && connection.is_some_and(|it| it.is_closed());
        let addr = leader.unwrap_or(&self.grant.addr);

        if is_cut_off || *addr != self.grant.addr {
            self.grant = Grant {
                addr: Arc::clone(addr),
                connection: None,
            };
            self.set_standing(Standing::Doubtful);
        }
    }

    /// Whether another delivery of the record belongs to this lock's job.
    fn continues(&self, now: Duration) -> bool {
        match &self.ending {
            Some(end) => matches!(end.outcome, JobOutcome::Accept | JobOutcome::Reject(_)),
            None => now < self.renew_until,
        }
    }
}

pub(super) struct Locks {
    all: BTreeMap<u64, Lock>,
    /// The newest lock of each record.
    by_place: BTreeMap<Place, u64>,
    last_id: u64,
    ending_count: usize,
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
            by_place: BTreeMap::new(),
            last_id: 0,
            ending_count: 0,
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
        self.all.len() - self.ending_count
    }

    /// The number of outcomes that no leader has confirmed yet.
    pub(super) fn ending(&self) -> usize {
        self.ending_count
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
        place: Place,
        delivery: u16,
        grant: &Grant,
        now: Duration,
    ) -> Option<(u64, CancellationToken)> {
        if let Some(&id) = self.by_place.get(&place)
            && let Some(earlier) = self.all.get_mut(&id)
        {
            if earlier.continues(now) {
                earlier.delivery = delivery;
                self.confirm(id, grant, now);
                return None;
            }

            // The next delivery can overtake the answer to a release.
            let is_sent = earlier.standing == Standing::Held && earlier.asked_at.is_some();
            if is_sent && earlier.ending.is_some() {
                earlier.standing = Standing::Lost;
            } else {
                self.lose(id);
            }
        }

        self.last_id += 1;
        let lost = CancellationToken::new();
        let lock = Lock {
            place,
            delivery,
            grant: grant.clone(),
            standing: Standing::Held,
            renew_at: now + self.renewal_interval,
            renew_until: now.saturating_add(self.renew_for),
            last_errand: 0,
            asked_at: None,
            failure: None,
            ending: None,
            lost: lost.clone(),
        };
        self.all.insert(self.last_id, lock);
        self.by_place.insert(place, self.last_id);
        Some((self.last_id, lost))
    }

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
        debug_assert!(lock.ending.is_none(), "a job has one outcome");

        // A job that was told to stop may have been attached to a later delivery, which has not failed.
        let outcome = match outcome {
            JobOutcome::Retry(None) if lock.lost.is_cancelled() => JobOutcome::Return,
            outcome => outcome,
        };

        self.ending_count += 1;
        lock.ending = Some(Ending {
            outcome,
            reply,
            deadline: now + OUTCOME_PATIENCE,
        });

        match lock.standing {
            Standing::Held => lock.send(id, &mut self.outbox, now),
            Standing::Lost => self.lose(id),
            Standing::Doubtful | Standing::Refetching { .. } => {}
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
            let is_abandoned = lock.ending.is_none() && now >= lock.renew_until;
            if lock.standing == Standing::Lost || is_abandoned {
                continue;
            }

            // A former leader can still confirm an outcome, which its successor would call lost.
            let is_late = lock.asked_at.is_some_and(|at| now >= at + LATE_AFTER);
            if lock.asked_at.is_none() || is_late {
                let key = lock.place.key;
                lock.follow(
                    leaders
                        .entry(key)
                        .or_insert_with(|| leader_of(key))
                        .as_ref(),
                );
            }
            review.is_layout_suspect |= is_late || lock.standing == Standing::Doubtful;

            let is_overdue = lock.ending.as_ref().is_some_and(|it| now >= it.deadline);
            match lock.standing {
                Standing::Refetching { until } if now < until => review.refetches += 1,
                Standing::Refetching { .. } => given_up.push(id),
                Standing::Doubtful if is_overdue => given_up.push(id),
                Standing::Held if now < lock.renew_at => {}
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
    pub(super) fn acknowledged(&mut self, errand: &Errand, result: Result<(), Error>) {
        let is_renewal = errand.outcome == JobOutcome::Renew;
        if result.is_ok() && !is_renewal {
            return self.end(errand.id, result);
        }
        let Some(lock) = self.answered(errand) else {
            return;
        };

        match result {
            Err(error) if lock.standing == Standing::Held && may_have_moved(&error) => {
                lock.failure = Some(error);
                lock.set_standing(Standing::Doubtful);
            }
            // The queue may forbid renewals.
            _ if is_renewal => {}
            refused => self.end(errand.id, refused),
        }
    }

    /// Notes the answer to a claim. Unless the node `has_claims`, it was asked for a renewal instead.
    pub(super) fn claimed(
        &mut self,
        errand: &Errand,
        result: Result<&Grant, Error>,
        has_claims: bool,
        now: Duration,
    ) {
        let Some(lock) = self.answered(errand) else {
            return;
        };
        let error = match result {
            Ok(grant) => return self.confirm(errand.id, grant, now),
            Err(error) => error,
        };

        let is_refused = error.kind() == ErrorKind::Fenced;
        let is_hopeless = !may_have_moved(&error);
        lock.failure = Some(error);

        if is_refused && !has_claims {
            let until = now + REFETCH_PATIENCE;
            lock.set_standing(Standing::Refetching { until });
        } else if is_refused || (is_hopeless && lock.ending.is_some()) {
            self.lose(errand.id);
        } else if is_hopeless {
            // Nothing shows that another consumer has the record, and the next renewal asks again.
            lock.set_standing(Standing::Held);
        }
    }

    fn answered(&mut self, errand: &Errand) -> Option<&mut Lock> {
        let lock = self.all.get_mut(&errand.id)?;
        if lock.last_errand != errand.number {
            return None;
        }

        lock.asked_at = None;
        Some(lock)
    }

    fn confirm(&mut self, id: u64, grant: &Grant, now: Duration) {
        let Some(lock) = self.all.get_mut(&id) else {
            return;
        };

        lock.grant = grant.clone();
        lock.failure = None;
        lock.set_standing(Standing::Held);
        if lock.ending.is_some() {
            lock.send(id, &mut self.outbox, now);
        }
    }

    fn lose(&mut self, id: u64) {
        let Some(lock) = self.all.get_mut(&id) else {
            return;
        };

        lock.set_standing(Standing::Lost);
        lock.lost.cancel();
        if lock.ending.is_some() {
            let error = lock.failure.take();
            self.end(id, Err(error.unwrap_or_else(|| Cause::LockLost.into())));
        }
    }

    fn end(&mut self, id: u64, result: Result<(), Error>) {
        let Some(lock) = self.all.remove(&id) else {
            return;
        };
        debug_assert!(lock.ending.is_some(), "only an outcome ends a lock");

        self.ending_count -= 1;
        if self.by_place.get(&lock.place) == Some(&id) {
            self.by_place.remove(&lock.place);
        }

        if let Some(reply) = lock.ending.and_then(|it| it.reply) {
            drop(reply.send(result.map_err(|error| match error.code() {
                Some(ErrorCode::NotLeader) => Cause::LockLost.into(),
                _ => error,
            })));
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
