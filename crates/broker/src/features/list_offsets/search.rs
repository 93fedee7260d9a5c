//! Searches the log of a partition for an offset by timestamp.
//!
//! Records below the log start offset can still be in the first segment, so every search skips them.
//!
//! Invariant: a search by timestamp finds the records that a fetch returns. If a repair has left a gap for records that
//! the bucket has, it searches the bucket, and fails while that does not work.

use std::ops::Range;

use floe_journal::search_batch;
use floe_model::Offset;
use floe_record::{StampedBatch, TimestampMatches};
use floe_remote::Manifest;

use super::FoundOffset;
use crate::core::Core;
use crate::core::remote::{RemoteLog, when_loaded};
use crate::error::Error;
use crate::partition::{Partition, StableView, read_failure};

/// How many bytes are read at a time when records are scanned.
const READ_BYTES: usize = 1 << 20;

/// Describes an offset that was not found by a timestamp.
pub(super) fn at(partition: &Partition, offset: Offset) -> FoundOffset {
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
    core: &Core,
    partition: &Partition,
    at_ms: i64,
) -> Result<Option<FoundOffset>, Error> {
    let (mut from, mut found) = (Offset::ZERO, None);
    // The local search misses records that move to the bucket meanwhile, so those are searched afterwards.
    loop {
        let view = partition.stable_view();
        from = from.max(view.log_start_offset);
        if let Some(manifest) = view.remote_at(from) {
            let log = RemoteLog::new(core, partition.group(), manifest);
            found = Box::pin(remote_record_at(
                core,
                log,
                from..view.local_start_offset,
                at_ms,
            ))
            .await?;
        }
        if found.is_some() {
            break;
        }
        from = view.local_start_offset;
        let local = local_record_at(core, partition, from, at_ms).await;
        if view.remote.is_none() || partition.local_start_offset() == from {
            let local = local?;
            let before = from..local.map_or(view.high_watermark, |(offset, _)| offset);
            found = Box::pin(record_in_gap(core, partition, &view, before, at_ms))
                .await?
                .or(local);
            break;
        }
    }
    Ok(found.map(|(offset, timestamp_ms)| FoundOffset {
        timestamp_ms: Some(timestamp_ms),
        ..at(partition, offset)
    }))
}

async fn remote_record_at(
    core: &Core,
    log: RemoteLog<'_>,
    mut offsets: Range<Offset>,
    at_ms: i64,
) -> Result<Option<(Offset, i64)>, Error> {
    while let Some(from) = when_loaded(|| log.first_candidate(offsets.start, at_ms))
        .await?
        .filter(|it| *it < offsets.end)
    {
        let batches = when_loaded(|| log.read(from, READ_BYTES)).await?.batches;
        if let Some(found) = first_in(core, &batches, from, at_ms).await? {
            return Ok(Some(found));
        }
        offsets.start = batches
            .last()
            .map_or(offsets.end, StampedBatch::next_offset);
    }
    Ok(None)
}

/// Searches the bucket for a record that a repair has removed from the log. The log has no match within `offsets`.
async fn record_in_gap(
    core: &Core,
    partition: &Partition,
    view: &StableView,
    offsets: Range<Offset>,
    at_ms: i64,
) -> Result<Option<(Offset, i64)>, Error> {
    let uploaded = view.uploaded_before_repair(partition, partition.role().epoch, offsets.start);
    let Some((manifest, end)) = uploaded else {
        return Ok(None);
    };
    let mut rows = manifest.rows_from(offsets.start);
    let Some(row) = rows.find(|row| row.max_timestamp_ms() >= at_ms) else {
        return Ok(None);
    };
    let offsets = offsets.start.max(row.base_offset())..offsets.end.min(end);
    if offsets.is_empty() || !(core.remote.is_working() || has_gap(partition, &offsets).await?) {
        return Ok(None);
    }
    let log = RemoteLog::new(core, partition.group(), manifest);
    let found = remote_record_at(core, log, offsets.clone(), at_ms).await?;
    Ok(found.filter(|(offset, _)| offsets.contains(offset)))
}

async fn has_gap(partition: &Partition, offsets: &Range<Offset>) -> Result<bool, Error> {
    let (mut from, high_watermark) = (offsets.start, partition.log().high_watermark());
    while from < offsets.end {
        let batches = partition.read(from, READ_BYTES, high_watermark).await;
        let batches = batches.map_err(|error| read_failure(partition, &error))?;
        let mut gaps = batches.iter().filter(|batch| batch.is_gap());
        if gaps.any(|gap| gap.base_offset() < offsets.end) {
            return Ok(true);
        }
        from = batches
            .last()
            .map_or(offsets.end, StampedBatch::next_offset);
    }
    Ok(false)
}

async fn local_record_at(
    core: &Core,
    partition: &Partition,
    start: Offset,
    at_ms: i64,
) -> Result<Option<(Offset, i64)>, Error> {
    let _permit = core.search_permits.acquire().await;

    let log = partition.log();
    let found = log.offset_for_timestamp(at_ms).await;
    let found = found.map_err(|error| read_failure(partition, &error))?;
    let start = start.max(partition.log_start_offset());
    match found.filter(|(offset, _)| *offset < log.high_watermark()) {
        Some((offset, _)) if offset < start => first_kept_at(core, partition, start, at_ms).await,
        found => Ok(found),
    }
}

async fn first_in(
    core: &Core,
    batches: &[StampedBatch],
    start: Offset,
    at_ms: i64,
) -> Result<Option<(Offset, i64)>, Error> {
    for batch in batches {
        if batch.header().max_timestamp_ms >= at_ms
            && let Some(matches) = search(core, batch, start, at_ms).await?
            && matches.first.is_some()
        {
            return Ok(matches.first);
        }
    }
    Ok(None)
}

/// Returns `None` if the batch cannot be decoded.
async fn search(
    core: &Core,
    batch: &StampedBatch,
    from: Offset,
    from_ms: i64,
) -> Result<Option<TimestampMatches>, Error> {
    let matches = search_batch(&core.env.spawn, batch, from, from_ms).await;
    matches.map_err(|_| Error::ShuttingDown)
}

/// Interpolates the timestamp of a remote record, because reports on consumer lag must not depend on the bucket.
fn estimated_ms(manifest: &Manifest, offset: Offset) -> Option<i64> {
    let row = manifest.rows_from(offset).next()?;
    let earlier = manifest
        .rows()
        .take_while(|it| it.next_offset() <= offset)
        .last()
        .unwrap_or(row);
    let (last_ms, base) = (row.max_timestamp_ms(), row.base_offset().0);
    let first_ms = earlier.max_timestamp_ms().min(last_ms);
    let share = (offset.0 + 1 - base) as f64 / (row.next_offset().0 - base) as f64;
    Some(first_ms.saturating_add((last_ms.abs_diff(first_ms) as f64 * share) as i64))
}

/// The timestamp of the first record at or after `from`; `None` if there is none below the high watermark. Markers
/// and aborted records do not count, but the records of an open transaction do.
pub(crate) async fn time_of(
    core: &Core,
    partition: &Partition,
    from: Offset,
) -> Result<Option<i64>, Error> {
    Ok(first_record(core, partition, from)
        .await?
        .map(|(_, at_ms)| at_ms))
}

/// Like [`time_of`], but also returns the record's offset.
pub(crate) async fn first_record(
    core: &Core,
    partition: &Partition,
    from: Offset,
) -> Result<Option<(Offset, i64)>, Error> {
    let view = partition.stable_view();
    let (mut from, end) = (from.max(partition.log_start_offset()), view.high_watermark);
    if let Some(manifest) = view.remote_at(from) {
        return Ok(estimated_ms(manifest, from).map(|at_ms| (from, at_ms)));
    }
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
            let Some(matches) = search(core, batch, from, i64::MIN).await? else {
                let offset = from.max(batch.base_offset());
                return Ok(Some((offset, batch.header().max_timestamp_ms)));
            };
            // Compaction may have removed the rest of this batch.
            if matches.first.is_some() {
                return Ok(matches.first);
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
    core: &Core,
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
        let found = first_in(core, &batches, start, at_ms).await?;
        if found.is_some() {
            return Ok(found);
        }
        from = last.next_offset();
    }
}

/// Finds the first record with the largest timestamp in the log. The search starts with the largest timestamp in the
/// segment files, and then looks for records with later timestamps until it finds no more.
pub(super) async fn largest(
    core: &Core,
    partition: &Partition,
) -> Result<Option<FoundOffset>, Error> {
    let mut sought_ms = latest_written(core, partition)
        .await?
        .max(Box::pin(latest_remote(core, partition)).await?);
    let mut largest = None;
    while let Some(found) = record_at(core, partition, sought_ms).await? {
        let batches = core.read_any_tier(partition, found.offset, 1).await?;
        let start = partition.log_start_offset();
        let at_ms = Some(latest_in(core, &batches, start).await?);
        // The log has only a gap for a record that was found in the bucket.
        let at_ms = at_ms.max(found.timestamp_ms);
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

/// The largest timestamp in the bucket, if that may have records which the log lacks. It ignores those below the log start.
async fn latest_remote(core: &Core, partition: &Partition) -> Result<i64, Error> {
    let view = partition.stable_view();
    let start = view.log_start_offset;
    let repaired = view.uploaded_before_repair(partition, partition.role().epoch, start);
    let repaired = repaired.filter(|_| core.remote.is_working());
    let Some(manifest) = view.remote_at(start).or(repaired.map(|it| it.0)) else {
        return Ok(i64::MIN);
    };
    let log = RemoteLog::new(core, partition.group(), manifest);
    let later_ms = when_loaded(|| log.latest_after_block_ms(start)).await?;
    let first = when_loaded(|| log.read(start, usize::MAX)).await?.batches;
    Ok(later_ms.max(latest_in(core, &first, start).await?))
}

/// The largest timestamp in the partition's segment files, ignoring records below the local start offset. If the local
/// start offset lies inside a segment, the remaining records of that segment are scanned.
async fn latest_written(core: &Core, partition: &Partition) -> Result<i64, Error> {
    let _permit = core.search_permits.acquire().await;

    let (log, start) = (partition.log(), partition.local_start_offset());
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
            latest_ms = latest_ms.max(latest_in(core, &batches, start).await?);
        }
    }
    Ok(latest_ms)
}

/// The largest timestamp among the records of `batches` whose offset is `start` or later, or else `i64::MIN`.
async fn latest_in(core: &Core, batches: &[StampedBatch], start: Offset) -> Result<i64, Error> {
    let mut latest_ms = None;
    for batch in batches {
        if batch.base_offset() >= start && batch.header().record_count > 0 {
            latest_ms = latest_ms.max(Some(batch.header().max_timestamp_ms));
        } else if let Some(matches) = search(core, batch, start, i64::MIN).await? {
            latest_ms = latest_ms.max(matches.latest_ms);
        }
    }
    Ok(latest_ms.unwrap_or(i64::MIN))
}
