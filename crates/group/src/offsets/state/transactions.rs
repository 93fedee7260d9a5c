//! The role of an offsets partition as a participant of transactions.
//!
//! The committer is checked against the group's fence when its offsets are staged, not when they are committed. That is
//! safe because the next owner of a partition waits until the partition has no staged offset (KIP-447).

use std::collections::BTreeSet;
use std::sync::Arc;

use floe_model::{GroupName, ProducerId, TopicIdPartition, TransactionNumber, TransactionOutcome};

use super::OffsetsState;
use crate::offsets::staged::Staged;
use crate::offsets::{OffsetsEffect, OffsetsRefusal, Outcome, Stage};
use crate::versioned::{self, DecodeError};

impl OffsetsState {
    /// The partitions for which an unfinished transaction has staged an offset of the group.
    #[must_use]
    pub fn staged_by(&self, group: &GroupName) -> BTreeSet<TopicIdPartition> {
        self.staged.partitions(group).copied().collect()
    }

    /// The unfinished transactions that have staged offsets.
    pub fn staging_transactions(&self) -> impl Iterator<Item = (ProducerId, TransactionNumber)> {
        self.staged.transactions()
    }

    /// Whether the leader should propose [`Command::ExpireProducers`](crate::offsets::Command::ExpireProducers).
    #[must_use]
    pub fn is_producer_expiry_due(&self, now_ms: i64) -> bool {
        self.staged.is_expiry_due(now_ms)
    }

    /// The part of the state that [`OffsetsState::snapshot`] leaves out. `None` if no transaction has used this offsets
    /// partition.
    #[must_use]
    pub fn staged_snapshot(&self) -> Option<Vec<u8>> {
        (self.staged != Staged::default()).then(|| versioned::encode(&self.staged))
    }

    /// Restores the output of [`OffsetsState::staged_snapshot`].
    ///
    /// # Errors
    /// Fails if the bytes have an unknown version or are malformed.
    pub fn restore_staged(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        self.staged = versioned::decode_any_size::<Staged>(bytes)?.measured();
        Ok(())
    }

    pub(super) fn stage(&mut self, stage: Stage) -> Outcome {
        if self.staged.has_ended(stage.producer_id, stage.number) {
            return Err(OffsetsRefusal::TransactionEnded);
        }
        let offsets = self.admit(&stage.group, stage.committer.as_ref(), stage.offsets)?;
        self.staged
            .stage(stage.producer_id, stage.number, stage.group, offsets);
        Ok(OffsetsEffect::Done)
    }

    pub(super) fn end_transaction(
        &mut self,
        at_ms: i64,
        producer_id: ProducerId,
        number: TransactionNumber,
        outcome: TransactionOutcome,
    ) {
        let staged = self.staged.end(at_ms, producer_id, number);
        if outcome == TransactionOutcome::Abort {
            return;
        }

        for (group, offsets) in staged {
            let Some(known) = self.groups.get_mut(&group) else {
                continue;
            };
            let known = Arc::make_mut(known);
            for (partition, offset) in offsets {
                self.staged.supersede(&group, &partition, &offset);
                let stored = self
                    .changes
                    .0
                    .commit(known, &partition, offset.committed, at_ms);
                self.totals.insert(&mut known.committed, partition, stored);
            }
        }
    }
}
