//! Divides a partition segment into its intact entries and the *holes* between them. The functions block.
//!
//! An ordinary read stops at the first bad checksum. A survey searches for the next intact entry and continues, so
//! that only the unreadable entries have to be fetched from a peer or given up.
//!
//! Invariants:
//! - The pieces cover the segment's log indexes, offsets and bytes in order, without overlap.
//! - Every returned entry has passed all of its checksums.

use std::ops::Range;

use floe_model::{LogIndex, Offset};
use floe_record::{ENTRY_HEADER_BYTES, ENTRY_VERSION, Entry, EntryOutline};

use crate::log::position::LogPosition;
use crate::segment::disk_reader::{DiskReader, WINDOW_BYTES};
use crate::segment::format::SEGMENT_HEADER_BYTES;

const HEADER_BYTES: u64 = ENTRY_HEADER_BYTES as u64;
/// Where an entry's header holds its log index.
const INDEX_FIELD: Range<usize> = 16..24;

/// Consecutive entries that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hole {
    pub(crate) indexes: Range<LogIndex>,
    pub(crate) offsets: Range<Offset>,
    pub(crate) bytes: Range<u64>,
}

/// One part of a segment.
pub(crate) enum Piece {
    /// An intact entry, and its position in the file.
    Entry(Entry, u64),
    Hole(Hole),
}

/// An iterator over the pieces of one segment. It does not look at the file's header.
pub(crate) struct Survey {
    pub(crate) reader: DiskReader,
    /// Where the next piece starts.
    position: u64,
    next: (LogIndex, Offset),
    end: (LogIndex, Offset),
    len_bytes: u64,
}

impl Survey {
    /// Surveys a segment that should hold the entries between `first` and `end` in `len_bytes`. The file may be shorter
    /// or missing.
    pub(crate) fn new(
        reader: DiskReader,
        first: &LogPosition,
        end: &LogPosition,
        len_bytes: u64,
    ) -> Self {
        Self {
            reader,
            position: SEGMENT_HEADER_BYTES,
            next: (first.next_index(), first.next_offset),
            end: (end.next_index(), end.next_offset),
            len_bytes: len_bytes.max(SEGMENT_HEADER_BYTES),
        }
    }

    /// The size that the header at `position` states, if the entry would end within the segment.
    fn size_at(&mut self, position: u64) -> Option<usize> {
        let left_bytes = self.len_bytes.checked_sub(position)?;
        if left_bytes < HEADER_BYTES {
            return None;
        }
        let outline = EntryOutline::read(&self.reader.read(position, ENTRY_HEADER_BYTES)).ok()?;
        (outline.size_bytes as u64 <= left_bytes).then_some(outline.size_bytes)
    }

    fn entry_at(&mut self, position: u64) -> Option<Entry> {
        let size_bytes = self.size_at(position)?;
        let (entry, _) = Entry::decode(&self.reader.read(position, size_bytes)).ok()?;
        entry.verify_bodies().then_some(entry)
    }

    /// The entry at `position`, if it can be the first one after a hole that starts at the current piece.
    fn resumes_at(&mut self, position: u64) -> Option<(u64, (LogIndex, Offset))> {
        let entry = self.entry_at(position)?;
        let fits = (self.next.0.next()..self.end.0).contains(&entry.index)
            && entry.base_offset >= self.next.1
            && entry.next_offset() <= self.end.1;
        fits.then_some((position, (entry.index, entry.base_offset)))
    }

    /// Finds the end of the hole that starts at the current piece.
    fn end_of_hole(&mut self) -> Option<(u64, (LogIndex, Offset))> {
        // Most damage spares the entry's header. Trusting it first also skips records that look like entries.
        let (start, successor) = (self.position, self.next.0.next());
        let stated_end = self.size_at(start).map(|size| start + size as u64);
        let stated = stated_end.and_then(|position| self.resumes_at(position));
        if stated.is_some_and(|(_, (index, _))| index == successor) {
            return stated;
        }
        let (indexes, mut from) = (successor..self.end.0, start + HEADER_BYTES);
        let end = self.len_bytes.min(self.reader.len_bytes());
        while from + HEADER_BYTES <= end && !indexes.is_empty() {
            let len_bytes = (end - from).min(WINDOW_BYTES as u64) as usize;
            let bytes = self.reader.read(from, len_bytes);
            for header in bytes.windows(ENTRY_HEADER_BYTES) {
                let index = || header[INDEX_FIELD].try_into().map(u64::from_le_bytes);
                if header[0] == ENTRY_VERSION
                    && index().is_ok_and(|index| indexes.contains(&LogIndex(index)))
                    && let Some(found) = self.resumes_at(from)
                {
                    return Some(found);
                }
                from += 1;
            }
        }
        None
    }
}

impl Iterator for Survey {
    type Item = Piece;

    fn next(&mut self) -> Option<Piece> {
        let (position, (index, offset)) = (self.position, self.next);
        if index >= self.end.0 {
            return None;
        }
        let is_next = |entry: &Entry| entry.index == index && entry.base_offset == offset;
        if let Some(entry) = self.entry_at(position).filter(is_next) {
            self.position += entry.encoded_len() as u64;
            self.next = (index.next(), entry.next_offset());
            return Some(Piece::Entry(entry, position));
        }
        (self.position, self.next) = self.end_of_hole().unwrap_or((self.len_bytes, self.end));
        Some(Piece::Hole(Hole {
            indexes: index..self.next.0,
            offsets: offset..self.next.1,
            bytes: position..self.position,
        }))
    }
}
