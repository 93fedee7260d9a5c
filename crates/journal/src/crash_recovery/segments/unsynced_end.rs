//! Rewrites the part of a segment that no checkpoint covers from the journal.
//!
//! After a failed writeback, reads of that part may fail, or return bytes that the disk does not have. The journal has
//! every such entry, unless it refers to the segment, so recovery does not depend on those reads.
//!
//! Invariants:
//! - Nothing is removed that a checkpoint has synced or that the journal refers to. A crash at any point therefore leaves
//!   what a power failure could have left.
//! - The file is extended only by entries that are known to be committed, and never beyond its former length.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use floe_env::{OpenMode, VfsFile};
use floe_model::LogIndex;

use super::{Recovery, RecoveryMode};
use crate::background::checkpoint_image::GrowingImage;
use crate::crash_recovery::group::read_entry;
use crate::crash_recovery::replay::Locator;
use crate::crash_recovery::write_back::{write_back, write_back_and_sync};
use crate::io_failure::{is_out_of_space, is_read_fault};
use crate::log::position::LogPosition;
use crate::segment::format::{FileKind, SEGMENT_HEADER_BYTES, encode_header, file_name};
use crate::segment::state_file::read_whole;
use crate::segment::unsynced::Write;

const CHUNK_BYTES: usize = 256 << 10;

/// A segment that a checkpoint has not synced to its end.
pub(super) struct UnsyncedSegment<'a> {
    pub(super) file: &'a Arc<dyn VfsFile>,
    pub(super) first_index: LogIndex,
    /// The first index of the following segment.
    pub(super) next: Option<LogIndex>,
    /// The part that the checkpoint has synced.
    pub(super) growing: Option<&'a GrowingImage>,
}

/// The position in a file at which the entry `index` belongs.
#[derive(Clone, Copy)]
struct Place {
    index: LogIndex,
    position: u64,
}

impl Place {
    fn after(self, locator: &Locator) -> Self {
        Self {
            index: self.index.next(),
            position: self.position + u64::from(locator.len),
        }
    }
}

impl Recovery<'_> {
    /// Makes the unsynced part of `segment` readable, and such that a successful sync proves it to be on the disk.
    pub(super) fn rewrite_unsynced(&mut self, segment: &UnsyncedSegment<'_>) -> io::Result<()> {
        let file = &**segment.file;
        let len_bytes = file.len_bytes()?;
        let referenced_bytes = self.referenced_bytes(segment.first_index);
        if referenced_bytes == u64::MAX {
            // A checkpoint synced this file before a later one was marked, although no image says so.
            return Ok(());
        }
        if self.mode == RecoveryMode::AcceptLoss || !self.journal_continues_checkpoint() {
            // The file may be the only copy. A repair leaves only readable files.
            return write_back_and_sync(file, 0..len_bytes);
        }

        let start = self.rewrite_between_references(segment, len_bytes)?;
        let synced_bytes = segment.growing.map_or(0, |growing| growing.len_bytes);
        let kept_bytes = synced_bytes.max(referenced_bytes);
        if len_bytes <= kept_bytes {
            return Ok(());
        }

        let end = start.map(|start| self.committed_end(segment, start, len_bytes));
        let is_marked = self.marked == Some(segment.first_index);
        if !end.is_some_and(|end| is_marked || self.accounts_for(segment, end, len_bytes)) {
            // The file has purged entries, or more than the journal. What is readable of that stays.
            match write_back_and_sync(file, kept_bytes..len_bytes) {
                Err(error)
                    if is_read_fault(&error) && self.has_read_errors(segment.first_index)? => {}
                written => return written,
            }
        }

        // Writing to a part of a lost page would make the kernel read it.
        file.set_len(kept_bytes)?;
        if let Some((start, end)) = start.zip(end) {
            self.copy_end(segment, kept_bytes, start.index..end.index)?;
        }

        // A marked segment is trimmed and synced next.
        if !is_marked {
            let write = Write {
                name: file_name(segment.first_index, FileKind::Log),
                descriptor: &self.descriptors.count(segment.file.clone()),
                position: kept_bytes,
                size_bytes: len_bytes - kept_bytes,
            };
            self.out.unsynced.note(self.descriptors, write);
        }
        Ok(())
    }

    /// Whether the journal has the committed entries that the checkpoint does not cover. A repair resets the synced
    /// position, so that does not hold until it has synced the log again.
    fn journal_continues_checkpoint(&self) -> bool {
        let image = self.image;
        let first = image.synced.next_index().max(image.start.next_index());
        first.0 >= image.applied || self.replay.entries.contains_key(&first)
    }

    /// Rewrites an index or state file that may be unsynced. One that is missing or unreadable stays as it is.
    pub(super) fn write_back_file(&mut self, index: LogIndex, kind: FileKind) -> io::Result<()> {
        if !self.may_write() {
            return Ok(());
        }

        let name = file_name(index, kind);
        let path = self.dir.join(&name);
        let file = match self.vfs.open(&path, OpenMode::WRITE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };

        let size_bytes = file.len_bytes()?;
        match write_back(&*file, 0..size_bytes) {
            Err(error) if is_read_fault(&error) && read_whole(self.vfs, &path).is_err() => {
                return Ok(());
            }
            written => written?,
        }

        let write = Write {
            name,
            descriptor: &self.descriptors.count(file.clone()),
            position: 0,
            size_bytes,
        };
        if self.out.unsynced.hold(self.descriptors, &write) {
            return Ok(());
        }
        file.sync_data()
    }

    /// The position before the segment that starts at `first_index`, if the recovered log ends there.
    fn position_before(&self, first_index: LogIndex) -> Option<LogPosition> {
        Some(self.out.written).filter(|end| end.next_index() == first_index)
    }

    /// The place of the first entry that no checkpoint covers, if that is known without reading the file.
    fn first_unsynced(&self, segment: &UnsyncedSegment<'_>) -> Option<Place> {
        match segment.growing {
            Some(growing) => Some(Place {
                index: self.image.synced.next_index(),
                position: growing.len_bytes,
            }),
            None => self.position_before(segment.first_index).map(|_| Place {
                index: segment.first_index,
                position: SEGMENT_HEADER_BYTES,
            }),
        }
    }

    /// Overwrites and syncs the copied entries that precede a referenced one. The sync for a reference uses a new
    /// descriptor, so it proves nothing about them. Returns the place after the last reference or synced entry.
    fn rewrite_between_references(
        &self,
        segment: &UnsyncedSegment<'_>,
        len_bytes: u64,
    ) -> io::Result<Option<Place>> {
        let file = &**segment.file;
        let mut previous = self.first_unsynced(segment);
        let mut has_written = false;

        let locators = self.replay.entries.values();
        for locator in locators.filter(|locator| locator.segment == Some(segment.first_index)) {
            let place = Place {
                index: locator.id.index,
                position: locator.position,
            };
            let from = previous.map_or(0, |previous| previous.position);
            if from < place.position && place.position <= len_bytes {
                let written = match previous.filter(|previous| self.leads_to(*previous, place)) {
                    Some(previous) => self.copy(file, from, previous.index..place.index),
                    None => write_back(file, from..place.position),
                };
                match written {
                    // The scan stops at an unreadable page too, and the log continues from the journal.
                    Err(error)
                        if is_read_fault(&error)
                            && self.has_read_errors(segment.first_index)? => {}
                    // A power failure can leave holes, which a full disk cannot fill.
                    Err(error) if is_out_of_space(&error) => {}
                    written => written?,
                }
                has_written = true;
            }
            previous = Some(place.after(locator));
        }

        if has_written {
            file.sync_data()?;
        }
        Ok(previous)
    }

    /// Whether the journal has the entries between two places, and they fill exactly that space. A repair can move them.
    fn leads_to(&self, mut from: Place, to: Place) -> bool {
        while from.index < to.index
            && let Some(locator) = self.replay.entries.get(&from.index)
        {
            from = from.after(locator);
        }
        from.index == to.index && from.position == to.position
    }

    /// The place after the committed entries from `end` on that the file had room for.
    fn committed_end(
        &self,
        segment: &UnsyncedSegment<'_>,
        mut end: Place,
        len_bytes: u64,
    ) -> Place {
        while segment.next.is_none_or(|next| end.index < next)
            && let Some(locator) = self.replay.entries.get(&end.index)
            && end.after(locator).position <= len_bytes
            && (end.index.0 < self.image.applied || self.is_cached_copy(segment, end, locator))
        {
            debug_assert!(locator.segment.is_none(), "a reference follows the last");
            end = end.after(locator);
        }
        end
    }

    /// Whether the page cache shows that the worker has copied this entry, which it does only with committed ones. The
    /// journal does not say that of a log's last entries. Without this proof, they wait for the next leader.
    fn is_cached_copy(
        &self,
        segment: &UnsyncedSegment<'_>,
        place: Place,
        locator: &Locator,
    ) -> bool {
        let bytes = place.position..place.after(locator).position;
        if self.marked == Some(segment.first_index) || segment.file.is_uncached(bytes) {
            return false;
        }

        let copy = Locator {
            position: place.position,
            ..*locator
        };
        matches!(read_entry(&**segment.file, &copy), Ok(Some(_)))
    }

    /// Whether the journal has whatever the file may hold from `end` on.
    fn accounts_for(&self, segment: &UnsyncedSegment<'_>, end: Place, len_bytes: u64) -> bool {
        let mut place = end;
        while place.position < len_bytes
            && segment.next.is_none_or(|next| place.index < next)
            && let Some(locator) = self.replay.entries.get(&place.index)
        {
            place = place.after(locator);
        }
        place.position >= len_bytes
    }

    /// Writes the entries `indexes` to a file that ends at `position`, and its header if it is empty.
    fn copy_end(
        &self,
        segment: &UnsyncedSegment<'_>,
        position: u64,
        indexes: Range<LogIndex>,
    ) -> io::Result<()> {
        if indexes.is_empty() {
            return Ok(());
        }

        let file = &**segment.file;
        let copy = || {
            if position == 0
                && let Some(first) = self.position_before(segment.first_index)
            {
                file.write_at(&encode_header(self.image.id, &first), 0)?;
            }
            self.copy(file, position.max(SEGMENT_HEADER_BYTES), indexes)
        };
        match copy() {
            // The remaining entries are loaded into memory.
            Err(error) if is_out_of_space(&error) => Ok(()),
            copied => copied,
        }
    }

    /// Copies the entries `indexes` from the journal to `position`, up to the first one that is unreadable.
    fn copy(
        &self,
        file: &dyn VfsFile,
        mut position: u64,
        indexes: Range<LogIndex>,
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        for (_, locator) in self.replay.entries.range(indexes) {
            let Some(entry) = self.slots.read(self.dir, locator)? else {
                break;
            };

            if bytes.len() >= CHUNK_BYTES {
                file.write_at(&bytes, position)?;
                position += bytes.len() as u64;
                bytes.clear();
            }
            entry.encode_into(&mut bytes);
        }
        file.write_at(&bytes, position)
    }
}
