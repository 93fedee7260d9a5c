//! The tail: the newest entries of a Raft group, kept in memory.
//!
//! Invariants:
//! - The entries have consecutive indexes.
//! - Every entry that is not yet in a partition segment is in the tail.
//! - `front` is the log position before the first entry, so the next offset and append time are
//!   known even when the tail is empty.

use std::collections::VecDeque;
use std::sync::Arc;

use floe_model::{LogIndex, Offset};
use floe_record::Entry;

use crate::log::position::LogPosition;
use crate::wal::position::JournalPosition;
use crate::wal::write_through::state::Journaled;

/// The estimated memory overhead per entry: the slot, the `Entry` struct and its vector of batches.
pub(crate) const SLOT_OVERHEAD_BYTES: u64 = 256;

/// One entry in memory.
pub(crate) struct TailSlot {
    pub(crate) entry: Arc<Entry>,
    /// Distinguishes this append from an earlier, truncated append at the same index.
    pub(crate) generation: u64,
    /// The position of the entry's newest durable frame or of its bundle, or `None` if the entry is not durable yet.
    pub(crate) frame_at: Option<JournalPosition>,
    pub(crate) journaled: Journaled,
    /// Encoded length and overhead.
    pub(crate) charge_bytes: u64,
    /// That of the entry. A search would otherwise follow two pointers into cold memory at each step.
    next_offset: Offset,
}

impl TailSlot {
    pub(crate) fn new(entry: Arc<Entry>, generation: u64) -> Self {
        Self {
            charge_bytes: charge_bytes(&entry),
            next_offset: entry.next_offset(),
            entry,
            generation,
            frame_at: None,
            journaled: Journaled::Whole,
        }
    }
}

/// The memory charged for an entry, including the full size of each buffer that it keeps alive.
/// Batches that share a buffer are each charged for all of it, because any of them may be dropped
/// last.
pub(crate) fn charge_bytes(entry: &Entry) -> u64 {
    let batches = entry.batches().iter();
    let beside = batches.map(|batch| batch.held_bytes().saturating_sub(batch.body().len()));
    (entry.encoded_len() + beside.sum::<usize>()) as u64 + SLOT_OVERHEAD_BYTES
}

/// The slots of one group.
pub(crate) struct Tail {
    front: LogPosition,
    /// The position after the last slot. It is stored because computing it would read memory that is rarely cached.
    end: LogPosition,
    slots: VecDeque<TailSlot>,
}

impl Tail {
    /// An empty tail at `front`.
    pub(crate) fn new(front: LogPosition) -> Self {
        Self {
            front,
            end: front,
            slots: VecDeque::new(),
        }
    }

    /// The position before the first slot.
    pub(crate) fn front(&self) -> &LogPosition {
        &self.front
    }

    /// The position after the newest entry, which is the end of the log.
    pub(crate) fn end(&self) -> LogPosition {
        self.end
    }

    /// Adds the entry that follows.
    pub(crate) fn push(&mut self, slot: TailSlot) {
        debug_assert_eq!(slot.entry.index, self.end().next_index());
        self.end = position_after(&slot);
        self.slots.push_back(slot);
    }

    /// The slot of `index`.
    pub(crate) fn get(&self, index: LogIndex) -> Option<&TailSlot> {
        self.slots.get(self.slot_index(index)?)
    }

    pub(crate) fn get_mut(&mut self, index: LogIndex) -> Option<&mut TailSlot> {
        let slot_index = self.slot_index(index)?;
        self.slots.get_mut(slot_index)
    }

    /// The log position after entry `index`, if that entry is in memory or immediately precedes the oldest entry in
    /// memory.
    pub(crate) fn position_after(&self, index: LogIndex) -> Option<LogPosition> {
        if self.front.id.is_some_and(|id| id.index == index) {
            return Some(self.front);
        }
        self.get(index).map(position_after)
    }

    /// The slots from `index` on.
    pub(crate) fn from(&self, index: LogIndex) -> impl Iterator<Item = &TailSlot> {
        self.slots.range(self.count_before(index)..)
    }

    pub(crate) fn slots_mut(&mut self, from: LogIndex) -> impl Iterator<Item = &mut TailSlot> {
        self.slots.range_mut(self.count_before(from)..)
    }

    fn count_before(&self, index: LogIndex) -> usize {
        let count = index.0.saturating_sub(self.front.next_index().0);
        usize::try_from(count)
            .unwrap_or(usize::MAX)
            .min(self.slots.len())
    }

    /// Iterates over the entries in memory, starting with the first entry that ends after `offset`.
    pub(crate) fn reaching_beyond(&self, offset: Offset) -> impl Iterator<Item = &TailSlot> {
        let below = |slot: &TailSlot| slot.next_offset <= offset;
        self.slots.range(self.slots.partition_point(below)..)
    }

    /// Drops the entries from `index` on and returns the bytes freed.
    pub(crate) fn truncate_from(&mut self, index: LogIndex) -> u64 {
        let keep = index.0.saturating_sub(self.front.next_index().0);
        let keep = usize::try_from(keep).unwrap_or(usize::MAX);
        let mut freed = 0;
        while self.slots.len() > keep {
            freed += self.slots.pop_back().map_or(0, |slot| slot.charge_bytes);
        }
        self.end = self.slots.back().map_or(self.front, position_after);
        freed
    }

    /// Drops the oldest entries up to and including `index`, stopping after about `max_bytes`.
    /// Returns the bytes freed.
    pub(crate) fn drop_front(&mut self, index: LogIndex, max_bytes: u64) -> u64 {
        let mut freed = 0;
        while freed < max_bytes
            && self
                .slots
                .front()
                .is_some_and(|slot| slot.entry.index <= index)
        {
            if let Some(slot) = self.slots.pop_front() {
                freed += slot.charge_bytes;
                self.front = position_after(&slot);
            }
        }
        if self.slots.is_empty() {
            self.slots.shrink_to(4);
        }
        freed
    }

    /// Drops all entries from memory, so that the next entry follows the log position `front`. Returns the bytes
    /// freed.
    pub(crate) fn reset(&mut self, front: LogPosition) -> u64 {
        let freed = self.slots.iter().map(|slot| slot.charge_bytes).sum();
        self.slots = VecDeque::new();
        (self.front, self.end) = (front, front);
        freed
    }

    fn slot_index(&self, index: LogIndex) -> Option<usize> {
        let slot_index = index.0.checked_sub(self.front.next_index().0)?;
        usize::try_from(slot_index).ok()
    }
}

fn position_after(slot: &TailSlot) -> LogPosition {
    LogPosition {
        id: Some(slot.entry.log_id()),
        next_offset: slot.next_offset,
        appended_at_ms: slot.entry.appended_at_ms,
    }
}
