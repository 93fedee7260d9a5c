//! Deletes the objects that neither the cluster nor a kept backup needs. Nothing else deletes objects.
//!
//! A sweep keeps the newest backup that is older than the delete delay, and all later ones. The first of them provides the
//! delay, and the last stands for the live cluster. Those in between matter if a recovery has moved the cluster back in time.
//!
//! Invariants:
//! - Only objects that are older than the delay are deleted, and only if every kept backup says that they are dead.
//! - Backups are deleted before anything that they refer to.
//! - A sweep deletes nothing if another cluster may use one of its folders, and ends at its first failure.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::State;
use floe_remote::{BACKUPS_FOLDER, Stamp};

use super::garbage::{Garbage, Missing};
use super::ownership::check_owner;
use super::rounds::recorded;
use super::{Backups, Failure, unreadable};
use crate::core::remote::store::BackupStore;
use crate::features::remote::millis;
use crate::features::topic_restore::plan;
use crate::metadata::METADATA_TIMEOUT;

const INTERVAL_MAX: Duration = Duration::from_secs(86_400);
/// A sweep that has failed or has found a gap is repeated this much sooner.
const RETRY_FACTOR: u32 = 24;

/// Sweeps after the first backup that this node writes as the controller, and then daily. Runs until it is dropped.
pub(super) async fn run(backups: Arc<Backups>) {
    let core = &*backups.core;
    let config = &core.config.remote;
    let mut timer = core.expiry_timer_every(config.backup_interval);
    let mut next_at = Duration::ZERO;
    let mut seen_takeover = None;

    loop {
        let moment = timer.tick().await;

        let takeover = core.metadata.state().takeover_ms();
        let is_due = core.env.clock.now() >= next_at || takeover != seen_takeover;
        if !is_due {
            continue;
        }
        let stored = backups.progress.lock().stored;
        let Some(newest) = stored else {
            continue;
        };
        let Some(store) = backups.store() else {
            continue;
        };

        // The delay also counts from the newest backup, so that a cluster whose backups fail keeps its last ones.
        let before_ms = moment
            .older_than_ms(millis(config.delete_delay))
            .min(newest.at_ms - millis(config.delete_delay));
        let mut missing = Missing::default();
        let outcome = Box::pin(sweep(&backups, store, newest, before_ms, &mut missing)).await;
        match &outcome {
            Ok(count) => tracing::debug!(count, "deleted unneeded objects from the bucket"),
            Err(failure) => {
                tracing::warn!(%failure, "cannot delete unneeded objects from the bucket");
            }
        }

        let mut pause = INTERVAL_MAX.min(config.delete_delay);
        if outcome.is_err() || !missing.objects.is_empty() {
            pause /= RETRY_FACTOR;
        }
        next_at = core.env.clock.now() + pause;
        seen_takeover = takeover;

        record_outcome(&backups, outcome.err(), missing).await;
    }
}

/// Keeps the result of a sweep for the findings, and marks the missing objects in the metadata.
async fn record_outcome(backups: &Backups, failure: Option<Failure>, missing: Missing) {
    let gaps: Vec<_> = missing
        .objects
        .iter()
        .map(|(group, objects)| (*group, objects.offsets.clone()))
        .collect();

    {
        let mut progress = backups.progress.lock();
        progress.lost_copies.extend(missing.copies);
        // A sweep that has ended early does not show that nothing is missing.
        if failure.is_none() || !missing.objects.is_empty() {
            progress.missing_objects = missing.objects;
        }
        progress.sweep_failure = failure.map(|failure| failure.to_string());
    }

    // After a failure, the next sweep marks the rest.
    for (group, offsets) in gaps {
        let marked = unreadable::mark(&backups.core, group, offsets).await;
        if marked.is_err() {
            break;
        }
    }
}

/// Deletes what has not been needed since `before_ms`, and returns the number of deleted objects.
async fn sweep(
    backups: &Backups,
    store: BackupStore<'_>,
    newest: Stamp,
    before_ms: i64,
    missing: &mut Missing,
) -> Result<usize, Failure> {
    let stored = store.stamps(BACKUPS_FOLDER).await?;
    // The metadata is read after the listing, so it has every backup of this cluster that is listed.
    let state = backups.core.confirmer.confirm(METADATA_TIMEOUT).await?;

    let newest = store.backup(newest).await?;
    let mut garbage = Garbage::new(&state, &newest, before_ms);
    garbage.find(store, &newest, before_ms, missing).await?;
    check_owner(store, &stored, &state).await?;

    let Some(oldest_kept) = stored.iter().rposition(|stamp| stamp.at_ms < before_ms) else {
        return Ok(0);
    };
    let mut expired = names(store, &stored[..oldest_kept]);

    // The folders of ancestors are swept once their takeover is older than the delay.
    if let Some(takeover_ms) = state.takeover_ms() {
        for &cluster in state.ancestors() {
            let ancestor = BackupStore { cluster, ..store };
            let theirs = ancestor.stamps(BACKUPS_FOLDER).await?;
            check_owner(ancestor, &theirs, &state).await?;

            if takeover_ms < before_ms {
                expired.extend(names(ancestor, &theirs));
                garbage
                    .find_inherited(ancestor, &newest, before_ms, missing)
                    .await?;
            }
        }
    }
    drop(newest);

    spare_kept_backups(&mut garbage, store, &state, &stored[oldest_kept..]).await?;
    for spared in plan::expire_backups(&backups.core, &state, stored[oldest_kept]).await? {
        let topic_restore = plan::as_backup(store, &spared).await?;
        garbage.spare(store, &topic_restore).await?;
    }

    store.delete(&expired).await?;
    Ok(expired.len() + garbage.delete(store).await?)
}

/// Spares what the `listed` backups and all later ones need. `listed` is sorted and not empty.
async fn spare_kept_backups(
    garbage: &mut Garbage,
    store: BackupStore<'_>,
    state: &State,
    listed: &[Stamp],
) -> Result<(), Failure> {
    // A stale listing may lack the newest backups.
    let recent = recorded(state).filter(|stamp| *stamp > listed[0]);
    let kept: BTreeSet<_> = listed.iter().copied().chain(recent).collect();

    for stamp in kept {
        match store.backup(stamp).await {
            // This backup was begun, but has not been stored.
            Err(error) if error.is_not_found() && listed.binary_search(&stamp).is_err() => {}
            backup => garbage.spare(store, &backup?).await?,
        }
    }
    Ok(())
}

fn names(store: BackupStore<'_>, backups: &[Stamp]) -> Vec<String> {
    let name = |stamp: &Stamp| stamp.name(store.cluster, BACKUPS_FOLDER);
    backups.iter().map(name).collect()
}
