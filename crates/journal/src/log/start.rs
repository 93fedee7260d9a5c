//! Advances the start of a Raft group's log: saves snapshots of the state machine, purges entries and installs
//! snapshots from the leader.
//!
//! Invariants:
//! - An entry is purged only if a durable state covers it.
//! - The log start advances first in memory and then in the journal. Files are removed only after
//!   both.
//! - The log start never moves backwards.

use std::sync::Arc;

use bytes::Bytes;
use floe_model::{LogId, LogIndex, Offset};

use crate::background::queue::FileWork;
use crate::durable::on_durable;
use crate::io_failure::IoFailure;
use crate::log::core::{RaftGroupCore, check_open, refuse};
use crate::log::healing::suspects::GroupFile;
use crate::log::position::{LogPosition, next_index};
use crate::log::recent_state::RecentState;
use crate::log::state::LogState;
use crate::node_meta::replace_file;
use crate::segment::format::{FileKind, RECENT_STATE_NAME, file_name};
use crate::segment::state_file;
use crate::shared::{Node, groups_dir};
use crate::wal::queue::FrameBody;
use crate::{AppendError, Damage, LogKind, OnDurable, StoreError, SyncReceipt};

/// Bytes of a LOG_START payload.
const LOG_START_BYTES: usize = 16;

impl RaftGroupCore {
    pub(crate) fn purge(self: &Arc<Self>, upto: LogId) -> Result<(), AppendError> {
        let node = self.node()?;
        check_open(&node)?;
        let mut state = self.lock();
        state.check_writable()?;
        if upto.index < state.start.next_index() {
            return Ok(());
        }
        let covered = self.covered(&state);
        let position = covered
            .filter(|covered| covered.index >= upto.index)
            .filter(|_| state.log_id_at(upto.index) == Some(upto))
            .and_then(|_| self.position_of(&state, upto));
        let Some(position) = position else {
            return Err(AppendError::NotCovered { upto, covered });
        };
        let (unwritten_bytes, freed_bytes) = move_start(&mut state, position);
        state.check_invariants();
        if state.active_segment().is_none() {
            self.return_to_journal(&node, &mut state, position.next_index());
            state.through.clear();
        }
        state.structural_in_flight += 1;
        let body = FrameBody::LogStart {
            position,
            reset: false,
        };
        let refused = self.push_frame_locked(&node, &state, body, LOG_START_BYTES, None);
        drop(state);
        node.budget.written(unwritten_bytes);
        node.budget.dropped(freed_bytes);
        refuse(&node, refused);
        Ok(())
    }

    fn covered(&self, state: &LogState) -> Option<LogId> {
        match self.kind {
            LogKind::Data => state.wanted_start.id,
            LogKind::State => newest_state(state).and_then(|position| position.id),
        }
    }

    /// The newest entry that may be purged.
    pub(crate) fn purgeable(&self) -> Option<LogId> {
        self.covered(&self.lock())
    }

    /// Selects the newest segment boundary at or below offset `before` as the next log start.
    pub(crate) fn advance_log_start(&self, before: Offset) -> Option<LogId> {
        let mut state = self.lock();
        if self.kind != LogKind::Data || state.check_writable().is_err() {
            return None;
        }
        let (floor, last) = (state.applied_floor(), state.tail.end().id);
        let wanted = state.wanted_start.next_index();
        let synced = state.synced.next_index();
        let usable = |position: &&LogPosition| {
            position.next_offset <= before
                && position.next_index() > wanted
                && position.id <= floor
                // The files at the new log start must already be synced. The comparison is strict because the files
                // at exactly the `synced` position may still be unsynced.
                && position.next_index() < synced
                // Keep at least one entry, because an empty log can be replicated only by snapshot.
                && position.id < last
                && !state.suspects.has(GroupFile::State(position.next_index()))
        };
        let found = state.segments.states.iter().rev().find(usable).copied()?;
        state.wanted_start = found;
        state.check_invariants();
        found.id
    }

    /// Returns the newest snapshot of the state machine that a restart could use. May read two files.
    pub(crate) fn latest_state(&self) -> Option<(LogId, Bytes)> {
        let large = self.read_recent_file();
        let (in_file, recent) = {
            let state = self.lock();
            let recent = state.recent.at(state.applied_floor()).into_iter();
            let recent = recent.chain(large).max_by_key(|(position, _)| position.id);
            (newest_state(&state), recent)
        };
        match (in_file, recent) {
            (Some(file), Some((position, bytes))) if file.id <= position.id => {
                Some((position.id?, bytes))
            }
            (None, Some((position, bytes))) => Some((position.id?, bytes)),
            (Some(file), _) => self.read_state(&file),
            (None, None) => None,
        }
    }

    /// Reads the file of a large recent state. It is ignored if it is unreadable, or if the log has not applied its entry.
    fn read_recent_file(&self) -> Option<(LogPosition, Bytes)> {
        if !self.lock().recent.has_file {
            return None;
        }

        let node = self.node().ok()?;
        let path = node.group_dir(self.id).join(RECENT_STATE_NAME);
        let (position, bytes) = state_file::read(&*node.vfs, &path, self.id).ok()??;

        let state = self.lock();
        let id = position.id?;
        let is_applied = state.log_id_at(id.index) == Some(id) && Some(id) <= state.applied_floor();
        is_applied.then_some((position, bytes))
    }

    /// Returns the serialized state machine to use as a Raft snapshot, with the id of the last entry that it
    /// covers.
    pub(crate) fn state_at_log_start(&self) -> Option<(LogId, Bytes)> {
        match self.kind {
            LogKind::State => self.latest_state(),
            LogKind::Data => {
                let start = self.lock().wanted_start;
                start.id.and_then(|_| self.read_state(&start))
            }
        }
    }

    pub(crate) fn state_files(&self) -> Vec<(LogId, Offset)> {
        let state = self.lock();
        let floor = state.applied_floor();
        let usable = state.segments.states.iter().filter(|at| at.id <= floor);
        usable
            .filter_map(|at| Some((at.id?, at.next_offset)))
            .collect()
    }

    pub(crate) fn read_state_file(&self, id: LogId) -> Option<Bytes> {
        let node = self.node().ok()?;
        let name = file_name(id.index.next(), FileKind::State);
        let read = state_file::read(&*node.vfs, &node.group_dir(self.id).join(name), self.id);
        let found = read.ok().flatten().filter(|(at, _)| at.id == Some(id));
        if found.is_none() {
            self.suspect(GroupFile::State(id.index.next()));
        }
        found.map(|(_, bytes)| bytes)
    }

    fn read_state(&self, position: &LogPosition) -> Option<(LogId, Bytes)> {
        let node = self.node().ok()?;
        let index = position.next_index();
        let path = node
            .group_dir(self.id)
            .join(file_name(index, FileKind::State));
        match state_file::read(&*node.vfs, &path, self.id) {
            Ok(Some((found, bytes))) if found.id == position.id => Some((found.id?, bytes)),
            Ok(_) => {
                let state = self.lock();
                let wanted = match self.kind {
                    LogKind::State => newest_state(&state),
                    LogKind::Data => Some(state.wanted_start),
                };
                drop(state);
                // A restart reads the newest state, which is not the one at the start of a partition's log.
                if wanted != Some(*position)
                    && self.state_at(index).is_some()
                    && self.suspect(GroupFile::State(index))
                {
                    return None;
                }
                if wanted != Some(*position) {
                    // A newer snapshot replaced the one that was being read, and the old file was removed before it
                    // could be opened. Retry with the newer snapshot.
                    return self.state_at_log_start();
                }
                self.found_damage(GroupFile::State(index), Damage::StateMissing { index });
                None
            }
            Err(error) => {
                tracing::error!(path = %path.display(), %error, "cannot read a state file");
                self.suspect(GroupFile::State(index));
                None
            }
        }
    }

    pub(crate) async fn save_state(
        self: &Arc<Self>,
        id: LogId,
        bytes: Bytes,
    ) -> Result<SyncReceipt, StoreError> {
        let node = self.node().map_err(|_| StoreError::Closed)?;
        if check_open(&node).is_err() {
            return Err(node.stopped());
        }
        let (position, resets) = {
            let state = self.lock();
            let have = newest_state(&state).and_then(|position| position.id);
            let have = have.or(state.start.id).unwrap_or_default();
            let known = id.index < state.applied.next_index() && id >= have;
            match self.position_of(&state, id).filter(|_| known) {
                Some(position) => (position, state.resets),
                None => return Err(StoreError::StateBehind { given: id, have }),
            }
        };
        self.write_state(&node, position, bytes).await?;
        let mut state = self.lock();
        if state.resets == resets {
            state.segments.add_state(position);
        }
        drop(state);
        node.work.push_files(FileWork::Clean(self.clone()));
        Ok(SyncReceipt::synced_to(0))
    }

    pub(crate) async fn reset(
        self: &Arc<Self>,
        log_start: LogId,
        next_offset: Offset,
        bytes: Bytes,
    ) -> Result<SyncReceipt, StoreError> {
        let node = self.node().map_err(|_| StoreError::Closed)?;
        if check_open(&node).is_err() {
            return Err(node.stopped());
        }
        let position = LogPosition {
            id: Some(log_start),
            next_offset,
            appended_at_ms: self.lock().applied.appended_at_ms,
        };
        self.check_ahead(&self.lock(), log_start)?;
        self.write_state(&node, position, bytes).await?;
        let (done, finished) = on_durable();
        self.start_over(&node, position, done)?;
        finished.await.unwrap_or(Err(StoreError::Closed))
    }

    /// Resets the in-memory log to start at `position`, and queues a `LOG_START` record that stores the reset in
    /// the journal.
    fn start_over(
        self: &Arc<Self>,
        node: &Arc<Node>,
        position: LogPosition,
        done: OnDurable,
    ) -> Result<(), StoreError> {
        let mut state = self.lock();
        if let Some(log_start) = position.id {
            self.check_ahead(&state, log_start)?;
        }
        let kept = kept_suffix(&state, &position);
        let from = position.next_index();
        if kept.is_some() {
            // The entries that stay must not depend on the files, which are all discarded.
            self.return_to_journal(node, &mut state, from);
        }
        state.through.clear();
        let dropped = match &kept {
            Some(_) => drop_before(&mut state, from),
            None => drop_all(&mut state, position),
        };
        let position = kept.unwrap_or(position);
        state.segments.clear();
        state.segments.add_state(position);
        state.resets += 1;
        state.structural_in_flight += 1;
        state.start = position;
        state.wanted_start = position;
        state.applied = position;
        state.written = position;
        state.recent = RecentState::default();
        state.check_invariants();
        let body = FrameBody::LogStart {
            position,
            reset: kept.is_none(),
        };
        let refused = self.push_frame_locked(node, &state, body, LOG_START_BYTES, Some(done));
        drop(state);
        node.budget.committed(dropped.uncommitted_bytes);
        node.budget.written(dropped.unwritten_bytes);
        node.budget.dropped(dropped.freed_bytes);
        node.cache.forget_group(self.id);
        self.publish_high_watermark(position.next_offset);
        refuse(node, refused);
        Ok(())
    }

    fn check_ahead(&self, state: &LogState, log_start: LogId) -> Result<(), StoreError> {
        if state.deleted {
            return Err(StoreError::Deleted(self.id));
        }
        match state.applied.id {
            Some(have) if have.index >= log_start.index => Err(StoreError::StateBehind {
                given: log_start,
                have,
            }),
            _ => Ok(()),
        }
    }

    /// Makes the state file of `position` durable.
    pub(crate) async fn write_state(
        &self,
        node: &Arc<Node>,
        position: LogPosition,
        bytes: Bytes,
    ) -> Result<(), StoreError> {
        let turn = self.state_file_turn.clone().lock_owned().await;
        if self.lock().deleted {
            return Err(StoreError::Deleted(self.id));
        }
        let (group, dir) = (self.id, node.group_dir(self.id));
        let blocking = node.clone();
        let durable_dir = self.dir_is_durable();
        let write = move || {
            let _turn = turn;
            let (vfs, groups) = (&*blocking.vfs, groups_dir(&blocking.config.dir));
            vfs.create_dir_all(&dir)
                .map_err(|error| IoFailure::write(&dir, error))?;
            if !durable_dir {
                vfs.sync_dir(&groups)
                    .map_err(|error| IoFailure::sync(&groups, error))?;
            }
            let name = file_name(position.next_index(), FileKind::State);
            replace_file(
                vfs,
                &dir,
                &name,
                &state_file::encode(group, &position, &bytes),
            )
        };
        let written = node
            .spawn
            .blocking(write)
            .await
            .map_err(|_| StoreError::Closed)?;
        written.map_err(|failure| node.fail(failure))?;
        self.set_dir_durable();
        Ok(())
    }

    /// Returns the position after `id`, or `None` if `id` is not an entry of this log or its
    /// position is unknown.
    fn position_of(&self, state: &LogState, id: LogId) -> Option<LogPosition> {
        if state.log_id_at(id.index) != Some(id) {
            return None;
        }
        let known = [state.applied, state.written, state.start];
        let from_tail = state.tail.position_after(id.index);
        let mut all = known.iter().chain(&state.segments.states).chain(&from_tail);
        let exact = all.find(|position| position.id == Some(id)).copied();
        exact.or((self.kind == LogKind::State).then_some(LogPosition {
            // An approximate position is enough. A `LogKind::State` log contains no Kafka records, so offsets do
            // not matter, and each later entry carries its own append time.
            id: Some(id),
            ..state.applied
        }))
    }
}

/// If the snapshot matches an entry of this log, returns the log's position at that entry. Raft
/// requires keeping the entries after a matching snapshot, because they may be acknowledged.
fn kept_suffix(state: &LogState, position: &LogPosition) -> Option<LogPosition> {
    let id = position.id?;
    let agrees = state.log_id_at(id.index) == Some(id) && id.index >= state.start.next_index();
    let own = state.tail.position_after(id.index).filter(|_| agrees)?;
    (own.next_offset == position.next_offset).then_some(own)
}

/// The byte counts to release from the memory budget.
struct DroppedBytes {
    uncommitted_bytes: u64,
    unwritten_bytes: u64,
    freed_bytes: u64,
}

fn drop_before(state: &mut LogState, from: LogIndex) -> DroppedBytes {
    let bytes_after = |state: &LogState, index: LogIndex| {
        let slots = state.tail.from(index);
        let slots = slots.take_while(|slot| slot.entry.index < from);
        slots.map(|slot| slot.charge_bytes).sum::<u64>()
    };
    let dropped = DroppedBytes {
        uncommitted_bytes: bytes_after(state, state.applied.next_index()),
        unwritten_bytes: bytes_after(state, state.written.next_index()),
        freed_bytes: from
            .0
            .checked_sub(1)
            .map_or(0, |last| state.tail.drop_front(LogIndex(last), u64::MAX)),
    };
    state.uncommitted_bytes -= dropped.uncommitted_bytes;
    state.terms.purge_before(from);
    dropped
}

fn drop_all(state: &mut LogState, position: LogPosition) -> DroppedBytes {
    let dropped = DroppedBytes {
        uncommitted_bytes: std::mem::take(&mut state.uncommitted_bytes),
        unwritten_bytes: state.unwritten_bytes(),
        freed_bytes: state.tail.reset(position),
    };
    state.terms.clear();
    state.generation += 1;
    state.durable = None;
    dropped
}

/// The log position of the newest state machine snapshot file that a restart could use.
pub(crate) fn newest_state(state: &LogState) -> Option<LogPosition> {
    let floor = next_index(state.applied_floor());
    let mut states = state.segments.states.iter().rev();
    states
        .find(|position| position.next_index() <= floor)
        .copied()
}

/// Moves the log start to `position`, which must be at or below the last applied entry. Returns two sizes: the
/// bytes of purged entries that no longer need to be written to a segment, and the bytes freed from memory.
pub(crate) fn move_start(state: &mut LogState, position: LogPosition) -> (u64, u64) {
    let start = position.next_index();
    state.start = position;
    if state.wanted_start.next_index() < start {
        state.wanted_start = position;
    }
    let unwritten = state.tail.from(state.written.next_index());
    let unwritten = unwritten.take_while(|slot| slot.entry.index < start);
    let unwritten_bytes = unwritten.map(|slot| slot.charge_bytes).sum();
    let freed_bytes = position
        .id
        .map_or(0, |id| state.tail.drop_front(id.index, u64::MAX));
    state.terms.purge_before(start);
    state.segments.purge_before(&position);
    let is_written = state.written.next_index() >= start;
    if !is_written {
        state.written = position;
    }
    let rolls = &mut state.segments.rolls;
    let is_next_gone = rolls
        .front()
        .is_some_and(|roll| roll.after.next_index() <= start);
    rolls.retain(|roll| roll.after.next_index() > start);
    if !is_written || is_next_gone {
        // The background worker may be writing the purged entries to a segment right now. Invalidate that write, or
        // the worker would subtract their size from the node's memory usage a second time.
        state.overtaken += 1;
    }
    (unwritten_bytes, freed_bytes)
}
