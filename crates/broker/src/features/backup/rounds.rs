//! Decides when the controller writes a backup, stores it, and remembers how that went.
//!
//! Invariants:
//! - A backup's name is committed before the backup is stored.
//! - A pending draft is used only directly after the backup that left it, and long before the sweeper may delete its chunks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, State};
use floe_model::{Level, RaftGroupId};
use floe_remote::{BACKUPS_FOLDER, Backup, Stamp};
use floe_rpc::BackupState;

use super::assembly::{Assembled, Pending, assemble};
use super::collection::Collector;
use super::coverage::state_of;
use super::garbage::MissingObjects;
use super::protocol::Round;
use super::requests::BackupFailed;
use super::{Backups, Failure};
use crate::core::remote::store::{BackupError, BackupStore};
use crate::error::Error;
use crate::features::remote::{marker, millis};
use crate::metadata::METADATA_TIMEOUT;

/// The longest pause before a failed backup is tried again.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The longest time until the controller notices that a backup is due.
const POLL_MAX: Duration = Duration::from_secs(1);
/// The longest wait for elections and open transactions.
const GRACE_MAX: Duration = Duration::from_secs(5);
/// A backup that an operator has requested waits at least this long for uploads and copies.
const REQUESTED_PATIENCE: Duration = Duration::from_secs(60);
/// For this many intervals, a restored cluster rather writes no backup than one that has less than its ancestor's.
const POSTPONED_INTERVALS_MAX: u32 = 12;

/// What this node has done since it became the controller.
#[derive(Default)]
pub(super) struct Progress {
    /// The newest backup that it has stored.
    pub(super) stored: Option<Stamp>,
    /// When that backup's committed offsets were read.
    pub(super) offsets_at_ms: Option<i64>,
    /// The Raft groups because of which parts of that backup are much older than the backup.
    pub(super) outdated: Vec<RaftGroupId>,
    pub(super) backup_failure: Option<BackupFailure>,
    pub(super) sweep_failure: Option<String>,
    /// What the last sweep did not find.
    pub(super) missing_objects: BTreeMap<RaftGroupId, MissingObjects>,
    /// The Raft groups whose next copy must not reuse chunks, because one of those is lost.
    pub(super) lost_copies: BTreeSet<RaftGroupId>,
}

/// Backups that have been failing without a success in between.
pub(super) struct BackupFailure {
    /// The latest error.
    pub(super) cause: String,
    pub(super) since: Duration,
}

/// The backups that the metadata knows of, oldest first. The last ones may never have been stored.
pub(super) fn recorded(state: &State) -> impl DoubleEndedIterator<Item = Stamp> + '_ {
    state
        .backups()
        .iter()
        .map(|&(at_ms, random)| Stamp { at_ms, random })
}

/// Writes a backup at every interval and on request while this node is the controller. Runs until the future is dropped.
pub(super) async fn run(backups: Arc<Backups>) {
    let mut writer = Writer::new(&backups);

    loop {
        tokio::time::sleep(POLL_MAX.min(writer.interval / 4)).await;

        let Some(store) = backups.store_if_controller() else {
            *backups.progress.lock() = Progress::default();
            backups.requests.clear();
            writer = Writer::new(&backups);
            continue;
        };

        let is_requested = backups.requests.begin();
        if !is_requested && !writer.is_due() {
            continue;
        }

        let outcome = Box::pin(writer.back_up(store, is_requested)).await;
        if let Err(failure) = &outcome {
            writer.record_failure(failure);
        }
        backups
            .requests
            .end(&outcome.map_err(|failure| BackupFailed(failure.to_string())));
    }
}

/// What the controller carries from one backup to the next.
struct Writer<'a> {
    backups: &'a Backups,
    interval: Duration,
    retry_at: Option<Duration>,
    pending: Option<Pending>,
    /// The newest backup at the time when the pending draft was last extended.
    pending_after: Option<Stamp>,
    /// The partitions that the newest backup has recorded as having unreadable objects.
    unreadable: BTreeSet<RaftGroupId>,
    /// A further such partition makes a backup due from this time on, which allows one extra backup per interval.
    extra_backup_at: Duration,
}

impl<'a> Writer<'a> {
    fn new(backups: &'a Backups) -> Self {
        Self {
            backups,
            interval: backups.core.config.remote.backup_interval,
            retry_at: None,
            pending: None,
            pending_after: None,
            unreadable: BTreeSet::new(),
            extra_backup_at: Duration::ZERO,
        }
    }

    fn is_due(&self) -> bool {
        let core = &self.backups.core;
        if let Some(retry_at) = self.retry_at {
            return core.env.clock.now() >= retry_at;
        }

        let state = core.metadata.state();
        if core.env.clock.now() >= self.extra_backup_at && self.has_new_damage(&state) {
            return true;
        }

        let formed_at_ms = state
            .formation()
            .map_or(0, |formation| formation.formed_at_ms);
        let last_ms = recorded(&state)
            .next_back()
            .map_or(formed_at_ms, |last| last.at_ms);

        last_ms.abs_diff(core.clock.wall_ms()) >= millis(self.interval).unsigned_abs()
    }

    /// Whether the cluster knows of unreadable objects that a restore would not learn of from the newest backup.
    fn has_new_damage(&self, state: &State) -> bool {
        state
            .all_unreadable()
            .any(|(group, _)| state.owner_of(group).is_some() && !self.unreadable.contains(&group))
    }

    /// Assembles and stores one backup.
    async fn back_up(
        &mut self,
        store: BackupStore<'_>,
        is_requested: bool,
    ) -> Result<Stamp, Failure> {
        let backups = self.backups;
        let core = &*backups.core;
        marker::check(core, store.bucket, store.cluster).await?;

        let stamp = Stamp {
            at_ms: core.clock.wall_ms(),
            random: core.env.rng.next_u64(),
        };
        let state = core.metadata.state();
        let (previous_stamp, previous) = previous_backup(store, &state).await?.unzip();
        let previous = previous.unwrap_or_default();

        let pending = self.take_pending(stamp, previous_stamp);

        let mut patience = self.interval / 2;
        if is_requested {
            let delete_delay = core.config.remote.delete_delay;
            patience = patience.max(REQUESTED_PATIENCE.min(delete_delay / 8));
        }

        let lost_copies = backups.progress.lock().lost_copies.clone();
        let collector = Collector {
            backups,
            round: Round {
                stamp,
                needs_new_copies: is_requested,
                ..Round::default()
            },
            previous: &previous,
            lost_copies: &lost_copies,
            supports_cuts: state.level() >= Level::CONSISTENT_BACKUPS,
            grace: GRACE_MAX.min(patience / 2),
        };

        let mut assembled = Box::pin(assemble(&collector, store, pending, patience)).await?;
        self.pending = assembled.pending.take();
        self.pending_after = previous_stamp;

        if previous_stamp.is_none() && !is_requested && self.should_postpone(&assembled) {
            return Err(Failure::Postponed);
        }
        Box::pin(self.store(store, stamp, &assembled)).await?;

        self.record_success(stamp, &assembled, &collector);
        Ok(stamp)
    }

    /// The pending draft, if it continues the `previous` backup and the sweeper cannot have deleted its chunks.
    fn take_pending(&mut self, stamp: Stamp, previous: Option<Stamp>) -> Option<Pending> {
        let pending = self.pending.take()?;

        let age_ms = stamp.at_ms - pending.begun_at_ms;
        let age_max_ms = millis(self.backups.core.config.remote.delete_delay / 3);
        let is_usable = self.pending_after == previous && (0..age_max_ms).contains(&age_ms);
        is_usable.then_some(pending)
    }

    /// Whether the first backup of a restored cluster should wait until it can replace the one that was restored.
    fn should_postpone(&self, assembled: &Assembled) -> bool {
        let now = self.backups.core.env.clock.now();
        let progress = self.backups.progress.lock();
        let failing_since = progress
            .backup_failure
            .as_ref()
            .map_or(now, |failure| failure.since);

        !assembled.state.ancestors().is_empty()
            && now < failing_since + self.interval * POSTPONED_INTERVALS_MAX
            && state_of(&assembled.backup, &assembled.state) == BackupState::Incomplete
    }

    async fn store(
        &self,
        store: BackupStore<'_>,
        stamp: Stamp,
        assembled: &Assembled,
    ) -> Result<(), Failure> {
        let core = &self.backups.core;
        let command = Command::RecordBackup {
            at_ms: stamp.at_ms,
            random: stamp.random,
        };
        core.propose_once(&command, METADATA_TIMEOUT)
            .await
            .map_err(Error::from)?;

        let mut backup = assembled.backup.clone();
        let state = Arc::clone(&assembled.state);
        let encode = move || {
            backup.metadata = state.snapshot().into();
            backup.encode()
        };
        let encoded = core
            .env
            .spawn
            .blocking(encode)
            .await
            .map_err(|_| Error::ShuttingDown)?;

        Ok(store.put(BACKUPS_FOLDER, stamp, encoded.into()).await?)
    }

    fn record_success(&mut self, stamp: Stamp, assembled: &Assembled, collector: &Collector<'_>) {
        self.retry_at = None;
        self.pending_after = Some(stamp);

        if self.has_new_damage(&assembled.state) {
            self.extra_backup_at = self.backups.core.env.clock.now() + self.interval;
        }
        let unreadable = assembled.state.all_unreadable().map(|(group, _)| group);
        self.unreadable = unreadable
            .filter(|group| assembled.backup.partitions.contains_key(group))
            .collect();

        let backup = &assembled.backup;
        let previous = collector.previous;
        let mut progress = self.backups.progress.lock();
        progress.stored = Some(stamp);
        progress.offsets_at_ms = backup.offsets_at_ms();
        progress.outdated = outdated(assembled, previous, stamp.at_ms - 2 * millis(self.interval));
        progress.backup_failure = None;

        // A copy stays lost until a backup that knew of the loss has replaced it.
        progress.lost_copies.retain(|group| {
            let entries = backup.group(*group).zip(previous.group(*group));
            let is_unchanged =
                entries.is_some_and(|(new, old)| !new.file.is_empty() && new.file == old.file);
            is_unchanged || !collector.lost_copies.contains(group)
        });
    }

    fn record_failure(&mut self, failure: &Failure) {
        let now = self.backups.core.env.clock.now();
        self.retry_at = Some(now + RETRY_MAX.min(self.interval));

        let mut progress = self.backups.progress.lock();
        let since = match &progress.backup_failure {
            Some(earlier) => earlier.since,
            None => {
                tracing::warn!(%failure, "cannot write a backup to the bucket");
                now
            }
        };
        progress.backup_failure = Some(BackupFailure {
            cause: failure.to_string(),
            since,
        });
    }
}

/// The Raft groups because of which the backup has entries from before `before_ms`. New ones get one more backup.
fn outdated(assembled: &Assembled, previous: &Backup, before_ms: i64) -> Vec<RaftGroupId> {
    let backup = &assembled.backup;
    let entries = backup.partitions.iter().chain(&backup.offsets);
    let old = entries
        .filter(|(group, saved)| previous.group(**group).is_some() && saved.at_ms < before_ms);
    let old: Vec<_> = old.map(|(group, _)| *group).collect();

    // Offsets and trims that are held back are only a consequence.
    let is_held_back = old.iter().any(|group| backup.offsets.contains_key(group));
    if is_held_back && !assembled.lacking.is_empty() {
        return assembled.lacking.clone();
    }
    old
}

/// The previous backup. An older one is no substitute for a damaged one, because the sweeper may be deleting its chunks.
async fn previous_backup(
    store: BackupStore<'_>,
    state: &State,
) -> Result<Option<(Stamp, Backup)>, Failure> {
    for stamp in recorded(state).rev() {
        let mut found = store.backup(stamp).await;
        // The first bad response may have been damaged in transit.
        if matches!(found, Err(BackupError::Format { .. })) {
            found = store.backup(stamp).await;
        }

        match found {
            Err(error) if error.is_not_found() => {}
            Err(error) if error.is_of_object() => break,
            found => return Ok(Some((stamp, found?))),
        }
    }

    Ok(None)
}
