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
use floe_remote::{Manifest, ManifestEnd, ObjectName, group_folder};
use parking_lot::Mutex;

use crate::core::Core;
use crate::core::remote::store::{BackupError, BackupStore};
use crate::error::Error;
use crate::partition::{Control, Partition};

/// The leader epochs in which this node has replicated the whole manifests of its partitions.
#[derive(Default)]
pub(super) struct ManifestSyncs(Mutex<BTreeMap<RaftGroupId, LeaderEpoch>>);

impl ManifestSyncs {
    pub(super) fn is_due(&self, partition: &Partition) -> bool {
        let is_due_in = |epoch| {
            partition.history(epoch) > 0 && self.0.lock().get(&partition.group()) != Some(&epoch)
        };
        partition.unlisted_offsets().is_some() || partition.serving_epoch().is_ok_and(is_due_in)
    }

    pub(super) fn forget(&self, group: RaftGroupId) {
        self.0.lock().remove(&group);
    }

    pub(super) async fn sync(
        &self,
        core: &Core,
        store: BackupStore<'_>,
        partition: &Partition,
    ) -> Result<(), Error> {
        let (epoch, group) = (partition.serving_epoch()?, partition.group());
        let (manifest, log_start) = match partition.unlisted_offsets() {
            None => (
                partition.manifest().unwrap_or_default(),
                partition.log_start_offset(),
            ),
            Some(unlisted) => {
                let rebuilt = rebuild(core, store, partition, unlisted.end).await;
                let rebuilt = rebuilt.inspect_err(
                    |error| tracing::debug!(%group, %error, "cannot rebuild a manifest"),
                );
                let (manifest, log_start) = rebuilt.ok().flatten().ok_or(Error::StorageFailed)?;
                tracing::info!(%group, from = %unlisted.start, to = %unlisted.end, "found unlisted records in the bucket");
                (manifest.into(), log_start)
            }
        };
        // In a later epoch, another leader may have extended the manifest.
        partition
            .control_in(
                epoch,
                Control::ReplaceManifest {
                    log_start,
                    manifest,
                },
            )
            .await?;
        self.0.lock().insert(group, epoch);
        Ok(())
    }
}

/// The manifest that ends with the newest object that reaches `local_start`, and the first offset that it can serve.
async fn rebuild(
    core: &Core,
    store: BackupStore<'_>,
    partition: &Partition,
    local_start: Offset,
) -> Result<Option<(Manifest, Offset)>, BackupError> {
    let (group, view) = (partition.group(), partition.stable_view());
    let names = store.list(&group_folder(group)).await?.objects;
    let stored: Vec<_> = names
        .iter()
        .filter_map(|name| ObjectName::parse(name))
        .collect();
    // The objects of a history that an earlier recovery has abandoned are older than those of this one.
    let reaching = stored
        .iter()
        .filter(|it| (local_start..=view.high_watermark).contains(&it.next_offset));
    let Some(newest) = reaching.max_by_key(|it| (it.stamp.at_ms, it.next_offset)) else {
        return Ok(None);
    };
    let footer = store.footer_named(group, newest).await?;
    let mut log_start = footer
        .manifest
        .rows()
        .next()
        .map_or(newest.base_offset, |row| row.base_offset());
    if footer.manifest.uploaded_offset() < newest.base_offset {
        log_start = newest.base_offset;
    } else if footer
        .manifest
        .rows()
        .all(|row| row.newest().cluster == store.cluster)
    {
        // A fold may begin with objects that were swept after a trim, which the repair has lost too.
        let first_stored = stored.iter().map(|it| it.base_offset).min();
        log_start = log_start.max(first_stored.unwrap_or_default());
    }
    let log_start = log_start.max(view.log_start_offset);
    let end = ManifestEnd {
        newest: footer.object,
        ends_fold: footer.manifest.unfolded_count() + 1 >= core.config.remote.fold_objects,
    };
    let mut manifest = store.manifest(group, end, log_start).await?;
    manifest.drop_local_before(local_start);
    Ok(Some((manifest, log_start)))
}
