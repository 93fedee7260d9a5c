//! The frame format. A frame records one change to one Raft group in the journal.
//!
//! Little-endian header of 48 bytes: group u64 | index u64 | term u64 | applied u64 | kind u8 |
//! flags u8 | reserved u16 | len u32 | payload_crc u32 | reserved u32, then `len` payload bytes.
//!
//! `applied` is a commit hint for recovery: the group's highest applied index plus one at the time
//! the frame was queued, or 0 if nothing was applied.
//!
//! Invariants:
//! - The commit hint never exceeds the recovered log, because the entries that it covers are
//!   earlier in the journal.
//! - An APPEND frame never truncates the log. Only `TRUNCATE_FROM`, `LOG_START` and RENEW frames
//!   remove entries from a live group.

use bytes::{Buf as _, BufMut, Bytes};
use floe_model::{LogId, LogIndex, Offset, RaftGroupId, Term};
use floe_record::{ENTRY_HEADER_BYTES, Entry};

use crate::LogKind;
use crate::log::position::LogPosition;

/// Bytes before the payload.
pub(crate) const FRAME_HEADER_BYTES: usize = 48;
/// Marks an APPEND record that repeats an entry from an older journal segment, so that the older segment can be
/// reused.
pub(crate) const FLAG_REAPPEND: u8 = 1;
/// Marks a `LOG_START` frame that discards the entire log, including entries after the new start.
pub(crate) const FLAG_RESET: u8 = 2;

/// What a frame says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum FrameKind {
    /// One entry, in the entry encoding.
    Append = 1,
    /// Entries from `index` on are gone.
    TruncateFrom = 2,
    /// The group's vote, opaque.
    Vote = 3,
    /// Purges the entries up to (term, index). Payload: `next_offset` i64, `appended_at_ms` i64.
    LogStart = 4,
    /// The group exists; payload: kind u8, meta.
    Create = 5,
    /// Deletes the group. Only a RENEW frame can reuse its id.
    Delete = 6,
    /// Replaces the Raft group with an empty group that has the same id. The payload has the same format as that of
    /// `Create`, and its meta data must differ from all earlier meta data of this id.
    Renew = 7,
    /// Like `Append`, for an entry that is synced in a partition segment. Payload: the segment's first index u64,
    /// the entry's position u64, its size u32 and its header CRC u32.
    Reference = 8,
}

/// Bytes of the payload of a REFERENCE frame.
pub(crate) const REFERENCE_BYTES: usize = 24;

/// Where an entry lies in its group's segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentPosition {
    pub(crate) first_index: LogIndex,
    pub(crate) position: u64,
}

/// The header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) group: RaftGroupId,
    pub(crate) id: LogId,
    pub(crate) applied: u64,
    pub(crate) kind: FrameKind,
    pub(crate) flags: u8,
    pub(crate) len: u32,
    pub(crate) payload_crc: u32,
}

impl FrameHeader {
    /// Writes the header to the first 48 bytes of the given slice.
    pub(crate) fn write(&self, bytes: &mut [u8]) {
        let mut out = &mut bytes[..FRAME_HEADER_BYTES];
        out.put_u64_le(self.group.0);
        out.put_u64_le(self.id.index.0);
        out.put_u64_le(self.id.term.0);
        out.put_u64_le(self.applied);
        out.put_u8(self.kind as u8);
        out.put_u8(self.flags);
        out.put_u16_le(0);
        out.put_u32_le(self.len);
        out.put_u32_le(self.payload_crc);
        out.put_u32_le(0);
    }

    /// Decodes a header. Returns `None` if `bytes` is too short or the frame kind is unknown.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let mut fields = bytes.get(..FRAME_HEADER_BYTES)?;
        let group = RaftGroupId(fields.get_u64_le());
        let index = LogIndex(fields.get_u64_le());
        let term = Term(fields.get_u64_le());
        let applied = fields.get_u64_le();
        let kind = match fields.get_u8() {
            1 => FrameKind::Append,
            2 => FrameKind::TruncateFrom,
            3 => FrameKind::Vote,
            4 => FrameKind::LogStart,
            5 => FrameKind::Create,
            6 => FrameKind::Delete,
            7 => FrameKind::Renew,
            8 => FrameKind::Reference,
            _ => return None,
        };
        let flags = fields.get_u8();
        fields.advance(2);
        Some(Self {
            group,
            id: LogId { term, index },
            applied,
            kind,
            flags,
            len: fields.get_u32_le(),
            payload_crc: fields.get_u32_le(),
        })
    }
}

/// The header CRC of an encoded entry. It covers the CRCs of the batches, and so identifies the whole entry.
pub(crate) fn header_crc(entry: &[u8]) -> u32 {
    let field = entry.get(ENTRY_HEADER_BYTES - 4..ENTRY_HEADER_BYTES);
    field.map_or(0, |mut field| field.get_u32_le())
}

/// The payload of a REFERENCE frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    pub(crate) at: SegmentPosition,
    pub(crate) size_bytes: u32,
    pub(crate) header_crc: u32,
}

impl Reference {
    pub(crate) fn to(entry: &Entry, at: SegmentPosition) -> Self {
        Self {
            at,
            size_bytes: u32::try_from(entry.encoded_len()).expect("an entry's size is a u32"),
            header_crc: header_crc(&entry.header_bytes()),
        }
    }

    pub(crate) fn put(&self, out: &mut impl BufMut) {
        out.put_u64_le(self.at.first_index.0);
        out.put_u64_le(self.at.position);
        out.put_u32_le(self.size_bytes);
        out.put_u32_le(self.header_crc);
    }

    pub(crate) fn read(mut payload: &[u8]) -> Option<Self> {
        (payload.len() == REFERENCE_BYTES).then(|| Self {
            at: SegmentPosition {
                first_index: LogIndex(payload.get_u64_le()),
                position: payload.get_u64_le(),
            },
            size_bytes: payload.get_u32_le(),
            header_crc: payload.get_u32_le(),
        })
    }
}

/// Appends the payload of a LOG_START frame.
pub(crate) fn put_log_start(position: &LogPosition, out: &mut impl BufMut) {
    out.put_i64_le(position.next_offset.0);
    out.put_i64_le(position.appended_at_ms);
}

/// Reads the payload of a LOG_START frame for `id`.
pub(crate) fn read_log_start(id: LogId, mut payload: &[u8]) -> Option<LogPosition> {
    if payload.len() != 16 {
        return None;
    }
    Some(LogPosition {
        id: Some(id),
        next_offset: Offset(payload.get_i64_le()),
        appended_at_ms: payload.get_i64_le(),
    })
}

/// Reads the payload of a CREATE or RENEW frame.
pub(crate) fn read_create(payload: &Bytes) -> Option<(LogKind, Bytes)> {
    let kind = LogKind::from_code(*payload.first()?)?;
    // Copy the meta data, so that it does not keep the much larger read buffer alive.
    Some((kind, Bytes::copy_from_slice(&payload[1..])))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn golden_bytes() {
        let header = FrameHeader {
            group: RaftGroupId(1000),
            id: LogId {
                term: Term(4),
                index: LogIndex(9),
            },
            applied: 8,
            kind: FrameKind::Append,
            flags: FLAG_REAPPEND,
            len: 77,
            payload_crc: 0xdead_beef,
        };
        let mut bytes = [0xff; FRAME_HEADER_BYTES];
        header.write(&mut bytes);
        let expected = "e803000000000000090000000000000004000000000000000800000000000000\
                        010100004d000000efbeadde00000000";
        assert_eq!(floe_model::to_hex(&bytes), expected);
        assert_eq!(FrameHeader::read(&bytes), Some(header));
    }

    #[test]
    fn kinds_have_their_numbers() {
        for (kind, number) in [
            (FrameKind::Append, 1),
            (FrameKind::TruncateFrom, 2),
            (FrameKind::Vote, 3),
            (FrameKind::LogStart, 4),
            (FrameKind::Create, 5),
            (FrameKind::Delete, 6),
            (FrameKind::Renew, 7),
        ] {
            assert_eq!(kind as u8, number);
        }
    }

    #[test]
    fn log_start_payload_round_trips() {
        let position = LogPosition {
            id: Some(LogId::default()),
            next_offset: Offset(5),
            appended_at_ms: -1,
        };
        let mut bytes = Vec::new();
        put_log_start(&position, &mut bytes);
        assert_eq!(read_log_start(LogId::default(), &bytes), Some(position));
        assert_eq!(read_log_start(LogId::default(), &bytes[1..]), None);
    }
}
