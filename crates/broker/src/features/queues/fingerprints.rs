//! Reports the fingerprints of records, which a redrive compares with their dead letters.
//!
//! A fetch would not do, because it hides the records of open and aborted transactions, which a queue can deliver.
//!
//! Invariant: a response covers a prefix of the offsets that is not empty, so a redrive advances even if the bucket is slow.

use std::time::Duration;

use floe_model::Offset;
use floe_record::{BatchRecords, StampedBatch, StoredRecord};
use floe_rpc::{LookUpRecords, RecordFingerprint, RecordLookup, record_checksum};

use super::{Queues, reading};
use crate::core::remote::Load;
use crate::error::{Error, RetryCause};
use crate::features::fetch::Isolation;
use crate::partition::Partition;

/// A redrive handles this many letters at a time.
const OFFSETS_MAX: usize = 1_000;
/// No read begins after this time, which is well within a client's timeout.
const LOOKUP_TIME: Duration = Duration::from_secs(1);
/// A read takes as much memory as one for dead letters, whose permits it shares.
const READ_BYTES: usize = 512 << 10;
/// Records that are further apart are read separately, because the batches between them are not needed.
const READ_SPAN_OFFSETS: i64 = 1_000;

pub(super) fn checksum_of(record: &StoredRecord) -> u32 {
    record_checksum(
        record.key.as_deref(),
        record.value.as_deref(),
        record.headers.iter(),
    )
}

impl Queues {
    /// Says what the partition has at the first offsets of the request.
    pub(crate) async fn look_up_records(
        &self,
        request: &LookUpRecords,
    ) -> Result<Vec<RecordLookup>, Error> {
        let offsets = &request.offsets;
        if !(1..=OFFSETS_MAX).contains(&offsets.len()) || !offsets.is_sorted() {
            return Err(Error::invalid_request(format!(
                "a lookup needs 1 to {OFFSETS_MAX} offsets in ascending order"
            )));
        }

        self.core.check_serving()?;
        let partition = self.core.resolve(request.key).await?;
        let clock = &self.core.env.clock;
        let deadline = clock.now() + LOOKUP_TIME;

        let mut lookups = Vec::new();
        while lookups.len() < offsets.len() && clock.now() < deadline {
            let remaining = &offsets[lookups.len()..];
            match self.look_up_first(&partition, remaining).await? {
                Ok(more) => lookups.extend(more),
                Err(load) => load.ended().await,
            }
        }

        if lookups.is_empty() {
            return Err(Error::Retry(RetryCause::RemoteRecordsLoading));
        }
        Ok(lookups)
    }

    /// Looks up the first offsets with one read. The inner error is a download to wait for.
    async fn look_up_first(
        &self,
        partition: &Partition,
        offsets: &[Offset],
    ) -> Result<Result<Vec<RecordLookup>, Load>, Error> {
        partition.serving_epoch()?;
        let first = offsets[0];
        let end = partition.log().high_watermark();
        if !(partition.log_start_offset()..end).contains(&first) {
            return Ok(Ok(vec![RecordLookup::OutOfRange]));
        }

        let limit = end.min(first + READ_SPAN_OFFSETS);
        let near = offsets[..offsets.partition_point(|offset| *offset < limit)].to_vec();
        let wanted = first..near[near.len() - 1] + 1;

        let _permit = self.dead_letter_writers.acquire().await;
        let reading =
            self.fetching
                .read_range(partition, wanted, READ_BYTES, Isolation::ReadUncommitted);
        let batches = match reading.await? {
            Ok(batches) => batches,
            Err(load) => return Ok(Err(load)),
        };

        let decoders = &self.core.decoders;
        let decoded = decoders.blocking(move || look_up_in(&batches, &near)).await;
        decoded.unwrap_or(Err(Error::ShuttingDown)).map(Ok)
    }
}

/// Looks up the offsets up to the end of `batches`, which must have been read from the first offset on.
fn look_up_in(batches: &[StampedBatch], offsets: &[Offset]) -> Result<Vec<RecordLookup>, Error> {
    let mut lookups = Vec::new();

    for batch in batches {
        let covered_count = offsets.partition_point(|offset| *offset < batch.next_offset());
        if covered_count <= lookups.len() {
            continue;
        }
        if batch.header().is_control() {
            lookups.resize(covered_count, RecordLookup::Removed);
            continue;
        }

        let opened = BatchRecords::open(batch, &reading::LIMITS);
        let mut records = opened.map_err(|_| Error::StorageFailed)?.peekable();
        for &offset in &offsets[lookups.len()..covered_count] {
            while records.next_if(|record| record.offset < offset).is_some() {}

            lookups.push(match records.peek() {
                Some(record) if record.offset == offset => RecordLookup::Found(RecordFingerprint {
                    timestamp_ms: record.timestamp_ms,
                    checksum: checksum_of(record),
                    leader_epoch: batch.leader_epoch(),
                }),
                Some(_) | None => RecordLookup::Removed,
            });
        }
    }

    Ok(lookups)
}
