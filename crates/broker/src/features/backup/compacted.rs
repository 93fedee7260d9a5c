//! Copies a compacted partition for a backup: its compacted segments, and the batches from their end on.
//!
//! Invariants:
//! - The batches continue the compacted segments without a gap, and end at a last stable offset.
//! - A segment or a run of batches that the previous copy has is not uploaded again, except for a short last run.

use bytes::BufMut as _;
use floe_journal::OutgoingSegments;
use floe_model::{Offset, versioned};
use floe_raft::survivor::history_of;
use floe_remote::{Chunk, CopiedBatches, CopiedSegment, CopyIndex, GroupBackup};

use super::Failure;
use super::copies::ChunkWriter;
use super::reports::position_of;
use crate::partition::Partition;

const READ_BYTES: usize = 1 << 20;
/// A last run below this fraction of a full chunk is extended, so that a quiet partition needs few chunks.
const SHORT_RUN_DIVISOR: usize = 16;

pub(super) async fn copy(
    writer: &ChunkWriter<'_>,
    partition: &Partition,
    previous_file: &[Chunk],
) -> Result<GroupBackup, Failure> {
    let history = history_of(partition.serving_epoch()?.term());
    let position = position_of(partition, writer.backups.core.clock.wall_ms());

    let previous = match writer.store.copy_index(previous_file).await {
        Err(error) if error.is_of_object() => None,
        found => found?,
    };
    let previous = previous
        .filter(|index| index.history == history)
        .unwrap_or_default();

    // Holding the segments keeps their files, so the batches, which compaction may overtake, are copied first.
    let compacted = partition.log().send_compacted();
    let view = partition.stable_view();
    let compacted = compacted.filter(|segments| segments.end() > view.log_start_offset);
    let from = compacted
        .as_ref()
        .map_or(view.log_start_offset, OutgoingSegments::end);
    let end = view.last_stable_offset.max(from);
    let batches = copy_batches(writer, partition, &previous.batches, from, end).await?;

    let compacted_manifest = compacted
        .as_ref()
        .map(|segments| segments.manifest().to_vec());
    let aborted_later = view
        .aborted
        .iter()
        .filter(|aborted| aborted.first_offset < end && end <= aborted.marker_offset)
        .map(|aborted| aborted.producer_id)
        .collect();
    let segments = match compacted {
        Some(compacted) => copy_segments(writer, compacted, &previous.segments).await?,
        None => Vec::new(),
    };

    let index = CopyIndex {
        history,
        compacted_manifest,
        segments,
        batches_from: from,
        batches,
        aborted_later,
    };
    let encoded = versioned::encode(&index);
    let file = writer.file(encoded.into(), previous_file).await?;

    Ok(GroupBackup {
        log_start_offset: view.log_start_offset,
        high_watermark: view.high_watermark,
        saved_offset: end,
        file,
        ..position
    })
}

/// Returns runs of batches that cover `from..end`, and uploads those that the `previous` copy lacks.
async fn copy_batches(
    writer: &ChunkWriter<'_>,
    partition: &Partition,
    previous: &[CopiedBatches],
    from: Offset,
    end: Offset,
) -> Result<Vec<CopiedBatches>, Failure> {
    let needed = previous
        .iter()
        .filter(|run| run.next_offset > from && run.next_offset <= end);
    let mut runs: Vec<_> = needed.copied().collect();
    if runs.first().is_some_and(|first| first.base_offset > from) {
        runs.clear();
    }

    // A short last run is uploaded again, together with the batches that follow it.
    let short_bytes = writer.chunk_bytes() / SHORT_RUN_DIVISOR;
    runs.pop_if(|last| last.next_offset < end && (last.chunk.size_bytes as usize) < short_bytes);

    let mut next = runs.last().map_or(from, |last| last.next_offset);
    while next < end {
        let run = copy_run(writer, partition, next, end).await?;
        next = run.next_offset;
        runs.push(run);
    }

    Ok(runs)
}

/// Uploads the batches from `from` on as one chunk, until that is full or reaches `end`.
async fn copy_run(
    writer: &ChunkWriter<'_>,
    partition: &Partition,
    from: Offset,
    end: Offset,
) -> Result<CopiedBatches, Failure> {
    let read_bytes = READ_BYTES.min(writer.chunk_bytes());
    let mut bytes = Vec::new();
    let mut base_offset = from;
    let mut next_offset = from;

    while next_offset < end && bytes.len() < writer.chunk_bytes() {
        let batches = partition.read(next_offset, read_bytes, end).await?;

        // A read below the end of newer compacted segments lacks records, and perhaps whole batches.
        if batches.is_empty() || partition.log().compacted_end() > Some(next_offset) {
            return Err(Failure::Overtaken);
        }

        for batch in batches {
            base_offset = base_offset.min(batch.base_offset());
            next_offset = batch.next_offset();
            bytes.put_slice(batch.prefix());
            bytes.put_slice(batch.body());
        }
    }

    let chunk = writer.chunk(bytes.into()).await?;
    Ok(CopiedBatches {
        base_offset,
        next_offset,
        chunk,
    })
}

async fn copy_segments(
    writer: &ChunkWriter<'_>,
    mut compacted: OutgoingSegments,
    previous: &[CopiedSegment],
) -> Result<Vec<CopiedSegment>, Failure> {
    let mut segments = Vec::new();
    for (number, fingerprint) in (0..).zip(compacted.fingerprints()) {
        let unchanged = previous
            .iter()
            .find(|segment| segment.fingerprint == fingerprint);
        if let Some(same) = unchanged {
            segments.push(same.clone());
            continue;
        }

        compacted.select(vec![number]);
        let mut file = Vec::new();
        while let Some(part) = compacted.next_chunk(writer.chunk_bytes()).await? {
            file.push(writer.chunk(part.data).await?);
        }
        segments.push(CopiedSegment { fingerprint, file });
    }

    Ok(segments)
}
