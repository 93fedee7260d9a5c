//! The decoded batch from which the consumer is currently returning messages.

use std::sync::Arc;

use floe_model::{LeaderEpoch, Offset, TopicName, limits};
use floe_record::{BatchError, BatchRecords, Limits, StampedBatch};
use floe_rpc::PartitionKey;

use super::assignment::{HeldPartitions, ReadyBatch};
use crate::error::Cause;
use crate::{Error, Message};

/// The maximum size of a batch after decompression.
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// The records of one batch that have not been returned yet.
pub(super) struct CurrentBatch {
    key: PartitionKey,
    version: u64,
    topic: Arc<TopicName>,
    leader_epoch: LeaderEpoch,
    next_offset: Offset,
    records: Option<BatchRecords>,
}

/// Opens the records of a batch. A control batch has no records for consumers.
pub(crate) fn records_of(batch: &StampedBatch) -> Result<Option<BatchRecords>, BatchError> {
    let limits = Limits {
        batch_bytes_max: limits::FRAME_BYTES_MAX,
        decompressed_bytes_max: DECOMPRESSED_BYTES_MAX,
    };
    if batch.header().is_control() {
        return Ok(None);
    }
    BatchRecords::open(batch, &limits).map(Some)
}

impl CurrentBatch {
    pub(super) fn decode(ready: ReadyBatch) -> Result<Self, Error> {
        let batch = &ready.batch;
        let records = records_of(batch).map_err(|source| {
            let error = Error::from(Cause::Corrupt {
                offset: batch.base_offset(),
                source,
            });
            error.in_partition(&ready.topic, ready.key.partition)
        })?;
        Ok(Self {
            key: ready.key,
            version: ready.version,
            leader_epoch: batch.leader_epoch(),
            next_offset: batch.next_offset(),
            topic: ready.topic,
            records,
        })
    }

    /// Returns the next message and marks it as in progress. Returns `None` if the batch is
    /// exhausted, or was invalidated by a seek, pause or revocation.
    pub(super) fn next(&mut self, holding: &mut HeldPartitions) -> Option<Message> {
        let partition = holding.readable(self.key, self.version)?;
        let position = partition.position.unwrap_or(Offset::ZERO);
        // The first batch may begin below the wanted offset.
        let records = self.records.as_mut();
        let Some(record) = records.and_then(|it| it.find(|record| record.offset >= position))
        else {
            let mut next_offset = self.next_offset;
            if partition.ahead.is_empty() {
                // The fetcher may have skipped deleted records after this batch.
                next_offset = partition.fetch_from.unwrap_or(next_offset);
            }
            if partition.position < Some(next_offset) {
                partition.pass_gap(next_offset);
            }
            return None;
        };

        let offset = record.offset;
        partition.position = Some(offset + 1);
        partition.returned = partition.returned.max(partition.position);
        partition.position_epoch = self.leader_epoch;
        holding.mark_in_progress(self.key, offset);
        Some(Message {
            topic: Arc::clone(&self.topic),
            partition: self.key.partition,
            offset,
            leader_epoch: self.leader_epoch,
            timestamp_ms: record.timestamp_ms,
            key: record.key,
            value: record.value,
            headers: record.headers.to_vec(),
        })
    }
}
