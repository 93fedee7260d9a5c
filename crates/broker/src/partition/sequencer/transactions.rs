//! The sequencer's rules for transactional batches and for markers.
//!
//! The coordinator's verification of a write is checked here, at the moment when the batch takes its place behind
//! everything that was accepted so far. The order of the queue is the order of the log, so no marker can come between
//! the check and the batch.
//!
//! Invariants:
//! - A batch opens a transaction only if it was verified for a transaction whose marker is neither applied nor
//!   pending. That marker is therefore still to come, and no transaction stays open forever.
//! - A producer has at most one pending marker, and each transaction gets at most one marker.
//! - A marker waits neither for parked requests nor for produce memory.

use std::collections::VecDeque;
use std::time::Duration;

use floe_model::{
    Acks, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TransactionError, TransactionMarker,
    TransactionNumber, TransactionOutcome,
};
use floe_record::{StampedBatch, marker_batch};

use super::{Answer, BatchId, NewBatch, NextEntry, SequencedBatch, Sequencer};
use crate::error::{Error, RetryCause};
use crate::partition::PartitionState;
use crate::partition::producer::{BatchIdentity, Verdict, check_sequence};

/// What is known about a request's right to write transactional batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verification {
    /// The request has no transactional id.
    Impossible,
    /// The coordinator was not asked. The request may only continue an open transaction.
    Skipped,
    /// The coordinator has confirmed that the partition is part of this transaction.
    Passed(TransactionNumber),
    /// Like `Passed`, in version 2 of the protocol. The transaction has its own epoch, so its sequence starts at 0.
    PassedInOwnEpoch(TransactionNumber),
    /// The coordinator has refused the write, or has not responded.
    Failed(TransactionError),
}

/// A marker that is queued or being replicated.
pub(super) struct PendingMarker {
    pub(super) id: BatchId,
    marker: TransactionMarker,
}

impl Sequencer {
    /// Whether the batch would open a transaction, so that the coordinator must be asked first.
    pub(crate) fn needs_verification(&self, batch: &BatchIdentity, state: &PartitionState) -> bool {
        if !batch.is_transactional {
            return false;
        }
        if self.open_epoch(batch.producer_id, state) == Some(batch.producer_epoch) {
            return false;
        }

        // A fenced batch and a retry are not appended, so they open nothing.
        !matches!(
            self.verdict(batch, state),
            Verdict::Fenced | Verdict::Applied(_) | Verdict::InFlight(_)
        )
    }

    /// Like [`Sequencer::append`], but first checks the batch against its producer's transaction.
    pub(crate) fn append_checked(
        &mut self,
        new: NewBatch,
        verification: Verification,
        state: &PartitionState,
        now: Duration,
    ) -> Result<SequencedBatch, Error> {
        if let Some(identity) = &new.identity {
            self.check_transaction(identity, verification, state, now)?;

            if matches!(verification, Verification::PassedInOwnEpoch(_))
                && self.verdict(identity, state) == Verdict::UnknownProducer
            {
                // The transaction must not commit without its first batch.
                self.wait_for_retries(identity, true, now)?;
                return Err(Error::OutOfOrderSequence);
            }

            if state.may_follow_lost_batch(identity, self.base_term, self.epoch)
                && !self.unapplied.contains_key(&identity.producer_id)
            {
                // The producer cannot resend an acknowledged batch, and a sequence error is fatal for some clients.
                self.wait_for_predecessor(identity, &new, now)?;
                return Ok(SequencedBatch::Pending(self.accept(new)));
            }
        }

        self.append(new, &state.producers, now)
    }

    /// Refuses a batch that neither continues its producer's open transaction nor may open one. A batch that is not
    /// transactional passes only while its producer has no open transaction.
    fn check_transaction(
        &mut self,
        batch: &BatchIdentity,
        verification: Verification,
        state: &PartitionState,
        now: Duration,
    ) -> Result<(), Error> {
        self.has_seen_transactions |= batch.is_transactional;
        if !self.has_seen_transactions && !state.transactions.has_open() {
            return Ok(());
        }

        let verdict = self.verdict(batch, state);
        // Fencing comes first, because Kafka Streams recovers from it, but not from an invalid transaction state.
        if verdict == Verdict::Fenced {
            return Err(Error::ProducerFenced);
        }
        if batch.is_transactional && verification == Verification::Impossible {
            return Err(TransactionError::InvalidState.into());
        }
        if matches!(verdict, Verdict::Applied(_) | Verdict::InFlight(_)) {
            return Ok(());
        }

        let open_epoch = self.open_epoch(batch.producer_id, state);
        if batch.is_transactional {
            if open_epoch == Some(batch.producer_epoch) {
                return Ok(());
            }

            self.check_verification(batch, verification, state, now)?;
            if state.transactions.aborted.len() as u64 >= self.room.aborts {
                let is_new = self.is_new(batch.producer_id, &state.producers);
                self.delay(*batch, is_new, now);
                return Err(Error::Retry(RetryCause::TooManyAbortedTransactions));
            }
        }

        // The batch would become part of an open transaction that it does not belong to.
        if open_epoch.is_some() {
            return Err(TransactionError::InvalidState.into());
        }
        Ok(())
    }

    /// Checks that the coordinator has verified the batch for a transaction whose marker is still to come.
    fn check_verification(
        &mut self,
        batch: &BatchIdentity,
        verification: Verification,
        state: &PartitionState,
        now: Duration,
    ) -> Result<(), TransactionError> {
        let id = batch.producer_id;
        let error = match verification {
            Verification::Passed(number) | Verification::PassedInOwnEpoch(number)
                if number > state.transactions.last_ended(id)
                    && !self.markers.contains_key(&id) =>
            {
                return Ok(());
            }
            Verification::Failed(error) => error,
            // The verification is outdated, or came from a deposed coordinator. The retry gets a definite answer.
            Verification::Passed(_)
            | Verification::PassedInOwnEpoch(_)
            | Verification::Skipped
            | Verification::Impossible => TransactionError::CoordinatorUnavailable,
        };

        if error.code().is_retriable() {
            self.missing.refused(*batch, now);
        }
        Err(error)
    }

    /// Like `check_sequence`, but a pending marker already fences the older epochs.
    fn verdict(&self, batch: &BatchIdentity, state: &PartitionState) -> Verdict<BatchId> {
        let id = batch.producer_id;
        let pending = self.markers.get(&id);
        if pending.is_some_and(|pending| pending.marker.producer_epoch > batch.producer_epoch) {
            return Verdict::Fenced;
        }

        let no_batches = VecDeque::new();
        let unapplied = self.unapplied.get(&id).unwrap_or(&no_batches);
        check_sequence(batch, state.producers.get(id), unapplied)
    }

    /// The epoch of the producer's transaction that is open once everything accepted so far has been applied.
    fn open_epoch(&self, id: ProducerId, state: &PartitionState) -> Option<ProducerEpoch> {
        if self.markers.contains_key(&id) {
            return None;
        }

        match self.unapplied.get(&id).and_then(VecDeque::back) {
            Some(last) if last.identity.is_transactional => Some(last.identity.producer_epoch),
            Some(_) | None => state.open_epoch(id),
        }
    }

    /// Queues a marker. Returns `None` if its transaction has already ended here. Call [`Sequencer::enter`] first.
    pub(crate) fn append_marker(
        &mut self,
        marker: &TransactionMarker,
        timestamp_ms: i64,
        state: &PartitionState,
    ) -> Result<Option<Answer>, Error> {
        let id = marker.producer_id;
        if let Some(pending) = self.markers.get(&id) {
            if pending.marker.number < marker.number {
                return Err(Error::Retry(RetryCause::MarkerPending));
            }

            // This is a retry, which waits for the pending marker in place of the callers that have given up.
            let pending_id = pending.id;
            if let Some(accepted) = self.accepted.get_mut(&pending_id) {
                accepted.waiters.retain(|waiter| !waiter.answer.is_closed());
            }
            return self.join(pending_id, Acks::Quorum).map(Some);
        }

        if marker.number <= state.transactions.last_ended(id) {
            return Ok(None);
        }

        // A transaction that has added the partition without writing to it would add its producer with the marker.
        let is_new = self.is_new(id, &state.producers);
        if is_new && self.producer_count(&state.producers) >= self.room.marked_producers {
            return Err(Error::Retry(RetryCause::TooManyProducers));
        }

        let answer = self.accept_marker(marker, timestamp_ms);
        if is_new {
            self.reserve_for_newest();
        }
        Ok(Some(answer))
    }

    /// Queues a marker that aborts a transaction without its coordinator. Returns `None` if the producer has no open
    /// transaction, or if that does not begin at `first_offset`. Call [`Sequencer::enter`] first.
    pub(crate) fn append_forced_abort(
        &mut self,
        producer_id: ProducerId,
        first_offset: Option<Offset>,
        timestamp_ms: i64,
        state: &PartitionState,
    ) -> Result<Option<Answer>, Error> {
        if self.markers.contains_key(&producer_id) {
            return Err(Error::Retry(RetryCause::MarkerPending));
        }

        let Some(opening) = state.transactions.opening_of(producer_id) else {
            return Ok(None);
        };
        if first_offset.is_some_and(|offset| offset != opening.first_offset) {
            return Ok(None);
        }
        let Some(producer_epoch) = state.open_epoch(producer_id) else {
            return Ok(None);
        };

        let marker = TransactionMarker {
            producer_id,
            producer_epoch,
            // The partition does not know the number, and 0 leaves the last ended transaction as it is.
            number: TransactionNumber(0),
            outcome: TransactionOutcome::Abort,
            coordinator_epoch: LeaderEpoch(-1),
        };
        Ok(Some(self.accept_marker(&marker, timestamp_ms)))
    }

    fn accept_marker(&mut self, marker: &TransactionMarker, timestamp_ms: i64) -> Answer {
        let producer_id = marker.producer_id;
        self.has_seen_transactions = true;
        // The producer will not retry the batches of a transaction that has ended.
        self.missing.forget_producer(producer_id);

        let batch = marker_batch(marker, timestamp_ms);
        let (id, answer) = self.enqueue(batch, Some(producer_id), Acks::Quorum, None);
        let pending = PendingMarker {
            id,
            marker: *marker,
        };
        self.markers.insert(producer_id, pending);

        self.check_invariants();
        answer
    }

    /// Whether refusing `entry` for its records would also fail a marker, in the entry or in the queue.
    pub(crate) fn blocks_marker(&self, entry: &NextEntry) -> bool {
        !self.markers.is_empty() && !entry.batches.iter().all(is_marker)
    }

    /// Fails the produced batches of `entry` and of the queue because the disk is full. The markers stay queued,
    /// because an entry with only markers is accepted on a full disk.
    pub(crate) fn refuse_all_but_markers(&mut self, entry: NextEntry, now: Duration) {
        self.put_back(entry);
        let queued = std::mem::take(&mut self.queue).into_iter();
        let (markers, produced): (VecDeque<_>, _) = queued.partition(|(_, batch)| is_marker(batch));

        self.queue = produced;
        self.refuse_queue(&Error::DiskFull, now);

        self.queued_bytes = markers.iter().map(|(_, batch)| batch.size_bytes()).sum();
        self.queue = markers;
        self.check_invariants();
    }
}

fn is_marker(batch: &StampedBatch) -> bool {
    batch.header().is_control()
}

#[cfg(test)]
mod tests;
