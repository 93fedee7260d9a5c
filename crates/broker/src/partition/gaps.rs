//! What a partition does about records that `floe log repair` has given up (ADR 62).
//!
//! Invariants:
//! - A transaction that is open at a gap continues or commits only if the gap batch proves that it was not aborted.
//! - A fetch response with transactional batches ends at a gap. A Kafka consumer would otherwise wait for a lost abort
//!   marker, and skip the producer's later transactions in that response.
//! - A response that begins at a gap has a record, unless it reaches the end of the log. Some Kafka clients advance only
//!   by the offsets of records.
//! - If the end of the log may be lost on all replicas, the next leader writes a gap before anything else. New records
//!   then get no offset that a consumer has committed, and no later marker commits a transaction that was aborted.

use floe_model::{
    LeaderEpoch, Level, Offset, ProducerEpoch, ProducerId, Term, TransactionMarker,
    TransactionNumber, TransactionOutcome,
};
use floe_raft::survivor::{TERMS_AFTER_LOSS, history_of, is_after_loss};
use floe_record::{LostMarkers, StampedBatch, gap_batches, gap_for_client, hidden, marker_batch};

use super::producer::BatchIdentity;
use super::sequencer::Sequencer;
use super::{Partition, PartitionState};

/// The length of the gap after a lost end of the log. It exceeds the number of records that such an end can hold.
const SKIPPED_OFFSETS: i64 = 1 << 30;

/// Prepares batches for a client that may read up to `end`. `is_native` selects the stand-in that all released native
/// clients skip.
pub(crate) fn replace_gaps(batches: &mut Vec<StampedBatch>, end: Offset, is_native: bool) {
    if !batches.iter().any(StampedBatch::is_gap) {
        return;
    }
    let mut has_transactions = false;
    for batch in std::mem::take(batches) {
        if !batch.is_gap() {
            has_transactions |= batch.header().is_transactional();
            batches.push(batch);
            continue;
        }
        let empty = gap_for_client(&batch);
        batches.push(if is_native { hidden(&empty) } else { empty });
        if has_transactions {
            break;
        }
    }
    if !is_native
        && batches.iter().all(|batch| batch.header().record_count == 0)
        && let Some(last) = batches.last_mut().filter(|last| last.next_offset() < end)
    {
        *last = marker_at_end(last);
    }
}

/// A marker that ends no transaction, at the last offset of the batch `empty`.
fn marker_at_end(empty: &StampedBatch) -> StampedBatch {
    let marker = TransactionMarker {
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch(-1),
        // The markers of one producer id have ascending numbers.
        number: TransactionNumber(empty.next_offset().0.unsigned_abs()),
        outcome: TransactionOutcome::Commit,
        coordinator_epoch: LeaderEpoch(-1),
    };
    let mut batch = marker_batch(&marker, 0);
    batch.stamp(Offset(empty.next_offset().0 - 1), empty.leader_epoch());
    batch
}

impl Partition {
    /// The partition's history in `epoch`, which is 0 until a repair or a disaster recovery loses records.
    pub(crate) fn history(&self, epoch: LeaderEpoch) -> u32 {
        history_of(epoch.term()).saturating_sub(history_of(self.raft.base_term()))
    }

    /// Queues the gap that must precede the first batch of `epoch`, if there is one.
    pub(super) fn skip_lost_end(&self, sequencer: &mut Sequencer, epoch: LeaderEpoch) {
        let base = self.raft.base_term();
        // This is all that a partition pays which has never lost anything.
        if !is_after_loss(base, epoch.term()) || sequencer.has_pending_gap() {
            return;
        }
        let written = self.state.lock().last_epoch_with_records();
        if is_after_loss(written.term().max(base), epoch.term())
            && self.log().level() >= Level::SAFETY
        {
            // The lost end may have contained the gaps of earlier losses.
            let terms = epoch.term().0 - written.term().max(base).0;
            let losses = (terms + TERMS_AFTER_LOSS / 2) / TERMS_AFTER_LOSS;
            let offsets = Offset::ZERO..Offset(SKIPPED_OFFSETS * losses.cast_signed());
            for batch in gap_batches(offsets, epoch, &LostMarkers::Unknown) {
                sequencer.append_gap(batch);
            }
        }
    }
}

impl PartitionState {
    /// Whether `batch` skips sequence numbers that a repair or a disaster recovery before `epoch` may have lost. That is
    /// never assumed for a transaction, which the sequence error aborts.
    pub(super) fn may_follow_lost_batch(
        &self,
        batch: &BatchIdentity,
        base: Term,
        epoch: LeaderEpoch,
    ) -> bool {
        let history = history_of(epoch.term());
        if history <= history_of(base) || batch.is_transactional {
            return false;
        }
        let Some(producer) = self.producers.get(batch.producer_id) else {
            return false;
        };
        let Some(last) = producer.batches.back() else {
            return false;
        };
        let distance = batch.base_sequence.0.wrapping_sub(last.last_sequence.0) & i32::MAX;
        let skips = match batch.producer_epoch == producer.epoch {
            true => (2..i32::MAX / 2).contains(&distance),
            false => batch.producer_epoch > producer.epoch && batch.base_sequence.0 > 0,
        };
        let mut epochs = self.epochs.iter();
        skips
            && epochs
                .rfind(|(_, first)| *first <= last.base_offset)
                .is_none_or(|(written, _)| history_of(written.term()) < history)
    }

    fn last_epoch_with_records(&self) -> LeaderEpoch {
        let mut epochs = self.epochs.iter().rev();
        let last = epochs.find(|(_, first)| *first < self.next_offset);
        last.map_or(LeaderEpoch(0), |(epoch, _)| *epoch)
    }
}
