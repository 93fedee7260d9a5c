//! The controller's part of a *save*: a backup that a trim or a stricter cleanup waits for, so that it can be undone (ADR 76).
//!
//! Callers ask again and again whether the newest backup has the records before some offsets. That needs no request id,
//! so a client's retry continues the same wait, and a new controller simply sees a new question.
//!
//! Invariants:
//! - A wait ends at its deadline, or after a backup that has not advanced it. The removal then proceeds.
//! - There is at most one wait for each topic, and one count of trims for each partition. Both expire.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_metadata::State;
use floe_model::{Offset, RaftGroupId, TopicId};
use floe_remote::{Backup, Stamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::Backups;
use super::rounds::Writer;

/// How long a trim or a change of settings waits, which is well below the timeouts of clients.
pub(super) const REMOVAL_WAIT: Duration = Duration::from_secs(10);
/// How long an operator's command waits for uploads that keep advancing.
const OPERATOR_WAIT: Duration = Duration::from_secs(60);
/// After a wait has ended in vain, the topic's removals proceed at once for this long, so each partition need not wait again.
const FAILURE_MEMORY: Duration = Duration::from_secs(15);
/// A partition that is trimmed all the time causes only this many backups in [`TRIM_PERIOD_INTERVALS`] backup intervals.
const TRIM_SAVES_MAX: u32 = 4;
const TRIM_PERIOD_INTERVALS: u32 = 12;

/// The offset in each partition before which the records are about to be removed.
pub(super) type Ends = Vec<(RaftGroupId, Offset)>;

/// Who waits. Variants are exchanged between nodes, so they may only be appended.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SaveReason {
    Trim,
    /// A change of settings, or an operator's command that has asked before.
    Change,
    /// An operator's command, which starts a longer wait.
    Operator,
}

/// The controller's response.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct SaveProgress {
    /// Whether asking again may yield more.
    pub(super) is_pending: bool,
    pub(super) backup_at_ms: Option<i64>,
    /// Where the newest backup ends in the partitions that it does not have completely.
    pub(super) lacking: Ends,
}

struct Wait {
    until: Duration,
    wanted: BTreeMap<RaftGroupId, Offset>,
}

struct TrimCount {
    until: Duration,
    count: u32,
}

#[derive(Default)]
struct SaveState {
    backup_at_ms: Option<i64>,
    saved: BTreeMap<RaftGroupId, SavedEnd>,
    waits: BTreeMap<TopicId, Wait>,
    trims: BTreeMap<RaftGroupId, TrimCount>,
}

#[derive(Clone, Copy)]
struct SavedEnd {
    offset: Offset,
    at_ms: i64,
}

/// What this node knows and has been asked since it became the controller.
#[derive(Default)]
pub(super) struct Saves {
    state: Mutex<SaveState>,
    asked: Notify,
}

impl SaveState {
    fn saved_end(&self, metadata: &State, group: RaftGroupId) -> Offset {
        let saved = self.saved.get(&group).zip(metadata.partition_of(group));

        // A restored topic has the Raft groups of the deleted one, whose entries a backup may have kept.
        match saved {
            Some((saved, (topic, _))) if saved.at_ms >= topic.created_at_ms => saved.offset,
            Some(_) | None => Offset::ZERO,
        }
    }

    /// Counts a trim that needs a backup, and returns whether it gets one.
    fn admit_trim(&mut self, group: RaftGroupId, now: Duration, period: Duration) -> bool {
        let trims = self.trims.entry(group).or_insert(TrimCount {
            until: now + period,
            count: 0,
        });

        trims.count = trims.count.saturating_add(1);
        trims.count <= TRIM_SAVES_MAX
    }

    fn awaited(&self, now: Duration) -> BTreeSet<RaftGroupId> {
        let pending = self.waits.values().filter(|wait| now < wait.until);
        pending
            .flat_map(|wait| wait.wanted.keys().copied())
            .collect()
    }
}

impl Saves {
    pub(super) fn clear(&self) {
        *self.state.lock() = SaveState::default();
    }

    /// Notes what a stored backup has, and ends the waits that it satisfies.
    pub(super) fn note_backup(
        &self,
        metadata: &State,
        stamp: Stamp,
        backup: &Backup,
        now: Duration,
    ) {
        let mut state = self.state.lock();
        state.backup_at_ms = Some(stamp.at_ms);
        state.saved.clear();
        for (&group, entry) in &backup.partitions {
            let end = SavedEnd {
                offset: entry.saved_offset,
                at_ms: entry.at_ms,
            };
            state.saved.insert(group, end);
        }

        let mut waits = std::mem::take(&mut state.waits);
        waits.retain(|_, wait| {
            wait.wanted
                .retain(|group, end| state.saved_end(metadata, *group) < *end);
            !wait.wanted.is_empty() && now < wait.until + FAILURE_MEMORY
        });
        state.waits = waits;
        state.trims.retain(|_, trims| now < trims.until);
    }
}

impl Backups {
    /// Says what the newest backup lacks before `ends`, and asks for another backup if that may help.
    pub(super) fn poll_save(&self, ends: Ends, reason: SaveReason) -> SaveProgress {
        let core = &self.core;
        let metadata = core.metadata.state();
        let now = core.env.clock.now();
        let trim_period = core.config.remote.backup_interval * TRIM_PERIOD_INTERVALS;

        let mut state = self.saves.state.lock();
        state
            .waits
            .retain(|_, wait| now < wait.until + FAILURE_MEMORY);
        let mut progress = SaveProgress {
            backup_at_ms: state.backup_at_ms,
            ..SaveProgress::default()
        };

        for (group, end) in ends {
            let saved_end = state.saved_end(&metadata, group);
            if saved_end >= end {
                continue;
            }
            progress.lacking.push((group, saved_end));

            let Some((topic, _)) = metadata.partition_of(group) else {
                continue;
            };
            let wait = state.waits.get(&topic.topic_id);
            let is_known = wait.is_some_and(|wait| wait.wanted.contains_key(&group));
            if reason == SaveReason::Trim && !is_known && !state.admit_trim(group, now, trim_period)
            {
                continue;
            }

            let wait = state.waits.entry(topic.topic_id).or_insert(Wait {
                until: now + REMOVAL_WAIT,
                wanted: BTreeMap::new(),
            });
            if reason == SaveReason::Operator {
                wait.until = now + OPERATOR_WAIT;
            }
            let wanted = wait.wanted.entry(group).or_default();
            *wanted = end.max(*wanted);
            progress.is_pending |= now < wait.until;
        }

        if progress.is_pending {
            self.saves.asked.notify_one();
        }
        progress
    }
}

/// Waits until a removal waits for a backup.
pub(super) async fn await_request(backups: &Backups) {
    let saves = &backups.saves;
    let is_awaited = || {
        !saves
            .state
            .lock()
            .awaited(backups.core.env.clock.now())
            .is_empty()
    };

    while !is_awaited() {
        saves.asked.notified().await;
    }
}

/// Writes one backup for all waiting removals, and ends the waits that it has not advanced.
pub(super) async fn serve_all(backups: &Backups, writer: &mut Writer<'_>) {
    let core = &backups.core;
    let saved_ends = |groups: &BTreeSet<RaftGroupId>| -> BTreeMap<RaftGroupId, Offset> {
        let metadata = core.metadata.state();
        let state = backups.saves.state.lock();
        groups
            .iter()
            .map(|&it| (it, state.saved_end(&metadata, it)))
            .collect()
    };

    let awaited = backups.saves.state.lock().awaited(core.env.clock.now());
    let before = saved_ends(&awaited);
    Box::pin(writer.write_save(&awaited)).await;
    let after = saved_ends(&awaited);

    let now = core.env.clock.now();
    for wait in backups.saves.state.lock().waits.values_mut() {
        // A partition that was added during the backup has not had its turn.
        let is_stalled = |group| awaited.contains(group) && after.get(group) <= before.get(group);
        if wait.wanted.keys().all(is_stalled) {
            wait.until = now.min(wait.until);
        }
    }
}
