//! Responds to producers when the entry with their batches has an outcome.
//!
//! Invariant: a failure also fails the queued batches of its epoch, so that none of them overtakes a failed batch.

use std::time::Duration;

use floe_model::{Acks, LeaderEpoch, Offset, ProducerId};

use super::{AcceptedBatch, BatchId, BatchPosition, Sequencer, Waiter};
use crate::error::Error;

impl Sequencer {
    /// Responds to the producers with acks=1, now that the entry is on this node's disk.
    pub(crate) fn locally_durable(
        &mut self,
        ids: &[BatchId],
        base_offset: Offset,
        epoch: LeaderEpoch,
    ) {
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

    /// Responds to the producers of an entry that is committed and applied. Raft can report the outcomes of entries out
    /// of order, but once this entry is applied, all earlier batches are applied too.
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

        self.check_invariants();
    }

    /// Fails the batches of an entry that was certainly not appended to the log. All queued batches fail too, because
    /// their sequence numbers were checked on the assumption that the entry would be appended.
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
        self.check_invariants();
    }

    /// Fails the batches of an entry whose outcome is unknown because the leadership was lost. No more batches are
    /// accepted in that leader epoch.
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
        self.check_invariants();
    }

    /// Fails all pending batches because the replica has stopped leading. Queued batches are refused, and batches that
    /// were already proposed fail with an unknown outcome. New batches in the same leader epoch are refused until Raft
    /// has reported the outcome of every proposed entry.
    pub(crate) fn fail_pending(&mut self, now: Duration) {
        self.refuse_queue(&Error::NotLeader(None), now);
        for accepted in std::mem::take(&mut self.accepted).into_values() {
            accepted.answer(&Err(Error::Timeout));
        }

        self.unapplied.clear();
        self.markers.clear();
        self.paused = true;
        self.check_invariants();
    }

    fn remove(&mut self, id: BatchId) -> Option<AcceptedBatch> {
        let accepted = self.accepted.remove(&id)?;
        self.remove_unapplied(accepted.producer, |unapplied| unapplied == id);
        Some(accepted)
    }

    /// Removes the selected batches from the producer's list of unapplied batches, and its marker if selected.
    fn remove_unapplied(&mut self, producer: Option<ProducerId>, which: impl Fn(BatchId) -> bool) {
        let Some(producer) = producer else { return };
        if self.markers.get(&producer).is_some_and(|one| which(one.id)) {
            self.markers.remove(&producer);
        }

        if let Some(unapplied) = self.unapplied.get_mut(&producer) {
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

    pub(super) fn refuse_queue(&mut self, failure: &Error, now: Duration) {
        self.queued_bytes = 0;
        for (id, _) in std::mem::take(&mut self.queue) {
            self.remember_missing(id, now);
            if let Some(accepted) = self.remove(id) {
                accepted.answer(&Err(failure.clone()));
            }
        }
    }
}
