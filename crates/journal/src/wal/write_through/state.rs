//! What a Raft group remembers about the part of its active segment that lies beyond the `written` position.

use floe_model::LogIndex;

use crate::log::state::LogState;
use crate::segment::list::SegmentMeta;

/// Where the entries that were written through end.
#[derive(Clone)]
pub(crate) struct Cursor {
    pub(crate) next_index: LogIndex,
    pub(crate) position: u64,
    /// The bytes of the incomplete block before `position`, which the next direct write repeats.
    pub(crate) last_block: Option<Vec<u8>>,
}

/// What the active segment's file holds after its written entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Excess {
    #[default]
    Nothing,
    /// The next entries of the log, if any, and then padding.
    Valid,
    /// Possibly entries that the log no longer has. The file must be trimmed before it is written again.
    Stale,
}

/// The write-through state of one group.
#[derive(Default)]
pub(crate) struct WriteThrough {
    /// The first index of the segment whose marker is known to be durable.
    pub(crate) marked: Option<LogIndex>,
    pub(crate) cursor: Option<Cursor>,
    pub(crate) excess: Excess,
    /// Whether the journal writer is changing the file, or wants to in its next round.
    pub(crate) is_claimed: bool,
    /// Whether the background worker is changing the file.
    pub(crate) is_copying: bool,
    /// Whether the group is queued for [`prepare`](super::preparation::prepare).
    pub(crate) is_preparing: bool,
    /// Whether the last entry that this process has appended was written through. Only a counter depends on it.
    pub(crate) took_last_entry: Option<bool>,
}

/// How the journal holds an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Journaled {
    Whole,
    /// Possibly only as a reference.
    Referenced,
    /// Like `Referenced`, but a complete copy is queued.
    Returning,
}

/// What write-through requires of the background worker before it can copy entries or close the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prerequisite {
    /// The entries before this index are in the file already, and only have to be counted as written.
    Count(LogIndex),
    /// The referenced entries must be copied to the journal, because their bytes are about to be trimmed.
    Return,
    /// The file must be shortened to its written entries.
    Trim,
    /// The journal writer has to act first. It queues the group again.
    Wait,
}

impl WriteThrough {
    /// Notes that the file may disagree with the log from `index` on.
    pub(crate) fn invalidate_from(&mut self, index: LogIndex) {
        if self.excess == Excess::Valid {
            self.excess = Excess::Stale;
        }
        if let Some(cursor) = &mut self.cursor {
            // The position is not used again, because the file is stale.
            cursor.next_index = cursor.next_index.min(index);
        }
    }

    /// Notes that the active segment was trimmed or discarded.
    pub(crate) fn clear(&mut self) {
        (self.cursor, self.excess) = (None, Excess::Nothing);
    }
}

impl LogState {
    /// The segment that receives the next written entry, if it exists.
    pub(crate) fn active_segment(&self) -> Option<&SegmentMeta> {
        let last = self.segments.list.last();
        last.filter(|last| !last.sealed && last.end.id == self.written.id)
    }

    /// The active segment, if entries may be written through to it.
    pub(crate) fn prepared_segment(&self) -> Option<&SegmentMeta> {
        let active = self.active_segment()?;
        let is_prepared = self.through.marked == Some(active.first.next_index())
            && self.through.excess != Excess::Stale
            && self.segments.rolls.is_empty();
        is_prepared.then_some(active)
    }

    pub(crate) fn prerequisite(&self) -> Option<Prerequisite> {
        let (through, next) = (&self.through, self.written.next_index());
        if through.excess == Excess::Nothing {
            return through.is_claimed.then_some(Prerequisite::Wait);
        }
        if self.structural_in_flight > 0 {
            return Some(Prerequisite::Wait);
        }
        let in_file = through.cursor.as_ref().map_or(next, |at| at.next_index);
        let end = in_file.min(self.copyable_end());
        if next < end {
            return Some(Prerequisite::Count(end));
        }
        if through.is_claimed {
            return Some(Prerequisite::Wait);
        }
        if through.excess == Excess::Valid && !self.is_roll_reached() {
            return None;
        }
        let has = |form| self.tail.from(next).any(|slot| slot.journaled == form);
        Some(if has(Journaled::Referenced) {
            Prerequisite::Return
        } else if has(Journaled::Returning) {
            Prerequisite::Wait
        } else {
            Prerequisite::Trim
        })
    }
}
