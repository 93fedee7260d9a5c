//! What `floe consume --last N` prints: the newest N of the records that it read.

use std::collections::BTreeMap;

use floe_client::{Message, Offset, PartitionIndex};

/// The newest records, ordered by timestamp. Records of one partition keep their offset order even if their
/// timestamps decrease.
pub(super) struct LastRecords {
    count: usize,
    lines: BTreeMap<(i64, PartitionIndex, Offset), Vec<u8>>,
    /// The highest record timestamp seen so far in each partition.
    latest_ms: BTreeMap<PartitionIndex, i64>,
}

impl LastRecords {
    pub(super) fn new(count: usize) -> Self {
        Self {
            count,
            lines: BTreeMap::new(),
            latest_ms: BTreeMap::new(),
        }
    }

    /// Adds a record, and drops the oldest one if the limit is exceeded.
    pub(super) fn push(&mut self, message: &Message, line: Vec<u8>) {
        let latest_ms = self.latest_ms.entry(message.partition).or_insert(i64::MIN);
        *latest_ms = message.timestamp_ms.max(*latest_ms);
        let place = (*latest_ms, message.partition, message.offset);
        self.lines.insert(place, line);
        if self.lines.len() > self.count {
            self.lines.pop_first();
        }
    }

    /// What is to be printed, oldest first.
    pub(super) fn take(&mut self) -> impl Iterator<Item = Vec<u8>> + use<> {
        std::mem::take(&mut self.lines).into_values()
    }
}
