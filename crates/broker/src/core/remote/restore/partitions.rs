//! Restores the log of one partition: an empty one that refers to the bucket, or the copy of a compacted one.
//!
//! Invariant: every record keeps its offset, and no transaction is left open.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use floe_journal::{Journal, RaftGroupLog, Relabeling, SegmentChunk};
use floe_metadata::State;
use floe_model::{
    LeaderEpoch, Level, Offset, RaftGroupId, Term, TransactionMarker, TransactionNumber,
    TransactionOutcome,
};
use floe_raft::Voter;
use floe_raft::survivor::NewLog;
use floe_record::{StampedBatch, marker_batch};
use floe_remote::{Chunk, CopyIndex, GroupBackup, batches_in};
use futures::stream::{self, BoxStream, StreamExt as _};
use parking_lot::Mutex;

use super::{LoadError, unusable};
use crate::core::remote::store::{BackupError, BackupStore};
use crate::metadata::publisher;
use crate::partition::{CompactionMarks, Control, PartitionMachine, PartitionState};

/// How many chunks are downloaded ahead.
const CONCURRENT_CHUNKS: usize = 4;

/// The log of a partition, which is empty or has the beginning of the same restore.
pub(crate) struct Target<'a> {
    pub(crate) journal: &'a Journal,
    pub(crate) log: RaftGroupLog,
    /// The newest term that the partition is known to have had.
    pub(crate) known: Term,
    /// The cluster's feature level.
    pub(crate) level: Level,
    /// The other replicas that restore the same log.
    pub(crate) peers: Vec<Voter>,
    pub(crate) now_ms: i64,
    pub(crate) is_mirrored: bool,
    /// The Raft group whose records are restored. It is the log's own unless the topic is a copy.
    pub(crate) source_group: RaftGroupId,
    /// A running producer numbers its batches for a new topic from 0, which must not look like a retry.
    pub(crate) forgets_producers: bool,
}

/// Whether a mirror still copies the partition.
pub(crate) fn is_mirrored(state: &State, group: RaftGroupId) -> bool {
    let Some((topic, _)) = state.partition_of(group) else {
        return false;
    };

    let mirrored = state.mirrors().topic(&topic.topic_id);
    mirrored.is_some_and(|mirrored| !mirrored.is_promoted())
}

/// Writes the log of one replica from its entry in a backup.
pub(crate) async fn restore(
    store: BackupStore<'_>,
    target: Target<'_>,
    saved: &GroupBackup,
) -> Result<(), LoadError> {
    let group = target.log.id();
    let copy = store.copy_index(&saved.file).await?;

    let mut state = initial_state(&target, saved);
    if let Some(copy) = &copy {
        receive_segments(store, &target, copy).await?;
        let status = target.log.compaction_status();
        state.compaction = CompactionMarks {
            before: status.end,
            tombstones_before: status.clean_before,
        };
        state.next_offset = first_batch_offset(store, copy).await?;
    } else if let Some(end) = saved.manifest {
        // Tiered records stay in the bucket, so the local log begins after them.
        let mut manifest = store.manifest(group, end, state.log_start_offset).await?;
        manifest.drop_local_before(state.next_offset);
        state.remote = Some(manifest.into());
    }

    let next_offset = state.next_offset;
    let state = Arc::new(Mutex::new(state));
    let (_, empty_metadata) = publisher();
    let mut machine = PartitionMachine::new(group, Arc::clone(&state), empty_metadata);
    let mut log = NewLog::begin(
        target.journal,
        &target.log,
        target.known,
        &target.peers,
        next_offset,
        &mut machine,
    )
    .await?;
    let Some(copy) = copy else {
        return Ok(());
    };

    let mut chunks = download(store, copy.batches.iter().map(|run| run.chunk).collect());
    while let Some(chunk) = chunks.next().await {
        let batches = batches_of(&chunk?, next_offset)?;
        if let Some(first) = batches.first()
            && first.base_offset() != log.next_offset()
        {
            return Err(unusable(format!(
                "the copy of the Raft group {group} has a gap"
            )));
        }
        log.append(batches, target.now_ms).await?;
    }

    let markers = missing_markers(&state.lock(), &copy, target.now_ms);
    log.append(markers, target.now_ms).await?;

    if target.forgets_producers {
        let command = Control::forget_all_producers(log.next_offset(), target.now_ms);
        log.append_command(command.encode(), target.now_ms).await?;
    }
    Ok(())
}

/// The state of the restored partition, without what has to be downloaded.
fn initial_state(target: &Target<'_>, saved: &GroupBackup) -> PartitionState {
    // A mirror continues at the end of the log, and the source still has the records.
    let offsets = if target.is_mirrored && !saved.has_content() {
        Offset::ZERO..Offset::ZERO
    } else {
        saved.restored_offsets()
    };

    let mut state = PartitionState {
        log_start_offset: offsets.start,
        next_offset: offsets.end,
        ..PartitionState::default()
    };
    if target.level >= Level::RESTORED_TERMS {
        state.restored_from = target.known;
    }
    state
}

/// Where the copied batches begin. Without compacted segments, the log start offset may lie inside the first batch.
async fn first_batch_offset(store: BackupStore<'_>, copy: &CopyIndex) -> Result<Offset, LoadError> {
    let Some(run) = copy.batches.first() else {
        return Ok(copy.batches_from);
    };

    let chunk = store.chunk(&run.chunk).await?;
    let batches = batches_of(&chunk, copy.batches_from)?;
    Ok(batches
        .first()
        .map_or(copy.batches_from, StampedBatch::base_offset))
}

fn download(
    store: BackupStore<'_>,
    chunks: Vec<Chunk>,
) -> BoxStream<'_, Result<Bytes, BackupError>> {
    stream::iter(chunks)
        .map(move |chunk| async move { store.chunk(&chunk).await })
        .buffered(CONCURRENT_CHUNKS)
        .boxed()
}

fn batches_of(chunk: &[u8], from: Offset) -> Result<Vec<StampedBatch>, LoadError> {
    batches_in(chunk, from, usize::MAX).map_err(unusable)
}

/// Installs the copy's compacted segments as if a leader had sent them, unless an earlier attempt has done so.
async fn receive_segments(
    store: BackupStore<'_>,
    target: &Target<'_>,
    copy: &CopyIndex,
) -> Result<(), LoadError> {
    const TRANSFER: (u64, u64) = (0, 0);

    let log = &target.log;
    let Some(manifest) = &copy.compacted_manifest else {
        return Ok(());
    };
    if log.compacted_end().is_some() {
        return Ok(());
    }

    let relabeling = Relabeling {
        from: target.source_group,
        to: log.id(),
    };
    let manifest = relabeling
        .manifest(manifest)
        .ok_or_else(|| unusable("the list of compacted segments is damaged"))?;
    log.receive_offer(TRANSFER, &manifest, copy.batches_from)
        .await
        .map_err(io::Error::other)?;

    for (segment, copied) in (0..).zip(&copy.segments) {
        let mut chunks = download(store, copied.file.clone());
        let (_, _, file_bytes, _) = copied.fingerprint;
        let mut position = 0;
        while let Some(data) = chunks.next().await {
            let chunk = SegmentChunk {
                segment,
                position,
                data: data?,
            };
            position += chunk.data.len() as u64;
            log.receive_chunk(TRANSFER, relabeling.chunk(chunk, file_bytes))
                .await
                .map_err(io::Error::other)?;
        }
    }

    log.commit_received(TRANSFER)
        .await
        .map_err(io::Error::other)?;
    Ok(())
}

/// The markers of the transactions that were decided after the end of the copy.
fn missing_markers(state: &PartitionState, copy: &CopyIndex, at_ms: i64) -> Vec<StampedBatch> {
    let marker = |(producer_id, _)| {
        let outcome = if copy.aborted_later.contains(&producer_id) {
            TransactionOutcome::Abort
        } else {
            TransactionOutcome::Commit
        };
        let marker = TransactionMarker {
            producer_id,
            producer_epoch: state.open_epoch(producer_id)?,
            number: TransactionNumber(0),
            outcome,
            coordinator_epoch: LeaderEpoch(-1),
        };
        Some(marker_batch(&marker, at_ms))
    };

    state.transactions.open().filter_map(marker).collect()
}
