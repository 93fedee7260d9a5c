//! Reduces a Raft group's backup to what the bucket still has, so that one lost object does not prevent a restore.
//!
//! Invariant: only an object that is missing or damaged is given up. Any other failure of the bucket ends the restore.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use floe_model::{ClusterId, Offset, RaftGroupId};
use floe_remote::{GroupBackup, ManifestEnd, Stamp};

use super::verification::first_unreadable;
use crate::core::remote::store::{BackupError, BackupStore};

/// How thoroughly the chunks of a copy are checked.
#[derive(Clone, Copy)]
pub(crate) enum ChunkCheck<'a> {
    /// A chunk is downloaded only if this listing lacks it.
    Listed(&'a BTreeSet<Stamp>),
    Downloaded,
}

/// Changes `saved` if it refers to an unusable object that a restore must read, and returns that object's error.
pub(crate) async fn salvage(
    store: BackupStore<'_>,
    group: RaftGroupId,
    saved: &mut GroupBackup,
    is_partition: bool,
    chunks: ChunkCheck<'_>,
) -> Result<Option<BackupError>, BackupError> {
    let error = match check(store, group, saved, is_partition, chunks).await {
        Ok(()) => return Ok(None),
        Err(error) if error.is_of_object() => error,
        Err(error) => return Err(error),
    };

    // A copy is given up as a whole. A tiered partition keeps the objects before the lost one.
    let is_copy = !saved.file.is_empty();
    let lost = saved.manifest.take();
    saved.file.clear();

    if !is_copy && let Some(lost) = lost {
        let store = BackupStore {
            cluster: lost.newest.cluster,
            ..store
        };
        saved.manifest = end_before(store, group, saved, lost).await?;
        if let Some(end) = saved.manifest {
            saved.saved_offset = end.newest.next_offset;
        }
    }
    Ok(Some(error))
}

/// Fails if a restore of the Raft group would meet an object that it cannot read.
async fn check(
    store: BackupStore<'_>,
    group: RaftGroupId,
    saved: &GroupBackup,
    is_partition: bool,
    chunks: ChunkCheck<'_>,
) -> Result<(), BackupError> {
    if !is_partition {
        return store.file(&saved.file).await.map(drop);
    }

    if let Some(index) = store.copy_index(&saved.file).await? {
        for chunk in index.chunks() {
            if !matches!(chunks, ChunkCheck::Listed(listed) if listed.contains(&chunk.stamp)) {
                store.chunk(chunk).await?;
            }
        }
    } else if let Some(end) = saved.manifest {
        store.manifest(group, end, saved.log_start_offset).await?;
    }
    Ok(())
}

/// The unreadable offsets of a tiered partition that show without reading all objects: the first that a listing lacks,
/// and those that the cluster had `marked`, unless they are readable again.
pub(crate) async fn evident_gaps(
    store: BackupStore<'_>,
    clusters: &[ClusterId],
    group: RaftGroupId,
    saved: &GroupBackup,
    marked: Option<Range<Offset>>,
) -> Result<Vec<Range<Offset>>, BackupError> {
    let mut gaps = Vec::from_iter(first_unlisted(store, clusters, group, saved).await?);

    if let Some(suspected) = marked {
        gaps.extend(first_unreadable(store, group, saved, suspected).await?);
    }

    gaps.dedup();
    Ok(gaps)
}

/// Describes a gap for the operator.
pub(crate) fn describe_gap(partition: &str, gap: &Range<Offset>) -> String {
    format!(
        "{partition} lacks intact objects for the offsets {} to {}; its consumers must seek past them",
        gap.start,
        gap.end.0 - 1
    )
}

/// The first offsets of a tiered partition that no object in the folders of `clusters` holds. A restore reads only the
/// newest object, so it would not notice them otherwise.
async fn first_unlisted(
    store: BackupStore<'_>,
    clusters: &[ClusterId],
    group: RaftGroupId,
    saved: &GroupBackup,
) -> Result<Option<Range<Offset>>, BackupError> {
    if saved.manifest.is_none() || !saved.file.is_empty() {
        return Ok(None);
    }

    let mut stored = Vec::new();
    for &cluster in clusters {
        let folder = BackupStore { cluster, ..store };
        stored.extend(folder.object_names(group).await?);
    }
    stored.sort_unstable();

    // Each object moves the start of the gap, until one does not continue those before it.
    let mut gap = saved.restored_offsets();
    for object in stored {
        if object.base_offset > gap.start {
            gap.end = gap.end.min(object.base_offset);
            break;
        }
        gap.start = gap.start.max(object.next_offset);
    }

    if gap.is_empty() {
        return Ok(None);
    }
    Ok(Some(gap))
}

/// The manifest that ends with the last intact object before `lost`.
async fn end_before(
    store: BackupStore<'_>,
    group: RaftGroupId,
    saved: &GroupBackup,
    lost: ManifestEnd,
) -> Result<Option<ManifestEnd>, BackupError> {
    let mut earlier = store.object_names(group).await?;
    earlier.retain(|object| {
        saved.log_start_offset < object.next_offset
            && object.next_offset <= lost.newest.base_offset
            && object.stamp.at_ms <= lost.newest.uploaded_at_ms
    });
    earlier.sort_by_key(|object| Reverse((object.next_offset, object.stamp)));

    for object in earlier {
        match store.footer_named(group, &object).await {
            Ok(footer) => {
                return Ok(Some(ManifestEnd {
                    newest: footer.object,
                    ends_fold: false,
                }));
            }
            Err(error) if error.is_of_object() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}
