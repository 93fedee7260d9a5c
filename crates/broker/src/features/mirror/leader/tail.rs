//! Compares the end of a copy with the source before copying resumes.
//!
//! A source that runs on a copy of its disks uses its leader epochs again, so only the records reveal what it has lost.
//! A source that has lost a transaction's marker can decide that transaction the other way. The comparison therefore
//! begins with the oldest transaction that was open at the last batch with records.

use std::ops::Range;

use floe_kafka_client::{Bound, Copied, OpenTransactions, PartitionError};
use floe_model::Offset;
use floe_record::StampedBatch;

use super::MirroredPartition;
use super::comparison::{Comparison, Mismatch};
use super::fault::Fault;
use super::verification::{self, READ_BYTES, is_compacted};
use crate::error::Error;
use crate::features::fetch::Isolation;
use crate::features::mirror::Mirroring;
use crate::features::mirror::link::{Link, PartitionReader, Received};

/// This limits the work if the copy ends with many offsets without records.
const BATCHES_SEARCHED_MAX: usize = 16;

/// The result of the comparison.
pub(super) enum Verdict {
    /// Copying can resume. The source has these transactions open where the next response begins.
    Same(OpenTransactions),
    DiffersAt(Offset),
    /// The source does not serve all copied offsets, so they could not be compared.
    SourceIsShorter,
}

/// The part of the copy that is compared.
struct Tail {
    start: Offset,
    /// The copy has no records from this offset on.
    records_end: Offset,
}

/// What the source has at one offset.
enum Response {
    Records(Received),
    /// Its log now starts at this later offset.
    Deleted(Offset),
    /// Its log has no more batches.
    FinalGap,
    Shorter,
}

fn has_records(batch: &StampedBatch) -> bool {
    batch.header().record_count > 0 && !batch.header().is_control()
}

/// Compares the tail of a copy that ends at `end`.
pub(super) async fn compare(
    mirroring: &Mirroring,
    mirrored: &MirroredPartition,
    link: &Link,
    reader: &PartitionReader,
    end: Offset,
) -> Result<Verdict, Fault> {
    let tail = find_tail(mirroring, mirrored, end).await?;
    let mut from = tail.start;
    let mut open = OpenTransactions::default();
    let mut comparison = Comparison {
        is_compacted: is_compacted(mirroring, mirrored),
        ..Comparison::default()
    };

    while from < end {
        let received = match next_records(link, reader, from, end).await? {
            Response::Records(received) => received,
            Response::Deleted(start) => {
                from = start;
                continue;
            }
            Response::FinalGap => return Ok(Verdict::Same(open)),
            Response::Shorter => return Ok(Verdict::SourceIsShorter),
        };

        let fetched = received.fetched.clone();
        let copied = mirroring
            .convert(fetched, Offset::ZERO, from, open.clone())
            .await?;
        if copied.end <= from {
            let no_records = PartitionError::NoRecords(from).into();
            return Err(copied.fault.map_or(no_records, Fault::Batch));
        }

        let offsets = from.max(mirrored.partition.log_start_offset())..copied.end.min(end);
        comparison = match add(mirroring, mirrored, comparison, &copied, offsets).await? {
            Ok(comparison) => comparison,
            Err(offset) => return Ok(Verdict::DiffersAt(offset)),
        };

        // The rest of the response is copied, so that it is not downloaded twice.
        from = copied.end;
        if copied.end > end {
            reader.put_back(received);
        } else {
            open = copied.open;
        }
    }

    let missing = missing_record(mirroring, mirrored, comparison, &tail).await?;
    Ok(missing.map_or(Verdict::Same(open), Verdict::DiffersAt))
}

/// Compares one response with the copy. The inner error is an offset at which they differ.
async fn add(
    mirroring: &Mirroring,
    mirrored: &MirroredPartition,
    mut comparison: Comparison,
    copied: &Copied,
    mut offsets: Range<Offset>,
) -> Result<Result<Comparison, Offset>, Fault> {
    while !offsets.is_empty() {
        let mut here = read_copy(mirroring, mirrored, offsets.clone()).await?;
        let read_end = here.last().map_or(offsets.end, StampedBatch::next_offset);
        let mut part = offsets.start..read_end.min(offsets.end);
        offsets.start = part.end;

        // A gap stands for records that this cluster has lost.
        if let Some(gap) = here.iter().rfind(|batch| batch.is_gap()) {
            part.start = gap.next_offset();
        }

        let is_compared = |batch: &StampedBatch| {
            has_records(batch) && batch.next_offset() > part.start && batch.base_offset() < part.end
        };
        here.retain(is_compared);
        let there = copied.runs.iter().flat_map(|run| &run.batches);
        let there = there.filter(|batch| is_compared(batch)).cloned().collect();

        // In a compacted topic, the comparison would excuse the absence of these records at the source.
        let mut bases = here.iter().map(StampedBatch::base_offset);
        let aborted = bases.find(|base| copied.aborted.contains(base));

        let work = mirroring.core.decoders.blocking(move || {
            let outcome = comparison.add(here, there, &part, part.end);
            outcome.map(|()| comparison)
        });
        comparison = match work.await.map_err(|_| Error::ShuttingDown)? {
            Ok(comparison) => comparison,
            Err(difference) => return Ok(Err(difference.offset)),
        };
        if let Some(offset) = aborted {
            return Ok(Err(offset));
        }
    }
    Ok(Ok(comparison))
}

/// In a compacted topic, returns the offset of a record that only the source has, although no later one replaces it.
async fn missing_record(
    mirroring: &Mirroring,
    mirrored: &MirroredPartition,
    comparison: Comparison,
    tail: &Tail,
) -> Result<Option<Offset>, Fault> {
    let pending = comparison.pending.values();
    let missing = pending
        .filter(|difference| difference.reason == Mismatch::OnlyThere)
        .map(|difference| difference.offset);
    let Some((first, last)) = missing.clone().min().zip(missing.max()) else {
        return Ok(None);
    };
    if first >= tail.records_end {
        return Ok(Some(first));
    }

    // The copy may come from a replica that had already replaced the record with one beyond the copy's end.
    let search = verification::first_difference(mirroring, mirrored, first..last + 1);
    Box::pin(search).await
}

/// Fetches until the source returns records, or shows that it has none to compare.
async fn next_records(
    link: &Link,
    reader: &PartitionReader,
    from: Offset,
    end: Offset,
) -> Result<Response, Fault> {
    while !reader.is_stalled() {
        let received = match reader.fetch(from).await {
            Err(PartitionError::OutOfRange) => {
                let start = link.source.bound(&reader.partition, Bound::Start).await?;
                if start > from {
                    return Ok(Response::Deleted(start));
                }
                return Ok(Response::Shorter);
            }
            outcome => outcome?,
        };

        let fetched = &received.fetched;
        if fetched.end < end {
            return Ok(Response::Shorter);
        }
        if fetched.stable < end {
            return Err(PartitionError::Unstable.into());
        }
        if fetched.is_gap {
            return Ok(Response::FinalGap);
        }
        if fetched.has_batch() {
            return Ok(Response::Records(received));
        }
    }
    Err(PartitionError::NoRecords(from).into())
}

/// Reads the first batches of `offsets`.
async fn read_copy(
    mirroring: &Mirroring,
    mirrored: &MirroredPartition,
    offsets: Range<Offset>,
) -> Result<Vec<StampedBatch>, Error> {
    let partition = &mirrored.partition;
    loop {
        let read = mirroring
            .fetching
            .read_range(
                partition,
                offsets.clone(),
                READ_BYTES,
                Isolation::HideAborted,
            )
            .await?;
        match read {
            Ok(batches) => return Ok(batches),
            Err(load) => load.ended().await,
        }
    }
}

/// Searches backwards for the last batch with records, and for the transactions that were open there. It may have to wait
/// for the bucket, because a shorter tail would leave a loss at the source unnoticed.
async fn find_tail(
    mirroring: &Mirroring,
    mirrored: &MirroredPartition,
    end: Offset,
) -> Result<Tail, Error> {
    let partition = &mirrored.partition;
    let mut start = end;
    let mut records_end = end;

    for _ in 0..BATCHES_SEARCHED_MAX {
        if records_end <= partition.log_start_offset() {
            break;
        }

        let last = Offset(records_end.0 - 1)..records_end;
        let batches = read_copy(mirroring, mirrored, last).await?;
        let Some(batch) = batches.into_iter().next() else {
            break;
        };

        // A gap stands for records that this cluster has lost.
        if batch.base_offset() >= records_end || batch.is_gap() {
            break;
        }

        start = start.min(batch.open_transactions_from());
        if has_records(&batch) {
            break;
        }
        records_end = batch.base_offset();
    }

    Ok(Tail {
        start: start.max(partition.log_start_offset()),
        records_end,
    })
}
