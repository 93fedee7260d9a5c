//! Orders the batches of one partition on the leader, and enforces idempotent produce.
//!
//! A producer retries a batch when it gets no response, so the leader can receive the same batch twice. The
//! sequencer compares each batch with the producer's applied and pending batches, and answers a retry with the
//! original offset. Accepted batches wait in one queue, from which several go into each Raft entry.
//!
//! Invariants:
//! - Batches are proposed in the order in which they were accepted, with at most [`Pace::DEPTH_MAX`]
//!   entries in flight.
//! - The unapplied batches of a producer were accepted in the current leader epoch and continue its applied
//!   batches.
//! - If a batch fails, no batch that was accepted after it in the same epoch is appended. A definite refusal
//!   fails the whole queue and pauses the sequencer. An unknown outcome closes the epoch.
//! - Batches of an earlier epoch are kept only until their producers have received the outcome.

mod admission;
mod entries;
mod invariants;
mod outcomes;
mod transactions;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use floe_model::{Acks, LeaderEpoch, Offset, ProducerId, Term};
use floe_record::StampedBatch;
use floe_rpc::Pace;
use tokio::sync::oneshot;

use self::transactions::PendingMarker;
pub(crate) use self::transactions::Verification;
use super::append::HeldRequest;
use super::budget::{Charge, ReplicaAccount, Room};
use super::missing::{LeaderTerm, MissingBatches};
use super::parking::ParkedRequest;
use super::produce_memory::ProduceMemory;
use super::producer::{BatchIdentity, Producers, UnappliedBatch, Verdict, check_sequence};
use crate::error::{Error, RetryCause};

/// An entry that has gathered enough is proposed at once unless this many have no outcome yet. Several are allowed, so
/// that under load the disk does not wait for the network.
pub(crate) const ENTRIES_IN_FLIGHT_MAX: usize = 3;
/// A smaller entry waits for the one in flight, or for its turn in the [`Pace`]. An entry has the same overhead for one
/// batch as for a hundred.
pub(crate) const GATHERED_BYTES_MIN: usize = 128 << 10;

/// Identifies an accepted batch within this sequencer.
pub(crate) type BatchId = u64;

/// The position of a batch in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchPosition {
    pub(crate) base_offset: Offset,
    pub(crate) epoch: LeaderEpoch,
}

/// Receives the batch's position once the batch is as durable as its `acks` setting requires.
pub(crate) type Answer = oneshot::Receiver<Result<BatchPosition, Error>>;

/// A batch that has passed the sequence check.
#[derive(Debug)]
pub(crate) enum SequencedBatch {
    /// The batch is a retry of one that is already in the log.
    Duplicate(BatchPosition),
    /// The batch is on its way into the log.
    Pending(Answer),
}

/// A validated batch that has not been through the sequence check yet.
pub(crate) struct NewBatch {
    pub(crate) batch: StampedBatch,
    pub(crate) identity: Option<BatchIdentity>,
    pub(crate) acks: Acks,
    /// The memory that the batch's produce request has reserved. The memory is released when the request's last batch
    /// has succeeded or failed.
    pub(crate) admitted: Arc<ProduceMemory>,
}

/// The batches that are proposed as one Raft entry.
#[derive(Debug)]
pub(crate) struct NextEntry {
    pub(crate) epoch: LeaderEpoch,
    /// Whether the entry has a batch with acks=1, whose producer gets a response as soon as the entry is on this node's
    /// disk.
    pub(crate) wants_local: bool,
    pub(crate) ids: Vec<BatchId>,
    pub(crate) batches: Vec<StampedBatch>,
}

struct Waiter {
    acks: Acks,
    answer: oneshot::Sender<Result<BatchPosition, Error>>,
}

struct AcceptedBatch {
    producer: Option<ProducerId>,
    offset_count: i64,
    waiters: Vec<Waiter>,
    /// `None` for a marker.
    admitted: Option<Arc<ProduceMemory>>,
    /// The place in the producer budget that the batch needs if it is its producer's first.
    reserved: Option<Charge>,
}

/// The leader's queue of batches for one partition. It uses no heap memory while nothing is produced.
#[derive(Default)]
pub(crate) struct Sequencer {
    /// Requests that arrived before the leader was ready to serve. They have not been checked yet.
    pub(super) early: VecDeque<HeldRequest>,
    /// Requests that wait for their transaction coordinator. They have not been checked yet either.
    pub(super) parked: BTreeMap<ProducerId, VecDeque<ParkedRequest>>,
    /// The term before the partition's first election.
    base_term: Term,
    epoch: LeaderEpoch,
    /// Set when the outcome of a proposed entry is unknown. No more batches are then accepted in the current leader
    /// epoch.
    closed: bool,
    /// Set when an entry was refused. No batches are accepted until all entries in flight have an outcome.
    paused: bool,
    next_id: BatchId,
    accepted: BTreeMap<BatchId, AcceptedBatch>,
    queue: VecDeque<(BatchId, StampedBatch)>,
    queued_bytes: usize,
    unapplied: BTreeMap<ProducerId, VecDeque<UnappliedBatch<BatchId>>>,
    markers: BTreeMap<ProducerId, PendingMarker>,
    /// The gap that this epoch began with, if the end of the log was lost.
    gap: Option<BatchId>,
    /// Until a transactional batch or a marker arrives, the checks for transactions are skipped.
    has_seen_transactions: bool,
    missing: MissingBatches,
    pub(super) leader_term: LeaderTerm,
    /// How far the partition's state may grow. The caller sets it before it appends a batch or a marker.
    pub(super) room: Room,
    /// An empty charge against the producer budget, from which reservations are derived.
    reservations: Charge,
    entries_in_flight: usize,
    /// Lets entries follow each other without waiting for outcomes while the followers are distant.
    pub(super) pace: Pace,
    /// While producers are slowed down for the log cleaner, the bytes that may still be proposed. An entry is never
    /// split, so the value can become negative.
    allowance_bytes: Option<i32>,
    /// Set while the leader writes its state into the log. Queued batches and other commands wait until it has finished.
    pub(super) is_held: bool,
    /// Whether the partition's proposer runs.
    pub(super) has_proposer: bool,
}

impl Sequencer {
    /// An empty sequencer whose memory counts against the budgets of `account`.
    pub(super) fn charged_to(account: &ReplicaAccount) -> Self {
        Self {
            missing: MissingBatches::charged_to(account.refused_batches()),
            reservations: account.producers.another(0),
            ..Self::default()
        }
    }

    pub(super) fn with_base_term(self, base_term: Term) -> Self {
        Self { base_term, ..self }
    }

    /// Switches to the leader epoch `epoch`, and returns an error if no batches can be accepted now. Batches that were
    /// queued in an earlier epoch are refused, because another leader may have changed the producer state in the
    /// meantime.
    pub(crate) fn enter(&mut self, epoch: LeaderEpoch, now: Duration) -> Result<(), Error> {
        if epoch < self.epoch {
            // The caller's leader epoch is outdated, because the leadership changed after the caller read it.
            return Err(Error::Retry(RetryCause::LeaderEpochChanged));
        }

        if epoch > self.epoch {
            self.refuse_queue(&Error::Retry(RetryCause::LeaderEpochChanged), now);
            self.unapplied.clear();
            self.markers.clear();
            self.gap = None;
            self.epoch = epoch;
            self.closed = false;
            self.entries_in_flight = 0;
        }

        if self.entries_in_flight == 0 {
            self.paused = false;
        }
        self.check_invariants();

        if self.closed || self.paused {
            return Err(Error::Retry(RetryCause::EarlierWriteFailed));
        }
        Ok(())
    }

    /// Checks the sequence number of a batch and queues it. Call [`Sequencer::enter`] first.
    pub(crate) fn append(
        &mut self,
        new: NewBatch,
        producers: &Producers,
        now: Duration,
    ) -> Result<SequencedBatch, Error> {
        let Some(identity) = &new.identity else {
            return Ok(SequencedBatch::Pending(self.accept(new)));
        };

        let id = identity.producer_id;
        let is_new_producer = self.is_new(id, producers);
        if is_new_producer && self.producer_count(producers) >= self.room.producers {
            self.delay(*identity, is_new_producer, now);
            return Err(Error::Retry(RetryCause::TooManyProducers));
        }

        let no_batches = VecDeque::new();
        let unapplied = self.unapplied.get(&id).unwrap_or(&no_batches);
        match check_sequence(identity, producers.get(id), unapplied) {
            Verdict::Append => self.missing.forget(identity),
            Verdict::UnknownProducer if producers.forgotten.is_continued_by(identity) => {
                self.missing.forget(identity);
            }
            Verdict::UnknownProducer => self.wait_for_predecessor(identity, &new, now)?,
            Verdict::Applied(base_offset) => {
                self.missing.appended(identity);
                return Ok(SequencedBatch::Duplicate(BatchPosition {
                    base_offset,
                    epoch: self.epoch,
                }));
            }
            Verdict::InFlight(original) => {
                self.missing.appended(identity);
                return self.join(original, new.acks).map(SequencedBatch::Pending);
            }
            Verdict::Fenced => return Err(Error::ProducerFenced),
            Verdict::OutOfOrder => {
                // If the retry of an earlier batch can still fill the gap, the error must be retriable.
                if self.missing.is_missing_before(identity, now) {
                    return Err(Error::Retry(RetryCause::EarlierBatchMissing));
                }
                return Err(Error::OutOfOrderSequence);
            }
        }

        let answer = self.accept(new);
        if is_new_producer {
            self.reserve_for_newest();
        }
        Ok(SequencedBatch::Pending(answer))
    }

    /// Queues a gap batch, for which nobody waits. Call [`Sequencer::enter`] first.
    pub(super) fn append_gap(&mut self, batch: StampedBatch) {
        let (id, _) = self.enqueue(batch, None, Acks::Quorum, None);
        self.gap = Some(id);
        self.check_invariants();
    }

    /// Queues a batch of a mirror. Call [`Sequencer::enter`] first.
    pub(super) fn append_copy(&mut self, batch: StampedBatch) -> Answer {
        let (_, answer) = self.enqueue(batch, None, Acks::Quorum, None);
        self.check_invariants();
        answer
    }

    /// Whether a gap batch is queued or being replicated.
    pub(super) fn has_pending_gap(&self) -> bool {
        self.gap.is_some_and(|id| self.accepted.contains_key(&id))
    }

    /// Records that a batch was refused with a retriable error, so that later batches wait for its retry.
    pub(crate) fn remember_refused(&mut self, identity: BatchIdentity, now: Duration) {
        self.missing.refused(identity, now);
    }

    /// Drops the refused batches that nobody retries, and the space that a burst has left in the queue.
    pub(super) fn release_idle_memory(&mut self, now: Duration) {
        self.missing.forget_stale(now);
        self.queue.shrink_to_fit();
    }

    /// Handles a batch whose predecessor the partition may have forgotten or lost. The batch is refused until its resend
    /// or the passing of time shows that no earlier batch is outstanding.
    fn wait_for_predecessor(
        &mut self,
        identity: &BatchIdentity,
        new: &NewBatch,
        now: Duration,
    ) -> Result<(), Error> {
        let is_oldest_outstanding =
            new.admitted.client_resends_in_order() && self.missing.is_resent(identity);
        if !is_oldest_outstanding {
            let is_settled = self.leader_term.is_settled(self.epoch, now);
            self.wait_for_retries(identity, is_settled, now)?;
        }

        self.missing.forget(identity);
        Ok(())
    }

    /// Refuses a batch for as long as an earlier one may still arrive. See [`MissingBatches::may_be_next`].
    fn wait_for_retries(
        &mut self,
        identity: &BatchIdentity,
        is_settled: bool,
        now: Duration,
    ) -> Result<(), Error> {
        if self.missing.may_be_next(identity, is_settled, now) {
            return Ok(());
        }

        self.missing.refused(*identity, now);
        Err(Error::Retry(RetryCause::EarlierBatchMissing))
    }

    /// The number of accepted batches that have no outcome yet.
    pub(crate) fn batches_waiting(&self) -> usize {
        self.accepted.len()
    }

    /// Queues a batch that has passed all checks, and notes it as its producer's newest.
    fn accept(&mut self, new: NewBatch) -> Answer {
        let producer = new.identity.map(|identity| identity.producer_id);
        let (id, answer) = self.enqueue(new.batch, producer, new.acks, Some(new.admitted));

        if let Some(identity) = new.identity {
            let unapplied = self.unapplied.entry(identity.producer_id).or_default();
            unapplied.push_back(UnappliedBatch { id, identity });
        }

        self.check_invariants();
        answer
    }

    fn enqueue(
        &mut self,
        batch: StampedBatch,
        producer: Option<ProducerId>,
        acks: Acks,
        admitted: Option<Arc<ProduceMemory>>,
    ) -> (BatchId, Answer) {
        let (answer, waiting) = oneshot::channel();
        let id = self.next_id;
        self.next_id += 1;

        let accepted = AcceptedBatch {
            producer,
            offset_count: i64::from(batch.offset_count()),
            waiters: vec![Waiter { acks, answer }],
            admitted,
            reserved: None,
        };
        self.accepted.insert(id, accepted);

        self.queued_bytes += batch.size_bytes();
        self.queue.push_back((id, batch));
        (id, waiting)
    }

    /// Handles a retry of the batch `id`, which is still queued or being replicated. The retry waits for the outcome of
    /// the original batch.
    fn join(&mut self, id: BatchId, acks: Acks) -> Result<Answer, Error> {
        // The original batch has been removed if its outcome is unknown. No more batches are accepted in this leader
        // epoch in that case, so the producer must retry.
        let accepted = self
            .accepted
            .get_mut(&id)
            .ok_or(Error::Retry(RetryCause::EarlierWriteFailed))?;

        // A retry with acks=1 waits for the commit, because the notification that the original batch is on the local
        // disk may already have been sent.
        let acks = if acks == Acks::None {
            acks
        } else {
            Acks::Quorum
        };

        let (answer, waiting) = oneshot::channel();
        accepted.waiters.push(Waiter { acks, answer });
        Ok(waiting)
    }
}

impl AcceptedBatch {
    /// Whether a producer with acks=1 waits for this batch.
    fn wants_local(&self) -> bool {
        self.waiters
            .iter()
            .any(|waiter| waiter.acks == Acks::Leader)
    }

    fn answer(self, outcome: &Result<BatchPosition, Error>) {
        // Release the memory first, because a producer sends its next batch as soon as it has the response.
        drop(self.admitted);
        drop(self.reserved);

        for waiter in self.waiters {
            // The caller may have stopped waiting.
            drop(waiter.answer.send(outcome.clone()));
        }
    }
}

#[cfg(test)]
mod tests;
