//! The producer state of a partition, which idempotent produce uses to detect duplicates and sequence gaps.
//!
//! It keeps the last five batches of each producer, because a producer may have five requests in flight.
//!
//! Invariants:
//! - The state changes only with committed entries, so it is equal on all replicas at the same log index.
//! - A producer expires [`PRODUCER_EXPIRATION_MS`] after its last batch or marker, unless it has an open
//!   transaction. That time is measured by the timestamps of log entries, never by a replica's own clock.
//! - A replicated command can evict a producer earlier: see `eviction.rs`.

mod forgotten;
mod traffic;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use floe_model::limits::PRODUCER_BATCHES_KEPT;
use floe_model::{
    Offset, ProducerEpoch, ProducerId, ProducerIdentity, Sequence, TransactionMarker,
};
use floe_record::BatchHeader;

pub(super) use self::forgotten::ForgottenProducers;
pub(super) use self::traffic::TrafficMeter;

/// A producer expires after this long without a batch, which matches Kafka's default. The time is not configurable,
/// because replicas with different values would disagree about which batches are duplicates.
pub(crate) const PRODUCER_EXPIRATION_MS: i64 = 24 * 3_600_000;

/// The maximum amount that the time between two consecutive log entries adds to a producer's idle time. Without this
/// limit, one entry from a leader whose clock is days ahead would expire all producers, and their retries would be
/// appended as duplicates.
pub(crate) const IDLE_STEP_MAX_MS: i64 = 3_600_000;

/// The producer and the sequence numbers of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchIdentity {
    pub(crate) producer_id: ProducerId,
    pub(crate) producer_epoch: ProducerEpoch,
    /// The sequence number of the first record; `last_sequence` is that of the last.
    pub(crate) base_sequence: Sequence,
    pub(crate) last_sequence: Sequence,
    pub(crate) is_transactional: bool,
}

impl BatchIdentity {
    /// The identity of a batch; `None` if its producer is not idempotent.
    pub(crate) fn of(header: &BatchHeader) -> Option<Self> {
        (header.producer_id.0 >= 0).then(|| Self {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
            last_sequence: advance(header.base_sequence, header.last_offset_delta),
            is_transactional: header.is_transactional(),
        })
    }

    /// The batch's producer, if the batch is part of a transaction.
    pub(crate) fn transactional_producer(&self) -> Option<ProducerIdentity> {
        self.is_transactional.then_some(ProducerIdentity {
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
        })
    }

    fn same_records(&self, base: Sequence, last: Sequence) -> bool {
        (self.base_sequence, self.last_sequence) == (base, last)
    }
}

/// `sequence + count`, wrapping from `i32::MAX` to 0.
pub(crate) fn advance(sequence: Sequence, count: i32) -> Sequence {
    let sum = (i64::from(sequence.0) + i64::from(count)).rem_euclid(1 << 31);
    Sequence(i32::try_from(sum).expect("a remainder of 2^31 is an i32"))
}

/// A committed batch of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeptBatch {
    pub(crate) base_sequence: Sequence,
    pub(crate) last_sequence: Sequence,
    pub(crate) base_offset: Offset,
}

/// One producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Producer {
    pub(crate) epoch: ProducerEpoch,
    pub(crate) last_seen_ms: i64,
    /// The producer's latest batches in `epoch`, oldest first. There are at most [`PRODUCER_BATCHES_KEPT`].
    pub(crate) batches: VecDeque<KeptBatch>,
}

/// All producers of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Producers {
    by_id: BTreeMap<ProducerId, Producer>,
    /// The ids of all known producers, ordered by the time of each producer's last batch.
    by_time: BTreeSet<(i64, ProducerId)>,
    pub(super) forgotten: ForgottenProducers,
}

impl Producers {
    pub(crate) fn get(&self, id: ProducerId) -> Option<&Producer> {
        self.by_id.get(&id)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&ProducerId, &Producer)> {
        self.by_id.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// The producers whose last batch or marker has a log time before `before_ms`.
    pub(super) fn seen_before(&self, before_ms: i64) -> impl Iterator<Item = ProducerId> {
        let earlier = self.by_time.range(..(before_ms, ProducerId(i64::MIN)));
        earlier.map(|(_, id)| *id)
    }

    pub(super) fn remove(&mut self, id: ProducerId) {
        if let Some(removed) = self.by_id.remove(&id) {
            self.by_time.remove(&(removed.last_seen_ms, id));
            self.forgotten.note(id, &removed);
        }
    }

    /// Restores a producer from a snapshot.
    pub(crate) fn restore(&mut self, id: ProducerId, producer: Producer) {
        self.by_time.insert((producer.last_seen_ms, id));
        if let Some(replaced) = self.by_id.insert(id, producer) {
            self.by_time.remove(&(replaced.last_seen_ms, id));
        }
    }

    /// Records a committed batch.
    pub(crate) fn record(
        &mut self,
        identity: &BatchIdentity,
        base_offset: Offset,
        log_time_ms: i64,
    ) {
        let producer = self.seen(identity.producer_id, identity.producer_epoch, log_time_ms);
        if producer.epoch != identity.producer_epoch {
            producer.epoch = identity.producer_epoch;
            producer.batches.clear();
        }
        if producer.batches.len() == PRODUCER_BATCHES_KEPT {
            producer.batches.pop_front();
        }
        // Doubling would allocate room for four batches at first, and for eight in the end.
        producer.batches.reserve_exact(1);
        producer.batches.push_back(KeptBatch {
            base_sequence: identity.base_sequence,
            last_sequence: identity.last_sequence,
            base_offset,
        });
    }

    /// Records a committed marker. If it has a newer epoch, the producer's sequence numbers start again.
    pub(crate) fn record_marker(&mut self, marker: &TransactionMarker, log_time_ms: i64) {
        let producer = self.seen(marker.producer_id, marker.producer_epoch, log_time_ms);
        if producer.epoch < marker.producer_epoch {
            producer.epoch = marker.producer_epoch;
            producer.batches.clear();
        }
    }

    /// Updates a producer's last-seen time. An unknown producer is added with `epoch`.
    fn seen(&mut self, id: ProducerId, epoch: ProducerEpoch, log_time_ms: i64) -> &mut Producer {
        let producer = self.by_id.entry(id).or_insert_with(|| Producer {
            epoch,
            last_seen_ms: log_time_ms,
            batches: VecDeque::new(),
        });
        self.by_time.remove(&(producer.last_seen_ms, id));
        self.by_time.insert((log_time_ms, id));
        producer.last_seen_ms = log_time_ms;
        producer
    }

    /// Moves every producer's last-seen time `ms` forward. Does nothing unless `ms` is positive.
    pub(crate) fn postpone_expiry(&mut self, ms: i64) {
        if ms <= 0 {
            return;
        }
        for producer in self.by_id.values_mut() {
            producer.last_seen_ms = producer.last_seen_ms.saturating_add(ms);
        }
        let times = self.by_id.iter();
        self.by_time = times.map(|(id, seen)| (seen.last_seen_ms, *id)).collect();
    }

    /// Removes the producers that have been idle for too long at the log time `log_time_ms`. If `may_expire`
    /// returns false for one of them, its idle time starts again.
    pub(crate) fn expire(
        &mut self,
        log_time_ms: i64,
        mut may_expire: impl FnMut(ProducerId) -> bool,
    ) {
        let limit_ms = log_time_ms.saturating_sub(PRODUCER_EXPIRATION_MS);
        while let Some(&(last_seen_ms, id)) = self.by_time.first() {
            if last_seen_ms >= limit_ms {
                return;
            }
            self.by_time.pop_first();
            if may_expire(id) {
                self.remove(id);
            } else if let Some(producer) = self.by_id.get_mut(&id) {
                producer.last_seen_ms = log_time_ms;
                self.by_time.insert((log_time_ms, id));
            }
        }
    }
}

/// A batch that has passed the leader's sequence number check, but that Raft has not applied yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnappliedBatch<Id> {
    pub(crate) id: Id,
    pub(crate) identity: BatchIdentity,
}

/// What to do with a batch of an idempotent producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict<Id> {
    /// The batch has the expected sequence number.
    Append,
    /// The batch is a duplicate of the one that is in the log at this offset.
    Applied(Offset),
    /// The batch is a duplicate of one that is accepted but not applied yet.
    InFlight(Id),
    /// A newer epoch of the producer exists.
    Fenced,
    /// The batch leaves a sequence gap, or repeats a batch that is too old to be remembered.
    OutOfOrder,
    /// No earlier batch of the producer is known, and the batch does not start at sequence 0.
    UnknownProducer,
}

/// Checks the sequence number of `batch` against the earlier batches of the same producer: first those that Raft has
/// applied, and then those in `unapplied`, which are accepted but not applied yet.
pub(crate) fn check_sequence<Id: Copy>(
    batch: &BatchIdentity,
    applied: Option<&Producer>,
    unapplied: &VecDeque<UnappliedBatch<Id>>,
) -> Verdict<Id> {
    let newest = unapplied.back().map(|last| &last.identity);
    let epoch = newest
        .map(|last| last.producer_epoch)
        .or(applied.map(|producer| producer.epoch));
    match epoch {
        None if batch.base_sequence.0 == 0 => return Verdict::Append,
        None => return Verdict::UnknownProducer,
        Some(epoch) if batch.producer_epoch < epoch => return Verdict::Fenced,
        Some(epoch) if batch.producer_epoch > epoch && batch.base_sequence.0 == 0 => {
            return Verdict::Append;
        }
        Some(epoch) if batch.producer_epoch > epoch => return Verdict::OutOfOrder,
        Some(_) => {}
    }
    let current = |epoch| batch.producer_epoch == epoch;
    for one in unapplied
        .iter()
        .filter(|one| current(one.identity.producer_epoch))
    {
        if batch.same_records(one.identity.base_sequence, one.identity.last_sequence) {
            return Verdict::InFlight(one.id);
        }
    }
    let kept = applied
        .filter(|producer| current(producer.epoch))
        .map(|producer| &producer.batches);
    for one in kept.into_iter().flatten() {
        if batch.same_records(one.base_sequence, one.last_sequence) {
            return Verdict::Applied(one.base_offset);
        }
    }
    let last = newest.map(|last| last.last_sequence);
    let last = last.or_else(|| Some(kept?.back()?.last_sequence));
    match last {
        Some(last) if batch.base_sequence == advance(last, 1) => Verdict::Append,
        Some(_) => Verdict::OutOfOrder,
        // Only a marker has been written in this epoch.
        None if batch.base_sequence.0 == 0 => Verdict::Append,
        None => Verdict::UnknownProducer,
    }
}

#[cfg(test)]
mod tests;
