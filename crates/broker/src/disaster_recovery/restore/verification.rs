//! Reads every object of the tiered topics in a backup (`floe restore --verify`).
//!
//! A restore leaves those objects in the bucket, so it would not otherwise notice one that is damaged or archived.
//!
//! Invariant: only an error of an object counts as a loss. Any other failure of the bucket ends the verification.

use floe_model::RaftGroupId;
use floe_remote::{GroupBackup, RemoteObject};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

use super::{Restore, RestoreError};
use crate::core::remote::store::{BackupError, BackupStore};
use crate::report::wording::name_of;

/// How many objects are read at a time. Each holds one block in memory.
const CONCURRENT_OBJECTS: usize = 16;

/// What cannot be read of one partition.
#[derive(Default)]
struct Unreadable {
    errors: Vec<BackupError>,
    offset_count: u64,
}

impl Restore<'_> {
    /// Downloads the tiered records that [`Self::salvage`] has kept, and describes each object that cannot be read.
    ///
    /// # Errors
    /// The bucket has failed.
    pub async fn verify(&mut self) -> Result<Vec<String>, RestoreError> {
        let mut losses = Vec::new();

        for (&group, saved) in &self.backup.partitions {
            if !saved.file.is_empty() {
                continue;
            }

            let unreadable = Box::pin(read_partition(self.store, group, saved)).await?;
            if !unreadable.errors.is_empty() {
                self.gaps.insert(group, unreadable.offset_count);
            }

            let partition = name_of(&self.state, group);
            losses.extend(
                unreadable
                    .errors
                    .iter()
                    .map(|error| format!("the consumers of {partition} must seek past {error}")),
            );
        }

        Ok(losses)
    }
}

async fn read_partition(
    store: BackupStore<'_>,
    group: RaftGroupId,
    saved: &GroupBackup,
) -> Result<Unreadable, BackupError> {
    let objects = match store.objects(group, saved, saved.restored_offsets()).await {
        Err(error) if error.is_of_object() => {
            return Ok(Unreadable {
                errors: vec![error],
                offset_count: 0,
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
            unreadable.errors.push(error);
        }
    }
    Ok(unreadable)
}
