//! Compares the end of a copy with the source before copying resumes.
//!
//! A source that runs on a copy of its disks uses its leader epochs again, so only the records reveal what it has lost.

use floe_kafka_client::PartitionError;
use floe_model::Offset;
use floe_record::StampedBatch;

use super::MirroredPartition;
use super::comparison::{Comparison, Mismatch};
use super::fault::Fault;
use super::verification::is_compacted;
use crate::error::Error;
use crate::features::fetch::Isolation;
use crate::features::mirror::Mirroring;
use crate::features::mirror::link::{PartitionReader, Received};

/// These limit the work if the copy ends with many offsets without records.
const BATCHES_SEARCHED_MAX: usize = 16;
const FETCHES_MAX: usize = 8;

fn has_records(batch: &StampedBatch) -> bool {
    batch.header().record_count > 0 && !batch.header().is_control()
}

/// Returns an offset at which the source differs, in the last batch with records or between that and `end`.
pub(super) async fn difference(
    mirroring: &Mirroring,
    mirrored: &MirroredPartition,
    reader: &PartitionReader,
    end: Offset,
) -> Result<Option<Offset>, Fault> {
    let (mut from, last) = last_batch(mirroring, mirrored, end).await;
    let records_end = last.as_ref().map_or(from, StampedBatch::next_offset);
    let mut comparison = Comparison {
        is_compacted: is_compacted(mirroring, mirrored),
        ..Comparison::default()
    };

    for _ in 0..FETCHES_MAX {
        if from >= end {
            break;
        }
        let Some(received) = next_records(reader, from, end).await? else {
            return Ok(None);
        };
        let copied = mirroring
            .convert(received.fetched.clone(), Offset::ZERO, from)
            .await?;

        let here = Vec::from_iter(last.clone());
        let there = copied
            .runs
            .into_iter()
            .flat_map(|run| run.batches)
            .filter(has_records)
            .collect();
        let offsets = from.max(mirrored.partition.log_start_offset())..copied.end.min(end);
        let work = mirroring.core.decoders.blocking(move || {
            comparison
                .add(here, there, &offsets, end)
                .map(|()| comparison)
        });
        comparison = match work.await.map_err(|_| Error::ShuttingDown)? {
            Ok(comparison) => comparison,
            Err(difference) => return Ok(Some(difference.offset)),
        };

        // The rest of the response is copied, so that it is not downloaded twice.
        if copied.end > end {
            reader.put_back(received);
        }
        from = from.max(copied.end);
    }

    if from < end {
        return Ok(None);
    }

    // Compaction here cannot have removed a record that no later one replaces.
    let missing = comparison
        .pending
        .into_values()
        .filter(|pending| pending.reason == Mismatch::OnlyThere && pending.offset >= records_end);
    Ok(missing.map(|difference| difference.offset).min())
}

/// Fetches until the source returns records. Returns `None` if it has none to compare.
async fn next_records(
    reader: &PartitionReader,
    from: Offset,
    end: Offset,
) -> Result<Option<Received>, PartitionError> {
    while !reader.is_stalled() {
        let received = match reader.fetch(from).await {
            // The source has deleted these offsets, or the next fetch finds that its log is too short.
            Err(PartitionError::OutOfRange) => return Ok(None),
            outcome => outcome?,
        };

        let fetched = &received.fetched;
        if fetched.end < end || fetched.is_gap {
            return Ok(None);
        }
        if fetched.stable < end {
            return Err(PartitionError::Unstable);
        }
        if fetched.has_batch() {
            return Ok(Some(received));
        }
    }
    Err(PartitionError::NoRecords(from))
}

/// Searches backwards on this node's disk. Returns the offset that it has reached, and the batch there if that has records.
async fn last_batch(
    mirroring: &Mirroring,
    mirrored: &MirroredPartition,
    mut end: Offset,
) -> (Offset, Option<StampedBatch>) {
    let partition = &mirrored.partition;

    for _ in 0..BATCHES_SEARCHED_MAX {
        if end <= partition.log_start_offset() {
            return (partition.log_start_offset(), None);
        }

        let last = Offset(end.0 - 1)..end;
        let read = mirroring
            .fetching
            .read_range(partition, last, 1, Isolation::HideAborted)
            .await;
        let Ok(Ok(batches)) = read else {
            break;
        };
        let Some(batch) = batches.into_iter().next() else {
            break;
        };

        // A gap stands for records that this cluster has lost.
        if batch.base_offset() >= end || batch.is_gap() {
            break;
        }
        if has_records(&batch) {
            return (batch.base_offset(), Some(batch));
        }
        end = batch.base_offset();
    }

    (end.max(partition.log_start_offset()), None)
}
