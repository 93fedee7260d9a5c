//! Presents the objects of a tiered partition as segments, so that retention limits the whole partition.

use floe_journal::SegmentInfo;
use floe_model::{LogIndex, Offset};
use floe_remote::{RemoteObject, Row};

use crate::core::Core;
use crate::core::remote::{RemoteLog, when_loaded};
use crate::error::Error;
use crate::partition::Partition;

/// A bucket that is down must not delay the retention of other partitions for long.
const WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(3);

/// The objects of the partition's first row if that is a fold. Without them, retention removes only the whole fold.
pub(super) async fn oldest_objects(
    core: &Core,
    partition: &Partition,
) -> Result<Vec<RemoteObject>, Error> {
    let manifest = partition.manifest();
    let Some((manifest, row @ Row::Fold(_))) = manifest
        .as_ref()
        .zip(manifest.as_ref().and_then(|it| it.rows().next()))
    else {
        return Ok(Vec::new());
    };
    let log = RemoteLog::new(core, partition.group(), manifest);
    let loaded = tokio::time::timeout(WAIT_MAX, when_loaded(|| log.objects_of(&row))).await;
    loaded.unwrap_or(Err(Error::Timeout))
}

/// The rows of the manifest, and then what the segments hold beyond them. The last item is the active segment. The
/// objects `oldest` take the place of their fold.
pub(super) fn stored_ranges(partition: &Partition, oldest: &[RemoteObject]) -> Vec<SegmentInfo> {
    let (view, mut segments) = (partition.stable_view(), partition.log().segments());
    let Some(manifest) = view.remote.as_ref().filter(|it| it.rows().next().is_some()) else {
        return segments;
    };
    let uploaded = manifest.uploaded_offset();
    let rows = manifest.rows_from(
        oldest
            .last()
            .map_or(Offset::ZERO, |object| object.next_offset),
    );
    let rows = oldest.iter().copied().map(Row::Object).chain(rows);
    let rows = rows.filter(|row| row.next_offset() > view.log_start_offset);
    let empty = SegmentInfo {
        base_offset: uploaded,
        first_index: LogIndex(0),
        next_offset: uploaded,
        size_bytes: 0,
        record_bytes: 0,
        max_timestamp_ms: i64::MIN,
        last_appended_at_ms: i64::MIN,
    };
    let remote = rows.map(|row| SegmentInfo {
        base_offset: row.base_offset(),
        next_offset: row.next_offset(),
        size_bytes: row.size_bytes(),
        record_bytes: row.size_bytes(),
        max_timestamp_ms: row.max_timestamp_ms(),
        last_appended_at_ms: row.newest().uploaded_at_ms,
        ..empty
    });
    segments.retain(|segment| segment.next_offset > uploaded);
    match segments.first_mut() {
        Some(first) => {
            first.record_bytes = first.bytes_within(uploaded..first.next_offset);
            first.base_offset = first.base_offset.max(uploaded);
        }
        None => segments.push(empty),
    }
    remote.chain(segments).collect()
}
