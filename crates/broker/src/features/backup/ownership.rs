//! Decides whether this cluster may delete objects in a folder, and lets an operator claim folders (`floe remote take-over`).
//!
//! A *claim* is an empty object that a takeover stores in the cluster's own folder and in those of its ancestors, which are
//! the clusters that it was restored from.
//!
//! Invariants:
//! - A cluster deletes nothing while one of its folders has a backup or a claim that is not its own and is newer than its
//!   last takeover.
//! - A claim is newer than everything that its takeover has found, so it stops every other cluster that uses the folder.

use std::collections::BTreeSet;

use bytes::Bytes;
use floe_metadata::{BACKUPS_RECORDED_MAX, Command, State};
use floe_model::Level;
use floe_remote::{BACKUPS_FOLDER, CLAIMS_FOLDER, Stamp};

use super::rounds::recorded;
use super::{Backups, Failure};
use crate::core::remote::store::BackupStore;
use crate::error::Error;
use crate::features::remote::millis;
use crate::metadata::METADATA_TIMEOUT;

/// A cluster that has written no backup for this many intervals counts as stopped.
const SILENT_INTERVALS_MIN: u32 = 3;

/// The newest of `stamps` that this cluster has neither written nor accepted.
fn newest_foreign(stamps: &[Stamp], state: &State) -> Option<Stamp> {
    let known: BTreeSet<_> = recorded(state).collect();

    // The metadata remembers a limited number of backups, so an older one may be this cluster's own.
    let is_forgotten =
        |stamp: &Stamp| known.len() >= BACKUPS_RECORDED_MAX && known.first() > Some(stamp);
    let is_accepted = |stamp: &Stamp| Some(stamp.at_ms) <= state.takeover_ms();

    stamps
        .iter()
        .copied()
        .rfind(|stamp| !is_accepted(stamp) && !known.contains(stamp) && !is_forgotten(stamp))
}

/// Fails if another cluster may use the folder. `backups` must have been listed before `state` was read.
pub(super) async fn check_owner(
    store: BackupStore<'_>,
    backups: &[Stamp],
    state: &State,
) -> Result<(), Failure> {
    if let Some(backup) = newest_foreign(backups, state) {
        let name = backup.name(store.cluster, BACKUPS_FOLDER);
        return Err(Failure::ForeignBackup(name));
    }

    let claims = store.stamps(CLAIMS_FOLDER).await?;
    if let Some(claim) = newest_foreign(&claims, state) {
        let name = claim.name(store.cluster, CLAIMS_FOLDER);
        return Err(Failure::ForeignClaim(name));
    }

    Ok(())
}

impl Backups {
    /// Accepts the foreign backups in the cluster's folder, and lets it sweep the folders of its ancestors.
    pub(crate) async fn take_over(&self) -> Result<(), Error> {
        match Box::pin(claim(self)).await {
            Ok(()) => Ok(()),
            Err(Failure::Cluster(error)) => Err(error),
            Err(failure) => Err(Error::invalid_request(failure.to_string())),
        }
    }
}

/// Stores a claim in the cluster's folder and in those of its ancestors, and records the takeover.
async fn claim(backups: &Backups) -> Result<(), Failure> {
    let core = &*backups.core;
    let state = core.confirmer.confirm(METADATA_TIMEOUT).await?;
    let own = match backups.store() {
        Some(store) if state.level() >= Level::TIERED => store,
        Some(_) | None => {
            return Err(
                Error::invalid_request("this requires a bucket and feature level 13").into(),
            );
        }
    };

    let ancestors = state
        .ancestors()
        .iter()
        .map(|&cluster| BackupStore { cluster, ..own });
    let folders: Vec<_> = ancestors.chain([own]).collect();

    // The claim must be newer than all others, whatever their clusters' clocks showed.
    let mut at_ms = core.clock.wall_ms().max(state.takeover_ms().unwrap_or(0));
    for store in &folders {
        check_no_recent_writer(backups, *store).await?;

        for claim in store.stamps(CLAIMS_FOLDER).await? {
            at_ms = at_ms.max(claim.at_ms + 1);
        }
    }

    let stamp = Stamp {
        at_ms,
        random: core.env.rng.next_u64(),
    };
    for store in folders {
        store.put(CLAIMS_FOLDER, stamp, Bytes::new()).await?;
    }

    let command = Command::RecordTakeover { at_ms };
    core.propose_once(&command, METADATA_TIMEOUT)
        .await
        .map_err(Error::from)?;
    Ok(())
}

/// Fails if another cluster has written a backup to the folder so recently that it may still be running.
async fn check_no_recent_writer(backups: &Backups, store: BackupStore<'_>) -> Result<(), Failure> {
    let core = &*backups.core;
    let stored = store.stamps(BACKUPS_FOLDER).await?;
    let state = core.confirmer.confirm(METADATA_TIMEOUT).await?;
    let Some(foreign) = newest_foreign(&stored, &state) else {
        return Ok(());
    };

    let silence = core.config.remote.backup_interval * SILENT_INTERVALS_MIN;
    let left_ms = foreign.at_ms + millis(silence) - core.clock.wall_ms();
    if left_ms > 0 {
        let left_seconds = left_ms.unsigned_abs().div_ceil(1000);
        return Err(Failure::StillRunning(store.cluster, left_seconds));
    }
    Ok(())
}
