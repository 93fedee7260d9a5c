//! Reads every object of a tiered partition in a backup.
//!
//! A restore leaves those objects in the bucket, so it would not otherwise notice one that is damaged or archived.
//!
//! Invariant: only an error of an object counts as a loss. Any other failure of the bucket ends the verification.

use std::ops::Range;

use floe_model::{Offset, RaftGroupId};
use floe_remote::{GroupBackup, RemoteObject};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

use crate::core::remote::store::{BackupError, BackupStore};

/// How many objects of one partition are read at a time. Each holds one block in memory.
const CONCURRENT_OBJECTS: usize = 4;

/// What cannot be read of one partition.
#[derive(Default)]
pub(crate) struct Unreadable {
    errors: Vec<BackupError>,
    /// How many offsets are known to lie in the unreadable objects.
    pub(crate) offset_count: u64,
    /// The offsets of each unreadable object, or all offsets if the objects cannot be listed.
    pub(crate) offsets: Vec<Range<Offset>>,
}

impl Unreadable {
    pub(crate) fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }

    /// Describes each loss for the operator.
    pub(crate) fn losses(&self, partition: &str) -> Vec<String> {
        let describe = |error| format!("the consumers of {partition} must seek past {error}");
        self.errors.iter().map(describe).collect()
    }
}

pub(crate) async fn verify(
    store: BackupStore<'_>,
    group: RaftGroupId,
    saved: &GroupBackup,
) -> Result<Unreadable, BackupError> {
    // The copy of a compacted partition is read when it is restored.
    if !saved.file.is_empty() {
        return Ok(Unreadable::default());
    }

    let objects = match store.objects(group, saved, saved.restored_offsets()).await {
        Err(error) if error.is_of_object() => {
            return Ok(Unreadable {
                errors: vec![error],
                offset_count: 0,
                offsets: vec![saved.restored_offsets()],
            });
        }
        objects => objects?,
    };

    let read = |object: RemoteObject| async move {
        match store.verify_object(group, &object).await {
            Err(error) if error.is_of_object() => Ok(Some((object, error))),
            outcome => outcome.map(|()| None),
        }
    };
    let mut outcomes = stream::iter(objects)
        .map(read)
        .buffer_unordered(CONCURRENT_OBJECTS);

    let mut unreadable = Unreadable::default();
    while let Some(outcome) = outcomes.try_next().await? {
        if let Some((object, error)) = outcome {
            let start = object.base_offset.max(saved.log_start_offset);
            unreadable.offset_count += object.next_offset.0.abs_diff(start.0);
            unreadable.offsets.push(start..object.next_offset);
            unreadable.errors.push(error);
        }
    }
    Ok(unreadable)
}

/// Reads the objects of the `suspected` offsets in order, and returns those offsets from the first unreadable one on.
pub(crate) async fn first_unreadable(
    store: BackupStore<'_>,
    group: RaftGroupId,
    saved: &GroupBackup,
    suspected: Range<Offset>,
) -> Result<Option<Range<Offset>>, BackupError> {
    let restored = saved.restored_offsets();
    let offsets = suspected.start.max(restored.start)..suspected.end.min(restored.end);
    if offsets.is_empty() || !saved.file.is_empty() {
        return Ok(None);
    }

    let mut objects = match store.objects(group, saved, offsets.clone()).await {
        Err(error) if error.is_of_object() => return Ok(Some(offsets)),
        objects => objects?,
    };
    objects.retain(|object| object.base_offset < offsets.end && object.next_offset > offsets.start);

    for object in objects {
        match store.verify_object(group, &object).await {
            Err(error) if error.is_of_object() => {
                return Ok(Some(object.base_offset.max(offsets.start)..offsets.end));
            }
            outcome => outcome?,
        }
    }
    Ok(None)
}
