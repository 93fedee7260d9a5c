//! The in-memory state of one Raft group's log. It is guarded by a mutex in `RaftGroupCore`, and
//! nothing in this file does I/O.
//!
//! The log has four watermarks:
//! - *appended*: the end of the in-memory tail.
//! - *durable*: the last entry whose journal frame is synced.
//! - *applied*: the last entry that the state machine reported as committed and applied.
//! - *written*: the last entry that can be read from a partition segment.
//!
//! Invariants, which `check_invariants` asserts after each change of a watermark:
//! - `start <= written <= applied <= appended`.
//! - `written <= durable <= appended`, except while an installed snapshot is not durable yet.
//! - Every entry above `written` is in the tail, unless the log is deleted or rescued.
//! - An applied entry is never truncated.

use std::sync::Arc;

use bytes::Bytes;
use floe_model::{LeaderEpoch, Level, LogId, LogIndex, Offset, RaftGroupId};
use floe_record::{Entry, EntryKind};

use crate::background::checkpoint_image::{GrowingImage, RaftGroupImage};
use crate::compacted::recovery::RecoveredCompaction;
use crate::log::healing::suspects::Suspects;
use crate::log::position::{LogPosition, next_index};
use crate::log::recent_state::RecentState;
use crate::log::tail::{Tail, TailSlot};
use crate::log::term_index::TermIndex;
use crate::segment::cache_use::CacheUse;
use crate::segment::list::{Roll, SegmentList};
use crate::segment::unsynced::UnsyncedWrites;
use crate::wal::position::JournalPosition;
use crate::wal::write_through::state::{Prerequisite, WriteThrough};
use crate::{AppendError, Damage, JournalConfig, LogKind};

/// A checkpoint saves all index points within this distance from the end of the active segment.
const INDEXED_END_BYTES: u64 = 1 << 20;

/// What the group's mutex guards.
pub(crate) struct LogState {
    pub(crate) damage: Option<Damage>,
    /// Whether a checkpoint has durably recorded that this Raft group is damaged.
    pub(crate) damage_recorded: bool,
    pub(crate) deleted: bool,
    pub(crate) vote: Option<Bytes>,
    /// Whether the group is damaged in a way that keeps its entries from reaching its segments.
    pub(crate) is_stranded: bool,
    /// Whether the entries of a stranded group were copied from the journal to its rescue file.
    pub(crate) rescued: bool,
    /// If this Raft group replaced an earlier group with the same id, the journal segment that records the
    /// replacement. Older journal segments hold no data of this group.
    pub(crate) begun_seq: u64,
    /// With a checkpoint of this state, a restart needs none of the group's frames before this position.
    pub(crate) replay_from: JournalPosition,
    /// A queued frame says that the entries before this index are applied.
    pub(crate) journaled_applied: LogIndex,
    /// The last purged entry.
    pub(crate) start: LogPosition,
    /// The log start as durably recorded in the journal.
    pub(crate) durable_start: LogPosition,
    /// The position up to which the log may be purged: the newest start that retention requested.
    pub(crate) wanted_start: LogPosition,
    pub(crate) tail: Tail,
    pub(crate) terms: TermIndex,
    pub(crate) durable: Option<LogId>,
    pub(crate) applied: LogPosition,
    pub(crate) written: LogPosition,
    /// The position up to which partition segments are synced.
    pub(crate) synced: LogPosition,
    /// The size and summary of the partition's active segment as of the last time that its file was synced.
    pub(crate) synced_growing: Option<GrowingImage>,
    /// What the next sync needs in order to notice a lost write.
    pub(crate) unsynced: UnsyncedWrites,
    pub(crate) recent: RecentState,
    /// A counter that increases with each truncation and each snapshot installation. It lets the log recognize the
    /// completion of an append whose entries have since been discarded.
    pub(crate) generation: u64,
    /// A counter that increases whenever the log is discarded, by a snapshot installation or by the deletion of the
    /// Raft group. The result of a file write that started before the increase is ignored.
    pub(crate) resets: u64,
    /// Incremented when a purge removes entries that the background worker had yet to write.
    pub(crate) overtaken: u64,
    /// The number of truncations, purges and snapshot installations that are not yet durable in the journal.
    pub(crate) structural_in_flight: u32,
    pub(crate) uncommitted_bytes: u64,
    pub(crate) queued_bytes: u64,
    pub(crate) segments: SegmentList,
    pub(crate) through: WriteThrough,
    pub(crate) cache_use: CacheUse,
    /// The compacted segments that crash recovery found, until the group takes them over.
    pub(crate) recovered_compaction: Option<Box<RecoveredCompaction>>,
    pub(crate) suspects: Suspects,
    pub(crate) in_write_queue: bool,
    pub(crate) in_eviction_queue: bool,
}

impl LogState {
    /// An empty log after `start`.
    pub(crate) fn new(start: LogPosition) -> Self {
        Self {
            damage: None,
            damage_recorded: false,
            deleted: false,
            is_stranded: false,
            rescued: false,
            begun_seq: 0,
            replay_from: JournalPosition::default(),
            journaled_applied: start.next_index(),
            vote: None,
            start,
            durable_start: start,
            wanted_start: start,
            tail: Tail::new(start),
            terms: TermIndex::default(),
            durable: start.id,
            applied: start,
            written: start,
            synced: start,
            synced_growing: None,
            unsynced: UnsyncedWrites::default(),
            recent: RecentState::default(),
            generation: 0,
            resets: 0,
            overtaken: 0,
            structural_in_flight: 0,
            uncommitted_bytes: 0,
            queued_bytes: 0,
            segments: SegmentList::default(),
            through: WriteThrough::default(),
            cache_use: CacheUse::default(),
            recovered_compaction: None,
            suspects: Suspects::default(),
            in_write_queue: false,
            in_eviction_queue: false,
        }
    }

    /// Refuses changes of a damaged or deleted group.
    pub(crate) fn check_writable(&self) -> Result<(), AppendError> {
        match self.damage {
            _ if self.deleted => Err(AppendError::Deleted),
            Some(damage) => Err(AppendError::Damaged(damage)),
            None => Ok(()),
        }
    }

    /// Checks that `entries` continue the log, and assigns their offsets and append times. The
    /// result depends only on the existing log and the entries. Does not modify the log.
    pub(crate) fn stamp(
        &self,
        entries: Vec<Entry>,
        frame_bytes_max: u64,
    ) -> Result<Vec<Arc<Entry>>, AppendError> {
        let mut position = self.tail.end();
        let mut stamped = Vec::with_capacity(entries.len());
        for mut entry in entries {
            let index = entry.index;
            if index != position.next_index() {
                return Err(AppendError::Gap {
                    expected: position.next_index(),
                    got: index,
                });
            }
            let no_epoch =
                entry.kind() == EntryKind::Data && LeaderEpoch::from_term(entry.term).is_none();
            if no_epoch || position.id.is_some_and(|last| entry.term < last.term) {
                return Err(AppendError::Term { index });
            }
            let size_bytes = entry.encoded_len() as u64;
            if entry.check_limits().is_err() || size_bytes > frame_bytes_max {
                return Err(AppendError::TooLarge {
                    size_bytes,
                    limit_bytes: frame_bytes_max,
                });
            }
            let expected = position.next_offset;
            if entry.base_offset == Offset(-1) {
                entry.stamp_offsets(expected);
            } else if entry.verify_offsets(expected).is_err() && !entry.narrow_gap(expected) {
                return Err(AppendError::OffsetMismatch {
                    index,
                    expected,
                    got: entry.base_offset,
                });
            }
            entry.appended_at_ms = entry.appended_at_ms.max(position.appended_at_ms);
            position = LogPosition {
                id: Some(entry.log_id()),
                next_offset: entry.next_offset(),
                appended_at_ms: entry.appended_at_ms,
            };
            stamped.push(Arc::new(entry));
        }
        Ok(stamped)
    }

    /// Adds an entry whose offsets are already assigned, and returns the entry's memory usage in bytes.
    pub(crate) fn push(&mut self, entry: Arc<Entry>) -> u64 {
        self.terms.push(entry.index, entry.term);
        let slot = TailSlot::new(entry, self.generation);
        let charge_bytes = slot.charge_bytes;
        self.uncommitted_bytes += charge_bytes;
        self.queued_bytes += charge_bytes;
        self.tail.push(slot);
        charge_bytes
    }

    /// Removes the entries from `index` on, and returns the bytes of memory that this frees.
    pub(crate) fn truncate_from(&mut self, index: LogIndex) -> Result<u64, AppendError> {
        if index < self.applied.next_index() {
            return Err(AppendError::Applied {
                index,
                applied: self.applied.id.map_or(LogIndex(0), |id| id.index),
            });
        }
        let next = self.tail.end().next_index();
        if index > next {
            return Err(AppendError::Gap {
                expected: next,
                got: index,
            });
        }
        self.generation += 1;
        self.through.invalidate_from(index);
        self.terms.truncate_from(index);
        let freed_bytes = self.tail.truncate_from(index);
        self.suspects.end = None;
        self.uncommitted_bytes -= freed_bytes;
        if next_index(self.durable) > index {
            // The truncation removed durable entries, so the new last entry is the last durable
            // one.
            self.durable = self.tail.end().id;
        }
        Ok(freed_bytes)
    }

    /// The log id of the entry at `index`, if that entry is in the log or is the last purged entry.
    pub(crate) fn log_id_at(&self, index: LogIndex) -> Option<LogId> {
        if self.start.id.is_some_and(|id| id.index == index) {
            return self.start.id;
        }
        let inside = index >= self.start.next_index() && index < self.tail.end().next_index();
        let term = self.terms.term_at(index).filter(|_| inside)?;
        Some(LogId { term, index })
    }

    /// The index of the first entry that may not be written to a partition segment yet. All earlier entries are
    /// both applied and durable.
    pub(crate) fn writable_end(&self) -> LogIndex {
        self.applied.next_index().min(next_index(self.durable))
    }

    /// Like `writable_end`, but not beyond the end of the active segment.
    pub(crate) fn copyable_end(&self) -> LogIndex {
        let (end, roll) = (self.writable_end(), self.segments.rolls.front());
        roll.map_or(end, |roll| end.min(roll.after.next_index()))
    }

    /// Whether the active segment has all of its entries and must be closed.
    pub(crate) fn is_roll_reached(&self) -> bool {
        let roll = self.segments.rolls.front();
        roll.is_some_and(|roll| roll.after.next_index() <= self.written.next_index())
    }

    /// Bytes of the entries that are not in a partition segment.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        let unwritten = self.tail.from(self.written.next_index());
        unwritten.map(|slot| slot.charge_bytes).sum()
    }

    /// The size of the partition segments, plus the encoded size of the entries that are not in a segment yet.
    pub(crate) fn size_with_unwritten_bytes(&self) -> u64 {
        let segments = self.segments.list.iter();
        let written: u64 = segments.map(|segment| segment.len_bytes).sum();
        let unwritten = self.tail.from(self.written.next_index());
        let unwritten: usize = unwritten.map(|slot| slot.entry.encoded_len()).sum();
        written + unwritten as u64
    }

    /// A value that changes whenever an in-progress segment write becomes obsolete. The background
    /// worker compares it before and after each write.
    pub(crate) fn writer_epoch(&self) -> (u64, u64) {
        (self.resets, self.overtaken)
    }

    /// Whether the group has entries that can be written to its partition segment.
    pub(crate) fn is_dirty(&self) -> bool {
        // Wait until pending truncations, purges and snapshot installations are durable in the journal. Until then,
        // no segment file may reflect those changes.
        let settled = self.structural_in_flight == 0;
        !self.deleted
            && !self.is_stranded
            && self.suspects.end.is_none()
            && settled
            && self.written.next_index() < self.writable_end()
    }

    /// Whether the background worker has work to do for this Raft group: entries to write, or a segment to close.
    pub(crate) fn has_work(&self) -> bool {
        match self.prerequisite() {
            _ if self.deleted || self.is_stranded || self.suspects.end.is_some() => false,
            Some(prerequisite) => prerequisite != Prerequisite::Wait,
            None => self.is_dirty() || self.is_roll_reached(),
        }
    }

    /// Marks the group as queued for writing. Returns `true` if the caller must add it to the
    /// queue.
    pub(crate) fn enter_write_queue(&mut self) -> bool {
        let push = self.has_work() && !self.in_write_queue;
        self.in_write_queue |= push;
        push
    }

    /// Marks all entries up to `id` as committed and applied. Returns the newly committed bytes, or
    /// `None` if the applied position did not advance.
    pub(crate) fn apply(
        &mut self,
        id: LogId,
        kind: LogKind,
        config: &JournalConfig,
        state: &mut dyn FnMut() -> Bytes,
    ) -> Option<u64> {
        if id.index < self.applied.next_index() {
            return None;
        }
        let position = self.tail.position_after(id.index)?;
        if position.id != Some(id) {
            tracing::error!(?id, log = ?position.id, "the applied entry does not match the entry in the log");
            return None;
        }
        let (mut committed_bytes, mut roll) = (0, false);
        let from = self.applied.next_index();
        for slot in self.tail.from(from) {
            if slot.entry.index > id.index {
                break;
            }
            committed_bytes += slot.charge_bytes;
            roll |= self.segments.plan(
                slot.entry.encoded_len() as u64,
                slot.entry.appended_at_ms,
                config,
            );
        }
        self.uncommitted_bytes -= committed_bytes;
        self.applied = position;
        let floor = self.applied_floor();
        let is_due = roll || self.recent.note_applied(committed_bytes, floor);
        let captured = (kind == LogKind::Data && is_due).then(state);
        if let Some(captured) = &captured {
            self.note_state(captured);
        }
        if roll {
            self.roll(captured);
        }
        Some(committed_bytes)
    }

    /// Closes the partition's active segment after `id`, the last applied entry, if the segment has records.
    /// Returns whether the segment was closed.
    pub(crate) fn close_segment(&mut self, id: LogId, state: &mut dyn FnMut() -> Bytes) -> bool {
        let is_last = self.applied.id == Some(id);
        if !is_last || self.growing_from() >= self.applied.next_offset {
            return false;
        }
        let captured = state();
        self.note_state(&captured);
        self.roll(Some(captured));
        true
    }

    /// The base offset of the segment that will receive the next applied entry.
    pub(crate) fn growing_from(&self) -> Offset {
        let boundary = self.segments.last_boundary().unwrap_or(&self.start);
        boundary.next_offset
    }

    /// Records a snapshot of the state machine that was taken at the last applied entry.
    pub(crate) fn note_state(&mut self, captured: &Bytes) {
        self.segments.state_bytes = captured.len() as u64;

        let floor = self.applied_floor();
        self.recent.keep(self.applied, captured.clone(), floor);
    }

    /// Schedules the active segment to be closed after the last applied entry, so that later entries go to a new
    /// segment. `state` is the snapshot of the state machine at that entry, if one was taken.
    pub(crate) fn roll(&mut self, state: Option<Bytes>) {
        self.segments.planned_bytes = 0;
        self.segments.planned_first_ms = None;
        self.segments.rolls.push_back(Roll {
            after: self.applied,
            state,
        });
    }

    /// Returns the data that a checkpoint saves for this Raft group. The vote and the state machine snapshot may be
    /// newer than what is durable in the journal, but the log start is always the durable one. A checkpoint that
    /// `is_final` before a shutdown may be larger.
    pub(crate) fn image(
        &self,
        id: RaftGroupId,
        kind: LogKind,
        meta: Bytes,
        level: Level,
        is_final: bool,
    ) -> RaftGroupImage {
        let floor = self.applied_floor();
        RaftGroupImage {
            id,
            kind,
            meta,
            vote: self.vote.clone(),
            start: self.durable_start,
            synced: self.synced,
            applied: next_index(floor).0,
            growing: self.growing_image(level, is_final),
            state: self.recent.at(floor),
            damaged: self.damage.is_some(),
            replay_from: self.replay_from,
        }
    }

    /// Moves `replay_from` to the oldest frame of an unsynced entry. The state reflects all frames before `answered`.
    pub(crate) fn advance_replay_start(&mut self, answered: JournalPosition) {
        let kept = self
            .synced
            .next_index()
            .max(self.durable_start.next_index());

        // Entries that have left the memory may still need their frames, whose positions are then unknown.
        let is_known = self.structural_in_flight == 0 && self.tail.front().next_index() <= kept;
        if !is_known || self.check_writable().is_err() {
            return;
        }

        let needed = self.tail.from(kept).filter_map(|slot| slot.frame_at);
        let suspended = self.suspended_entries().iter().map(|entry| entry.frame_at);
        self.replay_from = needed.chain(suspended).fold(answered, Ord::min);
    }

    /// Describes the synced part of the active segment for a data directory of `level`.
    fn growing_image(&self, level: Level, is_final: bool) -> Option<GrowingImage> {
        let mut growing = self.synced_growing.clone()?;
        let segment = self.segments.by_index(growing.first_index);
        let index = segment.and_then(|segment| segment.index.as_ref());
        if let Some(index) = index.filter(|_| level >= Level::TABLES) {
            let span_bytes = match is_final && index.is_small_for(growing.len_bytes) {
                // This saves the next process from reading the whole segment before it can close it.
                true => growing.len_bytes,
                // The replay after a restart, and consumers that keep up, begin within this span.
                false => INDEXED_END_BYTES,
            };
            let points = index.last_points(growing.len_bytes, span_bytes);
            growing.last_points = points.to_vec();

            if level >= Level::LARGE_CLUSTERS {
                let before = points.first().map_or(growing.len_bytes, |it| it.position);
                growing.older_points = index.older_points(before, growing.len_bytes);
            }
        }
        Some(growing)
    }

    /// Whether journal segment `seg_seq` holds the only durable copy of any of this group's data.
    /// `highest` is the group's highest entry index in that segment.
    pub(crate) fn pins(&self, seg_seq: u64, highest: LogIndex) -> bool {
        if self.deleted || self.rescued || seg_seq < self.begun_seq {
            return false;
        }
        if self.structural_in_flight > 0 {
            return true;
        }
        let kept = self
            .synced
            .next_index()
            .max(self.durable_start.next_index());
        if highest < kept {
            return false;
        }
        let mut suspended = self.suspended_entries().iter();
        if suspended.any(|entry| entry.frame_at.seg_seq <= seg_seq) {
            return true;
        }
        // Entries that are in a partition segment but not yet synced may have been evicted from memory, so it is
        // unknown which journal segment holds them. Assume that they still need this journal segment.
        self.is_stranded
            || self.written.next_index() > kept
            || self
                .tail
                .from(kept)
                .take_while(|slot| slot.entry.index <= highest)
                .any(|slot| slot.frame_at.is_some_and(|at| at.seg_seq <= seg_seq))
    }

    /// The last entry that is both applied and durable.
    pub(crate) fn applied_floor(&self) -> Option<LogId> {
        self.applied.id.min(self.durable)
    }
}
