//! What readers of committed records may see of a partition: the last stable offset and the aborted transactions.
//!
//! Invariants:
//! - The high watermark is read before the state. An entry is applied to the state before the high watermark passes
//!   it, so the state knows every transaction that has a record below that high watermark.

use std::sync::Arc;

use floe_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicIdPartition, TopicName};
use floe_remote::Manifest;

use super::transactions::AbortedList;
use super::{Partition, PartitionState};

/// A transaction that has written to a partition and has no marker there yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The transaction's producer.
    pub producer_id: ProducerId,
    /// The producer's epoch.
    pub producer_epoch: ProducerEpoch,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
    /// When that record was appended, in milliseconds since the Unix epoch.
    pub opened_at_ms: i64,
}

/// The transactions of one replica at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionTransactions {
    /// The partition.
    pub key: TopicIdPartition,
    /// Its topic.
    pub topic: TopicName,
    /// Whether the replica leads and is ready to serve. The offsets of other replicas may lag.
    pub is_leader: bool,
    /// The offset up to which `read_committed` consumers can read.
    pub last_stable_offset: Offset,
    /// The first offset that is not replicated to a majority.
    pub high_watermark: Offset,
    /// The open transactions, oldest first.
    pub open: Vec<OpenTransaction>,
    /// The number of aborted transactions that the replica keeps in memory.
    pub aborted_count: usize,
}

/// A consistent view for a reader of committed records.
pub(crate) struct StableView {
    pub(crate) high_watermark: Offset,
    pub(crate) last_stable_offset: Offset,
    /// The aborted transactions from the local start offset on.
    pub(crate) aborted: AbortedList,
    pub(crate) log_start_offset: Offset,
    pub(crate) local_start_offset: Offset,
    pub(crate) remote: Option<Arc<Manifest>>,
}

impl StableView {
    pub(super) fn of(state: &PartitionState, high_watermark: Offset) -> Self {
        Self {
            high_watermark,
            last_stable_offset: state.last_stable_offset(high_watermark),
            aborted: state.transactions.aborted.clone(),
            log_start_offset: state.log_start_offset,
            local_start_offset: state.local_start_offset(),
            remote: state.remote.clone(),
        }
    }

    /// The manifest, if `offset` is readable and only the bucket is sure to have it.
    pub(crate) fn remote_at(&self, offset: Offset) -> Option<&Manifest> {
        let manifest = self.remote.as_deref()?;
        let only_remote = self.log_start_offset..self.local_start_offset;
        only_remote.contains(&offset).then_some(manifest)
    }

    /// The manifest and the end of the records that were uploaded before a repair, if `offset` is among them. The log may
    /// have gaps in their place.
    pub(crate) fn uploaded_before_repair(
        &self,
        partition: &Partition,
        epoch: LeaderEpoch,
        offset: Offset,
    ) -> Option<(&Manifest, Offset)> {
        let manifest = self.remote.as_deref()?;
        let uploaded = self.log_start_offset..manifest.uploaded_offset();
        if !uploaded.contains(&offset) {
            return None;
        }

        let end = partition.recovered_at(epoch)?.min(uploaded.end);
        (offset < end).then_some((manifest, end))
    }

    /// The offset at which the next upload begins.
    pub(crate) fn uploaded_offset(&self) -> Offset {
        let uploaded = self
            .remote
            .as_ref()
            .map(|manifest| manifest.uploaded_offset());
        uploaded.unwrap_or_default().max(self.log_start_offset)
    }
}

impl Partition {
    /// The first offset of the oldest open transaction, or the high watermark if no transaction is open.
    pub(crate) fn last_stable_offset(&self) -> Offset {
        let high_watermark = self.log().high_watermark();
        self.state.lock().last_stable_offset(high_watermark)
    }

    pub(crate) fn stable_view(&self) -> StableView {
        let high_watermark = self.log().high_watermark();
        StableView::of(&self.state.lock(), high_watermark)
    }

    /// Forgets the aborted transactions that compaction has removed, and that the Raft log no longer holds either.
    pub(crate) fn forget_compacted_aborts(&self) {
        let purged_before = self.log().first_entry_offset();
        let mut state = self.state.lock();
        state.forget_compacted_aborts(purged_before);
        self.account.update(&state);
    }

    /// Whether the replica has an open transaction or keeps an aborted one.
    pub(crate) fn has_transactions(&self) -> bool {
        let state = self.state.lock();
        state.transactions.has_open() || !state.transactions.aborted.is_empty()
    }

    pub(crate) fn transactions(&self) -> PartitionTransactions {
        let is_leader = self.role().serving_epoch().is_some();
        let high_watermark = self.log().high_watermark();
        let state = self.state.lock();

        let mut open = Vec::new();
        for (producer_id, opening) in state.transactions.open() {
            if let Some(producer_epoch) = state.open_epoch(producer_id) {
                open.push(OpenTransaction {
                    producer_id,
                    producer_epoch,
                    first_offset: opening.first_offset,
                    opened_at_ms: opening.at_ms,
                });
            }
        }
        open.sort_unstable_by_key(|transaction| transaction.first_offset);

        PartitionTransactions {
            key: self.key,
            topic: self.topic.clone(),
            is_leader,
            last_stable_offset: state.last_stable_offset(high_watermark),
            high_watermark,
            open,
            aborted_count: state.transactions.aborted.len(),
        }
    }
}
