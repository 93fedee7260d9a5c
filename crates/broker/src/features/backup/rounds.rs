//! Decides when the controller writes a backup, stores it, and remembers how that went.
//!
//! Invariants:
//! - A backup's name is committed before the backup is stored.
//! - A pending draft is used only directly after the backup that left it, and long before the sweeper may delete its chunks.
//! - One backup is written at a time. The final backup of a closed topic cancels any other, and a save cancels a
//!   periodic or requested one, which then begins again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, State};
use floe_model::{Level, RaftGroupId};
use floe_remote::{BACKUPS_FOLDER, Backup, Stamp};
use floe_rpc::BackupState;

use super::assembly::{Assembled, Pending, assemble};
use super::collection::{Collector, FinalGroups};
use super::coverage::state_of;
use super::garbage::MissingObjects;
use super::protocol::Round;
use super::requests::BackupFailed;
use super::{Backups, Failure, closing, saves};
use crate::core::remote::store::{BackupError, BackupStore};
use crate::error::Error;
use crate::features::remote::{marker, millis};
use crate::metadata::METADATA_TIMEOUT;

/// The longest pause before a failed backup is tried again.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The longest time until the controller notices that a backup is due.
const POLL_MAX: Duration = Duration::from_secs(1);
/// The longest wait for elections, and that of a periodic backup for open transactions.
const GRACE_MAX: Duration = Duration::from_secs(5);
/// A backup that an operator has requested waits at least this long for uploads and copies.
const REQUESTED_PATIENCE: Duration = Duration::from_secs(60);
/// A deletion does without its final backup if the bucket does not respond within this time.
const FINAL_BUCKET_WAIT: Duration = Duration::from_secs(3);
/// The time limit of a final backup. With the closing before it, a failure is reported within the 30 seconds of admin clients.
const FINAL_LIMIT: Duration = Duration::from_secs(14);
/// The time limit of a save, which ends before the removals stop waiting for it.
const SAVE_LIMIT: Duration = Duration::from_secs(9);
const _: () = assert!(SAVE_LIMIT.as_millis() < saves::REMOVAL_WAIT.as_millis());
/// The end of these times, which is reserved for storing the backup itself.
const FINAL_STORE_TIME: Duration = Duration::from_secs(3);
/// A final backup waits this long for the uploads and copies of other topics.
const FINAL_PATIENCE: Duration = Duration::from_secs(6);
/// It waits this long for their elections and transactions, which is enough for those of stream processors.
const FINAL_GRACE: Duration = Duration::from_secs(1);
const FINAL_RETRY: Duration = Duration::from_millis(200);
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

/// Writes a backup at every interval, on request and for closed topics, while this node is the controller. Runs until the
/// future is dropped.
pub(super) async fn run(backups: Arc<Backups>) {
    let core = &*backups.core;
    let mut writer = Writer::new(&backups);
    let mut postponements = closing::Postponements::new();
    let has_bucket = core.config.remote.bucket.is_some();

    loop {
        tokio::select! {
            biased;
            () = closing::await_unsettled(core) => {
                Box::pin(closing::settle_all(&backups, &mut writer, &mut postponements)).await;
            }
            () = saves::await_request(&backups) => {
                tokio::select! {
                    biased;
                    () = closing::await_unsettled(core) => continue,
                    () = Box::pin(saves::serve_all(&backups, &mut writer)) => {}
                }
            }
            () = tokio::time::sleep(POLL_MAX.min(writer.interval / 4)), if has_bucket => {}
        }

        let Some(store) = backups.store_if_controller() else {
            *backups.progress.lock() = Progress::default();
            backups.requests.clear();
            backups.saves.clear();
            writer = Writer::new(&backups);
            continue;
        };

        let occasion = if backups.requests.begin() {
            Occasion::Requested
        } else if writer.is_due() {
            Occasion::Periodic
        } else {
            continue;
        };

        let outcome = tokio::select! {
            biased;
            () = closing::await_unsettled(core) => continue,
            () = saves::await_request(&backups) => continue,
            outcome = Box::pin(writer.back_up(store, occasion)) => outcome,
        };
        let outcome = outcome.map(|stored| stored.stamp).map_err(|failure| {
            writer.record_failure(&failure);
            BackupFailed(failure.to_string())
        });
        backups.requests.end(&outcome);
    }
}

/// Why a backup is written.
#[derive(Clone, Copy)]
enum Occasion<'a> {
    Periodic,
    Requested,
    Final(FinalGroups<'a>),
}

/// How long a backup waits.
struct Waits {
    /// For uploads and copies.
    patience: Duration,
    elections: Duration,
    transactions: Duration,
}

/// A backup that is in the bucket, without its snapshot of the metadata.
struct Stored {
    stamp: Stamp,
    backup: Backup,
}

/// What the controller carries from one backup to the next.
pub(super) struct Writer<'a> {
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

        self.time_until_periodic(&state).is_zero()
    }

    fn time_until_periodic(&self, state: &State) -> Duration {
        let formed_at_ms = state
            .formation()
            .map_or(0, |formation| formation.formed_at_ms);
        let last_ms = recorded(state)
            .next_back()
            .map_or(formed_at_ms, |last| last.at_ms);

        let age_ms = last_ms.abs_diff(self.backups.core.clock.wall_ms());
        self.interval.saturating_sub(Duration::from_millis(age_ms))
    }

    /// Whether the cluster knows of unreadable objects that a restore would not learn of from the newest backup.
    fn has_new_damage(&self, state: &State) -> bool {
        state
            .all_unreadable()
            .any(|(group, _)| state.owner_of(group).is_some() && !self.unreadable.contains(&group))
    }

    /// Writes a backup that waits for the `closed` partitions. Returns `None` if the bucket does not allow that in time.
    pub(super) async fn write_final_backup(
        &mut self,
        closed: &BTreeSet<RaftGroupId>,
    ) -> Option<Backup> {
        let now = self.backups.core.env.clock.now();
        let awaited = FinalGroups {
            groups: closed,
            until: now + FINAL_LIMIT - FINAL_STORE_TIME,
            are_closed: true,
        };
        self.write_awaiting(awaited, FINAL_LIMIT).await
    }

    /// Like [`Self::write_final_backup`], for partitions that stay, but from which records are about to be removed.
    pub(super) async fn write_save(&mut self, groups: &BTreeSet<RaftGroupId>) {
        let now = self.backups.core.env.clock.now();
        let awaited = FinalGroups {
            groups,
            until: now + SAVE_LIMIT - FINAL_STORE_TIME,
            are_closed: false,
        };
        self.write_awaiting(awaited, SAVE_LIMIT).await;
    }

    async fn write_awaiting(
        &mut self,
        awaited: FinalGroups<'_>,
        limit: Duration,
    ) -> Option<Backup> {
        let backups = self.backups;
        let core = &*backups.core;
        let store = backups.store_if_controller()?;

        let periodic_at = core.env.clock.now() + self.time_until_periodic(&core.metadata.state());
        let due_at = self.retry_at.unwrap_or(periodic_at);

        backups.requests.begin();
        let attempts = Box::pin(self.insist(store, Occasion::Final(awaited)));
        let stored = tokio::time::timeout(limit, attempts).await;
        let stored = stored.ok().flatten();

        // A backup that was cut short replaces neither a requested nor the next periodic one.
        let current = stored.as_ref().filter(|stored| {
            let details = stored.backup.details.as_ref();
            details.is_some_and(|details| details.is_current)
        });
        match current {
            Some(stored) => backups.requests.end(&Ok(stored.stamp)),
            None => self.retry_at = Some(due_at),
        }
        stored.map(|stored| stored.backup)
    }

    /// Tries a backup until it is stored, unless the bucket is unreachable. The caller must apply a timeout.
    async fn insist(&mut self, store: BackupStore<'_>, occasion: Occasion<'_>) -> Option<Stored> {
        let backups = self.backups;
        let core = &*backups.core;
        let reachable = Box::pin(async {
            while marker::check(core, store.bucket, store.cluster)
                .await
                .is_err()
            {
                tokio::time::sleep(FINAL_RETRY).await;
            }
        });
        tokio::time::timeout(FINAL_BUCKET_WAIT, reachable)
            .await
            .ok()?;

        loop {
            match Box::pin(self.back_up(store, occasion)).await {
                Ok(stored) => return Some(stored),
                Err(failure) => self.record_failure(&failure),
            }
            tokio::time::sleep(FINAL_RETRY).await;
        }
    }

    fn waits(&self, occasion: Occasion<'_>) -> Waits {
        let remote = &self.backups.core.config.remote;

        match occasion {
            Occasion::Periodic => {
                let patience = self.interval / 2;
                let grace = GRACE_MAX.min(patience / 2);
                Waits {
                    patience,
                    elections: grace,
                    transactions: grace,
                }
            }
            Occasion::Requested => {
                // A third of the time is left for the uploads that a transaction has held back.
                let wanted = REQUESTED_PATIENCE.max(remote.transaction_wait * 3 / 2);
                let patience = wanted.min(remote.delete_delay / 8).max(self.interval / 2);
                Waits {
                    patience,
                    elections: GRACE_MAX.min(patience / 2),
                    transactions: remote.transaction_wait.min(patience * 2 / 3),
                }
            }
            Occasion::Final(_) => Waits {
                patience: FINAL_PATIENCE,
                elections: FINAL_GRACE,
                transactions: FINAL_GRACE,
            },
        }
    }

    /// Assembles and stores one backup. It can be canceled at any point, as by a failure of the controller.
    async fn back_up(
        &mut self,
        store: BackupStore<'_>,
        occasion: Occasion<'_>,
    ) -> Result<Stored, Failure> {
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

        let pending = self.usable_pending(stamp, previous_stamp);
        let waits = self.waits(occasion);

        let lost_copies = backups.progress.lock().lost_copies.clone();
        let collector = Collector {
            backups,
            round: Round {
                stamp,
                needs_new_copies: matches!(occasion, Occasion::Requested),
                ..Round::default()
            },
            previous: &previous,
            lost_copies: &lost_copies,
            supports_cuts: state.level() >= Level::CONSISTENT_BACKUPS,
            grace: waits.elections,
            transaction_wait: waits.transactions,
            closed: match occasion {
                Occasion::Final(closed) => Some(closed),
                Occasion::Periodic | Occasion::Requested => None,
            },
        };

        let mut assembled = Box::pin(assemble(&collector, store, pending, waits.patience)).await?;
        self.pending = assembled.pending.take();
        self.pending_after = previous_stamp;

        let is_periodic = matches!(occasion, Occasion::Periodic);
        if previous_stamp.is_none() && is_periodic && self.should_postpone(&assembled) {
            return Err(Failure::Postponed);
        }
        Box::pin(self.store(store, stamp, &assembled)).await?;

        self.record_success(stamp, &assembled, &collector);
        let backup = assembled.backup;
        Ok(Stored { stamp, backup })
    }

    /// The pending draft, if it continues the `previous` backup and the sweeper cannot have deleted its chunks.
    fn usable_pending(&self, stamp: Stamp, previous: Option<Stamp>) -> Option<Pending> {
        let pending = self.pending.as_ref()?;

        let age_ms = stamp.at_ms - pending.begun_at_ms;
        let age_max_ms = millis(self.backups.core.config.remote.delete_delay / 3);
        let is_usable = self.pending_after == previous && (0..age_max_ms).contains(&age_ms);
        is_usable.then(|| pending.clone())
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
        let now = self.backups.core.env.clock.now();
        self.backups
            .saves
            .note_backup(&assembled.state, stamp, backup, now);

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
