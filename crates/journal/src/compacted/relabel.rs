//! Converts the compacted segments of one Raft group into those of another, for the copy of a topic.
//!
//! The manifest and the trailer of each file name their Raft group, so that a misplaced file is noticed.
//!
//! Invariant: a file keeps its size and its CRC. Its footer ends with its own CRC, and a CRC over bytes that are followed
//! by their CRC does not depend on those bytes.

use floe_model::{Offset, RaftGroupId};

use crate::SegmentChunk;
use crate::compacted::manifest::Manifest;
use crate::compacted::segment_file::encode_footer;

/// The conversion of a transfer of compacted segments. It changes nothing if both groups are the same.
#[derive(Clone, Copy, Debug)]
pub struct Relabeling {
    /// The Raft group that has written the segments.
    pub from: RaftGroupId,
    /// The Raft group that receives them.
    pub to: RaftGroupId,
}

impl Relabeling {
    /// Converts the offered manifest. Returns `None` if it is corrupt, or belongs to a third group.
    #[must_use]
    pub fn manifest(self, manifest: &[u8]) -> Option<Vec<u8>> {
        Some(Manifest::decode(self.from, manifest)?.encode(self.to))
    }

    /// Converts a part of a file that has `file_bytes` in total.
    #[must_use]
    pub fn chunk(self, chunk: SegmentChunk, file_bytes: u64) -> SegmentChunk {
        // A CRC is linear, so the trailers of two groups differ by the same bits in every file.
        let trailer_of = |group| encode_footer(group, &(Offset::ZERO..Offset::ZERO), &[]);
        let former = trailer_of(self.from);
        let wanted = trailer_of(self.to);

        let trailer_at = file_bytes.saturating_sub(former.len() as u64);
        let positions = chunk.position..chunk.position + chunk.data.len() as u64;
        if self.from == self.to || positions.end <= trailer_at {
            return chunk;
        }

        let mut data = chunk.data.to_vec();
        for (position, (former, wanted)) in (trailer_at..).zip(former.into_iter().zip(wanted)) {
            if positions.contains(&position) {
                data[(position - positions.start) as usize] ^= former ^ wanted;
            }
        }
        SegmentChunk {
            data: data.into(),
            ..chunk
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::compacted::segment_file::Block;

    const RELABELING: Relabeling = Relabeling {
        from: RaftGroupId(70),
        to: RaftGroupId(0x0102_0304_0506),
    };

    fn file_of(group: RaftGroupId) -> Vec<u8> {
        let block = Block {
            next_offset: Offset(9),
            max_timestamp_ms: 5,
            position: 0,
            len_bytes: 7,
            crc: 3,
        };
        let footer = encode_footer(group, &(Offset(1)..Offset(9)), &[block]);
        [b"batches".to_vec(), footer].concat()
    }

    #[test]
    fn a_file_is_converted_in_chunks_of_any_size_and_keeps_its_crc() {
        let file = file_of(RELABELING.from);

        for size in 1..=file.len() {
            let mut converted = Vec::new();
            for part in file.chunks(size) {
                let chunk = SegmentChunk {
                    segment: 0,
                    position: converted.len() as u64,
                    data: Bytes::copy_from_slice(part),
                };
                converted.extend(RELABELING.chunk(chunk, file.len() as u64).data);
            }

            assert_eq!(converted, file_of(RELABELING.to));
            assert_eq!(crc32c::crc32c(&converted), crc32c::crc32c(&file));
        }
    }

    #[test]
    fn only_the_manifest_of_the_expected_group_is_converted() {
        let manifest_of = |group| Manifest::empty().encode(group);

        assert_eq!(
            RELABELING.manifest(&manifest_of(RELABELING.from)),
            Some(manifest_of(RELABELING.to))
        );
        assert_eq!(RELABELING.manifest(&manifest_of(RaftGroupId(71))), None);
    }
}
