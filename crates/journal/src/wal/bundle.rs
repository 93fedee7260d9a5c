//! The bundle format. A bundle holds the frames that the journal writes with one sync.
//!
//! Little-endian header of 48 bytes: magic "JGRP" u32 | crc32c u32 | seg_seq u64 | first_lsn u64 |
//! body_len u32 | padded_len u32 | frame_count u32 | flags u32 | prev_bundle_crc u32 | reserved
//! u32. `crc32c` covers bytes 8..48 and every frame header; a payload has its own CRC in its
//! frame header. `padded_len` counts header, body and zeros up to the next 4096.
//!
//! Invariant: the CRC covers `seg_seq`, `first_lsn` and the `prev_bundle_crc` chain, so stale
//! bundles in a reused file are never mistaken for current ones.

use bytes::{Buf as _, BufMut as _};

use crate::wal::file_header::JOURNAL_BLOCK_BYTES;
use crate::wal::frame::{FRAME_HEADER_BYTES, FrameHeader};

/// Bytes before the first frame.
pub(crate) const BUNDLE_HEADER_BYTES: usize = 48;

const MAGIC: u32 = u32::from_le_bytes(*b"JGRP");
const CRC_FROM: usize = 8;

/// The fields of a bundle header, except for the bundle's own CRC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BundleHeader {
    pub(crate) seg_seq: u64,
    pub(crate) first_lsn: u64,
    pub(crate) body_len: u32,
    pub(crate) padded_len: u32,
    pub(crate) frame_count: u32,
    pub(crate) prev_bundle_crc: u32,
}

impl BundleHeader {
    /// The total size of a bundle with `body_len` bytes of frames, including header and padding.
    pub(crate) fn padded(body_len: usize) -> usize {
        (BUNDLE_HEADER_BYTES + body_len).next_multiple_of(JOURNAL_BLOCK_BYTES)
    }

    /// Writes the header at the start of `bundle`, which must already contain the frames. Returns
    /// the bundle's CRC.
    pub(crate) fn write(&self, bundle: &mut [u8]) -> u32 {
        let mut out = &mut bundle[..BUNDLE_HEADER_BYTES];
        out.put_u32_le(MAGIC);
        out.put_u32_le(0);
        out.put_u64_le(self.seg_seq);
        out.put_u64_le(self.first_lsn);
        out.put_u32_le(self.body_len);
        out.put_u32_le(self.padded_len);
        out.put_u32_le(self.frame_count);
        out.put_u32_le(0);
        out.put_u32_le(self.prev_bundle_crc);
        out.put_u32_le(0);
        let body_end = BUNDLE_HEADER_BYTES + self.body_len as usize;
        let crc = headers_crc(&bundle[..body_end]).unwrap_or_default();
        bundle[4..8].copy_from_slice(&crc.to_le_bytes());
        crc
    }

    /// Decodes the header fields and the stored CRC without verifying the CRC. Returns `None` if
    /// the magic number or the lengths are invalid.
    pub(crate) fn peek(bytes: &[u8]) -> Option<(Self, u32)> {
        let mut fields = bytes.get(..BUNDLE_HEADER_BYTES)?;
        if fields.get_u32_le() != MAGIC {
            return None;
        }
        let crc = fields.get_u32_le();
        let seg_seq = fields.get_u64_le();
        let first_lsn = fields.get_u64_le();
        let body_len = fields.get_u32_le();
        let padded_len = fields.get_u32_le();
        let frame_count = fields.get_u32_le();
        fields.advance(4);
        let header = Self {
            seg_seq,
            first_lsn,
            body_len,
            padded_len,
            frame_count,
            prev_bundle_crc: fields.get_u32_le(),
        };
        let whole = Self::padded(body_len as usize) == padded_len as usize;
        whole.then_some((header, crc))
    }
}

/// A decoded bundle: a set of journal frames that were written with one sync. The bundle's header and the
/// headers of its frames have passed the CRC check.
pub(crate) struct BundleView {
    pub(crate) header: BundleHeader,
    pub(crate) crc: u32,
    /// The header of each journal frame, with the range of its payload in the bundle's bytes.
    pub(crate) frames: Vec<(FrameHeader, std::ops::Range<usize>)>,
}

impl BundleView {
    /// Decodes the bundle at the start of `bytes` and verifies the CRC of its headers, but not of
    /// its payloads. The allocation is bounded by the length of `bytes`.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let (header, crc) = BundleHeader::peek(bytes)?;
        let bundle = bytes.get(..BUNDLE_HEADER_BYTES + header.body_len as usize)?;
        if headers_crc(bundle)? != crc {
            return None;
        }
        let mut frames = Vec::with_capacity(bundle.len() / FRAME_HEADER_BYTES);
        let mut at = BUNDLE_HEADER_BYTES;
        while at < bundle.len() {
            let frame = FrameHeader::read(&bundle[at..])?;
            let start = at + FRAME_HEADER_BYTES;
            at = start + frame.len as usize;
            frames.push((frame, start..at));
        }
        (frames.len() == header.frame_count as usize).then_some(Self {
            header,
            crc,
            frames,
        })
    }
}

/// Computes the CRC of bytes 8..48 of `bundle` and of every frame header. Returns `None` if the
/// frame lengths do not add up to the length of the bundle.
fn headers_crc(bundle: &[u8]) -> Option<u32> {
    let mut crc = crc32c::crc32c(&bundle[CRC_FROM..BUNDLE_HEADER_BYTES]);
    let mut at = BUNDLE_HEADER_BYTES;
    while at < bundle.len() {
        let header = bundle.get(at..at + FRAME_HEADER_BYTES)?;
        crc = crc32c::crc32c_append(crc, header);
        let len = u32::from_le_bytes(*header.get(36..)?.first_chunk()?) as usize;
        at = at.checked_add(FRAME_HEADER_BYTES + len)?;
    }
    (at == bundle.len()).then_some(crc)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use floe_model::{LogId, RaftGroupId};

    use super::*;
    use crate::wal::frame::FrameKind;

    fn bundle() -> (Vec<u8>, u32) {
        let payload = b"vote";
        let frame = FrameHeader {
            group: RaftGroupId(1),
            id: LogId::default(),
            applied: 0,
            kind: FrameKind::Vote,
            flags: 0,
            len: 4,
            payload_crc: crc32c::crc32c(payload),
        };
        let body_len = FRAME_HEADER_BYTES + payload.len();
        let mut bytes = vec![0; BUNDLE_HEADER_BYTES + body_len];
        frame.write(&mut bytes[BUNDLE_HEADER_BYTES..]);
        bytes[BUNDLE_HEADER_BYTES + FRAME_HEADER_BYTES..].copy_from_slice(payload);
        let header = BundleHeader {
            seg_seq: 2,
            first_lsn: 4096,
            body_len: u32::try_from(body_len).unwrap(),
            padded_len: 4096,
            frame_count: 1,
            prev_bundle_crc: 0x0a0b_0c0d,
        };
        let crc = header.write(&mut bytes);
        (bytes, crc)
    }

    #[test]
    fn golden_bytes() {
        let (bytes, crc) = bundle();
        let hex = floe_model::to_hex(&bytes);
        assert_eq!(&hex[..8], "4a475250");
        assert_eq!(hex[8..16], floe_model::to_hex(&crc.to_le_bytes()));
        let expected = "0200000000000000001000000000000034000000001000000100000000000000\
                        0d0c0b0a00000000";
        assert_eq!(&hex[16..96], expected);
        assert_eq!(
            crc, 0x23a9_734b,
            "the polynomial and what it covers are fixed: {crc:#x}"
        );
    }

    #[test]
    fn every_flipped_header_bit_is_seen_and_payload_bits_by_their_own_crc() {
        let (mut bytes, crc) = bundle();
        let view = BundleView::read(&bytes).unwrap();
        assert_eq!((view.crc, view.frames.len()), (crc, 1));
        let headers = BUNDLE_HEADER_BYTES + FRAME_HEADER_BYTES;
        for bit in 0..headers * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(BundleView::read(&bytes).is_none(), "{bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        bytes[headers] ^= 1;
        let view = BundleView::read(&bytes).unwrap();
        let (frame, range) = &view.frames[0];
        assert_ne!(crc32c::crc32c(&bytes[range.clone()]), frame.payload_crc);
    }
}
