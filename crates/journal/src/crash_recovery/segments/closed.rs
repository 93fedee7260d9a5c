//! Keeps a log open past closed segments that are damaged or missing, so that they can be healed from the peers.
//!
//! The extent of such a segment is known from its index file, or from the header of the next segment.
//!
//! Invariants:
//! - Only synced entries are left to the healer, and never those of the newest segment. The end
//!   of the log, on which votes depend, is therefore exactly known.
//! - Without an index file, the terms of the entries are unknown, and the replica stays closed until it has them.

use std::collections::BTreeSet;
use std::io;

use floe_env::{DirEntry, OpenMode};
use floe_model::{LogId, LogIndex, Term};

use super::{Recovery, RecoveryMode, read_first};
use crate::Damage;
use crate::log::healing::suspects::GroupFile;
use crate::log::position::LogPosition;
use crate::segment::disk_reader::{DiskReader, WINDOW_BYTES};
use crate::segment::format::{FileKind, HEALING_NAME, SEGMENT_HEADER_BYTES, file_name};
use crate::segment::index_file::{SegmentSummary, decode_summary};
use crate::segment::list::SegmentMeta;
use crate::segment::state_file::read_whole;

impl Recovery<'_> {
    /// Like `take_segment`, but skips a damaged segment that the one at `next` follows. The call for that one then
    /// accounts for it.
    pub(super) fn take_or_skip(
        &mut self,
        first_index: LogIndex,
        next: Option<LogIndex>,
    ) -> io::Result<bool> {
        if self.mode != RecoveryMode::Healing {
            return self.take_segment(first_index, next);
        }

        // The segments before one that the journal refers to were synced too.
        let referenced = self.last_reference.and_then(|last| last.segment);
        let synced = self
            .image
            .synced
            .next_index()
            .max(referenced.unwrap_or_default());
        let is_reached = self.image.start.next_index() < synced
            && first_index <= synced
            && self.bridge_to(first_index);
        let is_healable = is_reached && next.is_some_and(|next| next <= synced);
        if !is_healable {
            return match self.take_segment(first_index, next) {
                // One bad block at the end of one log must not keep the whole node from starting.
                Err(error) if self.mode.heals(&error) && self.has_read_errors(first_index)? => {
                    self.out.damage.get_or_insert(Damage::Unreadable);
                    Ok(false)
                }
                taken => taken,
            };
        }

        let count_before = self.out.list.len();
        let written_before = self.out.written;
        let is_whole = match self.take_segment(first_index, next) {
            Err(error) if self.mode.heals(&error) => false,
            taken => taken? && Some(self.out.written.next_index()) >= next,
        };

        // A segment that ends early has lost its last entries, unless its index says that a whole file is missing.
        let added = self.out.list.get(count_before);
        let matches_index_file = added.is_some_and(|meta| meta.index.is_none());
        if !is_whole && !matches_index_file {
            self.out.list.truncate(count_before);
            self.out.written = written_before;
            self.out.damage = None;
            self.out.is_untrimmed = false;
            self.skipped = Some(first_index);
        }
        Ok(true)
    }

    /// Adds suspect segments for the entries that are missing before `end_index`. Returns `false` if it is unknown
    /// where they end.
    fn bridge_to(&mut self, end_index: LogIndex) -> bool {
        while self.out.written.next_index() < end_index {
            let first = match self.skipped.take() {
                Some(index) if index < self.out.written.next_index() => self.before_start(index),
                Some(_) | None => self.out.written,
            };
            let first_index = first.next_index();
            let file = GroupFile::Segment(first_index);

            let mut meta = SegmentMeta::empty(first);
            meta.sealed = true;
            meta.index = None;

            if let Some(summary) = self.summary_of(first_index)
                && summary.end.next_index() <= end_index
            {
                self.push_terms(&summary.terms);
                meta.end = summary.end;
                meta.len_bytes = summary.log_len;
                meta.max_timestamp_ms = summary.max_timestamp_ms;
                meta.control_bytes = summary.control_bytes;
                self.out.suspects.add(file);
            } else if let Some(end) = self.boundary_at(end_index) {
                // Without the index file, only the term of the last entry is known.
                if let Some(last) = end.id {
                    self.out.terms.push(last.index, last.term);
                }

                let opened = self.vfs.open(&self.dir.join(file.name()), OpenMode::READ);
                let len_bytes = opened.and_then(|file| file.len_bytes()).unwrap_or(0);
                meta.end = end;
                meta.len_bytes = len_bytes.max(SEGMENT_HEADER_BYTES);
                self.out.suspects.add_essential(file);
            } else {
                return false;
            }
            self.push(meta);
        }
        true
    }

    /// The position before the first segment, which starts at `first_index`, before the log does.
    fn before_start(&self, first_index: LogIndex) -> LogPosition {
        let id = first_index.0.checked_sub(1).map(|index| LogId {
            term: Term(0),
            index: LogIndex(index),
        });
        // Nothing reads the purged entries, so their position need not be exact.
        let unknown = LogPosition {
            id,
            ..LogPosition::ORIGIN
        };
        self.header_of(first_index).unwrap_or(unknown)
    }

    /// Reads a whole segment, and returns whether the disk failed to return any part of it.
    pub(super) fn has_read_errors(&self, first_index: LogIndex) -> io::Result<bool> {
        let path = self.dir.join(file_name(first_index, FileKind::Log));
        let mut reader = DiskReader::open(self.vfs, &path)?;

        let len_bytes = reader.len_bytes();
        for position in (0..len_bytes).step_by(WINDOW_BYTES) {
            reader.read(position, 1);
        }
        Ok(reader.has_read_errors())
    }

    /// The position before the segment that starts at `index`, from its header or from the state that was saved there.
    fn boundary_at(&self, index: LogIndex) -> Option<LogPosition> {
        self.header_of(index).or_else(|| {
            let saved = self.read_state(index).ok()?;
            saved.filter(|position| position.next_index() == index)
        })
    }

    fn header_of(&self, first_index: LogIndex) -> Option<LogPosition> {
        let path = self.dir.join(file_name(first_index, FileKind::Log));
        let file = self.vfs.open(&path, OpenMode::READ).ok()?;
        read_first(&*file, self.image.id, first_index).ok()?
    }

    /// The summary in a segment's index file, if it is intact and reaches beyond the entries recovered so far.
    fn summary_of(&self, first_index: LogIndex) -> Option<SegmentSummary> {
        let path = self.dir.join(file_name(first_index, FileKind::Index));
        let bytes = read_whole(self.vfs, &path).ok()?;
        let (summary, _) = decode_summary(self.image.id, &bytes)?;

        let extends_log = summary.end.next_index() > self.out.written.next_index();
        (summary.first_index == first_index && extends_log).then_some(summary)
    }

    /// Makes the healer fetch the gaps that a repair has left, and removes the file of an interrupted healing.
    pub(super) fn prepare_healing(
        &mut self,
        named: &BTreeSet<(FileKind, LogIndex)>,
        entries: &[DirEntry],
    ) -> io::Result<()> {
        if self.mode != RecoveryMode::Healing {
            return Ok(());
        }

        let suspects = &mut self.out.suspects;
        for (_, index) in named.iter().filter(|(kind, _)| *kind == FileKind::Gaps) {
            let segment = GroupFile::Segment(*index);
            suspects.add(segment);
            suspects.unsettled.insert(segment, 0);
        }

        let has_file = |name: &str| entries.iter().any(|entry| entry.name == name);
        if has_file(crate::compacted::GAPS_NAME) {
            suspects.add(GroupFile::Manifest);
            suspects.unsettled.insert(GroupFile::Manifest, 0);
            suspects.has_compacted_gaps = true;
        }

        if has_file(HEALING_NAME) {
            self.vfs.remove_file(&self.dir.join(HEALING_NAME))?;
        }
        Ok(())
    }
}
