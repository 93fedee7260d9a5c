//! The manifest: the file that lists a partition's compacted segments and records the cleaner's progress.
//!
//! It is replaced atomically, and each replacement is the commit point of a change. The same encoding describes the
//! segments to another replica.
//!
//! Layout, little-endian: magic "FMAN" u32 | version u16 | reserved u16 | group u64 | first_offset i64 | end i64 |
//! clean_before i64 | unfiltered_from i64 | pass_count u32 | segment_count u32, then per pass {clean_before i64,
//! finished_at_ms i64}, then per segment {id u64, base_offset i64, next_offset i64, len u64, max_timestamp_ms i64,
//! first_appended_at_ms i64, last_appended_at_ms i64, first_tombstone i64, crc32c u32 of the file}, then crc32c u32 of
//! all preceding bytes.

use bytes::{Buf as _, BufMut as _};
use floe_model::{Offset, RaftGroupId};

use crate::compacted::status::FinishedPass;

pub(crate) const MANIFEST_NAME: &str = "manifest";
/// An offset above all others, which stands for "none" in fields that hold a lowest offset.
pub(super) const NO_OFFSET: Offset = Offset(i64::MAX);

const MAGIC: u32 = u32::from_le_bytes(*b"FMAN");
const VERSION: u16 = 1;
const FIXED_BYTES: usize = 56;
const PASS_BYTES: usize = 16;
const SEGMENT_BYTES: usize = 68;
/// The maximum number of finished passes that a manifest remembers.
const PASSES_MAX: usize = 32;

/// The description of one compacted segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentSummary {
    /// The number in the file's name. It has a meaning only on this replica.
    pub(crate) id: u64,
    pub(super) base_offset: Offset,
    pub(super) next_offset: Offset,
    pub(crate) len_bytes: u64,
    /// The largest record timestamp, or `i64::MIN` if the segment has no records.
    pub(super) max_timestamp_ms: i64,
    /// When the oldest and the newest of the Raft segments ended from which the records were copied.
    pub(super) first_appended_at_ms: i64,
    pub(super) last_appended_at_ms: i64,
    /// The offset of the first tombstone, or [`NO_OFFSET`].
    pub(super) first_tombstone: Offset,
    /// The CRC of the whole file.
    pub(super) crc: u32,
}

impl SegmentSummary {
    /// Whether both describe the same content, which may be stored under different names.
    pub(super) fn has_content_of(&self, other: &Self) -> bool {
        Self {
            id: other.id,
            ..*self
        } == *other
    }
}

/// How far a partition is compacted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Coverage {
    /// The compacted segments replace the Raft log for the offsets `first_offset..end`.
    pub(crate) first_offset: Offset,
    pub(super) end: Offset,
    /// Below this offset, each key has at most one record. It is at most `end`.
    pub(super) clean_before: Offset,
    /// The base offset of the first batch that the cleaner had to keep whole because it could not rewrite it, or
    /// [`NO_OFFSET`]. Later tombstones are never removed, because that batch may hold older values of their keys.
    pub(super) unfiltered_from: Offset,
    /// Recent passes of the cleaner, oldest first. They determine when tombstones expire.
    pub(super) passes: Vec<FinishedPass>,
}

impl Coverage {
    /// The coverage of a partition whose compaction starts at `offset`.
    pub(super) fn starting_at(offset: Offset) -> Self {
        Self {
            first_offset: offset,
            end: offset,
            clean_before: offset,
            unfiltered_from: NO_OFFSET,
            passes: Vec::new(),
        }
    }

    /// Records that a pass has removed all superseded records below `clean_before`.
    pub(super) fn finish_pass(&mut self, clean_before: Offset, now_ms: i64) {
        if clean_before <= self.clean_before {
            return;
        }
        self.clean_before = clean_before;
        let last_ms = self.passes.last().map(|last| last.finished_at_ms);
        self.passes.push(FinishedPass {
            clean_before,
            finished_at_ms: now_ms.max(last_ms.unwrap_or(now_ms)),
        });
        if self.passes.len() > PASSES_MAX {
            // The tombstones of a forgotten pass expire with those of the next pass, so forgetting is always safe.
            // Forget the pass whose neighbours are closest in time, which keeps the others evenly spread.
            let time_ms = |at: usize| self.passes[at].finished_at_ms;
            let span_ms = |at: &usize| time_ms(at + 1).saturating_sub(time_ms(at - 1));
            let closest = (1..PASSES_MAX).min_by_key(span_ms);
            self.passes.remove(closest.unwrap_or(1));
        }
    }

    /// Forgets the passes that are older than the last one whose tombstones have expired up to `expired_before`.
    pub(super) fn forget_passes(&mut self, expired_before: Offset) {
        let expired = self
            .passes
            .partition_point(|pass| pass.clean_before <= expired_before);
        self.passes.drain(..expired.saturating_sub(1));
    }
}

/// The content of a manifest file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) coverage: Coverage,
    /// The segments in offset order. Offsets between two segments have no records.
    pub(crate) segments: Vec<SegmentSummary>,
}

impl Manifest {
    /// The manifest of a partition that has no compacted segments.
    pub(super) fn empty() -> Self {
        Self {
            coverage: Coverage::starting_at(Offset::ZERO),
            segments: Vec::new(),
        }
    }

    pub(super) fn encode(&self, group: RaftGroupId) -> Vec<u8> {
        let coverage = &self.coverage;
        let mut out = Vec::new();
        out.put_u32_le(MAGIC);
        out.put_u16_le(VERSION);
        out.put_u16_le(0);
        out.put_u64_le(group.0);
        out.put_i64_le(coverage.first_offset.0);
        out.put_i64_le(coverage.end.0);
        out.put_i64_le(coverage.clean_before.0);
        out.put_i64_le(coverage.unfiltered_from.0);
        out.put_u32_le(u32::try_from(coverage.passes.len()).unwrap_or(u32::MAX));
        out.put_u32_le(u32::try_from(self.segments.len()).unwrap_or(u32::MAX));
        for pass in &coverage.passes {
            out.put_i64_le(pass.clean_before.0);
            out.put_i64_le(pass.finished_at_ms);
        }
        for segment in &self.segments {
            out.put_u64_le(segment.id);
            out.put_i64_le(segment.base_offset.0);
            out.put_i64_le(segment.next_offset.0);
            out.put_u64_le(segment.len_bytes);
            out.put_i64_le(segment.max_timestamp_ms);
            out.put_i64_le(segment.first_appended_at_ms);
            out.put_i64_le(segment.last_appended_at_ms);
            out.put_i64_le(segment.first_tombstone.0);
            out.put_u32_le(segment.crc);
        }
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    /// Returns `None` if the bytes are corrupt or belong to another group.
    pub(crate) fn decode(group: RaftGroupId, bytes: &[u8]) -> Option<Self> {
        let (mut fields, crc) = bytes.split_last_chunk::<4>()?;
        if fields.len() < FIXED_BYTES || crc32c::crc32c(fields).to_le_bytes() != *crc {
            return None;
        }
        let (magic, version) = (fields.get_u32_le(), fields.get_u16_le());
        fields.advance(2);
        if magic != MAGIC || version != VERSION || fields.get_u64_le() != group.0 {
            return None;
        }
        let [first_offset, end, clean_before, unfiltered_from] =
            [(); 4].map(|()| Offset(fields.get_i64_le()));
        let [pass_count, segment_count] = [(); 2].map(|()| fields.get_u32_le() as usize);
        let (passes, segments) = fields.split_at_checked(pass_count.checked_mul(PASS_BYTES)?)?;
        if Some(segments.len()) != segment_count.checked_mul(SEGMENT_BYTES) {
            return None;
        }

        Some(Self {
            coverage: Coverage {
                first_offset,
                end,
                clean_before,
                unfiltered_from,
                passes: passes.as_chunks().0.iter().map(read_pass).collect(),
            },
            segments: segments.as_chunks().0.iter().map(read_segment).collect(),
        })
    }
}

fn read_pass(fields: &[u8; PASS_BYTES]) -> FinishedPass {
    let mut fields = &fields[..];
    FinishedPass {
        clean_before: Offset(fields.get_i64_le()),
        finished_at_ms: fields.get_i64_le(),
    }
}

fn read_segment(fields: &[u8; SEGMENT_BYTES]) -> SegmentSummary {
    let mut fields = &fields[..];
    SegmentSummary {
        id: fields.get_u64_le(),
        base_offset: Offset(fields.get_i64_le()),
        next_offset: Offset(fields.get_i64_le()),
        len_bytes: fields.get_u64_le(),
        max_timestamp_ms: fields.get_i64_le(),
        first_appended_at_ms: fields.get_i64_le(),
        last_appended_at_ms: fields.get_i64_le(),
        first_tombstone: Offset(fields.get_i64_le()),
        crc: fields.get_u32_le(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let mut coverage = Coverage::starting_at(Offset(1));
        coverage.end = Offset(9);
        coverage.finish_pass(Offset(8), 258);
        let segments = vec![SegmentSummary {
            id: 3,
            base_offset: Offset(1),
            next_offset: Offset(9),
            len_bytes: 200,
            max_timestamp_ms: 4,
            first_appended_at_ms: 5,
            last_appended_at_ms: 6,
            first_tombstone: Offset(7),
            crc: 0xaabb_ccdd,
        }];
        let (manifest, group) = (Manifest { coverage, segments }, RaftGroupId(1000));
        let bytes = manifest.encode(group);
        let expected = "464d414e01000000e803000000000000010000000000000009000000000000000800000000000000\
                        ffffffffffffff7f010000000100000008000000000000000201000000000000\
                        030000000000000001000000000000000900000000000000c800000000000000\
                        0400000000000000050000000000000006000000000000000700000000000000ddccbbaa";
        assert_eq!(floe_model::to_hex(&bytes[..bytes.len() - 4]), expected);
        assert_eq!(Manifest::decode(group, &bytes), Some(manifest));
        assert_eq!(Manifest::decode(RaftGroupId(1001), &bytes), None);
        for bit in 0..bytes.len() * 8 {
            let mut hurt = bytes.clone();
            hurt[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Manifest::decode(group, &hurt), None, "{bit}");
            assert_eq!(Manifest::decode(group, &bytes[..bit / 8]), None, "{bit}");
        }
    }

    #[test]
    fn the_remembered_passes_are_bounded_and_evenly_spread() {
        let mut coverage = Coverage::starting_at(Offset::ZERO);
        for pass in 1..=10_000 {
            coverage.finish_pass(Offset(pass), pass);
        }
        let passes = &coverage.passes;
        assert_eq!(passes.len(), PASSES_MAX);
        assert!(
            passes
                .iter()
                .all(|pass| pass.clean_before.0 == pass.finished_at_ms)
        );
        let gaps = passes
            .windows(2)
            .map(|pair| pair[1].finished_at_ms - pair[0].finished_at_ms);
        assert!(gaps.max() < Some(1000));
    }
}
