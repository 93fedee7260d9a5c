//! Encodes queued journal records (frames) as one bundle, the unit that is written with one sync.
//!
//! This is the only place where the body of a batch is copied on its way to the journal. Payload
//! CRCs are computed from the copy while it is still in the CPU cache.

use bytes::BufMut as _;
use floe_model::{LogId, LogIndex, RaftGroupId, Term};

use crate::wal::aligned_buffer::AlignedBuffer;
use crate::wal::bundle::{BUNDLE_HEADER_BYTES, BundleHeader};
use crate::wal::file_header::{JOURNAL_BLOCK_BYTES, SegmentHeader};
use crate::wal::frame::{
    FLAG_REAPPEND, FLAG_RESET, FRAME_HEADER_BYTES, FrameHeader, FrameKind, put_log_start,
    put_reference,
};
use crate::wal::queue::{FrameBody, QueuedFrame};

/// Where in the journal a bundle goes.
pub(crate) struct BundleLocation {
    /// The segment header to write before the records, if this is the first write to the journal segment.
    pub(crate) segment_header: Option<SegmentHeader>,
    pub(crate) seg_seq: u64,
    pub(crate) first_lsn: u64,
    pub(crate) prev_bundle_crc: u32,
}

/// The size of one journal write (a bundle) that holds these records, including padding and excluding any segment
/// header.
pub(crate) fn padded_bytes(frames: &[QueuedFrame]) -> usize {
    let body: u64 = frames
        .iter()
        .filter(|frame| !matches!(frame.body, FrameBody::Nothing))
        .map(|frame| frame.size_bytes)
        .sum();
    BundleHeader::padded(usize::try_from(body).unwrap_or(usize::MAX / 2))
}

/// Encodes the bundle, preceded by a segment header if needed, into `buffer`. Returns the bundle's
/// CRC.
pub(crate) fn encode_bundle(
    frames: &[QueuedFrame],
    location: &BundleLocation,
    buffer: &mut AlignedBuffer,
) -> u32 {
    let padded_len = padded_bytes(frames);
    buffer.prepare(JOURNAL_BLOCK_BYTES + padded_len);
    if let Some(header) = &location.segment_header {
        header.encode_into(buffer.tail());
    }
    let bundle_at = buffer.len();
    buffer.pad_to(bundle_at + BUNDLE_HEADER_BYTES);
    let mut frame_count = 0;
    for frame in frames {
        if let Some((kind, flags, id)) = describe(&frame.body) {
            let header = Header {
                group: frame.group.id,
                id,
                applied: frame.applied,
                kind,
                flags,
            };
            put_frame(&header, &frame.body, buffer);
            frame_count += 1;
        }
    }
    let body_len = buffer.len() - bundle_at - BUNDLE_HEADER_BYTES;
    buffer.pad_to(bundle_at + padded_len);
    let fits = "a bundle is smaller than a segment, whose size is a u32";
    let header = BundleHeader {
        seg_seq: location.seg_seq,
        first_lsn: location.first_lsn,
        body_len: u32::try_from(body_len).expect(fits),
        padded_len: u32::try_from(padded_len).expect(fits),
        frame_count,
        prev_bundle_crc: location.prev_bundle_crc,
    };
    header.write(buffer.bytes_from(bundle_at))
}

struct Header {
    group: RaftGroupId,
    id: LogId,
    applied: u64,
    kind: FrameKind,
    flags: u8,
}

fn put_frame(header: &Header, body: &FrameBody, buffer: &mut AlignedBuffer) {
    let at = buffer.len();
    buffer.pad_to(at + FRAME_HEADER_BYTES);
    put_payload(body, buffer.tail());
    let payload = &buffer.as_slice()[at + FRAME_HEADER_BYTES..];
    let fits = "a frame is smaller than a segment, whose size is a u32";
    let frame = FrameHeader {
        group: header.group,
        id: header.id,
        applied: header.applied,
        kind: header.kind,
        flags: header.flags,
        len: u32::try_from(payload.len()).expect(fits),
        payload_crc: crc32c::crc32c(payload),
    };
    frame.write(buffer.bytes_from(at));
}

/// Returns the kind, flags and log id for the header of a journal record (frame). Returns `None` for
/// `FrameBody::Nothing`, which only waits for earlier records and is not written.
fn describe(body: &FrameBody) -> Option<(FrameKind, u8, LogId)> {
    let none = LogId::default();
    let described = match body {
        FrameBody::Append {
            entry,
            stored_at: Some(_),
            ..
        } => (FrameKind::Reference, 0, entry.log_id()),
        FrameBody::Append {
            entry, reappend, ..
        } => {
            let flags = if *reappend { FLAG_REAPPEND } else { 0 };
            (FrameKind::Append, flags, entry.log_id())
        }
        FrameBody::TruncateFrom(index) => (FrameKind::TruncateFrom, 0, at_index(*index)),
        FrameBody::Vote(_) => (FrameKind::Vote, 0, none),
        FrameBody::LogStart { position, reset } => {
            let flags = if *reset { FLAG_RESET } else { 0 };
            (FrameKind::LogStart, flags, position.id.unwrap_or_default())
        }
        FrameBody::Create { .. } => (FrameKind::Create, 0, none),
        FrameBody::Delete => (FrameKind::Delete, 0, none),
        FrameBody::Renew { .. } => (FrameKind::Renew, 0, none),
        FrameBody::Nothing => return None,
    };
    Some(described)
}

fn at_index(index: LogIndex) -> LogId {
    LogId {
        term: Term(0),
        index,
    }
}

fn put_payload(body: &FrameBody, out: &mut Vec<u8>) {
    match body {
        FrameBody::Append {
            entry,
            stored_at: Some(at),
            ..
        } => put_reference(entry, *at, out),
        FrameBody::Append { entry, .. } => entry.encode_into(out),
        FrameBody::Vote(vote) => out.put_slice(vote),
        FrameBody::LogStart { position, .. } => put_log_start(position, out),
        FrameBody::Create { kind, meta } | FrameBody::Renew { kind, meta } => {
            out.put_u8(*kind as u8);
            out.put_slice(meta);
        }
        FrameBody::TruncateFrom(_) | FrameBody::Delete | FrameBody::Nothing => {}
    }
}
