//! Checks one file of a group against its checksums, in steps that the caller can pace.
//!
//! Invariant: a check reads the disk and not the page cache. It changes nothing, and a file that is replaced or removed
//! meanwhile only makes it report damage that the next check does not confirm.

use std::io;
use std::sync::Arc;

use floe_model::{LogIndex, Term};
use floe_record::Entry;

use crate::background::segment_write::note_entry;
use crate::log::core::RaftGroupCore;
use crate::log::healing::suspects::GroupFile;
use crate::segment::disk_reader::{DiskReader, WINDOW_BYTES};
use crate::segment::format::{FileKind, SEGMENT_HEADER_BYTES, decode_header, file_name};
use crate::segment::index_file;
use crate::segment::list::SegmentMeta;
use crate::segment::state_file;
use crate::segment::survey::{Hole, Piece, Survey};
use crate::shared::Node;
use crate::{CompactionError, StoreError};

/// The description of a segment, as its entries and holes add up to it.
#[derive(Clone)]
pub(crate) struct Contents {
    pub(crate) meta: SegmentMeta,
    /// The first readable entry of each term.
    pub(crate) terms: Vec<(LogIndex, Term)>,
    pub(crate) holes: Vec<Hole>,
    /// The runs of gap entries that `floe log repair` has put in the place of lost ones.
    pub(crate) gaps: Vec<Hole>,
}

impl Contents {
    pub(crate) fn new(expected: &SegmentMeta) -> Self {
        Self {
            meta: SegmentMeta::empty(expected.first),
            terms: Vec::new(),
            holes: Vec::new(),
            gaps: Vec::new(),
        }
    }

    pub(crate) fn add_entry(&mut self, entry: &Entry) {
        let position = self.meta.len_bytes;
        note_entry(&mut self.meta, entry);

        if self.terms.last().is_none_or(|(_, term)| *term < entry.term) {
            self.terms.push((entry.index, entry.term));
        }
        if entry.is_gap() {
            self.add_gap(entry, position);
        }
    }

    /// Adds the gap `entry`, which starts at `position`, to the last run of gaps, or begins a new run.
    fn add_gap(&mut self, entry: &Entry, position: u64) {
        match self.gaps.last_mut() {
            Some(run) if run.indexes.end == entry.index => {
                run.indexes.end = entry.index.next();
                run.offsets.end = entry.next_offset();
                run.bytes.end = self.meta.len_bytes;
            }
            _ => self.gaps.push(Hole {
                indexes: entry.index..entry.index.next(),
                offsets: entry.base_offset..entry.next_offset(),
                bytes: position..self.meta.len_bytes,
            }),
        }
    }

    /// Adds a hole that starts at the current end.
    pub(crate) fn add_hole(&mut self, hole: Hole) {
        self.meta.len_bytes = hole.bytes.end;
        self.holes.push(hole);
    }
}

/// The result of checking a segment.
pub(crate) struct SegmentReport {
    pub(crate) contents: Contents,
    /// Whether the disk failed to return some of the `.log` file.
    pub(crate) has_read_errors: bool,
    /// Whether the `.log` file has a bad header or a wrong length.
    pub(crate) is_malformed: bool,
    pub(crate) is_index_bad: bool,
}

/// A check in progress.
pub(crate) enum Check {
    Segment(Box<SegmentCheck>),
    Checksum(ChecksumCheck),
}

/// Verifies a segment of the Raft log entry by entry.
pub(crate) struct SegmentCheck {
    survey: Survey,
    pub(crate) report: SegmentReport,
}

/// Compares the CRC of a file from `position` on.
pub(crate) struct ChecksumCheck {
    reader: DiskReader,
    position: u64,
    crc: u32,
    expected: Option<u32>,
}

/// What one step of a check has done.
pub(crate) struct CheckStep {
    pub(crate) read_bytes: u64,
    pub(crate) is_last: bool,
}

impl SegmentCheck {
    fn step(&mut self) -> CheckStep {
        let contents = &mut self.report.contents;
        let start = contents.meta.len_bytes;

        let mut is_last = false;
        while !is_last && contents.meta.len_bytes < start + WINDOW_BYTES as u64 {
            match self.survey.next() {
                Some(Piece::Entry(entry, _)) => contents.add_entry(&entry),
                Some(Piece::Hole(hole)) => contents.add_hole(hole),
                None => {
                    self.report.has_read_errors = self.survey.reader.has_read_errors();
                    is_last = true;
                }
            }
        }

        CheckStep {
            read_bytes: contents.meta.len_bytes - start,
            is_last,
        }
    }
}

impl ChecksumCheck {
    fn step(&mut self) -> CheckStep {
        let left_bytes = self.reader.len_bytes().saturating_sub(self.position);
        let read_bytes = left_bytes.min(WINDOW_BYTES as u64);

        let part = self.reader.read(self.position, read_bytes as usize);
        self.crc = crc32c::crc32c_append(self.crc, &part);
        self.position += read_bytes;

        CheckStep {
            read_bytes,
            is_last: read_bytes == left_bytes,
        }
    }
}

impl Check {
    /// Returns `None` if the file no longer belongs to the log.
    fn start(node: &Node, group: &RaftGroupCore, file: GroupFile) -> io::Result<Option<Self>> {
        let dir = node.group_dir(group.id);
        let open = || DiskReader::open(&*node.vfs, &dir.join(file.name()));

        let check = match file {
            GroupFile::Segment(first_index) => {
                let Some(meta) = group.segment_at(first_index) else {
                    return Ok(None);
                };
                let index_path = dir.join(file_name(first_index, FileKind::Index));
                let index = DiskReader::open(&*node.vfs, &index_path)?;
                Self::of_segment(group, &meta, open()?, index)
            }
            GroupFile::State(index) => {
                if group.state_at(index).is_none() {
                    return Ok(None);
                }
                let mut reader = open()?;
                let header = reader.read(0, state_file::HEADER_BYTES);
                let (crc, expected) = state_file::checksums(group.id, index, &header);
                Self::Checksum(ChecksumCheck {
                    reader,
                    position: header.len() as u64,
                    crc,
                    expected,
                })
            }
            GroupFile::Manifest | GroupFile::Compacted(_) => {
                let Some(expected) = group.compacted_crc(file) else {
                    return Ok(None);
                };
                Self::Checksum(ChecksumCheck {
                    reader: open()?,
                    position: 0,
                    crc: 0,
                    expected: Some(expected),
                })
            }
        };
        Ok(Some(check))
    }

    /// Checks a segment's header, length and index file, and leaves its entries to the steps.
    fn of_segment(
        group: &RaftGroupCore,
        meta: &SegmentMeta,
        mut log: DiskReader,
        mut index: DiskReader,
    ) -> Self {
        let header = decode_header(&log.read(0, SEGMENT_HEADER_BYTES as usize));
        let is_ours = header.is_some_and(|(id, first)| id == group.id && first.id == meta.first.id);
        let is_longer = meta.sealed && log.len_bytes() > meta.len_bytes;

        // An index is far smaller than its segment, so a longer file is not worth reading.
        let bytes = index.read(0, index.len_bytes().min(meta.len_bytes + 4096) as usize);
        let summary = index_file::decode_summary(group.id, &bytes);
        let is_index_intact = !index.has_failed()
            && index_file::decode_points(group.id, &bytes).is_some()
            && summary.is_some_and(|(summary, _)| {
                summary.log_len == meta.len_bytes && summary.end.id == meta.end.id
            });

        let report = SegmentReport {
            contents: Contents::new(meta),
            has_read_errors: false,
            is_malformed: !is_ours || is_longer || log.len_bytes() < meta.len_bytes,
            is_index_bad: meta.sealed && !is_index_intact,
        };
        let survey = Survey::new(log, &meta.first, &meta.end, meta.len_bytes);
        Self::Segment(Box::new(SegmentCheck { survey, report }))
    }

    /// Checks the next part of the file.
    fn step(&mut self) -> CheckStep {
        match self {
            Self::Segment(check) => check.step(),
            Self::Checksum(check) => check.step(),
        }
    }

    /// Whether the finished check has found nothing to heal in a log that starts at `start`.
    pub(crate) fn is_clean(&self, start: LogIndex) -> bool {
        match self {
            Self::Segment(check) => {
                let report = &check.report;
                if report.has_read_errors || report.is_malformed || report.is_index_bad {
                    return false;
                }

                // Purged entries need no healing.
                let mut missing = report.contents.holes.iter().chain(&report.contents.gaps);
                missing.all(|hole| hole.indexes.end <= start)
            }
            Self::Checksum(check) => {
                !check.reader.has_failed() && Some(check.crc) == check.expected
            }
        }
    }
}

impl RaftGroupCore {
    /// The segment that starts at `first_index`, without its index.
    pub(crate) fn segment_at(&self, first_index: LogIndex) -> Option<SegmentMeta> {
        let state = self.lock();
        let segment = state.segments.by_index(first_index)?;
        if state.deleted || segment.first.next_index() != first_index {
            return None;
        }

        Some(SegmentMeta {
            index: None,
            ..*segment
        })
    }

    /// Runs a blocking `read` among the node's other reads of segments.
    pub(crate) async fn read_blocking<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&Node, &Self) -> io::Result<T> + Send + 'static,
    ) -> Result<T, CompactionError> {
        let node = self.node().map_err(|_| StoreError::Closed)?;
        let blocking_node = node.clone();
        let group = self.clone();
        let done = node.read_in_background(move || read(&blocking_node, &group));

        let outcome = done.await.map_err(|_| StoreError::Closed)?;
        Ok(outcome.map_err(|source| StoreError::Io {
            path: node.group_dir(self.id),
            source: Arc::new(source),
        })?)
    }

    /// Starts a check of `file`. Returns `None` if the file no longer belongs to the log.
    pub(crate) async fn start_check(
        self: &Arc<Self>,
        file: GroupFile,
    ) -> Result<Option<Check>, CompactionError> {
        self.read_blocking(move |node, group| Check::start(node, group, file))
            .await
    }

    /// Performs one step of `check` on the blocking pool, and returns the check for the next step.
    pub(crate) async fn continue_check(
        self: &Arc<Self>,
        mut check: Check,
    ) -> Result<(Check, CheckStep), CompactionError> {
        self.read_blocking(move |_, _| {
            let step = check.step();
            Ok((check, step))
        })
        .await
    }

    /// Checks `file` without pauses. Returns `None` if the file no longer belongs to the log.
    pub(crate) async fn check(
        self: &Arc<Self>,
        file: GroupFile,
    ) -> Result<Option<Check>, CompactionError> {
        let Some(mut check) = self.start_check(file).await? else {
            return Ok(None);
        };

        loop {
            let (advanced, step) = self.continue_check(check).await?;
            if step.is_last {
                return Ok(Some(advanced));
            }
            check = advanced;
        }
    }

    /// Whether `file`, which is not a segment of the Raft log, is intact or no longer needed.
    pub(crate) async fn is_sound(
        self: &Arc<Self>,
        file: GroupFile,
    ) -> Result<bool, CompactionError> {
        let check = self.check(file).await?;
        Ok(check.is_none_or(|check| check.is_clean(LogIndex(0))))
    }
}
