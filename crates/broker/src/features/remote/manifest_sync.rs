//! Gives all replicas the same complete manifest after a repair or a disaster recovery.
//!
//! A repair can lose the commands or the state that list objects. A replica then has *unlisted* records, which it has deleted
//! and which its manifest lacks. The bucket still has them, and every footer has the manifest from before its object.
//!
//! Invariants:
//! - A leader of a recovered partition replicates its whole manifest before it proposes any other change to it.
//! - Unlisted records are never skipped. Their readers get a retriable error until they are listed or trimmed.

use std::collections::BTreeMap;

use floe_model::{LeaderEpoch, Offset, RaftGroupId};
use floe_remote::{Manifest, ManifestEnd, ObjectName};
use parking_lot::Mutex;

use crate::core::Core;
use crate::core::remote::store::{BackupError, BackupStore};
use crate::error::Error;
use crate::partition::{Control, Partition};

/// The leader epochs in which this node has replicated the whole manifests of its partitions.
#[derive(Default)]
pub(super) struct ManifestSyncs {
    epochs: Mutex<BTreeMap<RaftGroupId, LeaderEpoch>>,
}

impl ManifestSyncs {
    pub(super) fn is_due(&self, partition: &Partition) -> bool {
        if partition.unlisted_offsets().is_some() {
            return true;
        }
        let Ok(epoch) = partition.serving_epoch() else {
            return false;
        };

        let was_recovered = partition.history(epoch) > 0;
        was_recovered && self.epochs.lock().get(&partition.group()) != Some(&epoch)
    }

    pub(super) fn forget(&self, group: RaftGroupId) {
        self.epochs.lock().remove(&group);
    }

    /// Replicates the leader's whole manifest, after rebuilding it from the bucket if it lacks records.
    pub(super) async fn sync(
        &self,
        core: &Core,
        store: BackupStore<'_>,
        partition: &Partition,
    ) -> Result<(), Error> {
        let epoch = partition.serving_epoch()?;
        let group = partition.group();

        let command = match partition.unlisted_offsets() {
            None => Control::ReplaceManifest {
                manifest: partition.manifest().unwrap_or_default(),
                log_start: partition.log_start_offset(),
            },
            Some(unlisted) => match rebuild(core, store, partition, unlisted.end).await {
                Ok(Some(command)) => {
                    tracing::info!(%group, from = %unlisted.start, to = %unlisted.end, "found unlisted records in the bucket");
                    command
                }
                Ok(None) => return Err(Error::StorageFailed),
                Err(error) => {
                    tracing::debug!(%group, %error, "cannot rebuild a manifest");
                    return Err(Error::StorageFailed);
                }
            },
        };

        // In a later epoch, another leader may have extended the manifest.
        partition.control_in(epoch, command).await?;
        self.epochs.lock().insert(group, epoch);
        Ok(())
    }
}

/// Finds the newest object that reaches `local_start`, and returns the command that installs the manifest ending with it.
async fn rebuild(
    core: &Core,
    store: BackupStore<'_>,
    partition: &Partition,
    local_start: Offset,
) -> Result<Option<Control>, BackupError> {
    let group = partition.group();
    let view = partition.stable_view();
    let stored = store.object_names(group).await?;

    // The objects of a history that an earlier recovery has abandoned are older than those of this one.
    let newest = stored
        .iter()
        .filter(|object| (local_start..=view.high_watermark).contains(&object.next_offset))
        .max_by_key(|object| (object.stamp.at_ms, object.next_offset));
    let Some(newest) = newest else {
        return Ok(None);
    };

    let footer = store.footer_named(group, newest).await?;
    let log_start =
        first_stored_offset(store, &footer.manifest, newest, &stored).max(view.log_start_offset);
    let end = ManifestEnd {
        newest: footer.object,
        ends_fold: footer.manifest.unfolded_count() + 1 >= core.config.remote.fold_objects,
    };

    let mut manifest = store.manifest(group, end, log_start).await?;
    manifest.drop_local_before(local_start);
    Ok(Some(Control::ReplaceManifest {
        log_start,
        manifest: manifest.into(),
    }))
}

/// The first offset that `newest` and the `earlier` manifest in its footer can serve. `stored` lists the partition's folder.
fn first_stored_offset(
    store: BackupStore<'_>,
    earlier: &Manifest,
    newest: &ObjectName,
    stored: &[ObjectName],
) -> Offset {
    if earlier.uploaded_offset() < newest.base_offset {
        return newest.base_offset;
    }

    let first_listed = match earlier.rows().next() {
        Some(row) => row.base_offset(),
        None => newest.base_offset,
    };
    let has_inherited_objects = earlier
        .rows()
        .any(|row| row.newest().cluster != store.cluster);
    if has_inherited_objects {
        return first_listed;
    }

    // A fold may begin with objects that were swept after a trim, which the repair has lost too.
    let first_stored = stored.iter().map(|object| object.base_offset).min();
    first_listed.max(first_stored.unwrap_or_default())
}
