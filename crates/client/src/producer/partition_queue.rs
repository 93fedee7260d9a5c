//! One partition's batches between buffer and acknowledgement.
//!
//! Batches get their sequence when they are sealed and keep it through every attempt, so that a
//! leader recognises what it has. At most one request of a lane is in flight and at most five
//! batches are in it, which is what a partition remembers of a producer. Invariant: a batch whose
//! fate is unknown is only ever sent again under the same identity and sequence; a batch gets a
//! new sequence only when it is certain that it was not appended.
//!
//!   unacked:  [ sent | sent | .. | sealed ]      sequences ascend without gaps

mod failure;
mod sequence;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_model::{Acks, ErrorCode, LeaderEpoch, Offset, PartitionIndex, Sequence, limits};
use floe_record::Compression;
use floe_rpc::{Payload, ProduceReceipt, ProducerIdentity};

use self::sequence::after;
use super::buffers::OpenBatch;
use super::delivery::BatchSlot;
use crate::Error;
use crate::backoff::Backoff;

const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_LONGEST: Duration = Duration::from_millis(250);

/// A batch ready to travel.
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
    /// Whether an attempt may have appended it without our hearing of it.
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

/// A batch that is through, one way or the other.
pub(super) struct SettledBatch {
    pub(super) sealed: SealedBatch,
    pub(super) outcome: Result<Offset, Error>,
}

/// What a failed attempt asks of the sender.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RefreshNeeds {
    /// Look for the leader.
    pub(super) layout: bool,
    /// Get a new producer identity.
    pub(super) identity: bool,
}

/// One partition's batches in sequence.
#[derive(Debug)]
pub(super) struct Lane {
    compression: Compression,
    identity: Option<ProducerIdentity>,
    /// The identity that must not be taken again: its sequence is lost.
    retired: Option<ProducerIdentity>,
    next_sequence: Sequence,
    unacked: VecDeque<SealedBatch>,
    /// How many of `unacked` the request in flight carries.
    sent_count: usize,
    in_flight: Option<u64>,
    /// Epoch of the leader last asked.
    asked_epoch: LeaderEpoch,
    backoff: Backoff,
    not_before: Duration,
    /// After a refusal that names no batch: find out which.
    one_at_a_time: bool,
    disorder: u32,
    last_error: Option<Error>,
}

impl Lane {
    pub(super) fn new(compression: Compression) -> Self {
        Self {
            compression,
            identity: None,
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

    /// Whether a request is on its way.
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

    /// Epoch of the leader last asked.
    pub(super) fn asked_epoch(&self) -> LeaderEpoch {
        self.asked_epoch
    }

    /// When the oldest sealed batch was called for.
    pub(super) fn oldest_called_at(&self) -> Option<Duration> {
        self.unacked.front().map(|sealed| sealed.called_at)
    }

    /// Takes a batch over from the buffer and gives it its sequence.
    pub(super) fn seal(&mut self, mut gathered: OpenBatch) {
        let base_sequence = self.next_sequence;
        if let Some(identity) = self.identity {
            let ProducerIdentity {
                producer_id,
                producer_epoch,
            } = identity;
            let builder = &mut gathered.builder;
            builder.producer(producer_id, producer_epoch, base_sequence);
            self.next_sequence = after(base_sequence, builder.record_count());
        }
        let sealed = SealedBatch {
            base_sequence,
            ..SealedBatch::from(gathered)
        };
        self.unacked.push_back(sealed);
    }

    /// The batches of the next request, about `bytes_max` of them, at least one. One that is larger
    /// than the topic is known to accept goes alone: its refusal then says nothing of others.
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

    /// Whether an answer to `request` still matters here; if so, it is awaited no longer.
    pub(super) fn arrived(&mut self, request: u64) -> bool {
        let matters = self.in_flight == Some(request);
        if matters {
            self.in_flight = None;
        }
        matters
    }

    /// Waits no longer for the request in flight: somebody else leads by now.
    pub(super) fn abandon(&mut self, now: Duration) {
        if self.in_flight.take().is_some() {
            self.last_error = Some(Error::code_error(ErrorCode::NotLeader));
            self.doubt_first(self.sent_count);
            self.not_before = now;
        }
    }

    /// The leader is another than the one asked last: no reason to wait.
    pub(super) fn leader_moved(&mut self, now: Duration) {
        self.backoff.reset();
        self.not_before = self.not_before.min(now);
    }

    /// Whether the answer has an offset for every batch sent, where offsets are told.
    pub(super) fn is_answered_by(&self, produced: &ProduceReceipt, acks: Acks) -> bool {
        acks == Acks::None || produced.base_offsets.len() == self.sent_count
    }

    /// Whether the last attempt failed in a way that another leader would mend.
    pub(super) fn doubts_leader(&self) -> bool {
        let is_answer =
            |error: &Error| matches!(error.code(), Some(ErrorCode::Busy | ErrorCode::DiskFull));
        self.in_flight.is_none() && self.last_error.as_ref().is_some_and(|e| !is_answer(e))
    }

    /// All sealed batches go out again as if for the first time, under a new identity.
    pub(super) fn start_anew(&mut self) {
        self.in_flight = None;
        self.sent_count = 0;
        for sealed in &mut self.unacked {
            sealed.is_doubted = false;
        }
        self.retire();
    }

    /// Every batch sent is appended, at these offsets.
    pub(super) fn acknowledged(&mut self, base_offsets: &[Offset]) -> Vec<SettledBatch> {
        self.backoff.reset();
        self.disorder = 0;
        let sent: Vec<SealedBatch> = self.unacked.drain(..self.sent_count).collect();
        self.sent_count = 0;
        self.rest();
        let unknown = Offset(-1);
        let settle = |(place, sealed)| SettledBatch {
            sealed,
            outcome: Ok(base_offsets.get(place).copied().unwrap_or(unknown)),
        };
        sent.into_iter().enumerate().map(settle).collect()
    }

    /// Whether some batch may be appended without our knowing. Such batches come first.
    fn has_doubt(&self) -> bool {
        self.unacked.front().is_some_and(|sealed| sealed.is_doubted)
    }

    /// Of the first `count` batches nobody knows whether they are appended.
    fn doubt_first(&mut self, count: usize) {
        for sealed in self.unacked.iter_mut().take(count) {
            sealed.is_doubted = true;
        }
    }

    /// Forgets the troubles of batches that are all gone.
    fn rest(&mut self) {
        if self.unacked.is_empty() {
            self.one_at_a_time = false;
            self.last_error = None;
        }
    }
}

#[cfg(test)]
mod tests;
