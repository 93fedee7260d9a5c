//! The `journal.end` file, which records where the acknowledged part of the journal ends.
//!
//! A journal cannot reveal the loss of its own last writes, because they look like writes that never happened. The
//! writer therefore notes its position in this second file. The file is never synced, so that an acknowledgement still
//! costs one sync. After a power failure it may be outdated, and then only proves less.
//!
//! Layout, little-endian, 32 bytes: magic "JEND" u32 | version u16 | is_preallocated u8 | reserved u8 |
//! incarnation u64 | seg_seq u64 | used_bytes u32 | crc32c u32 of bytes 0..28.
//!
//! Invariants:
//! - A position is written after its bundle is durable, and before that bundle is acknowledged, unless recent writes of
//!   this file were slow.
//! - The file counts only if its incarnation is that of `node.meta`. Any later start, also by a release or repair that
//!   does not maintain the file, therefore invalidates it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _};
use floe_env::{OpenMode, Vfs, VfsFile};
use floe_model::Incarnation;

use crate::node_meta::{JournalExtent, NodeMeta};
use crate::segment::state_file::read_whole;
use crate::shared::Node;

const FILE_NAME: &str = "journal.end";
const MAGIC: u32 = u32::from_le_bytes(*b"JEND");
const VERSION: u16 = 1;
const MARK_BYTES: usize = 32;
/// A write to the page cache takes microseconds.
const SLOW_WRITE: Duration = Duration::from_millis(1);
/// Slow writes may take this fraction of the time, plus `SLOW_CREDIT` for a thread that gets no CPU for a moment.
const SLOW_TIME_DIVISOR: u32 = 20;
const SLOW_CREDIT: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct EndMark {
    incarnation: Incarnation,
    seg_seq: u64,
    extent: JournalExtent,
}

impl EndMark {
    fn encode(&self) -> [u8; MARK_BYTES] {
        let mut bytes = [0; MARK_BYTES];
        let mut out = &mut bytes[..];
        out.put_u32_le(MAGIC);
        out.put_u16_le(VERSION);
        out.put_u8(u8::from(self.extent.is_preallocated));
        out.put_u8(0);
        out.put_u64_le(self.incarnation.0);
        out.put_u64_le(self.seg_seq);
        out.put_u32_le(self.extent.used_bytes);
        let crc = crc32c::crc32c(&bytes[..MARK_BYTES - 4]);
        bytes[MARK_BYTES - 4..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = bytes.get(..MARK_BYTES)?;
        let is_known = fields.get_u32_le() == MAGIC && fields.get_u16_le() == VERSION;
        let is_preallocated = fields.get_u8() == 1;
        fields.advance(1);
        let mark = Self {
            incarnation: Incarnation(fields.get_u64_le()),
            seg_seq: fields.get_u64_le(),
            extent: JournalExtent {
                used_bytes: fields.get_u32_le(),
                is_preallocated,
            },
        };
        let is_intact = fields.get_u32_le() == crc32c::crc32c(&bytes[..MARK_BYTES - 4]);
        (is_known && is_intact).then_some(mark)
    }
}

/// The journal writer's handle of the file.
#[derive(Default)]
pub(super) struct EndMarkFile {
    file: Option<Arc<dyn VfsFile>>,
    slow_writes: SlowWrites,
}

/// Limits the time that producers wait for this file where even an unsynced write is slow.
#[derive(Default)]
struct SlowWrites {
    /// When the slow writes so far will have been made up for.
    repaid_at: Duration,
}

impl SlowWrites {
    fn allow_write(&self, now: Duration) -> bool {
        self.repaid_at <= now + SLOW_CREDIT * SLOW_TIME_DIVISOR
    }

    fn note(&mut self, took: Duration, now: Duration) {
        if took >= SLOW_WRITE {
            self.repaid_at = self.repaid_at.max(now) + took * SLOW_TIME_DIVISOR;
        }
    }
}

impl EndMarkFile {
    /// Notes that segment `seg_seq` holds `extent`. A failure is ignored, because the journal is durable without the file,
    /// and the next write tries again.
    pub(super) fn write(&mut self, node: &Node, seg_seq: u64, extent: JournalExtent) {
        let began = node.clock.now();
        if !self.slow_writes.allow_write(began) {
            return;
        }
        if self.file.is_none() {
            let path = node.config.dir.join(FILE_NAME);
            self.file = node.vfs.open(&path, OpenMode::CREATE).ok();
        }
        let mark = EndMark {
            incarnation: node.meta.now().identity.incarnation,
            seg_seq,
            extent,
        };
        if let Some(file) = &self.file {
            drop(file.write_at(&mark.encode(), 0));
        }
        let now = node.clock.now();
        self.slow_writes.note(now.saturating_sub(began), now);
    }
}

/// Adds what the file in `dir` proves to `meta`. A missing, unreadable or damaged file proves nothing.
pub(crate) fn merge_into(meta: &mut NodeMeta, vfs: &dyn Vfs, dir: &Path) {
    let bytes = read_whole(vfs, &dir.join(FILE_NAME)).ok();
    let mark = bytes.and_then(|bytes| EndMark::decode(&bytes));
    if let Some(mark) = mark.filter(|mark| mark.incarnation == meta.identity.incarnation) {
        meta.note_segment(mark.seg_seq, mark.extent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARK: EndMark = EndMark {
        incarnation: Incarnation(5),
        seg_seq: 6,
        extent: JournalExtent {
            used_bytes: 8192,
            is_preallocated: true,
        },
    };

    #[test]
    fn the_layout_is_fixed() {
        let bytes = MARK.encode();
        let fields = b"JEND\x01\0\x01\0\x05\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\0\x20\0\0";
        assert_eq!(&bytes[..28], fields);
        assert_eq!(bytes[28..], crc32c::crc32c(fields).to_le_bytes());
        assert_eq!(EndMark::decode(&bytes), Some(MARK));
    }

    #[test]
    fn a_short_stall_skips_no_write_and_lasting_slowness_skips_most() {
        let written_of_100 = |took: fn(u32) -> u64| {
            let (mut slow, mut count) = (SlowWrites::default(), 0);
            for nth in 0..100 {
                let now = Duration::from_secs(1) * nth;
                if slow.allow_write(now) {
                    slow.note(Duration::from_millis(took(nth)), now);
                    count += 1;
                }
            }
            count
        };
        assert_eq!(
            written_of_100(|nth| if nth % 10 == 0 { 200 } else { 0 }),
            100
        );
        assert_eq!(written_of_100(|_| 1000), 6);
    }

    #[test]
    fn a_torn_or_damaged_file_proves_nothing() {
        for at in 0..MARK_BYTES {
            let mut bytes = MARK.encode();
            assert_eq!(EndMark::decode(&bytes[..at]), None);
            bytes[at] ^= 4;
            assert_eq!(EndMark::decode(&bytes), None);
        }
    }
}
