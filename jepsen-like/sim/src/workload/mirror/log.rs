//! The model of one partition at the source of a mirror.
//!
//! Invariant: every record has a value of its own, so a record at a wrong offset cannot pass for the right one.

use std::collections::BTreeMap;

use bytes::Bytes;
use floe_model::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TransactionMarker, TransactionNumber,
    TransactionOutcome,
};
use floe_record::{BatchBuilder, Compression, Record, StampedBatch, marker_batch};

/// The producer of all transactions. The cluster under test uses this id too.
pub(super) const PRODUCER: ProducerId = ProducerId(1);
/// The key of the records that compaction may remove.
const REPLACED: &str = "replaced";

/// A record that a `read_committed` consumer could see.
#[derive(Clone, Copy, Debug)]
pub(super) struct Visible {
    pub(super) value: u64,
    pub(super) is_replaced: bool,
}

#[derive(Clone, Default)]
pub(super) struct Log {
    pub(super) start: Offset,
    pub(super) end: Offset,
    /// The first offset of each leader epoch, beginning with epoch 0.
    epochs: Vec<Offset>,
    batches: Vec<StampedBatch>,
    /// The records of the open transaction.
    undecided: BTreeMap<Offset, Visible>,
    /// The first offset and the marker of each aborted transaction.
    pub(super) aborted: Vec<(Offset, Offset)>,
    /// It keeps the records that were trimmed or compacted.
    pub(super) visible: BTreeMap<Offset, Visible>,
    /// While this is set, fetches return no records.
    pub(super) is_stalled: bool,
    /// While this is set, fetches fail from this offset on.
    pub(super) withheld_from: Option<Offset>,
}

fn batch_of(records: &[Visible], is_transactional: bool) -> StampedBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    if is_transactional {
        builder
            .producer(PRODUCER, ProducerEpoch(0), Sequence(0))
            .transactional();
    }
    for record in records {
        let value = Bytes::from(record.value.to_string());
        let key = if record.is_replaced {
            REPLACED.into()
        } else {
            value.clone()
        };
        builder.push(&Record {
            key: Some(key),
            value: Some(value),
            ..Record::default()
        });
    }
    StampedBatch::split(builder.build()).expect("the builder makes whole batches")
}

impl Log {
    pub(super) fn new(start: Offset) -> Self {
        Self {
            start,
            end: start,
            epochs: vec![start],
            ..Self::default()
        }
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.epochs.len() as i32 - 1)
    }

    /// Where an epoch has ended.
    pub(super) fn end_of(&self, epoch: LeaderEpoch) -> Offset {
        self.epochs
            .get(epoch.0 as usize + 1)
            .copied()
            .unwrap_or(self.end)
    }

    pub(super) fn stable(&self) -> Offset {
        self.undecided.keys().next().copied().unwrap_or(self.end)
    }

    pub(super) fn elect(&mut self) {
        self.epochs.push(self.end);
    }

    fn push(&mut self, mut batch: StampedBatch) {
        batch.stamp(self.end, self.epoch());
        self.end = batch.next_offset();
        self.batches.push(batch);
    }

    pub(super) fn append(&mut self, records: &[Visible], is_transactional: bool) {
        let list = if is_transactional {
            &mut self.undecided
        } else {
            &mut self.visible
        };
        list.extend((self.end.0..).map(Offset).zip(records.iter().copied()));
        self.push(batch_of(records, is_transactional));
    }

    /// Ends the open transaction, if there is one.
    pub(super) fn decide(&mut self, outcome: TransactionOutcome) {
        let (first, records) = (self.stable(), std::mem::take(&mut self.undecided));
        match outcome {
            _ if records.is_empty() => return,
            TransactionOutcome::Commit => self.visible.extend(records),
            TransactionOutcome::Abort => self.aborted.push((first, self.end)),
        }
        let marker = TransactionMarker {
            producer_id: PRODUCER,
            producer_epoch: ProducerEpoch(0),
            number: TransactionNumber(1),
            outcome,
            coordinator_epoch: LeaderEpoch(0),
        };
        self.push(marker_batch(&marker, 0));
    }

    /// Removes the replaced batches, except for the last one that is stable.
    pub(super) fn compact(&mut self) {
        let is_replaced = |offset| {
            self.visible
                .get(&offset)
                .is_some_and(|it: &Visible| it.is_replaced)
        };
        let mut offsets = self.batches.iter().map(StampedBatch::base_offset);
        let last = offsets.rfind(|it| *it < self.stable() && is_replaced(*it));
        self.batches
            .retain(|it| Some(it.base_offset()) >= last || !is_replaced(it.base_offset()));
    }

    pub(super) fn trim(&mut self, start: Offset) {
        self.start = start.clamp(self.start, self.stable());
        self.batches.retain(|it| it.next_offset() > self.start);
    }

    /// Continues from an earlier state in a new epoch, as after an unclean election.
    pub(super) fn roll_back(&mut self, earlier: &Self) {
        let epochs = self.epochs.len() + 1;
        *self = earlier.clone();
        self.epochs.resize(epochs, self.end);
    }

    /// Changes the value of the last single record before `end`, and returns its offset.
    pub(super) fn alter(&mut self, end: Offset) -> Option<Offset> {
        let is_plain = |it: &StampedBatch| {
            it.header().record_count == 1
                && self
                    .visible
                    .get(&it.base_offset())
                    .is_some_and(|it| !it.is_replaced)
        };
        let batch = self
            .batches
            .iter_mut()
            .rfind(|it| it.base_offset() < end && is_plain(it))?;
        let (offset, epoch) = (batch.base_offset(), batch.header().leader_epoch);
        *batch = batch_of(
            &[Visible {
                value: 0,
                is_replaced: false,
            }],
            false,
        );
        batch.stamp(offset, epoch);
        Some(offset)
    }

    /// Up to `count` stable batches, beginning with the one that reaches beyond `from`.
    pub(super) fn read(&self, from: Offset, count: usize) -> Vec<u8> {
        let until = self.stable().min(self.withheld_from.unwrap_or(self.end));
        let batches = self
            .batches
            .iter()
            .filter(|it| it.next_offset() > from && it.base_offset() < until);
        batches
            .take(count)
            .flat_map(StampedBatch::to_bytes)
            .collect()
    }

    /// The first offset at which a copy of the offsets `from` to `until` is not a prefix of this log.
    pub(super) fn difference(
        &self,
        copy: &BTreeMap<Offset, u64>,
        from: Offset,
        until: Offset,
    ) -> Option<Offset> {
        let wrong = copy.iter().find(|(offset, value)| {
            self.visible
                .get(offset)
                .is_none_or(|it| it.value != **value)
        });
        let mut wanted = self.visible.range(from.max(self.start).min(until)..until);
        let missing = wanted.find(|(offset, it)| !it.is_replaced && !copy.contains_key(offset));
        let excess = (until > self.stable()).then_some(self.stable());
        [wrong.map(|it| *it.0), missing.map(|it| *it.0), excess]
            .into_iter()
            .flatten()
            .min()
    }
}
