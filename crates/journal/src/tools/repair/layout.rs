//! Plans the segments of a repaired log: which bytes stay, and which entries are replaced by gaps. The functions block.
//!
//! The extent of a loss comes from the intact entries around it, and from the positions in segment headers, index
//! files, state files and the checkpoint image.
//!
//! Invariants:
//! - The planned segments are contiguous in log indexes and in offsets.
//! - Only entries below `limit` are replaced. The plan ends before the first other entry that is unreadable.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;

use floe_env::Vfs;
use floe_model::{LeaderEpoch, LogId, LogIndex, Offset, Term};
use floe_record::{
    ENTRY_HEADER_BYTES, Entry, EntryBody, EntryOutline, LostMarkers, MARKER_BYTES, StampedBatch,
    gap_batches,
};

use crate::background::checkpoint_image::RaftGroupImage;
use crate::crash_recovery::replay::RaftGroupReplay;
use crate::log::position::LogPosition;
use crate::log::term_index::TermIndex;
use crate::segment::disk_reader::DiskReader;
use crate::segment::format::{
    FileKind, SEGMENT_HEADER_BYTES, decode_header, file_name, parse_name,
};
use crate::segment::index_file::decode_summary;
use crate::segment::state_file;
use crate::segment::survey::{Hole, Piece, Survey};

/// Stands in for the end of a segment, which a damaged log cannot be trusted to know.
const FAR_END: LogPosition = LogPosition {
    id: Some(LogId {
        term: Term(0),
        index: LogIndex(u64::MAX - 1),
    }),
    next_offset: Offset(i64::MAX),
    appended_at_ms: 0,
};

/// One part of a planned segment.
pub(super) enum Part {
    /// Intact entries of the segment's present file.
    Kept(Range<u64>),
    /// An entry that is or has a gap.
    Replaced(Entry),
    /// The entries between two positions, which are lost.
    Lost(LogPosition, LogPosition),
}

/// One segment of the repaired log.
pub(super) struct PlannedSegment {
    pub(super) first: LogPosition,
    pub(super) parts: Vec<Part>,
    /// Whether the file must be written again.
    pub(super) is_changed: bool,
}

/// What the files of a group say about its log, apart from the entries.
pub(super) struct Outline {
    logs: BTreeSet<LogIndex>,
    /// The segments that have an `.uncommitted` marker.
    marked: BTreeSet<LogIndex>,
    /// The segments whose header is intact.
    with_header: BTreeSet<LogIndex>,
    /// Known positions between two segments, by the index that follows them.
    boundaries: BTreeMap<LogIndex, LogPosition>,
    pub(super) intact_states: BTreeSet<LogIndex>,
    pub(super) broken_states: Vec<LogIndex>,
    pub(super) terms: TermIndex,
}

impl Outline {
    pub(super) fn read(vfs: &dyn Vfs, dir: &Path, image: &RaftGroupImage) -> io::Result<Self> {
        let files = match vfs.list(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        let mut outline = Self {
            logs: BTreeSet::new(),
            marked: BTreeSet::new(),
            with_header: BTreeSet::new(),
            boundaries: BTreeMap::from([(image.start.next_index(), image.start)]),
            intact_states: BTreeSet::new(),
            broken_states: Vec::new(),
            terms: TermIndex::default(),
        };
        let named = files.iter().filter_map(|file| parse_name(&file.name));
        for (index, kind) in named.collect::<BTreeSet<_>>() {
            let reader = DiskReader::open(vfs, &dir.join(file_name(index, kind)))?;
            outline.take(reader, index, kind, image);
        }
        // The active segment has no index file yet.
        for (index, term) in image.growing.iter().flat_map(|growing| &growing.terms) {
            outline.terms.push(*index, *term);
        }
        Ok(outline)
    }

    /// All readable entries in the segments of a log without records.
    pub(super) fn readable_entries(&self, vfs: &dyn Vfs, dir: &Path) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for &index in &self.logs {
            let id = index.0.checked_sub(1).map(|index| LogId {
                term: Term(0),
                index: LogIndex(index),
            });
            let first = LogPosition {
                id,
                ..LogPosition::ORIGIN
            };
            let reader = DiskReader::open(vfs, &dir.join(file_name(index, FileKind::Log)))?;
            let len_bytes = reader.len_bytes();
            for piece in Survey::new(reader, &first, &FAR_END, len_bytes) {
                if let Piece::Entry(entry, _) = piece {
                    entries.push(entry);
                }
            }
        }
        Ok(entries)
    }

    /// The segment files that are not among `planned`: they are purged, or follow the end of the repaired log.
    pub(super) fn unplanned_logs(&self, planned: &[PlannedSegment]) -> BTreeSet<LogIndex> {
        let mut logs = self.logs.clone();
        for segment in planned {
            logs.remove(&segment.first.next_index());
        }
        logs
    }

    fn take(
        &mut self,
        mut file: DiskReader,
        index: LogIndex,
        kind: FileKind,
        image: &RaftGroupImage,
    ) {
        let mut found = None;
        let len_bytes = file.len_bytes() as usize;
        if kind == FileKind::Log {
            self.logs.insert(index);
            let header = decode_header(&file.read(0, SEGMENT_HEADER_BYTES as usize));
            let header =
                header.filter(|(id, first)| *id == image.id && first.next_index() == index);
            found = header.map(|(_, first)| first);
            self.with_header.extend(found.map(|_| index));
        } else if kind == FileKind::Index {
            if let Some((summary, _)) = decode_summary(image.id, &file.read(0, len_bytes)) {
                for (index, term) in summary.terms {
                    self.terms.push(index, term);
                }
                found = Some(summary.end);
            }
        } else if kind == FileKind::Uncommitted {
            self.marked.insert(index);
        } else if kind == FileKind::State {
            let state = state_file::decode(image.id, &file.read(0, len_bytes));
            found = state.map(|(at, _)| at).filter(|_| !file.has_failed());
            self.intact_states.extend(found.map(|_| index));
            self.broken_states.extend(found.is_none().then_some(index));
        }
        if let Some(position) = found {
            self.boundaries
                .entry(position.next_index())
                .or_insert(position);
        }
    }
}

/// Plans the segments of one log.
pub(super) struct Planner<'a> {
    outline: &'a Outline,
    replay: &'a RaftGroupReplay,
    limit: LogIndex,
    /// The readable entries of the newest segment that are not planned, because they may be uncommitted.
    pub(super) unconfirmed: Vec<Entry>,
    pub(super) segments: Vec<PlannedSegment>,
    /// The end of the planned segments.
    pub(super) end: LogPosition,
}

impl<'a> Planner<'a> {
    pub(super) fn plan(
        vfs: &dyn Vfs,
        dir: &Path,
        outline: &'a Outline,
        replay: &'a RaftGroupReplay,
        limit: LogIndex,
    ) -> io::Result<Self> {
        let image = &replay.image;
        let mut planner = Self {
            outline,
            replay,
            unconfirmed: Vec::new(),
            limit,
            segments: Vec::new(),
            end: image.start,
        };
        // Earlier files hold only purged entries.
        let first = outline.logs.range(..=image.start.next_index()).next_back();
        for &index in outline.logs.range(first.copied().unwrap_or_default()..) {
            let path = dir.join(file_name(index, FileKind::Log));
            let Some(first) = planner.first_of(index, DiskReader::open(vfs, &path)?) else {
                return Ok(planner);
            };
            if index <= image.start.next_index() {
                planner.end = first;
            } else if !planner.bridge(first) {
                return Ok(planner);
            }
            planner.take_file(DiskReader::open(vfs, &path)?, first);
            if index < image.start.next_index()
                && planner.end.next_index() <= image.start.next_index()
            {
                (planner.segments, planner.end) = (Vec::new(), image.start);
            }
        }
        planner.bridge(image.synced);
        Ok(planner)
    }

    /// The position before the segment that starts at `index`, unless that lies within the planned segments.
    fn first_of(&self, index: LogIndex, reader: DiskReader) -> Option<LogPosition> {
        let is_next = index == self.end.next_index();
        if index < self.end.next_index() && !self.segments.is_empty() {
            return None;
        }
        let known = self.outline.boundaries.get(&index).copied();
        known.or(is_next.then_some(self.end)).or_else(|| {
            let Some(previous) = index.0.checked_sub(1) else {
                return Some(LogPosition::ORIGIN);
            };

            let mut first = LogPosition {
                id: Some(LogId {
                    term: self.end.id.unwrap_or_default().term,
                    index: LogIndex(previous),
                }),
                ..self.end
            };
            let len_bytes = reader.len_bytes();
            let mut pieces = Survey::new(reader, &first, &FAR_END, len_bytes);
            if let Some(Piece::Hole(hole)) = pieces.next()
                && hole.offsets.end != FAR_END.next_offset
            {
                first.next_offset = hole.offsets.end;
            }
            Some(first)
        })
    }

    fn take_file(&mut self, reader: DiskReader, first: LogPosition) {
        self.segments.push(PlannedSegment {
            first,
            parts: Vec::new(),
            is_changed: !self.outline.with_header.contains(&first.next_index()),
        });
        let len_bytes = reader.len_bytes();
        let mut pieces = Survey::new(reader, &first, &FAR_END, len_bytes);
        let newest = self.outline.logs.last();
        let is_marked = newest == Some(&first.next_index()) && newest == self.outline.marked.last();
        while let Some(piece) = pieces.next() {
            match piece {
                Piece::Entry(entry, _)
                    if is_marked
                        && entry.index >= self.limit
                        && (!self.unconfirmed.is_empty() || !self.replay.is_committed(&entry)) =>
                {
                    self.unconfirmed.push(entry)
                }
                Piece::Hole(hole) => self.take_hole(&mut pieces.reader, &hole),
                Piece::Entry(entry, position) if self.bridge_within(before(&entry, &self.end)) => {
                    self.take_entry(entry, position);
                }
                Piece::Entry(..) => break,
            }
        }

        // Crash recovery reads the whole file, and stops at a read error.
        pieces.by_ref().for_each(drop);
        if pieces.reader.has_failed() {
            self.last().is_changed = true;
        }
    }

    fn take_entry(&mut self, entry: Entry, position: u64) {
        self.end = after(&entry);
        let bytes = position..position + entry.encoded_len() as u64;
        let parts = &mut self.last().parts;
        match parts.last_mut() {
            _ if entry.batches().iter().any(StampedBatch::is_gap) => {
                parts.push(Part::Replaced(entry))
            }
            Some(Part::Kept(kept)) if kept.end == position => kept.end = bytes.end,
            _ => parts.push(Part::Kept(bytes)),
        }
    }

    /// Keeps the intact batches of the entries at the start of a hole, as long as their headers are intact.
    fn take_hole(&mut self, reader: &mut DiskReader, hole: &Hole) {
        let mut position = hole.bytes.start;
        while position + ENTRY_HEADER_BYTES as u64 <= hole.bytes.end
            && self.end.next_index() < self.limit
            && let Ok(outline) = EntryOutline::read(&reader.read(position, ENTRY_HEADER_BYTES))
            && position + outline.size_bytes as u64 <= hole.bytes.end
            && let Ok((mut entry, size_bytes)) =
                Entry::decode(&reader.read(position, outline.size_bytes))
            && entry.index == self.end.next_index()
            && entry.base_offset == self.end.next_offset
        {
            if let EntryBody::Data(batches) = &mut entry.body {
                *batches = batches.iter().flat_map(intact_or_gap).collect();
            }
            position += size_bytes as u64;
            self.end = after(&entry);
            self.push_changed(Part::Replaced(entry));
        }
    }

    /// Continues the current segment up to `to`. Returns `false` if that takes a gap which is not allowed.
    fn bridge_within(&mut self, to: LogPosition) -> bool {
        if to.next_index() == self.end.next_index() {
            return to.next_offset == self.end.next_offset;
        }
        let is_allowed = (self.end.next_index()..=self.limit).contains(&to.next_index())
            && to.next_offset >= self.end.next_offset;
        // Entries after the synced position are still in the journal, so the gap may end there.
        let synced = self.replay.image.synced;
        if is_allowed {
            self.push_changed(Part::Lost(self.end, to));
            self.end = to;
        } else if (self.end.next_index().next()..to.next_index()).contains(&synced.next_index()) {
            self.bridge_within(synced);
        }
        is_allowed
    }

    /// Continues the log up to `to`, with a new segment in the place of each missing one.
    fn bridge(&mut self, to: LogPosition) -> bool {
        let outline = self.outline;
        while self.end.next_index() < to.next_index().min(self.limit) {
            let next = self.end.next_index();
            let is_begun = self
                .segments
                .last()
                .is_some_and(|last| last.first.next_index() == next);
            if self.segments.is_empty() || (outline.boundaries.contains_key(&next) && !is_begun) {
                self.segments.push(PlannedSegment {
                    first: self.end,
                    parts: Vec::new(),
                    is_changed: true,
                });
            }
            let mut later = outline.boundaries.range(next.next()..to.next_index());
            if !self.bridge_within(later.next().map_or(to, |(_, boundary)| *boundary)) {
                return false;
            }
        }
        self.end.next_index() == to.next_index() && self.end.next_offset == to.next_offset
    }

    fn push_changed(&mut self, part: Part) {
        let segment = self.last();
        segment.parts.push(part);
        segment.is_changed = true;
    }

    fn last(&mut self) -> &mut PlannedSegment {
        let last = self.segments.last_mut();
        last.expect("a segment is planned before its parts")
    }
}

/// The position after `entry`.
pub(super) fn after(entry: &Entry) -> LogPosition {
    LogPosition {
        id: Some(entry.log_id()),
        next_offset: entry.next_offset(),
        appended_at_ms: entry.appended_at_ms,
    }
}

/// The position before `entry`, if the entries since `from` have the term and the time of `from`.
pub(super) fn before(entry: &Entry, from: &LogPosition) -> LogPosition {
    let id = entry.index.0.checked_sub(1).map(|index| LogId {
        // Only a group's first entry has the term 0.
        term: from.id.unwrap_or_default().term.max(Term(index.min(1))),
        index: LogIndex(index),
    });
    LogPosition {
        id,
        next_offset: entry.base_offset,
        appended_at_ms: from.appended_at_ms,
    }
}

/// The entries that take the place of those between two positions. `terms` has the terms that are known.
pub(super) fn replacements(
    from: LogPosition,
    to: LogPosition,
    terms: &TermIndex,
) -> impl Iterator<Item = Entry> {
    let (earliest, latest) = (
        from.id.unwrap_or_default().term,
        to.id.unwrap_or_default().term,
    );
    (from.next_index().0..to.next_index().0).map(move |index| {
        let index = LogIndex(index);
        let mut entry = Entry {
            term: terms.term_at(index).unwrap_or_default().max(earliest),
            index,
            base_offset: from.next_offset,
            // The origin of a log is earlier than its first entry.
            appended_at_ms: from.appended_at_ms.max(0),
            body: EntryBody::LOST,
        };
        if index.next() == to.next_index() {
            (entry.term, entry.appended_at_ms) = (entry.term.max(latest), to.appended_at_ms.max(0));
            let epoch = LeaderEpoch::from_term(entry.term).unwrap_or(LeaderEpoch(-1));
            let batches = gap_batches(
                from.next_offset..to.next_offset,
                epoch,
                &LostMarkers::Unknown,
            );
            if !batches.is_empty() {
                entry.body = EntryBody::Data(batches);
            }
        }
        entry
    })
}

fn intact_or_gap(batch: &StampedBatch) -> Vec<StampedBatch> {
    if batch.crc_is_valid() {
        return vec![batch.clone()];
    }
    // The checksum of the entry's header vouches for the batch's size and offsets, but not for its attributes.
    let may_be_marker = batch.size_bytes() == MARKER_BYTES && batch.offset_count() == 1;
    let was_gap = batch.is_gap() || batch.header().record_count == 0;
    let markers = match may_be_marker || was_gap {
        true => LostMarkers::Unknown,
        false => LostMarkers::None,
    };
    gap_batches(
        batch.base_offset()..batch.next_offset(),
        batch.leader_epoch(),
        &markers,
    )
}
