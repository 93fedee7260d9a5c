//! Positions in the journal. Unlike an LSN, they keep increasing after a restart that finds all segments freed.

use bytes::{Buf as _, BufMut as _};

/// A byte of a journal segment. The default precedes all others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct JournalPosition {
    pub(crate) seg_seq: u64,
    pub(crate) offset_bytes: u64,
}

impl JournalPosition {
    pub(crate) fn new(seg_seq: u64, offset_bytes: u64) -> Self {
        Self {
            seg_seq,
            offset_bytes,
        }
    }

    pub(crate) fn put(self, out: &mut Vec<u8>) {
        out.put_u64_le(self.seg_seq);
        out.put_u64_le(self.offset_bytes);
    }

    pub(crate) fn read(fields: &mut &[u8]) -> Option<Self> {
        Some(Self {
            seg_seq: fields.try_get_u64_le().ok()?,
            offset_bytes: fields.try_get_u64_le().ok()?,
        })
    }
}
