//! Deletes the objects that neither the cluster nor a kept backup needs. Nothing else deletes objects.
//!
//! A sweep keeps the newest backup that is older than the delete delay, and all later ones. It judges by the first and the
//! last of them: the first provides the delay, and the last protects a cluster that has moved back in time.
//!
//! Invariants:
//! - Only objects that are older than the delay are deleted, and only if both backups say that they are dead.
//! - Backups are deleted before anything that they refer to.
//! - A sweep ends at its first failure, and does not begin if the folder has a backup that the metadata lacks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::BACKUPS_RECORDED_MAX;
use floe_model::RaftGroupId;
use floe_remote::{
    BACKUPS_FOLDER, Backup, CHUNKS_FOLDER, Manifest, ObjectName, Row, Stamp, Verdict,
};

use super::rounds::recorded;
use super::{Backups, Failure};
use crate::core::remote::store::BackupStore;
use crate::features::remote::millis;

const INTERVAL_MAX: Duration = Duration::from_secs(86_400);

/// Sweeps after the first backup that this node writes as the controller, and then daily. Runs until it is dropped.
pub(super) async fn run(backups: Arc<Backups>) {
    let (core, config) = (&*backups.core, &backups.core.config.remote);
    let (mut timer, mut next_at) = (
        core.expiry_timer_every(config.backup_interval),
        Duration::ZERO,
    );
    loop {
        let moment = timer.tick().await;
        let newest = backups
            .progress
            .lock()
            .stored
            .filter(|_| core.env.clock.now() >= next_at);
        let Some((store, newest)) = backups.store().zip(newest) else {
            continue;
        };
        // The delay also counts from the newest backup, so that a cluster whose backups fail keeps its last ones.
        let before_ms = moment
            .older_than_ms(millis(config.delete_delay))
            .min(newest.at_ms - millis(config.delete_delay));
        let outcome = Box::pin(sweep(&backups, store, newest, before_ms)).await;
        match &outcome {
            Ok(count) => {
                next_at = core.env.clock.now() + INTERVAL_MAX.min(config.delete_delay);
                tracing::debug!(count, "deleted unneeded objects from the bucket");
            }
            Err(failure) => {
                next_at = core.env.clock.now() + INTERVAL_MAX.min(config.delete_delay) / 24;
                tracing::warn!(%failure, "cannot delete unneeded objects from the bucket");
            }
        }
        backups.progress.lock().sweep_failure = outcome.err().map(|failure| failure.to_string());
    }
}

/// Returns the number of deleted objects.
async fn sweep(
    backups: &Backups,
    store: BackupStore<'_>,
    newest: Stamp,
    before_ms: i64,
) -> Result<usize, Failure> {
    let stored = store.stamps(BACKUPS_FOLDER).await?;
    // The metadata is read after the listing, so it has every backup of this cluster that is listed.
    let state = backups
        .core
        .confirmer
        .confirm(crate::metadata::METADATA_TIMEOUT)
        .await?;
    let known: BTreeSet<_> = recorded(&state).collect();
    let is_forgotten =
        |stamp: &Stamp| known.len() >= BACKUPS_RECORDED_MAX && known.first() > Some(stamp);
    if let Some(foreign) = stored
        .iter()
        .find(|stamp| !known.contains(stamp) && !is_forgotten(stamp))
    {
        return Err(Failure::ForeignBackup(
            foreign.name(store.cluster, BACKUPS_FOLDER),
        ));
    }
    let Some(oldest) = stored.iter().rposition(|stamp| stamp.at_ms < before_ms) else {
        return Ok(0);
    };
    // A stale listing may lack the newest backup.
    let kept: BTreeSet<_> = stored[oldest..].iter().copied().chain([newest]).collect();
    let judges = [
        store.backup(stored[oldest]).await?,
        store.backup(newest).await?,
    ];
    let needed = needed_chunks(store, &kept).await?;
    let mut count = oldest;
    store
        .delete(&names(store, BACKUPS_FOLDER, &stored[..oldest]))
        .await?;
    let mut chunks = store.stamps(CHUNKS_FOLDER).await?;
    chunks.retain(|stamp| stamp.at_ms < before_ms && !needed.contains(stamp));
    store.delete(&names(store, CHUNKS_FOLDER, &chunks)).await?;
    count += chunks.len();
    for folder in store.list("").await?.folders {
        if let Some(group) = u64::from_str_radix(&folder, 16)
            .ok()
            .filter(|_| folder.len() == 16)
        {
            let dead = dead_objects(store, RaftGroupId(group), &folder, &judges, before_ms).await?;
            store.delete(&dead).await?;
            count += dead.len();
        }
    }
    Ok(count)
}

fn names(store: BackupStore<'_>, folder: &str, stamps: &[Stamp]) -> Vec<String> {
    stamps
        .iter()
        .map(|stamp| stamp.name(store.cluster, folder))
        .collect()
}

async fn needed_chunks(
    store: BackupStore<'_>,
    kept: &BTreeSet<Stamp>,
) -> Result<BTreeSet<Stamp>, Failure> {
    let (mut needed, mut indexes) = (BTreeSet::new(), BTreeSet::new());
    for stamp in kept {
        let backup = store.backup(*stamp).await?;
        needed.extend(
            backup
                .offsets
                .values()
                .flat_map(|it| &it.file)
                .map(|chunk| chunk.stamp),
        );
        for partition in backup.partitions.values() {
            let stamps: Vec<_> = partition.file.iter().map(|chunk| chunk.stamp).collect();
            needed.extend(&stamps);
            if indexes.insert(stamps)
                && let Some(index) = store.copy_index(&partition.file).await?
            {
                needed.extend(index.chunks().map(|chunk| chunk.stamp));
            }
        }
    }
    Ok(needed)
}

async fn dead_objects(
    store: BackupStore<'_>,
    group: RaftGroupId,
    folder: &str,
    judges: &[Backup],
    before_ms: i64,
) -> Result<Vec<String>, Failure> {
    let listed = store.list(folder).await?.objects;
    let objects: Vec<_> = listed
        .iter()
        .filter_map(|name| Some((ObjectName::parse(name)?, name)))
        .collect();
    let (mut dead, mut reached, mut manifests) = (Vec::new(), None, vec![None; judges.len()]);
    for (place, (object, name)) in objects.iter().enumerate() {
        // An object that overlaps no other is the only one with its offsets, so no footer needs to be read for it.
        let later = objects.get(place + 1).map(|(later, _)| later.base_offset);
        let has_rival = reached > Some(object.base_offset)
            || later.is_some_and(|base| base < object.next_offset);
        reached = reached.max(Some(object.next_offset));
        let mut is_dead = object.stamp.at_ms < before_ms;
        for (backup, manifest) in judges.iter().zip(&mut manifests) {
            is_dead = is_dead
                && match backup.judge(group, object) {
                    Verdict::Dead => true,
                    Verdict::Alive => false,
                    Verdict::DeadUnlessListed => {
                        has_rival && !is_listed(store, backup, group, manifest, object).await?
                    }
                };
        }
        dead.extend(is_dead.then(|| format!("{}/{folder}/{name}", store.cluster)));
    }
    Ok(dead)
}

/// Whether the backup's manifest has `object`. `manifest` keeps that manifest between calls.
async fn is_listed(
    store: BackupStore<'_>,
    backup: &Backup,
    group: RaftGroupId,
    manifest: &mut Option<Manifest>,
    object: &ObjectName,
) -> Result<bool, Failure> {
    let Some((partition, end)) = backup.group(group).and_then(|it| Some((it, it.manifest?))) else {
        return Ok(true);
    };
    let manifest = match manifest {
        Some(manifest) => manifest,
        None => manifest.insert(
            store
                .manifest(group, end, partition.log_start_offset)
                .await?,
        ),
    };
    let row = manifest.rows_from(object.base_offset).next();
    Ok(match row {
        Some(Row::Object(listed)) => object.is_of(&listed),
        Some(Row::Fold(fold)) => fold
            .members(&store.footer(group, &fold.newest).await?)
            .iter()
            .any(|it| object.is_of(it)),
        None => true,
    })
}
