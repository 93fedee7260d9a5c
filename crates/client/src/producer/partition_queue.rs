//! The queue of one partition's batches that have left the producer's buffer and are not yet acknowledged. These
//! batches are called sealed, because they are encoded and accept no more records.
//!
//! This is the client side of idempotent produce. A batch gets its sequence number when it is
//! sealed and keeps it across retries, so that the leader can detect duplicates.
//!
//! Invariants:
//! - At most one request per partition is in flight. It carries at most five batches, which is how
//!   many the leader remembers per producer.
//! - The sequence numbers of the unacknowledged batches ascend without gaps.
//! - A batch whose outcome is unknown is resent only with the same producer id and sequence number.
//! - A batch gets a new sequence number only if it was certainly not appended.

mod failure;
mod sequence;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_model::{Acks, Backoff, ErrorCode, LeaderEpoch, Offset, PartitionIndex, Sequence, limits};
use floe_record::Compression;
use floe_rpc::{Payload, ProduceReceipt, ProducerIdentity};

use self::sequence::after;
use super::buffers::OpenBatch;
use super::delivery::BatchSlot;
use crate::Error;

const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_LONGEST: Duration = Duration::from_millis(250);

/// An encoded batch that is ready to be sent.
#[derive(Debug)]
pub(super) struct SealedBatch {
    pub(super) partition: PartitionIndex,
    pub(super) batch: Bytes,
    pub(super) slot: Arc<BatchSlot>,
    pub(super) number: u64,
    pub(super) charged_bytes: usize,
    pub(super) record_count: u32,
    called_at: Duration,
    base_sequence: Sequence,
    /// Whether an attempt may have appended the batch without the client receiving a response.
    is_doubted: bool,
}

impl From<OpenBatch> for SealedBatch {
    fn from(gathered: OpenBatch) -> Self {
        Self {
            record_count: gathered.builder.record_count(),
            batch: gathered.builder.build(),
            partition: gathered.slot.partition(),
            slot: gathered.slot,
            number: gathered.number,
            charged_bytes: gathered.charged_bytes,
            called_at: gathered.called_at,
            base_sequence: Sequence(-1),
            is_doubted: false,
        }
    }
}

/// A batch that was acknowledged or has failed permanently.
pub(super) struct SettledBatch {
    pub(super) sealed: SealedBatch,
    pub(super) outcome: Result<Offset, Error>,
}

/// What the sender must refresh after a failed attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RefreshNeeds {
    /// The topic's metadata, to find the current leader.
    pub(super) layout: bool,
    /// The producer id and epoch.
    pub(super) identity: bool,
}

/// One partition's batches in sequence.
#[derive(Debug)]
pub(super) struct PartitionQueue {
    compression: Compression,
    identity: Option<ProducerIdentity>,
    /// Whether the batches belong to a transaction.
    is_transactional: bool,
    /// The producer id and epoch that this partition has stopped using, because failed batches left a gap in the
    /// sequence numbers. The partition must not use them again.
    retired: Option<ProducerIdentity>,
    next_sequence: Sequence,
    unacked: VecDeque<SealedBatch>,
    /// The number of batches, counted from the front of `unacked`, that the request in flight carries.
    sent_count: usize,
    in_flight: Option<u64>,
    /// The leader epoch that the last request was sent to.
    asked_epoch: LeaderEpoch,
    backoff: Backoff,
    not_before: Duration,
    /// Whether to send only one batch per request. Set after a request with several batches is rejected, to find
    /// out which batch caused the rejection.
    one_at_a_time: bool,
    disorder: u32,
    last_error: Option<Error>,
}

impl PartitionQueue {
    pub(super) fn new(compression: Compression) -> Self {
        Self {
            compression,
            identity: None,
            is_transactional: false,
            retired: None,
            next_sequence: Sequence(0),
            unacked: VecDeque::new(),
            sent_count: 0,
            in_flight: None,
            asked_epoch: LeaderEpoch(-1),
            backoff: Backoff::new(PAUSE_FIRST, PAUSE_LONGEST),
            not_before: Duration::ZERO,
            one_at_a_time: false,
            disorder: 0,
            last_error: None,
        }
    }

    /// Whether nothing is sealed here.
    pub(super) fn is_empty(&self) -> bool {
        self.unacked.is_empty()
    }

    /// Whether a request is in flight.
    pub(super) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Earliest time of the next attempt.
    pub(super) fn not_before(&self) -> Duration {
        self.not_before
    }

    /// Why the last attempt failed, if it did.
    pub(super) fn last_error(&self) -> Option<&Error> {
        self.last_error.as_ref()
    }

    /// Records why no attempt can be made, so that batches that time out can report the cause.
    pub(super) fn note_obstacle(&mut self, error: Error) {
        self.last_error = Some(error);
    }

    /// The leader epoch that the last request was sent to.
    pub(super) fn asked_epoch(&self) -> LeaderEpoch {
        self.asked_epoch
    }

    /// Returns the time at which the first record of the oldest unacknowledged batch in this queue was enqueued.
    pub(super) fn oldest_called_at(&self) -> Option<Duration> {
        self.unacked.front().map(|sealed| sealed.called_at)
    }

    /// Takes a batch from the buffer and assigns its sequence number.
    pub(super) fn seal(&mut self, mut gathered: OpenBatch) {
        let base_sequence = self.next_sequence;
        if let Some(identity) = self.identity {
            let ProducerIdentity {
                producer_id,
                producer_epoch,
            } = identity;
            let builder = &mut gathered.builder;
            builder.producer(producer_id, producer_epoch, base_sequence);
            if self.is_transactional {
                builder.transactional();
            }
            self.next_sequence = after(base_sequence, builder.record_count());
        }
        let sealed = SealedBatch {
            base_sequence,
            ..SealedBatch::from(gathered)
        };
        self.unacked.push_back(sealed);
    }

    /// Returns the batches for the next request: at least one batch, and about `bytes_max` in total. A batch above
    /// the topic's size limit is sent alone, so that its rejection does not affect other batches.
    pub(super) fn send(
        &mut self,
        request: u64,
        epoch: LeaderEpoch,
        bytes_max: usize,
        batch_bytes_max: usize,
    ) -> Vec<Payload> {
        let count_max = if self.one_at_a_time {
            1
        } else {
            limits::PRODUCER_BATCHES_KEPT
        };
        let mut bytes = 0;
        let mut batches = Vec::new();
        for sealed in self.unacked.iter().take(count_max) {
            bytes += sealed.batch.len();
            let is_large = sealed.batch.len() > batch_bytes_max;
            if !batches.is_empty() && (bytes > bytes_max || is_large) {
                break;
            }
            batches.push(Payload(sealed.batch.clone()));
            if is_large {
                break;
            }
        }
        self.sent_count = batches.len();
        self.in_flight = Some(request);
        self.asked_epoch = epoch;
        batches
    }

    /// Records that `request` has completed. Returns false if this queue no longer waits for it.
    pub(super) fn arrived(&mut self, request: u64) -> bool {
        let matters = self.in_flight == Some(request);
        if matters {
            self.in_flight = None;
        }
        matters
    }

    /// Stops waiting for the request in flight, because the partition has a new leader.
    pub(super) fn abandon(&mut self, now: Duration) {
        if self.in_flight.take().is_some() {
            self.last_error = Some(Error::code_error(ErrorCode::NotLeader));
            self.doubt_first(self.sent_count);
            self.not_before = now;
        }
    }

    /// Cancels the backoff, because the partition has a new leader.
    pub(super) fn leader_moved(&mut self, now: Duration) {
        self.backoff.reset();
        self.not_before = self.not_before.min(now);
    }

    /// Whether the response has an offset for every batch sent. `Acks::None` returns no offsets.
    pub(super) fn is_answered_by(&self, produced: &ProduceReceipt, acks: Acks) -> bool {
        acks == Acks::None || produced.base_offsets.len() == self.sent_count
    }

    /// Whether the last attempt failed with an error that a leader change could explain.
    pub(super) fn doubts_leader(&self) -> bool {
        let is_answer =
            |error: &Error| matches!(error.code(), Some(ErrorCode::Busy | ErrorCode::DiskFull));
        self.in_flight.is_none() && self.last_error.as_ref().is_some_and(|e| !is_answer(e))
    }

    /// Treats all batches in this queue as never sent, so that they are sent again under a new producer id and
    /// epoch.
    pub(super) fn start_anew(&mut self) {
        self.in_flight = None;
        self.sent_count = 0;
        for sealed in &mut self.unacked {
            sealed.is_doubted = false;
        }
        self.retire();
    }

    /// Completes the batches in flight, which the leader appended at `base_offsets`.
    pub(super) fn acknowledged(&mut self, base_offsets: &[Offset]) -> Vec<SettledBatch> {
        self.backoff.reset();
        self.disorder = 0;
        let sent: Vec<SealedBatch> = self.unacked.drain(..self.sent_count).collect();
        self.sent_count = 0;
        self.rest();
        let unknown = Offset(-1);
        let settle = |(index, sealed)| SettledBatch {
            sealed,
            outcome: Ok(base_offsets.get(index).copied().unwrap_or(unknown)),
        };
        sent.into_iter().enumerate().map(settle).collect()
    }

    /// Whether any batch has an unknown outcome. Such batches are always at the front of the queue.
    fn has_doubt(&self) -> bool {
        self.unacked.front().is_some_and(|sealed| sealed.is_doubted)
    }

    /// Marks the outcome of the first `count` batches as unknown.
    fn doubt_first(&mut self, count: usize) {
        for sealed in self.unacked.iter_mut().take(count) {
            sealed.is_doubted = true;
        }
    }

    /// Clears the error state once the queue is empty.
    fn rest(&mut self) {
        if self.unacked.is_empty() {
            self.one_at_a_time = false;
            self.last_error = None;
        }
    }
}

#[cfg(test)]
mod tests;
