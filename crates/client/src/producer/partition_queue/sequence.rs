//! The producer identity (id and epoch) and the sequence numbers of one partition's batches.

use floe_model::Sequence;
use floe_record::BatchBuilder;
use floe_rpc::ProducerIdentity;

use super::PartitionQueue;
use crate::producer::undelivered::decode;

impl PartitionQueue {
    /// Adopts `current` if the queue has no identity and has not retired this one. Returns whether
    /// the queue now has an identity.
    pub(in crate::producer) fn identify(&mut self, current: Option<ProducerIdentity>) -> bool {
        if self.identity.is_none() && current != self.retired {
            self.identity = current;
            self.next_sequence = Sequence(0);
            self.resequence();
        }
        self.identity.is_some()
    }

    /// Gives up the current identity, because its sequence has a gap.
    pub(super) fn retire(&mut self) {
        if let Some(identity) = self.identity.take() {
            self.retired = Some(identity);
        }
    }

    /// Renumbers the sealed batches from `next_sequence`. None of them may have been appended.
    pub(super) fn resequence(&mut self) {
        let Some(identity) = self.identity else {
            return;
        };
        for sealed in &mut self.unacked {
            let mut builder = BatchBuilder::new(self.compression);
            let ProducerIdentity {
                producer_id,
                producer_epoch,
            } = identity;
            builder.producer(producer_id, producer_epoch, self.next_sequence);
            for record in decode(&sealed.batch) {
                builder.push(&floe_record::Record {
                    timestamp_ms: record.timestamp_ms.unwrap_or_default(),
                    key: record.key,
                    value: record.value,
                    headers: record.headers,
                });
            }
            sealed.batch = builder.build();
            sealed.base_sequence = self.next_sequence;
            self.next_sequence = after(self.next_sequence, sealed.record_count);
        }
    }
}

/// Returns the sequence number that follows `count` records starting at `base`. It wraps to 0.
pub(super) fn after(base: Sequence, count: u32) -> Sequence {
    let sum = (i64::from(base.0) + i64::from(count)) & i64::from(i32::MAX);
    Sequence(i32::try_from(sum).unwrap_or(0))
}
