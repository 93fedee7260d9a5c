//! What a partition does about records that `floe log repair` has given up (ADR 62).
//!
//! Invariants:
//! - A transaction that is open at a gap continues or commits only if the gap batch proves that it was not aborted.
//! - A fetch response ends at a gap. A Kafka consumer would otherwise wait for a lost abort marker, and skip the
//!   producer's later transactions in that response.
//! - If the end of the log may be lost on all replicas, the next leader writes a gap before anything else. New records
//!   then get no offset that a consumer has committed, and no later marker commits a transaction that was aborted.

use floe_model::{LeaderEpoch, Level, Offset, Term};
use floe_raft::survivor::is_after_loss;
use floe_record::{LostMarkers, StampedBatch, gap_batches, gap_for_client, hidden};

use super::sequencer::Sequencer;
use super::{Partition, PartitionState};

/// The length of the gap after a lost end of the log. It exceeds the number of records that such an end can hold.
const SKIPPED_OFFSETS: i64 = 1 << 30;

/// Prepares batches for a client. `is_native` selects the stand-in that all released native clients skip.
pub(crate) fn end_at_gap(batches: &mut Vec<StampedBatch>, is_native: bool) {
    if let Some(position) = batches.iter().position(StampedBatch::is_gap) {
        let empty = gap_for_client(&batches[position]);
        batches.truncate(position);
        batches.push(if is_native { hidden(&empty) } else { empty });
    }
}

impl Partition {
    /// Queues the gap that must precede the first batch of `epoch`, if there is one.
    pub(super) fn skip_lost_end(&self, sequencer: &mut Sequencer, epoch: LeaderEpoch) {
        // This is all that a partition pays which has never lost anything.
        if !is_after_loss(Term(0), epoch.term()) || sequencer.has_pending_gap() {
            return;
        }
        let written = self.state.lock().last_epoch_with_records();
        if is_after_loss(written.term(), epoch.term()) && self.log().level() >= Level::SAFETY {
            let offsets = Offset::ZERO..Offset(SKIPPED_OFFSETS);
            for batch in gap_batches(offsets, epoch, &LostMarkers::Unknown) {
                sequencer.append_gap(batch);
            }
        }
    }
}

impl PartitionState {
    fn last_epoch_with_records(&self) -> LeaderEpoch {
        let mut epochs = self.epochs.iter().rev();
        let last = epochs.find(|(_, first)| *first < self.next_offset);
        last.map_or(LeaderEpoch(0), |(epoch, _)| *epoch)
    }
}
