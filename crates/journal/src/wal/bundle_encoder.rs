//! Encodes queued frames as one bundle, the unit that is written with one sync.
//!
//! This is the only place where the body of a batch is copied on its way to the journal. Payload
//! CRCs are computed from the copy while it is still in the CPU cache. Several threads share a large bundle.

use bytes::{BufMut as _, BytesMut};
use floe_env::Spawn;
use floe_model::{LogId, LogIndex, Term};

use crate::wal::aligned_buffer::AlignedBuffer;
use crate::wal::bundle::{BUNDLE_HEADER_BYTES, BundleHeader};
use crate::wal::file_header::{JOURNAL_BLOCK_BYTES, SegmentHeader};
use crate::wal::frame::{
    FLAG_REAPPEND, FLAG_RESET, FRAME_HEADER_BYTES, FrameHeader, FrameKind, Reference, put_log_start,
};
use crate::wal::queue::{FrameBody, QueuedFrame};

/// The least work that is worth waking another thread for.
const PART_BYTES: u64 = 512 << 10;

/// Where in the journal a bundle goes.
pub(crate) struct BundleLocation {
    /// The segment header to write before the records, if this is the first write to the journal segment.
    pub(crate) segment_header: Option<SegmentHeader>,
    pub(crate) seg_seq: u64,
    pub(crate) first_lsn: u64,
    pub(crate) prev_bundle_crc: u32,
}

/// The size of the bundle that holds these frames, including padding and excluding any segment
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
    pool: &Spawn,
    frames: &mut Vec<QueuedFrame>,
    location: &BundleLocation,
    buffer: &mut AlignedBuffer,
) -> u32 {
    let padded_len = padded_bytes(frames);
    buffer.prepare(JOURNAL_BLOCK_BYTES + padded_len);
    if let Some(header) = &location.segment_header {
        let mut block = Vec::new();
        header.encode_into(&mut block);
        buffer.tail().put_slice(&block);
    }
    let bundle_at = buffer.len();
    buffer.pad_to(bundle_at + BUNDLE_HEADER_BYTES);
    // Only the size of an append is known to be exact.
    let is_append = |frame: &QueuedFrame| matches!(frame.body, FrameBody::Append { .. });
    let frame_count = match padded_len as u64 >= 2 * PART_BYTES && frames.iter().all(is_append) {
        true => put_in_parts(pool, frames, buffer.tail()),
        false => put_frames(frames, buffer.tail()),
    };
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

/// Consecutive frames, and the piece of the buffer that they fill.
struct Part {
    nth: usize,
    frames: Vec<QueuedFrame>,
    out: BytesMut,
    frame_count: u32,
}

/// Like [`put_frames`], on several threads. The pieces of `out` are adjacent and end up full, so joining them copies nothing.
fn put_in_parts(pool: &Spawn, frames: &mut Vec<QueuedFrame>, out: &mut BytesMut) -> u32 {
    let start = out.as_ptr();
    let mut rest = out.split_off(out.len());
    let (mut parts, mut waiting) = (Vec::new(), frames.drain(..));
    while waiting.len() > 0 {
        let (mut frames, mut size_bytes) = (Vec::new(), 0);
        while size_bytes < PART_BYTES
            && let Some(frame) = waiting.next()
        {
            size_bytes += frame.size_bytes;
            frames.push(frame);
        }
        let after = rest.split_off(size_bytes as usize);
        let out = std::mem::replace(&mut rest, after);
        parts.push(Part {
            nth: parts.len(),
            frames,
            out,
            frame_count: 0,
        });
    }
    drop(waiting);
    let mut parts = pool.for_each_blocking(parts, |part| {
        part.frame_count = put_frames(&part.frames, &mut part.out);
    });
    parts.sort_unstable_by_key(|part| part.nth);
    let mut frame_count = 0;
    for part in parts {
        frames.extend(part.frames);
        out.unsplit(part.out);
        frame_count += part.frame_count;
    }
    out.unsplit(rest);
    debug_assert_eq!(out.as_ptr(), start, "the buffer has lost its alignment");
    frame_count
}

/// Appends the frames that have a representation in the journal, and returns their number.
fn put_frames(frames: &[QueuedFrame], out: &mut BytesMut) -> u32 {
    let mut frame_count = 0;
    for frame in frames {
        let Some((kind, flags, id)) = describe(&frame.body) else {
            continue;
        };
        let at = out.len();
        out.put_bytes(0, FRAME_HEADER_BYTES);
        put_payload(&frame.body, out);
        let payload = &out[at + FRAME_HEADER_BYTES..];
        let fits = "a frame is smaller than a segment, whose size is a u32";
        let header = FrameHeader {
            group: frame.group.id,
            id,
            applied: frame.applied,
            kind,
            flags,
            len: u32::try_from(payload.len()).expect(fits),
            payload_crc: crc32c::crc32c(payload),
        };
        header.write(&mut out[at..]);
        frame_count += 1;
    }
    frame_count
}

/// Returns the kind, flags and log id for the header of a frame. Returns `None` for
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
        FrameBody::Reference(id, _) => (FrameKind::Reference, 0, *id),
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

fn put_payload(body: &FrameBody, out: &mut BytesMut) {
    match body {
        FrameBody::Append {
            entry,
            stored_at: Some(at),
            ..
        } => Reference::to(entry, *at).put(out),
        FrameBody::Reference(_, reference) => reference.put(out),
        FrameBody::Append { entry, .. } => {
            out.put_slice(&entry.header_bytes());
            entry.body_parts().for_each(|part| out.put_slice(part));
        }
        FrameBody::Vote(vote) => out.put_slice(vote),
        FrameBody::LogStart { position, .. } => put_log_start(position, out),
        FrameBody::Create { kind, meta } | FrameBody::Renew { kind, meta } => {
            out.put_u8(*kind as u8);
            out.put_slice(meta);
        }
        FrameBody::TruncateFrom(_) | FrameBody::Delete | FrameBody::Nothing => {}
    }
}
