//! Tracks the source's transactions whose records have been read, but whose markers have not.
//!
//! A fetch reports the outcome of such a transaction. If the source later loses the marker, it can decide the other way
//! without changing any offset that was copied.

use std::collections::BTreeMap;

use floe_model::{Offset, ProducerId};
use floe_record::BatchHeader;

/// The transactions that are open at one offset of the source's log.
#[derive(Clone, Debug, Default)]
pub struct OpenTransactions {
    by_first_offset: BTreeMap<Offset, Transaction>,
    first_offsets: BTreeMap<ProducerId, Offset>,
}

#[derive(Clone, Copy, Debug)]
struct Transaction {
    producer: ProducerId,
    /// The marker has a lower offset. This ends the transaction if compaction removes the marker before it is read.
    marker_before: Offset,
}

impl OpenTransactions {
    /// The first offset of the oldest one.
    pub(crate) fn first_offset(&self) -> Option<Offset> {
        self.by_first_offset.keys().next().copied()
    }

    /// Moves past a batch of a log that ends at `log_end`. Returns the first offset of the oldest transaction that is open
    /// at the batch, including one that it begins or ends.
    pub(crate) fn advance(&mut self, header: &BatchHeader, log_end: Offset) -> Option<Offset> {
        while let Some(oldest) = self.by_first_offset.first_entry()
            && oldest.get().marker_before <= header.base_offset
        {
            self.first_offsets.remove(&oldest.remove().producer);
        }

        let producer = header.producer_id;
        let has_records = header.record_count > 0 && !header.is_control();
        if header.is_transactional() && has_records && !self.first_offsets.contains_key(&producer) {
            let transaction = Transaction {
                producer,
                marker_before: log_end,
            };
            self.first_offsets.insert(producer, header.base_offset);
            self.by_first_offset.insert(header.base_offset, transaction);
        }

        let oldest = self.first_offset();
        if header.is_control()
            && let Some(first_offset) = self.first_offsets.remove(&producer)
        {
            self.by_first_offset.remove(&first_offset);
        }
        oldest
    }
}
