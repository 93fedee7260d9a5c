//! Heals compacted segments and their manifest.
//!
//! Compacted segments differ between replicas, so a damaged block is fetched by its offsets. Mixing two replicas'
//! records could revive a key: one may have removed a tombstone whose older record the other still has. The peer's
//! batches are therefore used only in one of these cases:
//! - They have the checksum of the damaged block.
//! - This replica is clean up to the block's end, so it has no older record of any key in the block. The peer is clean
//!   at least as far as this replica, so it has no record whose tombstone this replica has removed.
//!
//! Otherwise a peer's segments replace this replica's as a whole.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use floe_env::OpenMode;
use floe_model::{NodeId, Offset};
use floe_record::StampedBatch;

use crate::background::queue::FileWork;
use crate::compacted::manifest::{Coverage, Manifest, SegmentSummary};
use crate::compacted::output::{NewFile, Output, WRITE_BYTES};
use crate::compacted::segment::Segment;
use crate::compacted::segment_file::{Block, SegmentFile, file_name, split_batches};
use crate::compacted::serving::PeerBatches;
use crate::compacted::store::{CompactionError, ManifestState, SegmentSet};
use crate::log::healing::entries::combine;
use crate::log::healing::healer::{Healer, Outcome};
use crate::log::healing::protocol::Want;
use crate::log::healing::suspects::GroupFile;
use crate::segment::disk_reader::DiskReader;

impl PeerBatches {
    /// Whether these batches may take the place of those of a replica with the coverage `own`.
    fn can_mix_with(&self, own: &Coverage) -> bool {
        self.before <= own.clean_before
            && own.clean_before <= self.clean_before
            && own.unfiltered_from == self.unfiltered_from
    }
}

impl Healer<'_> {
    /// Heals the manifest, and replaces compacted segments from which a repair has discarded records.
    pub(crate) async fn heal_manifest(&mut self) -> Result<Outcome, CompactionError> {
        let outcome = self.heal_manifest_file().await?;
        if outcome == Outcome::Unhealed || !self.group.lock().suspects.has_compacted_gaps {
            return Ok(outcome);
        }
        let end = self.group.readable_set().map(|set| set.coverage.end);
        if let Some(end) = end
            && self.adopt_any_set(end).await? == Outcome::Unhealed
        {
            return Ok(Outcome::HasGaps);
        }
        super::salvage::mark_gaps(&self.group, false).await?;
        self.group.lock().suspects.has_compacted_gaps = false;
        Ok(Outcome::Healed)
    }

    async fn heal_manifest_file(&mut self) -> Result<Outcome, CompactionError> {
        if self.group.manifest_state() == ManifestState::Lost {
            let start = self.group.lock().start.next_offset;
            if start == Offset::ZERO {
                // The Raft log still has every record, so the cleaner can start over.
                self.replace_set(|_| Some(SegmentSet::empty())).await?;
                return Ok(Outcome::Healed);
            }
            return self.adopt_any_set(start).await;
        }
        if self.group.is_sound(GroupFile::Manifest).await? {
            return Ok(Outcome::Sound);
        }
        self.replace_set(|own| {
            Some(SegmentSet {
                coverage: own.coverage.clone(),
                segments: own.segments.clone(),
            })
        })
        .await?;
        Ok(Outcome::Healed)
    }

    pub(crate) async fn heal_compacted(&mut self, id: u64) -> Result<Outcome, CompactionError> {
        let Some(set) = self.group.readable_set() else {
            return Ok(Outcome::Sound);
        };
        let Some(damaged) = set.segments.iter().find(|one| one.summary.id == id) else {
            return Ok(Outcome::Sound);
        };
        if self.group.is_sound(GroupFile::Compacted(id)).await? {
            damaged.close();
            return Ok(Outcome::Sound);
        }
        let loaded = self.group.read_blocking(move |node, group| {
            let path = node.group_dir(group.id).join(file_name(id));
            let file = node.vfs.open(&path, OpenMode::READ).ok();
            Ok(file.and_then(|file| SegmentFile::load(file, group.id).ok()))
        });
        let (file, summary) = (loaded.await?.map(Arc::new), damaged.summary);
        // The first pass writes nothing, so that repeated failures cost no writes.
        if self
            .gather(&set.coverage, &summary, file.as_ref(), &mut None)
            .await?
        {
            let appended_ms = summary.first_appended_at_ms..summary.last_appended_at_ms;
            let mut output = Some(Output::new(summary.base_offset, appended_ms));
            if self
                .gather(&set.coverage, &summary, file.as_ref(), &mut output)
                .await?
                && let Some(mut output) = output
            {
                output.first_tombstone = output.first_tombstone.min(summary.first_tombstone);
                let healed = output.finish(&self.group, summary.next_offset).await?;
                self.replace_set(|own| {
                    // The batches were chosen for this coverage.
                    let mut segments = own.segments.clone();
                    let nth = segments.iter().position(|one| one.summary.id == id)?;
                    segments.splice(nth..=nth, healed);
                    let coverage = own.coverage.clone();
                    (coverage == set.coverage).then_some(SegmentSet { coverage, segments })
                })
                .await?;
                return Ok(Outcome::Healed);
            }
        }
        self.adopt_any_set(set.coverage.end).await
    }

    /// Passes the intact blocks of a segment to `output`, and the peers' batches in the place of the others. Returns
    /// whether all were available. `file` is `None` if the segment's index is unreadable.
    async fn gather(
        &mut self,
        own: &Coverage,
        summary: &SegmentSummary,
        file: Option<&Arc<SegmentFile>>,
        output: &mut Option<Output>,
    ) -> Result<bool, CompactionError> {
        let Some(file) = file else {
            let offsets = summary.base_offset..summary.next_offset;
            return self.gather_mixed(own, offsets, output).await;
        };
        let mut from = summary.base_offset;
        for block in file.blocks.clone() {
            let (source, offsets) = (file.clone(), from..block.next_offset);
            from = block.next_offset;
            let read = self
                .group
                .read_blocking(move |_, _| Ok(source.batches(&block).ok()));
            let batches = match read.await? {
                Some(batches) => Some(batches),
                None => self.same_block(&block, offsets.clone()).await,
            };
            let batches = match batches {
                Some(batches) => Some(batches),
                None => self.combined_block(summary.id, block).await,
            };
            match batches {
                Some(batches) => self.add(output, batches).await?,
                None if self.gather_mixed(own, offsets, output).await? => {}
                None => return Ok(false),
            }
        }
        Ok(true)
    }

    async fn add(
        &self,
        output: &mut Option<Output>,
        batches: Vec<StampedBatch>,
    ) -> Result<(), CompactionError> {
        if let Some(open) = output.take() {
            *output = Some(open.extend(&self.group, batches, WRITE_BYTES).await?);
        }
        Ok(())
    }

    async fn batches_of(&mut self, peer: NodeId, offsets: Range<Offset>) -> Option<PeerBatches> {
        let (from, before) = (offsets.start, offsets.end);
        let fetched = self.fetch(peer, Want::Batches { from, before }).await?;
        PeerBatches::decode(fetched).filter(|part| from < part.before && part.before <= before)
    }

    /// Searches for a peer that has exactly the batches of `block`.
    async fn same_block(
        &mut self,
        block: &Block,
        offsets: Range<Offset>,
    ) -> Option<Vec<StampedBatch>> {
        for peer in self.holders.clone() {
            let (mut from, mut batches, mut crc, mut len_bytes) = (offsets.start, Vec::new(), 0, 0);
            while from < offsets.end
                && len_bytes <= block.len_bytes as usize
                && let Some(part) = self.batches_of(peer, from..offsets.end).await
            {
                for batch in &part.batches {
                    crc = crc32c::crc32c_append(crc, &batch.prefix()[..]);
                    crc = crc32c::crc32c_append(crc, &batch.body()[..]);
                    len_bytes += batch.size_bytes();
                }
                from = part.before;
                batches.extend(part.batches);
            }
            if (crc, len_bytes) == (block.crc, block.len_bytes as usize) {
                return Some(batches);
            }
        }
        None
    }

    /// Takes a block of the file `id` from a peer that cannot serve it by offset. One batch can hold thousands of
    /// records, so a copy that is damaged too is combined with this replica's.
    async fn combined_block(&mut self, id: u64, block: Block) -> Option<Vec<StampedBatch>> {
        let (next_offset, crc) = (block.next_offset, block.crc);
        let decode = move |bytes: Bytes| -> Option<Vec<StampedBatch>> {
            let intact = Some(bytes).filter(|bytes| crc32c::crc32c(bytes) == crc)?;
            split_batches(intact).collect()
        };
        for peer in self.holders.clone() {
            let Some(theirs) = self.fetch(peer, Want::Block { next_offset, crc }).await else {
                continue;
            };
            let combined = self.group.read_blocking(move |node, group| {
                let path = node.group_dir(group.id).join(file_name(id));
                let ours = DiskReader::open(&*node.vfs, &path)?
                    .read(block.position, block.len_bytes as usize);
                Ok(decode(theirs.clone()).or_else(|| combine(&ours, &theirs, decode)))
            });
            if let Some(batches) = combined.await.ok()? {
                return Some(batches);
            }
        }
        None
    }

    /// Passes the batches of `offsets` to `output`, from the peers that are at least as clean as this replica.
    async fn gather_mixed(
        &mut self,
        own: &Coverage,
        mut offsets: Range<Offset>,
        output: &mut Option<Output>,
    ) -> Result<bool, CompactionError> {
        if let Some(output) = output {
            // The peer may have kept a tombstone that this replica had removed. The next pass finds out.
            output.first_tombstone = output.first_tombstone.min(offsets.start);
        }
        'parts: while !offsets.is_empty() {
            for peer in self.holders.clone() {
                let part = self.batches_of(peer, offsets.clone()).await;
                if let Some(part) = part.filter(|part| part.can_mix_with(own)) {
                    offsets.start = part.before;
                    self.add(output, part.batches).await?;
                    continue 'parts;
                }
            }
            return Ok(false);
        }
        Ok(true)
    }

    async fn adopt_any_set(&mut self, end: Offset) -> Result<Outcome, CompactionError> {
        for peer in self.holders.clone() {
            if self.adopt_set(peer, end).await? {
                return Ok(Outcome::Healed);
            }
        }
        Ok(Outcome::Unhealed)
    }

    /// Makes sure that the records below `end` need not be read from the Raft log, which `peer` has purged up to there.
    pub(crate) async fn cover_with_compacted(
        &mut self,
        peer: NodeId,
        end: Offset,
    ) -> Result<bool, CompactionError> {
        match self.group.compacted_end() >= Some(end) {
            true => Ok(true),
            false => self.adopt_set(peer, end).await,
        }
    }

    /// Takes the compacted segments of the peer that has compacted most of `lost`, whose entries no replica has. The
    /// records would otherwise be readable only on that peer, and only until it takes another replica's segments.
    pub(crate) async fn cover_lost_entries(
        &mut self,
        lost: &[Range<Offset>],
    ) -> Result<(), CompactionError> {
        for peer in self.holders.clone() {
            let own_end = self.group.compacted_end().unwrap_or_default();
            let mut uncovered = lost.iter().map(|it| it.start.max(own_end)..it.end);
            let Some(first) = uncovered.find(|it| !it.is_empty()) else {
                break;
            };
            self.adopt_set(peer, first.start + 1).await?;
        }
        Ok(())
    }

    /// Replaces this replica's compacted segments with those of `peer`, if they hold what is left of the records below
    /// `end`.
    async fn adopt_set(&mut self, peer: NodeId, end: Offset) -> Result<bool, CompactionError> {
        let Some(mut offer) = self.fetch(peer, Want::Manifest).await else {
            return Ok(false);
        };
        let peer_start = offer.try_get_i64_le().map_or(Offset::ZERO, Offset);
        // Segments that end before the Raft log starts would hide that records are missing.
        let reaches =
            |own: &SegmentSet, theirs: Offset| theirs >= end && theirs >= own.coverage.end;
        let own = self.group.stored_set();
        if offer.is_empty() {
            // The peer has deleted the records below its start.
            let is_deleted = own
                .as_ref()
                .map_or(peer_start >= end, |own| reaches(own, peer_start));
            if is_deleted && own.is_some() {
                self.replace_set(|own| reaches(own, peer_start).then(SegmentSet::empty))
                    .await?;
            }
            return Ok(is_deleted);
        }
        let own = own.unwrap_or_else(|| Arc::new(SegmentSet::empty()));
        let offered = Manifest::decode(self.group.id, &offer);
        let Some(offered) = offered.filter(|offered| reaches(&own, offered.coverage.end)) else {
            return Ok(false);
        };
        let mut segments = Vec::new();
        for summary in &offered.segments {
            let is_reusable = |one: &&Arc<Segment>| {
                let file = GroupFile::Compacted(one.summary.id);
                one.summary.has_content_of(summary) && !self.group.lock().suspects.has(file)
            };
            let segment = match own.segments.iter().find(is_reusable).cloned() {
                Some(same) => Some(same),
                None => self.copy_file(peer, summary).await?,
            };
            let Some(segment) = segment else {
                return Ok(false);
            };
            segments.push(segment);
        }
        let coverage = offered.coverage;
        self.replace_set(|own| {
            reaches(own, coverage.end).then_some(SegmentSet { coverage, segments })
        })
        .await?;
        Ok(true)
    }

    async fn copy_file(
        &mut self,
        peer: NodeId,
        summary: &SegmentSummary,
    ) -> Result<Option<Arc<Segment>>, CompactionError> {
        let mut file = NewFile::create(&self.group).await?;
        while file.len_bytes < summary.len_bytes {
            let part = self.fetch_part(peer, Want::CompactedFile(summary.id), file.len_bytes);
            let Some((data, _)) = part.await.filter(|(data, _)| !data.is_empty()) else {
                return Ok(None);
            };
            file = file.append(&self.group, data).await?;
        }
        let is_intact = (file.len_bytes, file.crc) == (summary.len_bytes, summary.crc);
        Ok(is_intact.then(|| Segment::new(*summary, file.lease)))
    }

    /// Commits the set that `next` derives from the current one. Fails if it returns `None`.
    async fn replace_set(
        &self,
        next: impl FnOnce(&SegmentSet) -> Option<SegmentSet>,
    ) -> Result<(), CompactionError> {
        let own = self.group.compacted_log().files.lock().current.clone();
        let next = next(&own).ok_or(CompactionError::Superseded)?;
        self.group.commit_set(&own, next).await?;
        // The files of a lost manifest have no lease whose end would remove them.
        let removal = FileWork::RemoveCompacted(self.group.clone());
        self.node.work.push_files(removal);
        Ok(())
    }
}
