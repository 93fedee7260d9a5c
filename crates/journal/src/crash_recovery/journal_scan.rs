//! Scans the live journal segments in order and distinguishes torn writes from corruption.
//!
//! Invariants:
//! - If a segment has a successor, the successor's `first_lsn` gives the segment's exact length,
//!   and every bundle up to that length must be valid.
//! - In the newest segment, an invalid bundle with no valid bundle after it is a torn write. It was
//!   never acknowledged and is ignored. If a valid bundle follows, the invalid one is damage.
//! - A segment that ends before the extent that `node.meta` records has lost its end, which is damage. The journal
//!   continues after the lost range, so that every later scan finds the gap too.
//! - A frame with a corrupt payload damages only its own group. An unreadable range may have held
//!   frames of any group.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use floe_env::{OpenMode, Vfs, VfsFile};
use floe_model::NodeUuid;

use crate::Damage;
use crate::io_failure::is_read_fault;
use crate::node_meta::JournalExtent;
use crate::wal::aligned_buffer::AlignedBuffer;
use crate::wal::bundle::{BUNDLE_HEADER_BYTES, BundleView};
use crate::wal::file_header::{HeaderReading, JOURNAL_BLOCK_BYTES, SegmentHeader};
use crate::wal::frame::FrameHeader;

/// Bytes of one read.
const READ_BYTES: usize = 4 << 20;

/// A file in the journal directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JournalFile {
    pub(crate) slot: u32,
    pub(crate) path: PathBuf,
    pub(crate) len_bytes: u64,
    /// The segment header, or `None` if the file is unused or a checkpoint has freed it.
    pub(crate) header: Option<SegmentHeader>,
    /// The leading bytes of the file from which `header` was decoded.
    pub(crate) start: Vec<u8>,
}

/// An item that the scan of a journal segment reports.
pub(crate) enum ScanItem<'a> {
    /// A valid journal frame: its header, its payload and the payload's position in the file.
    Frame(&'a FrameHeader, &'a [u8], u64),
    /// A frame whose payload is damaged, and the payload's position.
    DamagedFrame(&'a FrameHeader, Damage, u64),
    /// An unreadable byte range of the journal, which may have held records of any Raft group, and its end.
    DamagedStretch(Damage, u64),
}

/// The end of the valid data in a journal segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentEnd {
    pub(crate) lsn: u64,
    /// The CRC of the last bundle in the segment, or `None` if unknown.
    pub(crate) last_crc: Option<u32>,
}

/// The reason why the journal files could not be listed.
pub(crate) enum ListError {
    Io(PathBuf, io::Error),
    Newer(PathBuf, u16),
}

/// Lists the journal files and decodes their headers. Segments older than `scan_from_seq` were
/// freed by a checkpoint and are returned without a header.
pub(crate) fn list_files(
    vfs: &dyn Vfs,
    dir: &Path,
    node_uuid: NodeUuid,
    scan_from_seq: u64,
) -> Result<Vec<JournalFile>, ListError> {
    let entries = match vfs.list(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(ListError::Io(dir.to_owned(), error)),
    };

    let mut files = Vec::new();
    for entry in entries {
        let digits = entry.name.strip_suffix(".seg");
        let Some(slot) = digits.and_then(|digits| digits.parse().ok()) else {
            continue;
        };

        let path = dir.join(&entry.name);
        let io = |error| ListError::Io(path.clone(), error);
        let mut start = read_start(vfs, &path).map_err(io)?;
        let header = match SegmentHeader::decode(&start) {
            HeaderReading::Valid(header) if header.node_uuid == node_uuid => Some(header),
            HeaderReading::Valid(_) => None,
            HeaderReading::Newer(version) => return Err(ListError::Newer(path, version)),
            HeaderReading::Unreadable if start.iter().all(|&byte| byte == 0) => None,
            HeaderReading::Unreadable => {
                let mut whole = AlignedBuffer::default();
                read_file(vfs, &path, 0, &mut whole).map_err(io)?;
                match header_from_bundles(whole.as_slice(), node_uuid, scan_from_seq) {
                    Some((header, bundle_end)) => {
                        start = whole.as_slice()[..bundle_end].to_vec();
                        Some(header)
                    }
                    None => None,
                }
            }
        };

        files.push(JournalFile {
            slot,
            path,
            len_bytes: entry.len_bytes,
            header: header.filter(|header| header.seg_seq >= scan_from_seq),
            start,
        });
    }
    Ok(files)
}

fn read_start(vfs: &dyn Vfs, path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; JOURNAL_BLOCK_BYTES + BUNDLE_HEADER_BYTES];
    let read = vfs.open(path, OpenMode::READ)?.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Reads a whole journal file. Unreadable blocks within the first `obsolete_bytes` are returned as zeros.
///
/// A file without such a part stays in the page cache, because its entries are read again to restore their groups. The
/// others are read with direct I/O if the file system supports it, which is several times faster on a fast disk.
pub(crate) fn read_file(
    vfs: &dyn Vfs,
    path: &Path,
    obsolete_bytes: u64,
    buffer: &mut AlignedBuffer,
) -> io::Result<()> {
    if obsolete_bytes == 0 {
        return read_into_aligned(vfs, path, OpenMode::READ, obsolete_bytes, buffer);
    }

    let direct = OpenMode {
        direct_sync: true,
        ..OpenMode::READ
    };

    match read_into_aligned(vfs, path, direct, obsolete_bytes, buffer) {
        // Direct I/O can be rejected if the file was not prewritten and ends in a partial block.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            read_into_aligned(vfs, path, OpenMode::READ, obsolete_bytes, buffer)
        }
        read => read,
    }
}

fn read_into_aligned(
    vfs: &dyn Vfs,
    path: &Path,
    mode: OpenMode,
    obsolete_bytes: u64,
    buffer: &mut AlignedBuffer,
) -> io::Result<()> {
    let file = vfs.open(path, mode)?;
    let len = usize::try_from(file.len_bytes()?).map_err(io::Error::other)?;
    buffer.prepare(len);
    buffer.pad_to(len);

    let mut at = 0;
    while at < len {
        let end = len.min(at + READ_BYTES);
        let part = &mut buffer.bytes_from(0)[at..end];
        let read = match file.read_at(part, at as u64) {
            Err(error) if is_read_fault(&error) && (at as u64) < obsolete_bytes => {
                read_blocks(&*file, part, at as u64, obsolete_bytes)?
            }
            read => read?,
        };
        if read < end - at {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        at = end;
    }
    Ok(())
}

/// Reads `part` block by block, and returns the number of bytes.
fn read_blocks(
    file: &dyn VfsFile,
    part: &mut [u8],
    at: u64,
    obsolete_bytes: u64,
) -> io::Result<usize> {
    let mut read_bytes = 0;
    for block in part.chunks_mut(JOURNAL_BLOCK_BYTES) {
        let position = at + read_bytes as u64;
        let is_obsolete = position + block.len() as u64 <= obsolete_bytes;

        read_bytes += match file.read_at(block, position) {
            Err(error) if is_obsolete && is_read_fault(&error) => {
                block.fill(0);
                block.len()
            }
            read => read?,
        };
    }
    Ok(read_bytes)
}

/// Reconstructs a torn or corrupt segment header from the segment's first valid bundle, because a bundle's header
/// repeats the same information. Also returns the position at which that bundle ends.
///
/// Bundles that remain from earlier uses of the file have lower sequence numbers and are skipped.
fn header_from_bundles(
    bytes: &[u8],
    node_uuid: NodeUuid,
    scan_from_seq: u64,
) -> Option<(SegmentHeader, usize)> {
    for at in (JOURNAL_BLOCK_BYTES..bytes.len()).step_by(JOURNAL_BLOCK_BYTES) {
        let preceding_bytes = (at - JOURNAL_BLOCK_BYTES) as u64;

        if let Some(bundle) = BundleView::read(&bytes[at..])
            && bundle.header.seg_seq >= scan_from_seq
            && let Some(first_lsn) = bundle.header.first_lsn.checked_sub(preceding_bytes)
        {
            let header = SegmentHeader {
                node_uuid,
                seg_seq: bundle.header.seg_seq,
                first_lsn,
                segment_bytes: u32::try_from(bytes.len()).unwrap_or(u32::MAX),
            };
            let bundle_end = bytes.len().min(at + bundle.header.padded_len as usize);
            return Some((header, bundle_end));
        }
    }
    None
}

/// Reads all frames of one journal segment. `next_first_lsn` is the journal position at which the following
/// segment starts, if there is one. `prev_crc` is the CRC of the last bundle before this segment. `extent` is what
/// the segment is known to have contained.
pub(crate) fn scan_segment(
    bytes: &[u8],
    header: &SegmentHeader,
    next_first_lsn: Option<u64>,
    extent: JournalExtent,
    mut prev_crc: Option<u32>,
    mut found: impl FnMut(ScanItem<'_>),
) -> SegmentEnd {
    let scan = Scan { bytes, header };
    let end = next_first_lsn.map(|lsn| scan.position_of(lsn));

    let mut at = JOURNAL_BLOCK_BYTES;
    while at < bytes.len() && end.is_none_or(|end| at < end) {
        if let Some(view) = scan.bundle_at(at, prev_crc) {
            let next = at + view.header.padded_len as usize;
            let bad = scan.bad_payloads(at, &view);

            // A payload with a bad checksum counts as corruption if the bundle is known to have been durable, or if
            // more data follows it. Otherwise, it indicates a torn write.
            let was_durable = end.is_some() || next <= extent.used_bytes as usize;
            if bad.is_empty() || was_durable || scan.bundle_after(next).is_some() {
                scan.report(at, &view, &bad, &mut found);
                prev_crc = Some(view.crc);
                at = next;
                continue;
            }
        }

        // An invalid bundle is damage if a valid one follows it.
        let Some(next) = scan.bundle_after(at + JOURNAL_BLOCK_BYTES) else {
            break;
        };
        found(ScanItem::DamagedStretch(scan.damage_at(at), next as u64));
        at = next;
        prev_crc = None;
    }

    // The valid bundles may end before the segment is known to end.
    let lost_up_to = end.unwrap_or_else(|| scan.end_min(at, extent));
    if at < lost_up_to {
        found(ScanItem::DamagedStretch(
            scan.damage_at(at),
            lost_up_to as u64,
        ));
        at = lost_up_to;
        prev_crc = None;
    }

    SegmentEnd {
        lsn: header.first_lsn + (at - JOURNAL_BLOCK_BYTES) as u64,
        last_crc: prev_crc,
    }
}

struct Scan<'a> {
    bytes: &'a [u8],
    header: &'a SegmentHeader,
}

impl Scan<'_> {
    fn position_of(&self, lsn: u64) -> usize {
        let inside = lsn.saturating_sub(self.header.first_lsn);
        usize::try_from(inside).unwrap_or(usize::MAX / 2) + JOURNAL_BLOCK_BYTES
    }

    /// Where the newest segment must end at the earliest, if its readable bundles end at `at`.
    fn end_min(&self, at: usize, extent: JournalExtent) -> usize {
        let was_cut =
            extent.is_preallocated && self.bytes.len() < self.header.segment_bytes as usize;
        let used_bytes = extent.used_bytes as usize;

        // More may have followed a lost end, so the range reaches beyond whatever a checkpoint covers.
        if was_cut || at < used_bytes {
            at.max(used_bytes) + JOURNAL_BLOCK_BYTES
        } else {
            at
        }
    }

    fn damage_at(&self, position: usize) -> Damage {
        Damage::Journal {
            seg_seq: self.header.seg_seq,
            position: position as u64,
        }
    }

    /// Returns the bundle at byte position `at`. Returns `None` if its checksum, segment number, LSN or link to the
    /// previous bundle's CRC is wrong for that position.
    fn bundle_at(&self, at: usize, prev_crc: Option<u32>) -> Option<BundleView> {
        let view = BundleView::read(self.bytes.get(at..)?)?;

        let lsn = self.header.first_lsn + (at - JOURNAL_BLOCK_BYTES) as u64;
        let belongs_here =
            view.header.seg_seq == self.header.seg_seq && view.header.first_lsn == lsn;
        let is_chained = prev_crc.is_none_or(|crc| crc == view.header.prev_bundle_crc);
        (belongs_here && is_chained).then_some(view)
    }

    /// Returns the position of the first valid bundle at or after `from`.
    fn bundle_after(&self, from: usize) -> Option<usize> {
        (from..self.bytes.len())
            .step_by(JOURNAL_BLOCK_BYTES)
            .find(|at| self.bundle_at(*at, None).is_some())
    }

    /// Returns the indexes of the bundle's frames whose payload fails its checksum.
    fn bad_payloads(&self, at: usize, view: &BundleView) -> Vec<usize> {
        let mut bad = Vec::new();
        for (frame_index, (frame, range)) in view.frames.iter().enumerate() {
            let payload = &self.bytes[at + range.start..at + range.end];
            if crc32c::crc32c(payload) != frame.payload_crc {
                bad.push(frame_index);
            }
        }
        bad
    }

    /// Passes each frame of the bundle at `at` to `found`. Those whose indexes are in `bad` are reported as damaged.
    fn report(
        &self,
        at: usize,
        view: &BundleView,
        bad: &[usize],
        found: &mut impl FnMut(ScanItem<'_>),
    ) {
        for (frame_index, (frame, range)) in view.frames.iter().enumerate() {
            let position = at + range.start;
            if bad.contains(&frame_index) {
                found(ScanItem::DamagedFrame(
                    frame,
                    self.damage_at(position),
                    position as u64,
                ));
            } else {
                let payload = &self.bytes[position..at + range.end];
                found(ScanItem::Frame(frame, payload, position as u64));
            }
        }
    }
}

/// Returns the journal segments that are still in use, sorted by sequence number. The sequence may have gaps.
pub(crate) fn in_order(files: &[JournalFile]) -> Vec<(&JournalFile, SegmentHeader)> {
    let mut by_seq = BTreeMap::new();
    for file in files {
        if let Some(header) = file.header {
            by_seq.insert(header.seg_seq, (file, header));
        }
    }
    by_seq.into_values().collect()
}
