//! The order of a partition's batches on their way into the log: leader side, in memory.
//!
//! Batches are judged against the applied state and all accepted before them, wait in one queue
//! and leave it in that order, several to an entry, while at most [`ENTRIES_IN_FLIGHT_MAX`]
//! entries are in flight. Invariants: everything in the overlay was accepted in `epoch` and
//! continues the applied state; when a batch fails, no later one of the epoch is appended that
//! was judged behind it (a definite refusal fails the whole queue and pauses the intake; an unknown
//! outcome closes the epoch). Batches of an earlier epoch stay only until their outcome is told to who waits.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use floe_model::limits::{ENTRY_BATCHES_MAX, ENTRY_BYTES_MAX};
use floe_model::{Acks, LeaderEpoch, Offset, ProducerId};
use floe_record::StampedBatch;
use tokio::sync::oneshot;

use super::append::EarlyRequest;
use super::missing::MissingBatches;
use super::produce_memory::ProduceMemory;
use super::producer::{BatchIdentity, Producers, UnappliedBatch, Verdict, check_sequence};
use crate::error::Error;

/// Entries of one partition between proposal and outcome. More than one, so that the disk never
/// waits for the network where there is much to write.
pub(crate) const ENTRIES_IN_FLIGHT_MAX: usize = 3;
/// While an entry is in flight the next one waits for so many bytes or for that one's outcome: what
/// an entry costs is the same for one batch and for a hundred.
pub(crate) const GATHERED_BYTES_MIN: usize = 128 << 10;
/// Largest sum of batches in one entry that more than one batch may have, bytes.
const SHARED_ENTRY_BYTES_MAX: usize = 1 << 20;
const _: () = assert!(SHARED_ENTRY_BYTES_MAX < ENTRY_BYTES_MAX);

/// Names one accepted batch on this node.
pub(crate) type BatchId = u64;

/// Where a batch went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchPosition {
    pub(crate) base_offset: Offset,
    pub(crate) epoch: LeaderEpoch,
}

/// Told once, when the batch is where the asker wanted it.
pub(crate) type Answer = oneshot::Receiver<Result<BatchPosition, Error>>;

/// What came of offering a batch.
#[derive(Debug)]
pub(crate) enum SequencedBatch {
    /// It is in the log already.
    Duplicate(BatchPosition),
    /// The answer comes.
    Pending(Answer),
}

/// A batch to be judged and queued.
pub(crate) struct NewBatch {
    pub(crate) batch: StampedBatch,
    pub(crate) identity: Option<BatchIdentity>,
    pub(crate) acks: Acks,
    /// The request's share of the node's memory, given back when the last batch has an outcome.
    pub(crate) admitted: Arc<ProduceMemory>,
}

/// Batches that left the queue together.
#[derive(Debug)]
pub(crate) struct NextEntry {
    pub(crate) epoch: LeaderEpoch,
    /// Whether somebody waits for this node's disk only.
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
    admitted: Arc<ProduceMemory>,
}

/// The leader side of one partition. Empty and without heap use while nothing is produced.
#[derive(Default)]
pub(crate) struct Sequencer {
    /// Came before this leader may serve, and are not judged yet.
    pub(super) early: VecDeque<EarlyRequest>,
    epoch: LeaderEpoch,
    /// An outcome of this epoch is unknown: nothing more is accepted in it.
    closed: bool,
    /// An entry was refused: nothing more is accepted until the others in flight are settled.
    paused: bool,
    next_id: BatchId,
    accepted: BTreeMap<BatchId, AcceptedBatch>,
    queue: VecDeque<(BatchId, StampedBatch)>,
    queued_bytes: usize,
    unapplied: BTreeMap<ProducerId, VecDeque<UnappliedBatch<BatchId>>>,
    missing: MissingBatches,
    entries_in_flight: usize,
    /// Whether the partition's proposer runs.
    pub(super) has_proposer: bool,
}

impl Sequencer {
    /// Takes `epoch` as the one to work in. What was queued in an earlier one is refused: it was
    /// judged against a state that may have changed.
    pub(crate) fn enter(&mut self, epoch: LeaderEpoch, now: Duration) -> Result<(), Error> {
        if epoch < self.epoch {
            // Read before the leadership moved on.
            return Err(Error::NotLeader(None));
        }
        if epoch > self.epoch {
            self.refuse_queue(&Error::NotLeader(None), now);
            self.unapplied.clear();
            self.epoch = epoch;
            self.closed = false;
            self.entries_in_flight = 0;
        }
        self.paused &= self.entries_in_flight > 0;
        if self.closed || self.paused {
            Err(Error::NotLeader(None))
        } else {
            Ok(())
        }
    }

    /// Judges a batch and queues it. Call [`Sequencer::enter`] first.
    pub(crate) fn append(
        &mut self,
        new: NewBatch,
        producers: &Producers,
        now: Duration,
    ) -> Result<SequencedBatch, Error> {
        if let Some(identity) = &new.identity {
            let id = identity.producer_id;
            let none = VecDeque::new();
            let unapplied = self.unapplied.get(&id).unwrap_or(&none);
            match check_sequence(identity, producers.get(id), unapplied) {
                Verdict::Append => self.missing.forget(identity),
                Verdict::UnknownProducer => self.wait_for_predecessor(identity, now)?,
                Verdict::Applied(base_offset) => {
                    self.missing.appended(identity);
                    return Ok(SequencedBatch::Duplicate(BatchPosition {
                        base_offset,
                        epoch: self.epoch,
                    }));
                }
                Verdict::InFlight(id) => {
                    self.missing.appended(identity);
                    return self.join(id, new.acks);
                }
                Verdict::Fenced => return Err(Error::ProducerFenced),
                Verdict::OutOfOrder => {
                    return Err(match self.missing.is_missing_before(identity, now) {
                        true => Error::NotLeader(None),
                        false => Error::OutOfOrderSequence,
                    });
                }
            }
        }
        Ok(SequencedBatch::Pending(self.accept(new)))
    }

    /// A batch was refused for now and will come again.
    pub(crate) fn remember_refused(&mut self, identity: BatchIdentity, now: Duration) {
        self.missing.refused(identity, now);
    }

    /// Handles a batch that is not the first of an unknown producer: refuses it until the earlier batches
    /// were waited for long enough.
    fn wait_for_predecessor(
        &mut self,
        identity: &BatchIdentity,
        now: Duration,
    ) -> Result<(), Error> {
        if self.missing.may_be_next(identity, self.epoch, now) {
            self.missing.forget(identity);
            return Ok(());
        }
        self.missing.refused(*identity, now);
        Err(Error::NotLeader(None))
    }

    /// Whether an entry may be proposed.
    pub(super) fn has_next_entry(&self) -> bool {
        let is_gathered =
            self.queued_bytes >= GATHERED_BYTES_MIN || self.queue.len() >= ENTRY_BATCHES_MAX;
        match self.entries_in_flight {
            0 => !self.queue.is_empty(),
            in_flight => in_flight < ENTRIES_IN_FLIGHT_MAX && is_gathered,
        }
    }

    /// The next entry to propose, if one may be.
    pub(crate) fn next_entry(&mut self) -> Option<NextEntry> {
        if !self.has_next_entry() {
            return None;
        }
        let (mut ids, mut batches, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut wants_local = false;
        while let Some((_, batch)) = self.queue.front() {
            bytes += batch.size_bytes();
            let full = batches.len() == ENTRY_BATCHES_MAX || bytes > SHARED_ENTRY_BYTES_MAX;
            if full && !batches.is_empty() {
                break;
            }
            let (id, batch) = self.queue.pop_front().expect("the queue has a front");
            self.queued_bytes -= batch.size_bytes();
            wants_local |= self
                .accepted
                .get(&id)
                .is_some_and(AcceptedBatch::wants_local);
            ids.push(id);
            batches.push(batch);
        }
        self.entries_in_flight += 1;
        Some(NextEntry {
            epoch: self.epoch,
            wants_local,
            ids,
            batches,
        })
    }

    /// The node had no room for the entry that was just taken: its batches are the next ones again.
    pub(crate) fn put_back(&mut self, entry: NextEntry) {
        self.leave_flight(entry.epoch);
        for (id, batch) in entry.ids.into_iter().zip(entry.batches).rev() {
            self.queued_bytes += batch.size_bytes();
            self.queue.push_front((id, batch));
        }
    }

    /// The entry is on this node's disk: answers those who wanted no more than that.
    pub(crate) fn local(&mut self, ids: &[BatchId], base_offset: Offset, epoch: LeaderEpoch) {
        let mut base_offset = base_offset;
        for id in ids {
            let Some(accepted) = self.accepted.get_mut(id) else {
                return;
            };
            let position = BatchPosition { base_offset, epoch };
            let satisfied = |waiter: &mut Waiter| waiter.acks == Acks::Leader;
            for waiter in accepted.waiters.extract_if(.., satisfied) {
                // The caller may have stopped waiting.
                drop(waiter.answer.send(Ok(position)));
            }
            base_offset = base_offset + accepted.offset_count;
        }
    }

    /// The entry is committed and applied. The tasks that tell this may come in another order
    /// than the entries: what was accepted before is applied as well.
    pub(crate) fn committed(&mut self, ids: &[BatchId], base_offset: Offset, epoch: LeaderEpoch) {
        let mut base_offset = base_offset;
        self.leave_flight(epoch);
        for id in ids {
            let Some(accepted) = self.accepted.remove(id) else {
                continue;
            };
            self.remove_unapplied(accepted.producer, |unapplied| unapplied <= *id);
            let position = BatchPosition { base_offset, epoch };
            base_offset = base_offset + accepted.offset_count;
            accepted.answer(&Ok(position));
        }
    }

    /// The entry was certainly not appended, so no batch that was judged after it may be appended either.
    pub(crate) fn refused(
        &mut self,
        ids: &[BatchId],
        failure: &Error,
        epoch: LeaderEpoch,
        now: Duration,
    ) {
        self.leave_flight(epoch);
        for id in ids {
            self.remember_missing(*id, now);
            if let Some(accepted) = self.remove(*id) {
                accepted.answer(&Err(failure.clone()));
            }
        }
        if epoch == self.epoch {
            self.refuse_queue(failure, now);
            self.paused = true;
        }
    }

    /// Nobody knows what becomes of the entry: leadership was lost over it.
    pub(crate) fn unknown(
        &mut self,
        ids: &[BatchId],
        failure: &Error,
        epoch: LeaderEpoch,
        now: Duration,
    ) {
        if epoch == self.epoch {
            self.closed = true;
        }
        self.leave_flight(epoch);
        for id in ids {
            if let Some(accepted) = self.accepted.remove(id) {
                accepted.answer(&Err(failure.clone()));
            }
        }
        if epoch == self.epoch {
            self.refuse_queue(&Error::NotLeader(None), now);
        }
    }

    /// The leader may no longer serve: queued batches are refused, and those in flight have an unknown
    /// outcome. In the same epoch nothing is accepted until all of them are settled.
    pub(crate) fn fail_pending(&mut self, now: Duration) {
        self.refuse_queue(&Error::NotLeader(None), now);
        for accepted in std::mem::take(&mut self.accepted).into_values() {
            accepted.answer(&Err(Error::Timeout));
        }
        self.unapplied.clear();
        self.paused = true;
    }

    /// Batches accepted whose outcome is open.
    pub(crate) fn batches_waiting(&self) -> usize {
        self.accepted.len()
    }

    fn accept(&mut self, new: NewBatch) -> Answer {
        let (answer, waiting) = oneshot::channel();
        let id = self.next_id;
        self.next_id += 1;
        if let Some(identity) = new.identity {
            let unapplied = self.unapplied.entry(identity.producer_id).or_default();
            unapplied.push_back(UnappliedBatch { id, identity });
        }
        let accepted = AcceptedBatch {
            producer: new.identity.map(|identity| identity.producer_id),
            offset_count: i64::from(new.batch.offset_count()),
            waiters: vec![Waiter {
                acks: new.acks,
                answer,
            }],
            admitted: new.admitted,
        };
        self.accepted.insert(id, accepted);
        self.queued_bytes += new.batch.size_bytes();
        self.queue.push_back((id, new.batch));
        waiting
    }

    /// Makes a retry wait for the outcome of the same batch that is already on its way.
    fn join(&mut self, id: BatchId, acks: Acks) -> Result<SequencedBatch, Error> {
        // A batch whose outcome is unknown has closed the epoch; its producer asks again.
        let accepted = self.accepted.get_mut(&id).ok_or(Error::NotLeader(None))?;
        let (answer, waiting) = oneshot::channel();
        // The local write may already have been signalled, so wait for the commit instead.
        let acks = if acks == Acks::None {
            acks
        } else {
            Acks::Quorum
        };
        accepted.waiters.push(Waiter { acks, answer });
        Ok(SequencedBatch::Pending(waiting))
    }

    fn remove(&mut self, id: BatchId) -> Option<AcceptedBatch> {
        let accepted = self.accepted.remove(&id)?;
        self.remove_unapplied(accepted.producer, |unapplied| unapplied == id);
        Some(accepted)
    }

    /// Takes batches of a producer out of the overlay.
    fn remove_unapplied(&mut self, producer: Option<ProducerId>, which: impl Fn(BatchId) -> bool) {
        if let Some(producer) = producer
            && let Some(unapplied) = self.unapplied.get_mut(&producer)
        {
            unapplied.retain(|one| !which(one.id));
            if unapplied.is_empty() {
                self.unapplied.remove(&producer);
            }
        }
    }

    fn remember_missing(&mut self, id: BatchId, now: Duration) {
        let producer = self.accepted.get(&id).and_then(|one| one.producer);
        let unapplied = producer.and_then(|producer| self.unapplied.get(&producer));
        if let Some(one) = unapplied.and_then(|all| all.iter().find(|one| one.id == id)) {
            self.missing.refused(one.identity, now);
        }
    }

    fn refuse_queue(&mut self, failure: &Error, now: Duration) {
        self.queued_bytes = 0;
        for (id, _) in std::mem::take(&mut self.queue) {
            self.remember_missing(id, now);
            if let Some(accepted) = self.remove(id) {
                accepted.answer(&Err(failure.clone()));
            }
        }
    }

    fn leave_flight(&mut self, epoch: LeaderEpoch) {
        if epoch == self.epoch {
            self.entries_in_flight = self.entries_in_flight.saturating_sub(1);
        }
    }
}

impl AcceptedBatch {
    fn wants_local(&self) -> bool {
        self.waiters
            .iter()
            .any(|waiter| waiter.acks == Acks::Leader)
    }

    fn answer(self, outcome: &Result<BatchPosition, Error>) {
        // The room is freed first, because a producer sends its next batch as soon as it is answered.
        drop(self.admitted);
        for waiter in self.waiters {
            // The caller may have stopped waiting.
            drop(waiter.answer.send(outcome.clone()));
        }
    }
}

#[cfg(test)]
mod tests;
