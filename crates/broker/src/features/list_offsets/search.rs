//! Searches the log of a partition for an offset by timestamp.
//!
//! Records below the log start offset can still be in the first segment, so every search skips them.

use floe_model::Offset;
use floe_model::limits::BATCH_BYTES_MAX;
use floe_record::{Limits, StampedBatch, records};

use super::FoundOffset;
use crate::error::Error;
use crate::partition::{Partition, read_failure};

/// How many bytes are read at a time when records are scanned.
const READ_BYTES: usize = 1 << 20;
/// The size limits for decoding a stored batch.
const LIMITS: Limits = Limits {
    batch_bytes_max: BATCH_BYTES_MAX,
    decompressed_bytes_max: 4 * BATCH_BYTES_MAX,
};

pub(super) fn log_start(partition: &Partition) -> FoundOffset {
    let offset = partition.log_start_offset();
    let epochs = partition.epochs();
    let below = epochs.partition_point(|&(_, first)| first <= offset);
    let leader_epoch = below.checked_sub(1).map(|place| epochs[place].0);
    FoundOffset {
        offset,
        timestamp_ms: None,
        leader_epoch,
    }
}

/// The first committed record at or after the log start whose timestamp is `at_ms` or later.
pub(super) async fn record_at(
    partition: &Partition,
    at_ms: i64,
) -> Result<Option<FoundOffset>, Error> {
    let log = partition.log();
    let found = log.offset_for_timestamp(at_ms).await;
    let Some((offset, timestamp_ms)) = found.map_err(|error| read_failure(partition, &error))?
    else {
        return Ok(None);
    };
    if offset >= log.high_watermark() {
        return Ok(None);
    }
    let start = partition.log_start_offset();
    let (offset, timestamp_ms) = if offset >= start {
        (offset, timestamp_ms)
    } else {
        match first_kept_at(partition, start, at_ms).await? {
            Some(found) => found,
            None => return Ok(None),
        }
    };
    let epochs = partition.epochs();
    let below = epochs.partition_point(|&(_, first)| first <= offset);
    Ok(Some(FoundOffset {
        offset,
        timestamp_ms: Some(timestamp_ms),
        leader_epoch: below.checked_sub(1).map(|place| epochs[place].0),
    }))
}

/// The timestamp of the first record at or after `from`; `None` if there is none below the high watermark. Markers
/// and aborted records do not count, but the records of an open transaction do.
pub(crate) async fn time_of(partition: &Partition, from: Offset) -> Result<Option<i64>, Error> {
    Ok(first_record(partition, from).await?.map(|(_, at_ms)| at_ms))
}

/// Like [`time_of`], but also returns the record's offset.
pub(crate) async fn first_record(
    partition: &Partition,
    from: Offset,
) -> Result<Option<(Offset, i64)>, Error> {
    let view = partition.stable_view();
    let (mut from, end) = (from.max(partition.log_start_offset()), view.high_watermark);
    // The first batch usually has the record. Larger reads follow only if it does not.
    let mut read_bytes = 1;
    while from < end {
        let batches = partition.read(from, read_bytes, end).await;
        let mut batches = batches.map_err(|error| read_failure(partition, &error))?;
        let Some(next_offset) = batches.last().map(StampedBatch::next_offset) else {
            break;
        };
        view.aborted.hide_in(&mut batches);
        for batch in batches.iter().filter(|batch| !batch.header().is_control()) {
            let Ok(kept) = records(batch, &LIMITS) else {
                let offset = from.max(batch.base_offset());
                return Ok(Some((offset, batch.header().max_timestamp_ms)));
            };
            // Compaction may have removed the rest of this batch.
            if let Some((offset, record)) = kept.iter().find(|(offset, _)| *offset >= from) {
                return Ok(Some((*offset, record.timestamp_ms)));
            }
        }
        from = next_offset;
        read_bytes = (read_bytes * 1024).min(READ_BYTES);
    }
    Ok(None)
}

/// The first record at or after `start` whose timestamp is `at_ms` or later. It scans the records, but skips
/// segments whose largest timestamp is earlier.
async fn first_kept_at(
    partition: &Partition,
    start: Offset,
    at_ms: i64,
) -> Result<Option<(Offset, i64)>, Error> {
    let log = partition.log();
    let segments = log.segments();
    let mut from = start;
    loop {
        let after = segments.partition_point(|segment| segment.base_offset <= from);
        if let Some(next) = segments.get(after)
            && after > 0
            && segments[after - 1].max_timestamp_ms < at_ms
        {
            from = next.base_offset;
            continue;
        }
        let batches = partition.read(from, READ_BYTES, log.high_watermark()).await;
        let batches = batches.map_err(|error| read_failure(partition, &error))?;
        let Some(last) = batches.last() else {
            return Ok(None);
        };
        let late = |batch: &&StampedBatch| batch.header().max_timestamp_ms >= at_ms;
        let found = batches.iter().filter(late).find_map(|batch| {
            let mut kept = records(batch, &LIMITS).ok()?.into_iter();
            kept.find(|(offset, record)| *offset >= start && record.timestamp_ms >= at_ms)
                .map(|(offset, record)| (offset, record.timestamp_ms))
        });
        if found.is_some() {
            return Ok(found);
        }
        from = last.next_offset();
    }
}

/// Finds the first record with the largest timestamp in the log. The search starts with the largest timestamp in the
/// segment files, and then looks for records with later timestamps until it finds no more.
pub(super) async fn largest(partition: &Partition) -> Result<Option<FoundOffset>, Error> {
    let mut sought_ms = latest_written(partition).await?;
    let mut largest = None;
    while let Some(found) = record_at(partition, sought_ms).await? {
        let log = partition.log();
        let batches = partition.read(found.offset, 1, log.high_watermark()).await;
        let batches = batches.map_err(|error| read_failure(partition, &error))?;
        let start = partition.log_start_offset();
        let at_ms = batches.first().map(|batch| latest_in(batch, start));
        if let Some(at_ms) = at_ms.filter(|at_ms| *at_ms > sought_ms) {
            // The batch contains a later timestamp than the record that was found, so search for that one.
            sought_ms = at_ms;
            continue;
        }
        largest = Some(found);
        let Some(later_ms) = sought_ms.checked_add(1) else {
            break;
        };
        sought_ms = later_ms;
    }
    Ok(largest)
}

/// The largest timestamp in the partition's segment files, ignoring records below the log start offset. If the log
/// start offset lies inside a segment, the remaining records of that segment are scanned.
async fn latest_written(partition: &Partition) -> Result<i64, Error> {
    let (log, start) = (partition.log(), partition.log_start_offset());
    let (segments, compacted_end) = (log.segments(), log.compacted_end());
    let mut latest_ms = i64::MIN;
    for segment in segments.iter().filter(|one| one.next_offset > start) {
        // The first segment after the compacted ones may also hold records that compaction has removed.
        if segment.base_offset >= start && Some(segment.base_offset) != compacted_end {
            latest_ms = latest_ms.max(segment.max_timestamp_ms);
            continue;
        }
        let mut from = start.max(segment.base_offset);
        while from < segment.next_offset {
            let batches = partition.read(from, READ_BYTES, segment.next_offset).await;
            let batches = batches.map_err(|error| read_failure(partition, &error))?;
            let Some(last) = batches.last() else {
                break;
            };
            from = last.next_offset();
            let times = batches.iter().map(|batch| latest_in(batch, start));
            latest_ms = times.fold(latest_ms, i64::max);
        }
    }
    Ok(latest_ms)
}

/// The largest timestamp among the records of a batch whose offset is `start` or later.
fn latest_in(batch: &StampedBatch, start: Offset) -> i64 {
    if batch.base_offset() >= start && batch.header().record_count > 0 {
        return batch.header().max_timestamp_ms;
    }
    let kept = records(batch, &LIMITS).into_iter().flatten();
    let times = kept.filter(|(offset, _)| *offset >= start);
    times
        .map(|(_, record)| record.timestamp_ms)
        .max()
        .unwrap_or(i64::MIN)
}
