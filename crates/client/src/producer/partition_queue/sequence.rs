//! The identity under which a lane sends and the sequence of its batches.

use floe_model::Sequence;
use floe_record::BatchBuilder;
use floe_rpc::ProducerIdentity;

use super::Lane;
use crate::producer::undelivered::decode;

impl Lane {
    /// Gives the lane an identity if it needs one and `current` will do. Whether it has one now.
    pub(in crate::producer) fn identify(&mut self, current: Option<ProducerIdentity>) -> bool {
        if self.identity.is_none() && current != self.retired {
            self.identity = current;
            self.next_sequence = Sequence(0);
            self.resequence();
        }
        self.identity.is_some()
    }

    /// The sequence is lost: only another identity can go on.
    pub(super) fn retire(&mut self) {
        if let Some(identity) = self.identity.take() {
            self.retired = Some(identity);
        }
    }

    /// Numbers the sealed batches anew from `next_sequence`; none of them was appended.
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

/// The sequence that follows `count` records from `base` on; it wraps to 0.
pub(super) fn after(base: Sequence, count: u32) -> Sequence {
    let sum = (i64::from(base.0) + i64::from(count)) & i64::from(i32::MAX);
    Sequence(i32::try_from(sum).unwrap_or(0))
}
