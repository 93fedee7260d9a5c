//! Records unreadable objects in the metadata, so that neither a restart nor a restore makes the backups look complete.
//!
//! Invariant: offsets count as unreadable until the controller has read them, or the newest backup no longer has them.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_metadata::Command;
use floe_model::{Level, Offset, RaftGroupId};
use floe_remote::Stamp;

use super::{Backups, Failure};
use crate::core::Core;
use crate::core::remote::FailedLoad;
use crate::core::remote::restore::verification::first_unreadable;
use crate::core::remote::store::BackupStore;
use crate::error::Error;
use crate::metadata::METADATA_TIMEOUT;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Does nothing below feature level 17, where only the nodes' memory has this knowledge.
pub(super) async fn mark(
    core: &Core,
    group: RaftGroupId,
    offsets: Range<Offset>,
) -> Result<(), Error> {
    let state = core.metadata.state();
    let is_marked = state
        .unreadable(group)
        .is_some_and(|known| known.start <= offsets.start && offsets.end <= known.end);

    if !is_marked && state.level() >= Level::UNREADABLE_RANGES {
        let command = Command::MarkUnreadable { group, offsets };
        core.propose_once(&command, METADATA_TIMEOUT).await?;
    }
    Ok(())
}

impl Backups {
    /// The latest object that this node's consumers could not read, unless the metadata has taken it over.
    pub(super) fn unmarked_failure(&self) -> Option<FailedLoad> {
        let failed = self.core.remote.latest_failure()?;
        let has_bucket = !self.core.cluster.lacks_bucket.load(Ordering::Relaxed);
        let is_marked = *self.marked_failure_at.lock() == Some(failed.at);

        (has_bucket && failed.error.is_of_object() && !is_marked).then_some(failed)
    }
}

/// Marks what this node's consumers cannot read. Runs until it is dropped.
pub(super) async fn mark_failed_reads(backups: Arc<Backups>) {
    let core = &backups.core;

    loop {
        tokio::time::sleep(POLL_INTERVAL).await;

        if core.feature_level() >= Level::UNREADABLE_RANGES
            && let Some(failed) = backups.unmarked_failure()
        {
            let offsets = failed.object.base_offset..failed.object.next_offset;
            if mark(core, failed.group, offsets).await.is_ok() {
                *backups.marked_failure_at.lock() = Some(failed.at);
            }
        }
    }
}

/// Reads the marked objects again after each backup that this node has written. Runs until it is dropped.
pub(super) async fn recheck_after_backups(backups: Arc<Backups>) {
    let mut checked = None;

    loop {
        tokio::time::sleep(POLL_INTERVAL).await;

        let stored = backups.progress.lock().stored;
        if stored != checked
            && let Some(store) = backups.store()
            && let Some(stamp) = stored
            && let Err(failure) = Box::pin(recheck(&backups.core, store, stamp)).await
        {
            tracing::debug!(%failure, "cannot check the unreadable objects again");
        }
        checked = stored;
    }
}

/// Removes the marks of the offsets that are readable again, or whose partition no longer exists.
async fn recheck(core: &Core, store: BackupStore<'_>, newest: Stamp) -> Result<(), Failure> {
    let state = core.metadata.state();
    let marked: Vec<_> = state.all_unreadable().collect();
    if marked.is_empty() {
        return Ok(());
    }

    let backup = store.backup(newest).await?;
    for (group, known) in marked {
        let readable_end = match backup.partitions.get(&group) {
            Some(saved) => match first_unreadable(store, group, saved, known.clone()).await? {
                Some(unreadable) => unreadable.start,
                None => known.end.min(saved.restored_offsets().end),
            },
            None if state.owner_of(group).is_some() => continue,
            None if state.restores().replica_set(group).is_some() => continue,
            None => known.end,
        };

        if readable_end > known.start {
            let offsets = known.start..readable_end;
            core.propose_once(&Command::MarkReadable { group, offsets }, METADATA_TIMEOUT)
                .await
                .map_err(Error::from)?;
        }
    }

    Ok(())
}
