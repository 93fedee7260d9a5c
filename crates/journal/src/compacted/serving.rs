//! Serves compacted segments and their manifest to a peer that heals its own.
//!
//! Invariant: a replica from whose segments a repair has discarded records offers neither its manifest nor its batches.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use floe_env::OpenMode;
use floe_model::Offset;
use floe_record::StampedBatch;

use crate::compacted::segment_file::{SegmentFile, parse_name, split_batches};
use crate::compacted::store::ManifestState;
use crate::log::core::RaftGroupCore;
use crate::log::healing::suspects::GroupFile;
use crate::segment::disk_reader::DiskReader;

/// The batches that a peer has from some offset up to `before`.
pub(super) struct PeerBatches {
    pub(super) before: Offset,
    pub(super) clean_before: Offset,
    pub(super) unfiltered_from: Offset,
    pub(super) batches: Vec<StampedBatch>,
}

impl PeerBatches {
    /// Little-endian: the three offsets, the batches, crc32c u32 of all that.
    fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for offset in [self.before, self.clean_before, self.unfiltered_from] {
            out.put_i64_le(offset.0);
        }
        for batch in &self.batches {
            out.put_slice(&batch.prefix()[..]);
            out.put_slice(&batch.body()[..]);
        }
        out.put_u32_le(crc32c::crc32c(&out));
        out.into()
    }

    pub(super) fn decode(mut bytes: Bytes) -> Option<Self> {
        let crc = bytes.split_off(bytes.len().checked_sub(4)?);
        if crc != crc32c::crc32c(&bytes).to_le_bytes()[..] {
            return None;
        }
        let mut offset = || bytes.try_get_i64_le().ok().map(Offset);
        Some(Self {
            before: offset()?,
            clean_before: offset()?,
            unfiltered_from: offset()?,
            batches: split_batches(bytes).collect::<Option<_>>()?,
        })
    }
}

impl RaftGroupCore {
    pub(super) fn manifest_state(&self) -> ManifestState {
        let log = self.compacted.get();
        log.map_or(ManifestState::NotWritten, |log| log.files.lock().manifest)
    }

    /// The manifest and the compacted segments, with their sizes.
    pub(crate) fn compacted_files(&self) -> Vec<(GroupFile, u64)> {
        let set = self
            .stored_set()
            .filter(|_| self.manifest_state() == ManifestState::Valid);
        let segments = set.iter().flat_map(|set| &set.segments);
        let segments =
            segments.map(|one| (GroupFile::Compacted(one.summary.id), one.summary.len_bytes));
        segments
            .chain(set.as_ref().map(|_| (GroupFile::Manifest, 0)))
            .collect()
    }

    /// The CRC that the manifest or a compacted segment must have, or `None` if the log does not need that file.
    pub(crate) fn compacted_crc(&self, file: GroupFile) -> Option<u32> {
        let GroupFile::Compacted(id) = file else {
            let set = self
                .stored_set()
                .filter(|_| self.manifest_state() == ManifestState::Valid);
            return Some(crc32c::crc32c(&set?.manifest().encode(self.id)));
        };
        let set = self.readable_set()?;
        let segment = set.segments.iter().find(|one| one.summary.id == id)?;
        Some(segment.summary.crc)
    }

    /// Encodes the offset at which the Raft log starts, and the manifest if there are compacted segments.
    pub(crate) fn offered_manifest(&self) -> Option<Bytes> {
        let start = self.lock().start.next_offset;
        let mut out = start.0.to_le_bytes().to_vec();
        if self.manifest_state() == ManifestState::Lost || self.lock().suspects.has_compacted_gaps {
            return None;
        }
        let set = self.readable_set();
        out.extend(set.map_or(Vec::new(), |set| set.manifest().encode(self.id)));
        Some(out.into())
    }

    /// Reads a block without verifying it. It searches the directory, because the manifest may be lost.
    pub(crate) async fn raw_block(
        self: &Arc<Self>,
        next_offset: Offset,
        crc: u32,
    ) -> Option<Bytes> {
        let read = self.read_blocking(move |node, group| {
            let dir = node.group_dir(group.id);
            for entry in node.vfs.list(&dir)? {
                let path = dir.join(&entry.name);
                let file =
                    parse_name(&entry.name).and_then(|_| node.vfs.open(&path, OpenMode::READ).ok());
                let file = file.and_then(|file| SegmentFile::load(file, group.id).ok());
                let mut blocks = file.into_iter().flat_map(|file| file.blocks);
                if let Some(block) =
                    blocks.find(|one| (one.next_offset, one.crc) == (next_offset, crc))
                {
                    let mut reader = DiskReader::open(&*node.vfs, &path)?;
                    return Ok(Some(reader.read(block.position, block.len_bytes as usize)));
                }
            }
            Ok(None)
        });
        read.await.ok()?
    }

    /// Encodes the batches of the first block that reaches into `offsets`.
    pub(crate) async fn compacted_batches(
        self: &Arc<Self>,
        offsets: Range<Offset>,
    ) -> Option<Bytes> {
        let (set, from) = (self.readable_set()?, offsets.start);
        let coverage = &set.coverage;
        // A peer would take the records that a repair has discarded for compacted ones.
        let has_gaps = self.lock().suspects.has_compacted_gaps;
        if has_gaps || !(coverage.first_offset..coverage.end).contains(&from) {
            return None;
        }
        let segment = set
            .segments
            .iter()
            .find(|one| one.summary.next_offset > from);
        let (before, mut batches) = match segment {
            None => (coverage.end, Vec::new()),
            Some(later) if later.summary.base_offset > from => {
                (later.summary.base_offset, Vec::new())
            }
            Some(segment) => {
                let read = segment.read(self, move |file| {
                    match file.blocks.iter().find(|one| one.next_offset > from) {
                        Some(block) => Ok((block.next_offset, file.batches(block)?)),
                        None => Ok((file.offsets.end, Vec::new())),
                    }
                });
                read.await.ok()?
            }
        };
        let before = before.min(offsets.end);
        batches.retain(|batch| batch.next_offset() > from && batch.next_offset() <= before);
        let part = PeerBatches {
            before,
            clean_before: coverage.clean_before,
            unfiltered_from: coverage.unfiltered_from,
            batches,
        };
        Some(part.encode())
    }
}
