//! Remembers where the sequence numbers of expired and evicted producers ended.
//!
//! A batch that continues exactly there has no outstanding predecessor, so the leader accepts it without waiting.
//!
//! Invariants:
//! - Every entry describes a committed batch. A missing entry only causes a wait, so replicas may differ.
//! - Only the last [`FORGOTTEN_MAX`] producers are kept.

use std::collections::VecDeque;

use bytes::{Buf as _, BufMut as _};
use floe_model::{ProducerEpoch, ProducerId, Sequence};

use super::{BatchIdentity, Producer, advance};

/// This many entries take 2 KiB.
const FORGOTTEN_MAX: usize = 128;

/// The epoch and the next sequence number of each producer, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ForgottenProducers(VecDeque<(ProducerId, ProducerEpoch, Sequence)>);

impl ForgottenProducers {
    pub(super) fn note(&mut self, id: ProducerId, producer: &Producer) {
        let Some(last) = producer.batches.back() else {
            return;
        };
        self.0.retain(|(other, ..)| *other != id);
        if self.0.len() >= FORGOTTEN_MAX {
            self.0.pop_front();
        }
        self.0
            .push_back((id, producer.epoch, advance(last.last_sequence, 1)));
    }

    /// Whether `batch` directly follows the last batch of a forgotten producer.
    pub(crate) fn is_continued_by(&self, batch: &BatchIdentity) -> bool {
        self.0
            .contains(&(batch.producer_id, batch.producer_epoch, batch.base_sequence))
    }

    /// Each entry is {id i64, epoch i16, sequence i32}, little-endian. Returns `None` if there are none.
    pub(crate) fn encode(&self) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        for (id, epoch, next) in &self.0 {
            out.put_i64_le(id.0);
            out.put_i16_le(epoch.0);
            out.put_i32_le(next.0);
        }
        (!out.is_empty()).then_some(out)
    }

    pub(crate) fn decode(mut rest: &[u8]) -> Option<Self> {
        let mut entries = VecDeque::new();
        while !rest.is_empty() {
            entries.push_back((
                ProducerId(rest.try_get_i64_le().ok()?),
                ProducerEpoch(rest.try_get_i16_le().ok()?),
                Sequence(rest.try_get_i32_le().ok()?),
            ));
        }
        Some(Self(entries))
    }
}

#[cfg(test)]
mod tests {
    use floe_model::Offset;

    use super::*;
    use crate::partition::producer::Producers;

    #[test]
    fn the_newest_producers_are_kept_with_one_entry_each() {
        let batch = |id, sequence| BatchIdentity {
            producer_id: ProducerId(id),
            producer_epoch: ProducerEpoch(0),
            base_sequence: Sequence(sequence),
            last_sequence: Sequence(sequence),
            is_transactional: false,
        };
        let mut producers = Producers::default();
        let crowd = (0..1000).map(|id| batch(id, 0));
        for one in crowd.chain((1..1000).map(|sequence| batch(999, sequence))) {
            producers.record(&one, Offset::ZERO, 0);
            producers.remove(one.producer_id);
        }
        assert_eq!(producers.forgotten.0.len(), FORGOTTEN_MAX);
        let next = [batch(0, 1), batch(998, 1), batch(999, 1), batch(999, 1000)];
        let continues = next.map(|one| producers.forgotten.is_continued_by(&one));
        assert_eq!(continues, [false, true, false, true]);
    }
}
