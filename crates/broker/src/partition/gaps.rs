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
//!   Until that gap is applied, the leader tells nobody that an offset is beyond the end of the log.

use std::sync::Arc;
use std::time::Duration;

use floe_journal::ReadError;
use floe_model::{
    LeaderEpoch, Level, Offset, ProducerEpoch, ProducerId, Term, TransactionMarker,
    TransactionNumber, TransactionOutcome,
};
use floe_raft::survivor::{TERMS_AFTER_LOSS, history_of, is_after_loss};
use floe_record::{
    LostMarkers, StampedBatch, gap_batches, gap_for_client, hidden, marker_batch, read_gap,
};

use super::producer::BatchIdentity;
use super::sequencer::Sequencer;
use super::{Partition, PartitionState, read_failure};
use crate::error::Error;

/// The length of the gap after a lost end of the log. It exceeds the number of records that such an end can hold.
const SKIPPED_OFFSETS: i64 = 1 << 30;
/// How long a request waits for that gap, and how often it checks.
const GAP_WAIT: Duration = Duration::from_secs(1);
const GAP_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Prepares batches for a client that may read up to `end`. `is_native` selects the stand-in that all released native
/// clients skip.
pub(crate) fn replace_gaps(batches: &mut Vec<StampedBatch>, end: Offset, is_native: bool) {
    if batches.iter().any(StampedBatch::is_gap) {
        replace_losses(batches, end, is_native);
    }
    // This comes last, because its stand-in looks like a gap batch.
    if batches.iter().any(StampedBatch::is_skip) {
        replace_skips(batches, is_native);
    }
}

fn replace_losses(batches: &mut Vec<StampedBatch>, end: Offset, is_native: bool) {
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

/// Removes the skip batches of a mirror. If one ends the response, a stand-in moves the client's position past it.
fn replace_skips(batches: &mut Vec<StampedBatch>, is_native: bool) {
    let last = batches.pop_if(|it| it.is_skip());
    batches.retain(|it| !it.is_skip());
    batches.extend(last.map(|it| match is_native {
        true => hidden(&gap_for_client(&it)),
        false => marker_at_end(&it),
    }));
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

    /// Whether the leader of `epoch` has yet to apply the gap after a lost end of the log.
    pub(crate) fn is_gap_due(&self, epoch: LeaderEpoch) -> bool {
        let base = self.raft.base_term();
        if !is_after_loss(base, epoch.term())
            || self.log().level() < Level::BUDGETS_AND_REPAIR
            || self.is_mirrored()
        {
            return false;
        }
        let state = self.state.lock();
        let written = state.last_epoch_with_records();
        // Retention may have removed the gap with all records. To be safe, the next write still skips offsets.
        let may_be_trimmed = written == LeaderEpoch(0) && state.next_offset.0 >= SKIPPED_OFFSETS;
        !may_be_trimmed && is_after_loss(state.intact_until(base), epoch.term())
    }

    /// Proposes the gap that is due, without waiting for a producer.
    pub(crate) fn propose_due_gap(self: &Arc<Self>, epoch: LeaderEpoch) {
        if self.is_gap_due(epoch) {
            let mut sequencer = self.sequencer.lock();
            if self.enter(&mut sequencer).is_ok() {
                self.propose_soon(&mut sequencer);
            }
        }
    }

    /// Waits briefly until no gap is due, and returns whether that happened.
    pub(super) async fn wait_for_gap(&self, epoch: LeaderEpoch) -> bool {
        let applied = async {
            while self.is_gap_due(epoch) {
                tokio::time::sleep(GAP_CHECK_INTERVAL).await;
            }
        };
        tokio::time::timeout(GAP_WAIT, applied).await.is_ok()
    }

    /// Whether the producer has an open transaction here of which no repair can have lost or aborted a part. The log does
    /// not number open transactions, so any records of the same producer epoch count as such a part.
    pub(crate) async fn can_commit(
        &self,
        id: ProducerId,
        epoch: ProducerEpoch,
    ) -> Result<bool, Error> {
        if self.state.lock().open_epoch(id) != Some(epoch) || self.may_lack_records(id).await? {
            return Ok(false);
        }
        let aborted = self.stable_view().aborted;
        let last = aborted.iter().filter(|one| one.producer_id == id).last();
        let Some(last) = last else {
            return Ok(true);
        };
        let end = self.retained_batch(last.marker_offset).await?;
        // Otherwise that transaction really ended, so it is not the open one.
        if end.as_ref().and_then(read_gap) != Some(LostMarkers::Unknown) {
            return Ok(true);
        }
        let first = self.retained_batch(last.first_offset).await?;
        let first = first.and_then(|batch| BatchIdentity::of(&batch.header()));
        Ok(first.is_some_and(|one| one.producer_id == id && one.producer_epoch < epoch))
    }

    /// The offset at which the partition's history in `epoch` begins, if a repair or a disaster recovery has preceded it.
    pub(crate) fn recovered_at(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let history = Some(self.history(epoch)).filter(|history| *history > 0)?;
        let state = self.state.lock();
        let mut epochs = state.epochs.iter();
        let repaired = epochs.find(|(epoch, _)| self.history(*epoch) >= history);
        Some(repaired.map_or(state.next_offset, |(_, first)| *first))
    }

    /// The end of the oldest aborted transaction that began before the last repair and has not been compacted.
    pub(crate) fn first_abort_before_repair(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let repaired_at = self.recovered_at(epoch)?;
        let state = self.state.lock();
        let mut aborted = state.transactions.aborted.iter();
        let oldest = aborted.find(|one| one.marker_offset >= state.compaction.before)?;
        (oldest.first_offset < repaired_at).then_some(oldest.marker_offset)
    }

    /// Whether the producer's open transaction began here before the last repair, or continues batches that are gone. Lost
    /// batches of a producer that the partition still knows cause a sequence error instead.
    async fn may_lack_records(&self, id: ProducerId) -> Result<bool, Error> {
        let Some(offset) = self.open_since(id) else {
            return Ok(true);
        };
        let Some(first) = self.retained_batch(offset).await? else {
            return Ok(false);
        };
        let is_older = self.history(first.leader_epoch()) < self.history(self.serving_epoch()?);
        let has_no_marker = self.state.lock().transactions.last_ended(id) == TransactionNumber(0);
        Ok(first.is_gap() || is_older || (has_no_marker && first.header().base_sequence.0 > 0))
    }

    async fn retained_batch(&self, offset: Offset) -> Result<Option<StampedBatch>, Error> {
        match self.log().batch_at(offset).await {
            // The batch is applied, but the high watermark has not passed it yet.
            Ok(None) => Err(Error::OffsetNotAvailable),
            Ok(batch) => Ok(batch),
            Err(ReadError::OffsetOutOfRange { .. } | ReadError::Purged { .. }) => Ok(None),
            Err(error) => Err(read_failure(self, &error)),
        }
    }

    /// Queues the gap that must precede the first batch of `epoch`, if there is one.
    pub(super) fn skip_lost_end(&self, sequencer: &mut Sequencer, epoch: LeaderEpoch) {
        let base = self.raft.base_term();
        // This is all that a partition pays which has never lost anything.
        if !is_after_loss(base, epoch.term()) || sequencer.has_pending_gap() {
            return;
        }
        // A mirror copies the lost records again, to the same offsets.
        if self.is_mirrored() {
            return;
        }
        let intact_until = self.state.lock().intact_until(base);
        if is_after_loss(intact_until, epoch.term())
            && self.log().level() >= Level::BUDGETS_AND_REPAIR
        {
            // The lost end may have contained the gaps of earlier losses.
            let terms = epoch.term().0 - intact_until.0;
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

    /// The newest term in which the end of the log is known to have been intact.
    fn intact_until(&self, base: Term) -> Term {
        let written = self.last_epoch_with_records().term();
        written.max(base).max(self.restored_from)
    }

    fn last_epoch_with_records(&self) -> LeaderEpoch {
        let mut epochs = self.epochs.iter().rev();
        let last = epochs.find(|(_, first)| *first < self.next_offset);
        last.map_or(LeaderEpoch(0), |(epoch, _)| *epoch)
    }
}
