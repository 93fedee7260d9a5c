//! Validates one Raft group's partition segments and state files after a restart.
//!
//! Invariants:
//! - All data up to the checkpoint image's synced position must be present and valid. Otherwise the
//!   group is marked as damaged.
//! - Beyond that position, the files are rewritten from the journal, because the disk may lack what they
//!   appear to hold. Valid entries that then continue the log were committed and are kept.
//! - In a segment with an `.uncommitted` marker, the journal must confirm that they were committed.
//! - The remaining entries are restored from the journal. Their bytes are truncated, unless the
//!   journal refers to them.

mod closed;
mod holes;
mod unsynced_end;

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use floe_env::{OpenMode, Vfs, VfsFile};
use floe_model::{LogIndex, RaftGroupId};

use self::unsynced_end::UnsyncedSegment;
use crate::Damage;
use crate::LogKind;
use crate::background::checkpoint_image::{GrowingImage, RaftGroupImage};
use crate::background::segment_write::note_entry;
use crate::compacted::recovery::{RecoveredCompaction, recover_compaction};
use crate::crash_recovery::group::{SlotFiles, continues};
use crate::crash_recovery::replay::{Locator, RaftGroupReplay};
use crate::io_failure::{is_out_of_space, is_read_fault};
use crate::log::healing::suspects::{GroupFile, Suspects};
use crate::log::position::LogPosition;
use crate::log::term_index::TermIndex;
use crate::segment::descriptors::Descriptors;
use crate::segment::format::{
    FileKind, RECENT_STATE_NAME, SEGMENT_HEADER_BYTES, decode_header, file_name, parse_name,
};
use crate::segment::index_file::decode_summary;
use crate::segment::list::SegmentMeta;
use crate::segment::reader::{ScanError, scan};
use crate::segment::sparse_index::SparseIndex;
use crate::segment::state_file;
use crate::segment::unsynced::UnsyncedWrites;

/// The changes that recovery is allowed to make to the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecoveryMode {
    /// Change nothing.
    ReadOnly,
    /// Truncate invalid unsynced data and remove obsolete files.
    Normal,
    /// Like `Normal`, but damage before the newest segment is left for the healer.
    Healing,
    /// Like `Normal`, but also discard damaged entries and all entries after them.
    AcceptLoss,
}

impl RecoveryMode {
    /// Whether a read that failed with `error` leaves its file to the healer, instead of failing the startup.
    pub(crate) fn heals(self, error: &io::Error) -> bool {
        self == Self::Healing && is_read_fault(error)
    }
}

/// The files of a group as found.
pub(crate) struct RecoveredSegments {
    pub(crate) list: Vec<SegmentMeta>,
    pub(crate) states: Vec<LogPosition>,
    pub(crate) has_recent_state: bool,
    pub(crate) terms: TermIndex,
    /// Where written entries end.
    pub(crate) written: LogPosition,
    /// Whether the last file continues after `written`, because the journal refers to that part.
    pub(crate) is_untrimmed: bool,
    pub(crate) damage: Option<Damage>,
    pub(crate) compaction: Option<Box<RecoveredCompaction>>,
    pub(crate) suspects: Suspects,
    pub(crate) unsynced: UnsyncedWrites,
}

impl RecoveredSegments {
    /// A log of which no file has been read.
    pub(crate) fn none(image: &RaftGroupImage) -> Self {
        Self {
            list: Vec::new(),
            states: Vec::new(),
            has_recent_state: false,
            terms: TermIndex::default(),
            written: image.start,
            is_untrimmed: false,
            damage: None,
            compaction: None,
            suspects: Suspects::default(),
            unsynced: UnsyncedWrites::default(),
        }
    }
}

/// Reads the directory of a group.
pub(crate) fn recover_segments(
    vfs: &dyn Vfs,
    dir: &Path,
    replay: &RaftGroupReplay,
    slots: &SlotFiles<'_>,
    descriptors: &Descriptors,
    mode: RecoveryMode,
) -> io::Result<RecoveredSegments> {
    let image = &replay.image;
    let entries = match vfs.list(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(error),
    };

    let mut named: BTreeSet<(FileKind, LogIndex)> = entries
        .iter()
        .filter_map(|entry| parse_name(&entry.name))
        .map(|(index, kind)| (kind, index))
        .collect();
    let logs = named.iter().filter(|(kind, _)| *kind == FileKind::Log);
    let logs: Vec<LogIndex> = logs.map(|(_, index)| *index).collect();
    restore_marker(vfs, dir, replay, mode, &mut named)?;

    let mut suspects = Suspects::default();
    let compaction = recover_compaction(vfs, dir, &entries, image.id, mode, &mut suspects)?;
    let mut recovery = Recovery {
        vfs,
        dir,
        image,
        mode,
        out: RecoveredSegments {
            compaction,
            suspects,
            has_recent_state: entries.iter().any(|entry| entry.name == RECENT_STATE_NAME),
            ..RecoveredSegments::none(image)
        },
        skipped: None,
        replay,
        slots,
        descriptors,
        last_reference: replay.last_reference(),
        marked: logs
            .last()
            .copied()
            .filter(|last| named.contains(&(FileKind::Uncommitted, *last))),
    };

    recovery.take_segments(&logs)?;
    recovery.check_synced_end();
    recovery.remove_leftovers(&mut named)?;
    recovery.take_states(&named)?;
    recovery.check_start_state();
    recovery.prepare_healing(&named, &entries)?;
    Ok(recovery.out)
}

/// Adds the marker of an open segment that the journal refers to, if another program has deleted that empty file.
fn restore_marker(
    vfs: &dyn Vfs,
    dir: &Path,
    replay: &RaftGroupReplay,
    mode: RecoveryMode,
    named: &mut BTreeSet<(FileKind, LogIndex)>,
) -> io::Result<()> {
    let Some(first_index) = replay.last_reference().and_then(|last| last.segment) else {
        return Ok(());
    };
    let is_open = named.contains(&(FileKind::Log, first_index))
        && !named.contains(&(FileKind::Index, first_index));
    if !is_open {
        return Ok(());
    }

    let was_missing = named.insert((FileKind::Uncommitted, first_index));
    if !was_missing || mode == RecoveryMode::ReadOnly {
        return Ok(());
    }

    let path = dir.join(file_name(first_index, FileKind::Uncommitted));
    match vfs.open(&path, OpenMode::CREATE) {
        // The node must start, and the reference stands in for the marker.
        Err(error) if is_out_of_space(&error) => Ok(()),
        created => created.and_then(|_| vfs.sync_dir(dir)),
    }
}

/// The recovery of one group's files, which adds them to `out` in the order of the log.
struct Recovery<'a> {
    vfs: &'a dyn Vfs,
    dir: &'a Path,
    image: &'a RaftGroupImage,
    mode: RecoveryMode,
    out: RecoveredSegments,
    /// The first index of the damaged segment that follows those in `out`, if there is one.
    skipped: Option<LogIndex>,
    replay: &'a RaftGroupReplay,
    slots: &'a SlotFiles<'a>,
    descriptors: &'a Descriptors,
    last_reference: Option<&'a Locator>,
    /// The first index of the segment that may hold uncommitted entries.
    marked: Option<LogIndex>,
}

impl Recovery<'_> {
    /// Adds the segments with the first indexes `logs`, up to the first one that does not continue the log.
    fn take_segments(&mut self, logs: &[LogIndex]) -> io::Result<()> {
        for (nth, &first_index) in logs.iter().enumerate() {
            let next = logs.get(nth + 1).copied();
            let is_purged = next.is_some_and(|next| next <= self.image.start.next_index());
            if is_purged {
                self.remove(&[first_index])?;
                continue;
            }
            if self.take_or_skip(first_index, next)? {
                continue;
            }

            // The files up to a reference were synced, so a crash cannot have left them incomplete.
            let is_synced =
                self.mode != RecoveryMode::AcceptLoss && self.referenced_bytes(first_index) > 0;
            let index = self.out.written.next_index();
            self.note_damage_if(is_synced, Damage::LogGap { index });

            if self.out.damage.is_none() {
                self.remove(&logs[nth..])?;
            }
            break;
        }
        Ok(())
    }

    /// How many bytes of a segment precede the end of the last entry that the journal refers to.
    fn referenced_bytes(&self, first_index: LogIndex) -> u64 {
        match self.last_reference {
            Some(last) if last.segment == Some(first_index) => last.position + u64::from(last.len),
            Some(last) if last.segment > Some(first_index) => u64::MAX,
            Some(_) | None => 0,
        }
    }

    /// Removes what follows the entries of `meta` in its file, unless the journal refers to it.
    fn trim(&mut self, file: &dyn VfsFile, meta: &SegmentMeta) -> io::Result<()> {
        self.out.is_untrimmed = self.referenced_bytes(meta.first.next_index()) > meta.len_bytes;
        if !self.may_write() {
            return Ok(());
        }
        if self.out.is_untrimmed {
            // The worker trims the file later, and a bad sector at the new end would then stop the node.
            return file.read_at(&mut [0], meta.len_bytes - 1).map(drop);
        }

        file.set_len(meta.len_bytes)?;
        // Sync the truncation now, because the segment may be closed without ever being written and synced again.
        file.sync_data()
    }

    fn may_write(&self) -> bool {
        self.mode != RecoveryMode::ReadOnly
    }

    /// Removes the segments with the first indexes `logs`, unless the recovery is read-only.
    fn remove(&self, logs: &[LogIndex]) -> io::Result<()> {
        if !self.may_write() || logs.is_empty() {
            return Ok(());
        }

        for index in logs {
            self.remove_file(*index, FileKind::Log)?;
            self.remove_file(*index, FileKind::Index)?;
        }

        // Make the removal durable, so that a power failure cannot restore stale files next to new ones.
        self.vfs.sync_dir(self.dir)
    }

    /// Removes the index and state files that precede the log, also from `named`. A crash can leave them without their
    /// segments, and an idle log has no next purge that would remove them. Also removes the index file of a segment that
    /// is open again because that file is damaged or incomplete.
    fn remove_leftovers(&self, named: &mut BTreeSet<(FileKind, LogIndex)>) -> io::Result<()> {
        if !self.may_write() || self.out.damage.is_some() {
            return Ok(());
        }

        let start = self.image.start.next_index();
        let oldest = self.out.list.first();
        let first_kept = oldest.map_or(start, |segment| start.min(segment.first.next_index()));
        let open = self.out.list.last().filter(|segment| !segment.sealed);
        let open = open.map(|segment| segment.first.next_index());

        // A purge keeps the initial state too.
        let is_leftover = |(kind, index): &(FileKind, LogIndex)| match kind {
            FileKind::Index => *index < first_kept || Some(*index) == open,
            FileKind::State => *index < first_kept && *index > LogIndex(0),
            FileKind::Log | FileKind::Gaps | FileKind::Uncommitted => false,
        };
        for (kind, index) in named.iter().copied().filter(is_leftover) {
            self.remove_file(index, kind)?;
        }

        named.retain(|name| !is_leftover(name));
        Ok(())
    }

    fn remove_file(&self, index: LogIndex, kind: FileKind) -> io::Result<()> {
        match self.vfs.remove_file(&self.dir.join(file_name(index, kind))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Validates the next segment and adds it to the result. Returns `false` if this segment and
    /// all later ones must be ignored. `next` is the first index of the following segment.
    fn take_segment(&mut self, first_index: LogIndex, next: Option<LogIndex>) -> io::Result<bool> {
        let start = self.image.start.next_index();
        let synced = self.image.synced.next_index();
        let is_strict = self.mode != RecoveryMode::AcceptLoss;

        // The checkpoint describes the synced part of the segment that was active at the time.
        let growing = match &self.image.growing {
            Some(growing) if is_strict && growing.first_index == first_index => Some(growing),
            _ => None,
        };

        // If the log start is at or beyond the position that the last checkpoint synced, any file may be
        // incomplete. A snapshot installation or a purge may have left files that were never fully synced.
        let was_synced = is_strict && start < synced && (growing.is_some() || first_index < synced);
        let must_be_whole = was_synced && growing.is_none();

        let file = self.open_segment(first_index)?;
        if self.may_write() && !must_be_whole {
            self.rewrite_unsynced(&UnsyncedSegment {
                file: &file,
                first_index,
                next,
                growing,
            })?;
        }
        let len_bytes = file.len_bytes()?;

        let Some(first) = read_first(&*file, self.image.id, first_index)? else {
            self.note_damage_if(was_synced, Damage::Checksum { position: 0 });
            return Ok(false);
        };
        let continues_log = match self.out.list.last() {
            Some(previous) => previous.end.id == first.id,
            None => first_index <= start,
        };
        if !continues_log {
            let index = self.out.written.next_index();
            self.note_damage_if(was_synced, Damage::LogGap { index });
            return Ok(false);
        }

        // What the checkpoint or the index file describes need not be scanned.
        let mut meta = SegmentMeta::empty(first);
        if let Some(growing) = growing {
            self.take_checkpointed_part(&mut meta, growing);
            if len_bytes < growing.len_bytes {
                let position = len_bytes;
                self.note_damage_if(was_synced, Damage::Checksum { position });
                return Ok(false);
            }
        } else if was_synced && self.take_summary(&mut meta, len_bytes)? {
            self.push(meta);
            return Ok(true);
        }

        let whole = self.scan_past_holes(&file, &mut meta, len_bytes)?;
        if must_be_whole && !whole {
            let position = meta.len_bytes;
            self.push(meta);
            self.out.damage.get_or_insert(Damage::Checksum { position });
            return Ok(false);
        }

        // A marked file can look whole because of a truncation that an earlier process did not sync.
        if !whole || self.marked == Some(first_index) {
            self.trim(&*file, &meta)?;
        }
        if whole && self.take_summary(&mut meta.clone(), len_bytes)? {
            if !must_be_whole {
                self.write_back_file(first_index, FileKind::Index)?;
            }
            meta.sealed = true;
            meta.index = None;
        }
        self.push(meta);
        Ok(true)
    }

    fn open_segment(&self, first_index: LogIndex) -> io::Result<Arc<dyn VfsFile>> {
        let path = self.dir.join(file_name(first_index, FileKind::Log));
        let mode = if self.may_write() {
            OpenMode::WRITE
        } else {
            OpenMode::READ
        };
        self.vfs.open(&path, mode)
    }

    /// Extends `meta` over the part of its segment that the last checkpoint synced.
    fn take_checkpointed_part(&mut self, meta: &mut SegmentMeta, growing: &GrowingImage) {
        meta.end = self.image.synced;
        meta.len_bytes = growing.len_bytes;
        meta.control_bytes = growing.control_bytes;
        meta.index = Some(SparseIndex::from_saved_points(
            SEGMENT_HEADER_BYTES..growing.len_bytes,
            &growing.older_points,
            &growing.last_points,
        ));
        meta.max_timestamp_ms = growing.max_timestamp_ms;

        self.push_terms(&growing.terms);
    }

    fn push(&mut self, meta: SegmentMeta) {
        self.out.written = meta.end;
        // Only the last segment can be appended to. Mark the previous segment as closed, even if its index file is
        // missing.
        if let Some(last) = self.out.list.last_mut() {
            last.sealed = true;
        }
        self.out.list.push(meta);
    }

    fn push_terms(&mut self, terms: &[(LogIndex, floe_model::Term)]) {
        for (index, term) in terms {
            self.out.terms.push(*index, *term);
        }
    }

    /// Marks the group as damaged if the invalid data `was_synced`. Otherwise a crash explains it.
    fn note_damage_if(&mut self, was_synced: bool, damage: Damage) {
        if was_synced {
            self.out.damage.get_or_insert(damage);
        }
    }

    /// Fills in `meta` from the summary in the segment's index file. Returns `false` if the index
    /// file is missing or does not match the segment.
    fn take_summary(&mut self, meta: &mut SegmentMeta, len_bytes: u64) -> io::Result<bool> {
        let first_index = meta.first.next_index();
        let path = self.dir.join(file_name(first_index, FileKind::Index));
        let bytes = match state_file::read_whole(self.vfs, &path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            // The segment can be scanned instead.
            Err(error) if is_read_fault(&error) => return Ok(false),
            Err(error) => return Err(error),
        };

        let Some((summary, _)) = decode_summary(self.image.id, &bytes) else {
            return Ok(false);
        };
        if summary.first_index != first_index || summary.log_len != len_bytes {
            return Ok(false);
        }

        self.push_terms(&summary.terms);
        meta.end = summary.end;
        meta.len_bytes = len_bytes;
        meta.max_timestamp_ms = summary.max_timestamp_ms;
        meta.control_bytes = summary.control_bytes;
        meta.sealed = true;
        meta.index = None;
        Ok(true)
    }

    /// Scans the entries in the file that follow the part that `meta` already describes, and extends `meta` to
    /// cover them. Returns `true` if the rest of the file is valid.
    fn scan_rest(
        &mut self,
        file: &Arc<dyn VfsFile>,
        meta: &mut SegmentMeta,
        len_bytes: u64,
    ) -> io::Result<bool> {
        let terms = &mut self.out.terms;
        let is_marked = self.marked == Some(meta.first.next_index());
        let mut broken = false;
        let range = meta.len_bytes..len_bytes;
        // Below this index, an entry differs from the journal only if a repair has given it a gap.
        let settled_end = self.replay.settled_end();

        let scanned = scan(&**file, range, |entry, _| {
            let may_be_uncommitted = is_marked && entry.index >= settled_end;
            if !continues(&meta.end, &entry)
                || (may_be_uncommitted && !self.replay.is_committed(&entry))
            {
                broken = true;
                return ControlFlow::Break(());
            }

            terms.push(entry.index, entry.term);
            note_entry(meta, &entry);
            ControlFlow::Continue(())
        });

        match scanned {
            Ok(_) => Ok(!broken),
            Err(ScanError::Damage(_)) => Ok(false),
            Err(ScanError::Io(error)) if self.may_skip(&error, meta.end.next_index()) => Ok(false),
            Err(ScanError::Io(error)) => Err(error),
        }
    }

    /// Whether a read of the entries from `index` on may fail with `error`, because the journal has or names them.
    fn may_skip(&self, error: &io::Error, index: LogIndex) -> bool {
        matches!(self.mode, RecoveryMode::Normal | RecoveryMode::Healing)
            && is_read_fault(error)
            && self.replay.entries.contains_key(&index)
    }

    /// Marks the group as damaged if the recovered segments end before the synced position.
    fn check_synced_end(&mut self) {
        let image = self.image;
        let needed = image.synced.next_index().max(image.start.next_index());
        if self.out.written.next_index() <= image.start.next_index() {
            // Every written entry was purged, so the log continues in a new segment at the log
            // start.
            self.out.written = image.start;
            self.out.list.clear();
        }

        if self.mode != RecoveryMode::AcceptLoss && self.out.written.next_index() < needed {
            let index = self.out.written.next_index();
            self.out.damage.get_or_insert(Damage::LogGap { index });
        }
    }

    /// Returns the log position stored in the state machine snapshot file for `index`, or `None` if the file is
    /// missing or corrupt.
    fn read_state(&self, index: LogIndex) -> io::Result<Option<LogPosition>> {
        let path = self.dir.join(file_name(index, FileKind::State));
        match state_file::read(self.vfs, &path, self.image.id) {
            Err(error) if self.mode.heals(&error) => Ok(None),
            Err(error) if is_read_fault(&error) && self.may_be_torn(index) => Ok(None),
            read => Ok(read?.map(|(position, _)| position)),
        }
    }

    /// Whether a crash or a failed writeback explains an invalid state file for `index`.
    fn may_be_torn(&self, index: LogIndex) -> bool {
        self.image.kind == LogKind::Data
            && index >= self.image.synced.next_index()
            && index > self.image.start.next_index()
    }

    /// Adds the positions of the usable state files, and removes those that a crash has torn.
    fn take_states(&mut self, named: &BTreeSet<(FileKind, LogIndex)>) -> io::Result<()> {
        let boundaries: Vec<LogPosition> = self
            .out
            .list
            .iter()
            .flat_map(|segment| [segment.first, segment.end])
            .chain([self.image.start])
            .collect();

        let is_data = self.image.kind == LogKind::Data;
        let files = named.iter().filter(|(kind, _)| *kind == FileKind::State);
        for (_, index) in files {
            let boundary = boundaries.iter().find(|at| at.next_index() == *index);
            // A snapshot file is written after the last entry that it covers, so the file can be unsynced even if
            // that entry is synced.
            let unsynced = *index >= self.image.synced.next_index();
            if unsynced {
                self.write_back_file(*index, FileKind::State)?;
            }
            let position = match boundary {
                Some(at) if is_data && !unsynced => Some(*at),
                _ => self.read_state(*index)?,
            };

            match position.filter(|position| position.next_index() == *index) {
                Some(position) => self.out.states.push(position),
                None if self.may_be_torn(*index) && self.may_write() => {
                    // The snapshot file is torn, or reflects entries that were lost in a crash. Remove the file
                    // now. Once later entries are synced, a future recovery would trust the file without reading
                    // it.
                    let path = self.dir.join(file_name(*index, FileKind::State));
                    self.vfs.remove_file(&path)?;
                    self.vfs.sync_dir(self.dir)?;
                }
                None => {}
            }
        }
        Ok(())
    }

    /// Checks that a state file covers the purged entries. A missing one is left to the healer, or else is damage.
    fn check_start_state(&mut self) {
        let start = self.image.start.next_index();
        let is_covered = self
            .out
            .states
            .iter()
            .any(|state| state.next_index() >= start);
        if start == LogIndex(0) || is_covered {
            return;
        }

        if self.mode == RecoveryMode::Healing {
            self.out.states.push(self.image.start);
            self.out.suspects.add(GroupFile::State(start));
        } else {
            self.out
                .damage
                .get_or_insert(Damage::StateMissing { index: start });
        }
    }
}

/// Reads a segment header and returns the position before the first entry. Returns `None` if the
/// header is corrupt or belongs to another group or index.
fn read_first(
    file: &dyn VfsFile,
    group: RaftGroupId,
    first_index: LogIndex,
) -> io::Result<Option<LogPosition>> {
    let mut bytes = [0; SEGMENT_HEADER_BYTES as usize];
    let read = file.read_at(&mut bytes, 0)?;

    match decode_header(&bytes[..read]) {
        Some((id, first)) if id == group && first.next_index() == first_index => Ok(Some(first)),
        _ => Ok(None),
    }
}
