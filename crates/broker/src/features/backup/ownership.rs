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
    let is_forgotten = |it: &Stamp| known.len() >= BACKUPS_RECORDED_MAX && known.first() > Some(it);
    let mut unaccepted = stamps
        .iter()
        .filter(|it| Some(it.at_ms) > state.takeover_ms());
    unaccepted
        .rfind(|it| !known.contains(it) && !is_forgotten(it))
        .copied()
}

/// Fails if another cluster may use the folder. `backups` must have been listed before `state` was read.
pub(super) async fn check_owner(
    store: BackupStore<'_>,
    backups: &[Stamp],
    state: &State,
) -> Result<(), Failure> {
    if let Some(backup) = newest_foreign(backups, state) {
        return Err(Failure::ForeignBackup(
            backup.name(store.cluster, BACKUPS_FOLDER),
        ));
    }
    match newest_foreign(&store.stamps(CLAIMS_FOLDER).await?, state) {
        Some(claim) => Err(Failure::ForeignClaim(
            claim.name(store.cluster, CLAIMS_FOLDER),
        )),
        None => Ok(()),
    }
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

async fn claim(backups: &Backups) -> Result<(), Failure> {
    let core = &*backups.core;
    let state = core.confirmer.confirm(METADATA_TIMEOUT).await?;
    let own = backups.store().filter(|_| state.level() >= Level::TIERED);
    let own =
        own.ok_or_else(|| Error::invalid_request("this requires a bucket and feature level 13"))?;
    let ancestors = state
        .ancestors()
        .iter()
        .map(|&cluster| BackupStore { cluster, ..own });
    let folders: Vec<_> = ancestors.chain([own]).collect();
    let silence = core.config.remote.backup_interval * SILENT_INTERVALS_MIN;
    let mut at_ms = core.clock.wall_ms().max(state.takeover_ms().unwrap_or(0));
    for store in &folders {
        let stored = store.stamps(BACKUPS_FOLDER).await?;
        let state = core.confirmer.confirm(METADATA_TIMEOUT).await?;
        if let Some(backup) = newest_foreign(&stored, &state)
            && let Ok(left_ms @ 1..) =
                u64::try_from(backup.at_ms + millis(silence) - core.clock.wall_ms())
        {
            return Err(Failure::StillRunning(store.cluster, left_ms.div_ceil(1000)));
        }
        let claims = store.stamps(CLAIMS_FOLDER).await?;
        at_ms = claims.iter().map(|it| it.at_ms + 1).fold(at_ms, i64::max);
    }
    let stamp = Stamp {
        at_ms,
        random: core.env.rng.next_u64(),
    };
    for store in folders {
        store.put(CLAIMS_FOLDER, stamp, Bytes::new()).await?;
    }
    let command = Command::RecordTakeover { at_ms };
    let recorded = core.propose_once(&command, METADATA_TIMEOUT).await;
    Ok(recorded.map(drop).map_err(Error::from)?)
}
