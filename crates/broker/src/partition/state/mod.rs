//! The replicated state of a partition: its producers, transactions, leader epochs, log start offset, compaction
//! marks, remote manifest, share groups and mirror.
//!
//! Invariants:
//! - The state is a pure function of the committed entries and reads no clock, so it is equal on all replicas
//!   at the same log index. However, each replica forgets the aborted transactions below the compaction mark on its
//!   own, once its cleaner has removed their records, and its list of forgotten producers may be incomplete.
//!   After a repair, the states are equal only from their alignment on.
//! - The compaction mark never passes the first offset of an open transaction.
//! - The log start offset never decreases and never passes the high watermark.
//! - Log time, the latest timestamp of an applied entry, never decreases.

mod alignment;
mod mirror;
mod tiers;

use std::sync::Arc;

use floe_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Term};
use floe_queue::SharePartitions;
use floe_record::{Entry, EntryBody, StampedBatch, read_gap, read_marker};
use floe_remote::Manifest;

pub(super) use self::alignment::{Alignment, StatePart};
pub(crate) use self::mirror::{MirrorState, MirrorStep};
use super::control::{CompactionMarks, Control, LogPoint};
use super::producer::{BatchIdentity, IDLE_STEP_MAX_MS, Producers};
use super::transactions::{Opening, Transactions};

/// The replicated state of a partition, apart from its records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PartitionState {
    /// Its idempotent producers.
    pub(crate) producers: Producers,
    /// Each leader epoch that has an entry, with the first offset written in it. Ascending.
    pub(crate) epochs: Vec<(LeaderEpoch, Offset)>,
    /// First readable offset.
    pub(crate) log_start_offset: Offset,
    /// One past the last applied record.
    pub(crate) next_offset: Offset,
    /// The largest `appended_at_ms` of all applied entries.
    pub(crate) log_time_ms: i64,
    /// How far the partition may be compacted.
    pub(crate) compaction: CompactionMarks,
    /// Its open and aborted transactions.
    pub(crate) transactions: Transactions,
    /// Its objects in the bucket. It is `None` until the first upload.
    pub(crate) remote: Option<Arc<Manifest>>,
    /// Which records its share groups have finished.
    pub(crate) shares: SharePartitions,
    /// Whether it follows a mirror. Few partitions do, so the state is boxed.
    pub(crate) mirror: Option<Box<MirrorState>>,
    /// The newest term before its log was restored from a backup, or 0. Losses until then need no gap.
    pub(crate) restored_from: Term,
    /// The version of the metadata that last closed its topic, or 0. A leader with older metadata accepts no producer.
    pub(crate) closed_at_version: u64,
    /// When the replicas last took the leader's state. It is `None` until a repair or a disaster recovery.
    pub(crate) alignment: Option<Box<Alignment>>,
}

floe_model::replicated_fields! {
    PartitionState {
        producers: Producers,
        epochs: LeaderEpochs,
        restored_from: LeaderEpochs,
        alignment: Alignment,
        log_start_offset: LogStarts,
        next_offset: Records,
        log_time_ms: Records,
        compaction: Compaction,
        transactions: Transactions,
        remote: Bucket,
        shares: QueueProgress,
        mirror: Mirrors,
        closed_at_version: TopicRestores,
    }
}

impl PartitionState {
    #[cfg(test)]
    pub(crate) fn apply(&mut self, entry: &Entry) {
        self.apply_decoded(entry, Control::of(entry));
    }

    /// Applies a committed entry, whose command the caller has decoded with [`Control::of`].
    pub(crate) fn apply_decoded(&mut self, entry: &Entry, command: Option<Control>) {
        // This comes first, because the leader's state is older than the entry's time and epoch.
        if let Some(Control::Align(part)) = &command {
            self.receive_part(entry, part);
        }

        let previous_ms = self.log_time_ms;
        let passed_ms = entry.appended_at_ms.saturating_sub(self.log_time_ms);
        if passed_ms > 0 {
            self.producers.postpone_expiry(passed_ms - IDLE_STEP_MAX_MS);
            self.log_time_ms = entry.appended_at_ms;
        }
        self.enter_epoch(entry);
        match &entry.body {
            EntryBody::Data(batches) => {
                for batch in batches {
                    self.apply_batch(batch);
                }
            }
            EntryBody::Control(_) => match command {
                Some(Control::TrimBefore(offset)) => self.trim_before(offset),
                Some(Control::CleanBefore(marks)) => self.clean_before(marks),
                Some(Control::ForgetProducers(since)) => self.forget_producers(since),
                Some(Control::Uploaded { object, ends_fold }) => self.add_object(object, ends_fold),
                Some(Control::DropLocalBefore(offset)) => self.drop_local_before(offset),
                Some(Control::ReplaceManifest {
                    log_start,
                    manifest,
                }) => self.replace_manifest(log_start, &manifest),
                Some(Control::Share(steps)) => {
                    for (id, step) in &*steps {
                        self.shares
                            .apply(*id, step, &(self.log_start_offset..entry.next_offset()));
                    }
                }
                Some(Control::Mirror(generation, step)) => self
                    .mirror
                    .get_or_insert_default()
                    .apply(generation, step, entry.next_offset()),
                Some(Control::Close(version)) => {
                    self.closed_at_version = self.closed_at_version.max(version);
                }
                Some(Control::Align(_)) | None => {}
            },
            EntryBody::Blank | EntryBody::Membership(_) => {}
        }

        // The backlog of a queue that has just got a delay is older than this entry. A restored log has no earlier time.
        let is_backlog = entry.next_offset() == self.next_offset && previous_ms > 0;
        let arrived_ms = if is_backlog {
            previous_ms
        } else {
            self.log_time_ms
        };
        self.shares.note_arrivals(entry.next_offset(), arrived_ms);

        self.next_offset = entry.next_offset();
        self.producers
            .expire(self.log_time_ms, |id| self.transactions.forget_idle(id));
    }

    fn apply_batch(&mut self, batch: &StampedBatch) {
        let (header, at_ms) = (batch.header(), self.log_time_ms);
        if header.is_control() {
            if let Some(marker) = read_marker(batch) {
                self.producers.record_marker(&marker, at_ms);
                self.transactions.end(&marker, header.base_offset);
            } else if let Some(markers) = read_gap(batch) {
                self.transactions
                    .pass_gap(batch.base_offset()..batch.next_offset(), &markers);
            }
        } else if let Some(identity) = BatchIdentity::of(&header) {
            let first_offset = header.base_offset;
            self.producers.record(&identity, first_offset, at_ms);
            if identity.is_transactional {
                let opening = Opening {
                    first_offset,
                    at_ms,
                };
                self.transactions.begin(identity.producer_id, opening);
            }
        }
    }

    /// The offset below which every transaction has ended. `high_watermark` must not be ahead of this state.
    pub(crate) fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        match self.transactions.first_open_offset() {
            Some(first) => first.max(self.log_start_offset).min(high_watermark),
            None => high_watermark,
        }
    }

    /// The epoch of the producer's open transaction.
    pub(crate) fn open_epoch(&self, id: ProducerId) -> Option<ProducerEpoch> {
        self.transactions.opening_of(id)?;
        self.producers.get(id).map(|producer| producer.epoch)
    }

    /// Forgets the aborted transactions that end below both the compaction mark and `purged_before`.
    pub(crate) fn forget_compacted_aborts(&mut self, purged_before: Offset) {
        let before = purged_before.min(self.compaction.before);
        self.transactions.aborted.forget_before(before);
    }

    /// Whether a mirror has begun and not ended.
    pub(crate) fn is_mirroring(&self) -> bool {
        self.mirror.as_ref().is_some_and(|it| it.is_active())
    }

    /// Whether there is no record to read.
    pub(crate) fn is_empty(&self) -> bool {
        self.log_start_offset >= self.next_offset
    }

    fn enter_epoch(&mut self, entry: &Entry) {
        let Some(epoch) = LeaderEpoch::from_term(entry.term) else {
            return;
        };
        if self.epochs.last().is_none_or(|&(last, _)| last < epoch) {
            // Drop the previous leader epoch if it has no records, because the new epoch starts at the same offset.
            if self
                .epochs
                .last()
                .is_some_and(|&(_, first)| first == entry.base_offset)
            {
                self.epochs.pop();
            }
            self.epochs.push((epoch, entry.base_offset));
        }
    }

    /// The log time before which a producer must have been last seen to have been silent since `point`.
    pub(super) fn idle_before_ms(&self, point: LogPoint) -> i64 {
        match self.next_offset == point.next_offset {
            true => i64::MAX,
            false => point.log_time_ms,
        }
    }

    /// The producers without an open transaction that were last seen before the log time `before_ms`.
    pub(super) fn idle_producers(&self, before_ms: i64) -> impl Iterator<Item = ProducerId> {
        let idle = self.producers.seen_before(before_ms);
        idle.filter(|id| self.transactions.opening_of(*id).is_none())
    }

    fn forget_producers(&mut self, since: LogPoint) {
        let idle: Vec<_> = self.idle_producers(self.idle_before_ms(since)).collect();
        for id in idle {
            self.transactions.forget_idle(id);
            self.producers.remove(id);
        }
        // Log time stands still after a clock was ahead. Advancing it tells later writes from earlier ones.
        self.log_time_ms = self.log_time_ms.max(since.log_time_ms.saturating_add(1));
    }

    fn clean_before(&mut self, marks: CompactionMarks) {
        if self.local_start_offset() > self.log_start_offset {
            return;
        }
        let first_open = self.transactions.first_open_offset();
        let decided_before = first_open.unwrap_or(self.next_offset);
        let own = &mut self.compaction;
        own.before = own.before.max(marks.before.min(decided_before));
        own.tombstones_before = own
            .tombstones_before
            .max(marks.tombstones_before.min(own.before));
    }

    fn trim_before(&mut self, offset: Offset) {
        self.log_start_offset = self.log_start_offset.max(offset.min(self.next_offset));
        // Drop the epochs before the one that contains the log start offset.
        let start = self.log_start_offset;
        let below = self.epochs.partition_point(|&(_, first)| first <= start);
        self.epochs.drain(..below.saturating_sub(1));
        self.transactions.aborted.forget_before(start);
        self.shares.trim_before(start);
        if let Some(manifest) = &mut self.remote {
            Arc::make_mut(manifest).trim_before(start);
        }
    }
}

#[cfg(test)]
mod tests;
