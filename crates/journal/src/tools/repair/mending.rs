//! Rewrites the files of one damaged log, so that crash recovery can read as much of it as possible. The functions
//! block.
//!
//! Invariants:
//! - A segment is replaced atomically, and only by one that has all of its readable entries, unless the log has to end
//!   within it.
//! - Only the planned segments remain, so crash recovery meets no bad sector.

use std::collections::BTreeMap;
use std::io;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{OpenMode, Vfs, VfsFile};
use floe_model::{LogId, LogIndex, Offset};
use floe_record::{Entry, EntryBody, LostMarkers, StampedBatch, gap_batches};

use super::layout::{Outline, Part, PlannedSegment, Planner, after, before, replacements};
use super::{GapPolicy, LogPlan, LogStart, ReadableLog};
use crate::LogKind;
use crate::background::checkpoint_image::RaftGroupImage;
use crate::compacted::manifest::{MANIFEST_NAME, Manifest};
use crate::crash_recovery::group::SlotFiles;
use crate::crash_recovery::replay::RaftGroupReplay;
use crate::crash_recovery::rescue;
use crate::log::position::LogPosition;
use crate::segment::disk_reader::DiskReader;
use crate::segment::format::{FileKind, SEGMENT_HEADER_BYTES, encode_header, file_name};
use crate::segment::reader::{ScanError, scan};
use crate::segment::state_file;

/// How many bytes of a new file are written at once.
const WRITE_BYTES: usize = 1 << 20;

/// The changes that one log needs.
pub(super) struct Mending {
    image: RaftGroupImage,
    outline: Outline,
    segments: Vec<PlannedSegment>,
    /// The entries that continue the segments. It is empty if the journal and the rescue file have them already.
    rescued: Vec<Entry>,
    /// The last entry that the log is known to have had.
    pub(super) newest: Option<LogId>,
    /// The first entry that is partly or completely replaced.
    pub(super) first_gap: Option<LogIndex>,
    /// The offsets of each gap batch.
    pub(super) gaps: Vec<Range<Offset>>,
}

impl Mending {
    /// Reads the whole log. With `lists_old_gaps`, the result also has the gaps of earlier repairs.
    pub(super) fn plan(
        vfs: &dyn Vfs,
        dir: &Path,
        (replay, slots): (&RaftGroupReplay, &SlotFiles<'_>),
        policy: GapPolicy,
        lists_old_gaps: bool,
        is_journal_damaged: bool,
    ) -> io::Result<Self> {
        let image = replay.image.clone();
        let outline = Outline::read(vfs, dir, &image)?;
        let limit = match (image.kind, policy) {
            // Entries that a snapshot covers are not needed. The repair purges them.
            (LogKind::State, _) => outline.intact_states.last().copied().unwrap_or_default(),
            (LogKind::Data, GapPolicy::Never) => LogIndex(0),
            (LogKind::Data, _) => replay.settled_end(),
        };
        let planner = Planner::plan(vfs, dir, &outline, replay, limit)?;
        let (segments, end) = (planner.segments, planner.end);
        let mut later = in_journal(vfs, dir, replay, slots, end.next_index())?;
        let uses_segments = replay.last_reference().is_some() || !planner.unconfirmed.is_empty();
        if is_journal_damaged {
            // The frames of these entries may be lost. They count as uncommitted, so Raft can still replace them.
            for entry in planner.unconfirmed {
                if !replay.entries.contains_key(&entry.index) {
                    later.entry(entry.index).or_insert(entry);
                }
            }
        }
        let listed = replay.entries.values().map(|locator| locator.id);
        let newest = later.values().map(Entry::log_id).chain(listed).max();
        let mut rescued = match image.kind == LogKind::Data && policy == GapPolicy::Anywhere {
            true => bridged(end, later, &outline),
            false => later.into_values().collect(),
        };
        if !uses_segments && !rescued.iter().any(Entry::is_gap) {
            rescued.clear();
        }
        let mut mending = Self {
            newest: newest.max(end.id).max(image.synced.id),
            first_gap: None,
            gaps: Vec::new(),
            image,
            outline,
            segments,
            rescued,
        };
        if mending.image.kind == LogKind::Data {
            mending.list_gaps(lists_old_gaps);
        }
        Ok(mending)
    }

    fn list_gaps(&mut self, lists_old_gaps: bool) {
        let (mut first_gap, mut gaps) = (None, Vec::new());
        let mut note = |entry: &Entry| {
            if entry.is_gap() {
                first_gap.get_or_insert(entry.index);
                let lost = entry.batches().iter().filter(|batch| batch.is_gap());
                gaps.extend(lost.map(|batch| batch.base_offset()..batch.next_offset()));
            }
        };
        let listed = self
            .segments
            .iter()
            .filter(|one| one.is_changed || lists_old_gaps);
        for part in listed.flat_map(|segment| &segment.parts) {
            match part {
                Part::Kept(_) => {}
                Part::Replaced(entry) => note(entry),
                Part::Lost(from, to) => {
                    replacements(*from, *to, &self.outline.terms).for_each(|entry| note(&entry));
                }
            }
        }
        self.rescued.iter().for_each(note);
        (self.first_gap, self.gaps) = (first_gap, gaps);
    }

    /// The replacement for the state at the start of a partition's log, if that is lost and can be replaced.
    pub(super) fn new_start_state(
        &self,
        vfs: &dyn Vfs,
        dir: &Path,
        plan: &LogPlan,
    ) -> Option<Bytes> {
        let (start, states) = (self.image.start, &self.outline.intact_states);
        let encode = plan.start_state.as_ref()?;
        let id = start.id.filter(|_| !states.contains(&start.next_index()))?;

        let manifest = state_file::read_whole(vfs, &dir.join(MANIFEST_NAME)).ok();
        let manifest = manifest.and_then(|bytes| Manifest::decode(self.image.id, &bytes));
        let described = LogStart {
            id,
            next_offset: start.next_offset,
            first_offset: manifest
                .map_or(start.next_offset, |it| it.coverage.first_offset)
                .min(start.next_offset),
            has_later_state: states.last() > Some(&start.next_index()),
        };
        encode(described)
    }

    /// Changes the files.
    pub(super) fn carry_out(&self, vfs: &dyn Vfs, dir: &Path, plan: &LogPlan) -> io::Result<()> {
        vfs.create_dir_all(dir)?;
        for index in &self.outline.broken_states {
            vfs.remove_file(&dir.join(file_name(*index, FileKind::State)))?;
        }
        if let Some(state) = self.new_start_state(vfs, dir, plan) {
            let start = self.image.start;
            let name = file_name(start.next_index(), FileKind::State);
            let mut file = NewFile::create(vfs, dir, name)?;
            file.buffer = state_file::encode(self.image.id, &start, &state);
            file.finish()?;
        }
        // This comes first, because a rewritten segment lacks the entries that may be uncommitted.
        if !self.rescued.is_empty() {
            let mut file = NewFile::create(vfs, dir, rescue::RESCUE_FILE.to_owned())?;
            self.rescued
                .iter()
                .try_for_each(|entry| file.push(&founded(entry.clone(), plan)))?;
            file.finish()?;
        }
        for segment in &self.segments {
            let is_refined = |part: &Part| match part {
                Part::Replaced(entry) => refined(entry, &plan.markers) != *entry,
                Part::Kept(_) | Part::Lost(..) => false,
            };
            if segment.is_changed || segment.parts.iter().any(is_refined) {
                self.rewrite(vfs, dir, segment, plan)?;
            }
        }

        for index in self.outline.unplanned_logs(&self.segments) {
            remove_index_file(vfs, dir, index)?;
            vfs.remove_file(&dir.join(file_name(index, FileKind::Log)))?;
        }

        vfs.sync_dir(dir)?;
        dir.parent().map_or(Ok(()), |groups| vfs.sync_dir(groups))
    }

    fn rewrite(
        &self,
        vfs: &dyn Vfs,
        dir: &Path,
        segment: &PlannedSegment,
        plan: &LogPlan,
    ) -> io::Result<()> {
        let first_index = segment.first.next_index();
        let name = file_name(first_index, FileKind::Log);
        let path = dir.join(&name);
        let mut old = DiskReader::open(vfs, &path)?;
        let mut file = NewFile::create(vfs, dir, name)?;
        file.buffer
            .extend(encode_header(self.image.id, &segment.first));
        let mut has_gaps = false;
        for part in &segment.parts {
            has_gaps |= !matches!(part, Part::Kept(_));
            match part {
                Part::Kept(bytes) => file.copy(&mut old, bytes.clone())?,
                Part::Replaced(entry) => file.push(&refined(entry, &plan.markers))?,
                Part::Lost(from, to) => replacements(*from, *to, &self.outline.terms)
                    .try_for_each(|entry| file.push(&founded(entry, plan)))?,
            }
        }
        // The positions in the index file no longer hold. The first read builds it again.
        remove_index_file(vfs, dir, first_index)?;
        if has_gaps && self.image.kind == LogKind::Data {
            // This file makes the node ask its peers for the lost entries.
            vfs.open(&path.with_extension("gaps"), OpenMode::CREATE)?
                .sync_data()?;
        }
        vfs.sync_dir(dir)?;
        // A block that has failed only now was copied as zeros. The next repair will find it in the old file.
        file.write_from(1)?;
        let entries = SEGMENT_HEADER_BYTES..file.written_bytes;
        match scan(&*file.file, entries, |_, _| ControlFlow::Continue(())) {
            Ok(_) => file.finish(),
            Err(ScanError::Io(error)) => Err(error),
            Err(ScanError::Damage(_)) => Err(io::Error::other(
                "more data became unreadable; run the repair again",
            )),
        }
    }
}

fn remove_index_file(vfs: &dyn Vfs, dir: &Path, first_index: LogIndex) -> io::Result<()> {
    match vfs.remove_file(&dir.join(file_name(first_index, FileKind::Index))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// The readable entries from `from` on that the journal or the rescue file has.
fn in_journal(
    vfs: &dyn Vfs,
    dir: &Path,
    replay: &RaftGroupReplay,
    slots: &SlotFiles<'_>,
    from: LogIndex,
) -> io::Result<BTreeMap<LogIndex, Entry>> {
    let mut entries = rescue::read(vfs, dir)?.split_off(&from);
    for (index, locator) in replay.entries.range(from..) {
        entries.extend(slots.read(dir, locator)?.map(|entry| (*index, entry)));
    }
    Ok(entries)
}

/// Reads what a repair keeps of a metadata or coordinator log.
pub(super) fn readable_log(
    vfs: &dyn Vfs,
    dir: &Path,
    replay: &RaftGroupReplay,
    slots: &SlotFiles<'_>,
) -> io::Result<ReadableLog> {
    let (mut log, image) = (ReadableLog::default(), &replay.image);
    let outline = Outline::read(vfs, dir, image)?;
    let mut next = outline.intact_states.last().copied().unwrap_or_default();
    let state = state_file::read(vfs, &dir.join(file_name(next, FileKind::State)), image.id)?;
    log.state = state.map(|(_, state)| state);
    let mut entries = in_journal(vfs, dir, replay, slots, next)?;
    for entry in outline.readable_entries(vfs, dir)? {
        entries.extend((entry.index >= next).then_some((entry.index, entry)));
    }
    for entry in entries.into_values() {
        if entry.index == next {
            next = next.next();
            log.entries.push(entry);
        } else if let EntryBody::Membership(membership) = entry.body {
            log.lost_membership = Some(membership);
        }
    }
    Ok(log)
}

/// The entries of `later` with gaps between them.
fn bridged(
    mut end: LogPosition,
    later: BTreeMap<LogIndex, Entry>,
    outline: &Outline,
) -> Vec<Entry> {
    let mut entries = Vec::new();
    for entry in later.into_values() {
        let is_next = entry.index == end.next_index();
        let continues = entry.term >= end.id.unwrap_or_default().term
            && entry.base_offset >= end.next_offset
            && (!is_next || entry.base_offset == end.next_offset);
        if !continues {
            break;
        }
        entries.extend(replacements(end, before(&entry, &end), &outline.terms));
        end = after(&entry);
        entries.push(entry);
    }
    entries
}

/// Restores the first entry of a log, without which its replicas might not know each other.
fn founded(mut entry: Entry, plan: &LogPlan) -> Entry {
    if let Some(founders) = &plan.founders
        && entry.index == LogIndex(0)
        && entry.body == EntryBody::LOST
    {
        entry.body = EntryBody::Membership(founders.clone());
    }
    entry
}

/// `entry` with the payloads of `markers` in its gap batches.
fn refined(entry: &Entry, markers: &BTreeMap<Offset, LostMarkers>) -> Entry {
    let refine = |batch: &StampedBatch| match markers.get(&batch.base_offset()) {
        Some(markers) if batch.is_gap() => gap_batches(
            batch.base_offset()..batch.next_offset(),
            batch.leader_epoch(),
            markers,
        ),
        Some(_) | None => vec![batch.clone()],
    };
    let mut changed = entry.clone();
    if let EntryBody::Data(batches) = &mut changed.body {
        *batches = batches.iter().flat_map(refine).collect();
    }
    match changed.check_limits() {
        Ok(()) => changed,
        Err(_) => entry.clone(),
    }
}

/// A file that is written in pieces, and gets its name only when it is complete.
struct NewFile<'a> {
    vfs: &'a dyn Vfs,
    dir: &'a Path,
    name: String,
    file: Arc<dyn VfsFile>,
    written_bytes: u64,
    buffer: Vec<u8>,
    is_renamed: bool,
}

impl<'a> NewFile<'a> {
    fn create(vfs: &'a dyn Vfs, dir: &'a Path, name: String) -> io::Result<Self> {
        let file = vfs.open(&dir.join(format!("{name}.new")), OpenMode::CREATE)?;
        file.set_len(0)?;
        Ok(Self {
            vfs,
            dir,
            name,
            file,
            written_bytes: 0,
            buffer: Vec::new(),
            is_renamed: false,
        })
    }

    fn push(&mut self, entry: &Entry) -> io::Result<()> {
        entry.encode_into(&mut self.buffer);
        self.write_from(WRITE_BYTES)
    }

    fn copy(&mut self, old: &mut DiskReader, bytes: Range<u64>) -> io::Result<()> {
        for position in bytes.clone().step_by(WRITE_BYTES) {
            let len_bytes = (bytes.end - position).min(WRITE_BYTES as u64) as usize;
            self.buffer
                .extend_from_slice(&old.read(position, len_bytes));
            self.write_from(WRITE_BYTES)?;
        }
        Ok(())
    }

    /// Writes the buffer if it has at least `min_bytes`.
    fn write_from(&mut self, min_bytes: usize) -> io::Result<()> {
        if self.buffer.len() >= min_bytes {
            self.file.write_at(&self.buffer, self.written_bytes)?;
            self.written_bytes += self.buffer.len() as u64;
            self.buffer.clear();
        }
        Ok(())
    }

    fn finish(mut self) -> io::Result<()> {
        self.write_from(1)?;
        self.file.sync_data()?;
        self.vfs
            .rename(&self.temporary_path(), &self.dir.join(&self.name))?;
        self.is_renamed = true;
        self.vfs.sync_dir(self.dir)
    }

    fn temporary_path(&self) -> PathBuf {
        self.dir.join(format!("{}.new", self.name))
    }
}

impl Drop for NewFile<'_> {
    fn drop(&mut self) {
        // An incomplete file may have filled the disk. If it cannot be removed, the next repair overwrites it.
        if !self.is_renamed {
            drop(self.vfs.remove_file(&self.temporary_path()));
        }
    }
}
