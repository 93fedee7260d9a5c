//! Keeps the readable part of a partition's compacted segments, for `floe log repair`.
//!
//! Damaged blocks become gaps. Records at or beyond the end of the Raft log are discarded, because new records will get
//! their offsets. If the manifest is lost, the newest file for each range of offsets is used.

use std::ops::Range;
use std::sync::Arc;

use floe_env::OpenMode;
use floe_model::Offset;
use futures::future::BoxFuture;

use crate::RaftGroupLog;
use crate::compacted::manifest::Coverage;
use crate::compacted::output::{Output, WRITE_BYTES};
use crate::compacted::segment::Segment;
use crate::compacted::segment_file::{FileError, SegmentFile, file_name, parse_name};
use crate::compacted::store::{CompactionError, ManifestState, SegmentSet};
use crate::io_failure::IoFailure;
use crate::log::core::RaftGroupCore;
use crate::tools::repair::is_unreadable;

/// An empty file that exists while the compacted segments lack what a repair has discarded.
pub(crate) const GAPS_NAME: &str = "manifest.gaps";

impl RaftGroupLog {
    /// Discards the parts of the compacted segments that are damaged or lie beyond the end of the Raft log. Nothing
    /// else may use the log during the call. Returns the offsets of the damaged parts.
    ///
    /// # Errors
    /// A file cannot be read or written for another reason than damage.
    pub fn salvage_compacted(&self) -> BoxFuture<'_, Result<Vec<Range<Offset>>, CompactionError>> {
        Box::pin(async move {
            let group = self.core();
            let Some(set) = group.stored_set() else {
                return Ok(Vec::new());
            };
            let (start, end) = {
                let state = group.lock();
                (state.start, state.tail.end())
            };
            let (mut coverage, mut segments) = (set.coverage.clone(), Vec::new());
            let mut lost = Vec::new();
            if group.compacted_log().files.lock().manifest == ManifestState::Lost {
                coverage = Coverage::starting_at(Offset::ZERO);
                coverage.end = start.next_offset;
                let appended_ms = end.appended_at_ms..end.appended_at_ms;
                let mut covered = None;
                for file in newest_files(group).await? {
                    lost.extend(
                        covered
                            .replace(file.offsets.end)
                            .map(|from| from..file.offsets.start),
                    );
                    coverage.end = coverage.end.max(file.offsets.end);
                    segments.extend(
                        copy(group, file, appended_ms.clone(), end.next_offset, &mut lost).await?,
                    );
                }
                lost.push(covered.unwrap_or_default()..coverage.end);
            }
            for segment in &set.segments {
                let summary = segment.summary;
                let Some(file) = load(group, summary.id).await? else {
                    lost.push(summary.base_offset..summary.next_offset);
                    continue;
                };
                if summary.next_offset <= end.next_offset && is_intact(group, file.clone()).await? {
                    segments.push(segment.clone());
                } else {
                    let appended_ms = summary.first_appended_at_ms..summary.last_appended_at_ms;
                    segments
                        .extend(copy(group, file, appended_ms, end.next_offset, &mut lost).await?);
                }
            }
            coverage.end = coverage.end.min(end.next_offset);
            coverage.first_offset = coverage.first_offset.min(coverage.end);
            coverage.clean_before = coverage.clean_before.min(coverage.end);
            coverage
                .passes
                .retain(|pass| pass.clean_before <= end.next_offset);
            lost.retain(|offsets| !offsets.is_empty());
            if !lost.is_empty() {
                mark_gaps(group, true).await?;
            }
            group
                .commit_set(&set, SegmentSet { coverage, segments })
                .await?;
            Ok(lost)
        })
    }
}

/// Durably creates or removes the file [`GAPS_NAME`].
pub(super) async fn mark_gaps(
    group: &RaftGroupCore,
    has_gaps: bool,
) -> Result<(), CompactionError> {
    let id = group.id;
    let marked = group.run_blocking(move |node| {
        let dir = node.group_dir(id);
        let path = dir.join(GAPS_NAME);
        let changed = match has_gaps {
            true => node.vfs.open(&path, OpenMode::CREATE).map(drop),
            false => node.vfs.remove_file(&path),
        };
        changed.map_err(|error| IoFailure::write(&path, error))?;
        node.vfs
            .sync_dir(&dir)
            .map_err(|error| IoFailure::sync(&dir, error))
    });
    marked.await
}

/// Opens a segment file. Returns `None` if it is missing or its index is damaged.
async fn load(group: &RaftGroupCore, id: u64) -> Result<Option<Arc<SegmentFile>>, CompactionError> {
    let group_id = group.id;
    let loaded = group.run_blocking(move |node| {
        let path = node.group_dir(group_id).join(file_name(id));
        let opened = node
            .vfs
            .open(&path, OpenMode::READ)
            .map_err(FileError::from);
        match opened.and_then(|file| SegmentFile::load(file, group_id)) {
            Ok(file) => Ok(Some(Arc::new(file))),
            Err(FileError::Io(error)) if !is_unreadable(&error) => {
                Err(IoFailure::sync(&path, error))
            }
            Err(FileError::Damage(_) | FileError::Io(_)) => Ok(None),
        }
    });
    loaded.await
}

/// The readable files that no newer file overlaps, in offset order.
async fn newest_files(group: &RaftGroupCore) -> Result<Vec<Arc<SegmentFile>>, CompactionError> {
    let id = group.id;
    let listed = group.run_blocking(move |node| {
        let dir = node.group_dir(id);
        node.vfs
            .list(&dir)
            .map_err(|error| IoFailure::sync(&dir, error))
    });
    let entries = listed.await?;
    let ids: Vec<u64> = entries
        .iter()
        .filter_map(|entry| parse_name(&entry.name))
        .collect();
    let mut files: Vec<Arc<SegmentFile>> = Vec::new();
    for id in ids.into_iter().rev() {
        let is_apart = |file: &Arc<SegmentFile>| {
            let mut newer = files.iter().map(|newer| &newer.offsets);
            newer.all(|newer| newer.end <= file.offsets.start || file.offsets.end <= newer.start)
        };
        let file = load(group, id).await?.filter(is_apart);
        files.extend(file);
    }
    files.sort_by_key(|file| file.offsets.start);
    Ok(files)
}

async fn is_intact(group: &RaftGroupCore, file: Arc<SegmentFile>) -> Result<bool, CompactionError> {
    let verified = group.run_blocking(move |_| {
        let mut blocks = file.blocks.iter();
        Ok(blocks.all(|block| file.visit(block, |_, _| ()).is_ok()))
    });
    verified.await
}

/// Copies the readable batches of `file` that end at or before `upto` to a new segment, and adds the
/// offsets of the other blocks to `lost`.
async fn copy(
    group: &Arc<RaftGroupCore>,
    file: Arc<SegmentFile>,
    appended_ms: Range<i64>,
    upto: Offset,
    lost: &mut Vec<Range<Offset>>,
) -> Result<Option<Arc<Segment>>, CompactionError> {
    let mut output = Output::new(file.offsets.start, appended_ms);
    // Any record may be a tombstone. The next pass of the cleaner finds out.
    output.first_tombstone = file.offsets.start;
    let mut from = file.offsets.start;
    for block in file.blocks.clone() {
        let source = file.clone();
        let batches = group.run_blocking(move |_| Ok(source.batches(&block).ok()));
        let offsets = std::mem::replace(&mut from, block.next_offset)..block.next_offset;
        let Some(mut batches) = batches.await? else {
            lost.push(offsets);
            continue;
        };
        batches.retain(|batch| batch.next_offset() <= upto);
        output = output.extend(group, batches, WRITE_BYTES).await?;
    }
    output.finish(group, file.offsets.end.min(upto)).await
}
