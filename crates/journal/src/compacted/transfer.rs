//! Copies the compacted segments of a leader to a replica that needs a snapshot.
//!
//! The leader offers its manifest, sends the files that the replica lacks, and then asks the replica to commit them.
//! Only after that does it send the Raft snapshot. The two steps need not be atomic, because compacted segments hold
//! only committed records and are valid next to any log.
//!
//! Invariants:
//! - A replica replaces all its segments at once. Keeping some of its own could revive a key whose tombstone the
//!   leader has already removed.
//! - Both sides verify each file's CRC, so damage on the leader does not spread.
//! - Files that have arrived completely are kept when the leader starts the transfer again.

use std::sync::Arc;

use bytes::Bytes;
use floe_model::Offset;

use crate::compacted::manifest::{Manifest, SegmentSummary};
use crate::compacted::output::NewFile;
use crate::compacted::segment::Segment;
use crate::compacted::segment_file::FileError;
use crate::compacted::store::{CompactionError, SegmentSet};
use crate::log::core::RaftGroupCore;
use crate::{Damage, RaftGroupLog, ReadError, StoreError};

/// The sending side of a transfer. The offered files stay on disk until it is dropped.
pub struct OutgoingSegments {
    group: Arc<RaftGroupCore>,
    set: Arc<SegmentSet>,
    /// The indexes of the segments that are still to be sent, last first.
    wanted: Vec<u32>,
    position: u64,
    crc: u32,
}

/// A part of a compacted segment's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentChunk {
    /// The segment's index in the offered manifest.
    pub segment: u32,
    /// The position of `data` in the file.
    pub position: u64,
    /// The bytes.
    pub data: Bytes,
}

impl OutgoingSegments {
    /// The encoded manifest, to be passed to [`RaftGroupLog::receive_offer`].
    #[must_use]
    pub fn manifest(&self) -> Bytes {
        self.set.manifest().encode(self.group.id).into()
    }

    /// The offset at which the Raft log continues the segments.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.set.coverage.end
    }

    /// The base offset, next offset, size and CRC of each segment's file, which identify its content on any replica.
    #[must_use]
    pub fn fingerprints(&self) -> Vec<(Offset, Offset, u64, u32)> {
        let summaries = self.set.segments.iter().map(|segment| segment.summary);
        summaries
            .map(|it| (it.base_offset, it.next_offset, it.len_bytes, it.crc))
            .collect()
    }

    /// Selects the segments that the receiver has asked for.
    pub fn select(&mut self, mut wanted: Vec<u32>) {
        wanted.retain(|index| (*index as usize) < self.set.segments.len());
        wanted.reverse();
        (self.wanted, self.position, self.crc) = (wanted, 0, 0);
    }

    /// Reads the next chunk of at most `max_bytes`. Returns `None` after the last one.
    ///
    /// # Errors
    /// The file cannot be read. Damage is reported to the group.
    pub async fn next_chunk(
        &mut self,
        max_bytes: usize,
    ) -> Result<Option<SegmentChunk>, ReadError> {
        let Some(&index) = self.wanted.last() else {
            return Ok(None);
        };
        let segment = &self.set.segments[index as usize];
        let (summary, position, crc) = (segment.summary, self.position, self.crc);
        let end = summary.len_bytes.min(position + max_bytes as u64);
        let read = segment.read(&self.group, move |file| {
            let data = file.raw(position, end - position)?;
            let crc = crc32c::crc32c_append(crc, &data);
            match end == summary.len_bytes && crc != summary.crc {
                true => Err(FileError::Damage(Damage::Checksum { position: 0 })),
                false => Ok((data, crc)),
            }
        });
        let (data, crc) = read.await?;
        (self.position, self.crc) = (end, crc);
        if end == summary.len_bytes {
            self.wanted.pop();
            (self.position, self.crc) = (0, 0);
        }
        Ok(Some(SegmentChunk {
            segment: index,
            position,
            data,
        }))
    }
}

/// Identifies a transfer: the sending replica and a number that the sender chose.
pub type TransferId = (u64, u64);

/// The receiving side of a transfer.
pub(super) struct Incoming {
    transfer: TransferId,
    offered: Manifest,
    /// For each offered segment, the local segment with the same content once there is one.
    received: Vec<Option<Arc<Segment>>>,
    /// The index of the segment that is being received, and its file.
    partial: Option<(u32, NewFile)>,
}

impl RaftGroupLog {
    /// Starts sending the compacted segments. Returns `None` if there are none.
    #[must_use]
    pub fn send_compacted(&self) -> Option<OutgoingSegments> {
        Some(OutgoingSegments {
            set: self.core().readable_set()?,
            group: self.core().clone(),
            wanted: Vec::new(),
            position: 0,
            crc: 0,
        })
    }

    /// Starts receiving the segments of `manifest`, for a snapshot after which the Raft log starts at offset
    /// `log_start`. Returns the indexes of the segments to send, or `None` if this replica's own segments suffice.
    ///
    /// # Errors
    /// The manifest is corrupt, or the disk is too full for the segments.
    pub async fn receive_offer(
        &self,
        transfer: TransferId,
        manifest: &[u8],
        log_start: Offset,
    ) -> Result<Option<Vec<u32>>, CompactionError> {
        let group = self.core();
        let offered =
            Manifest::decode(group.id, manifest).ok_or(CompactionError::InvalidTransfer)?;
        let mut incoming = group.compacted_log().incoming.lock().await;
        let earlier = incoming.take().map(|earlier| earlier.received);
        if group.compacted_end() >= Some(log_start) {
            return Ok(None);
        }
        let mut known: Vec<_> = earlier.into_iter().flatten().flatten().collect();
        known.extend(
            group
                .stored_set()
                .iter()
                .flat_map(|own| own.segments.clone()),
        );
        let local = |offered: &SegmentSummary| {
            let mut known = known.iter();
            known
                .find(|one| one.summary.has_content_of(offered))
                .cloned()
        };
        let received: Vec<_> = offered.segments.iter().map(local).collect();
        let missing = (0..).zip(&received).filter(|(_, one)| one.is_none());
        let wanted: Vec<u32> = missing.map(|(index, _)| index).collect();
        let len_bytes = |index: &u32| offered.segments[*index as usize].len_bytes;
        let fits = self.has_space_for_compacted(wanted.iter().map(len_bytes).sum());
        *group.compacted_log().refused_start.lock() = (!fits).then_some(log_start);
        if !fits {
            return Err(StoreError::Full.into());
        }
        *incoming = Some(Incoming {
            transfer,
            offered,
            received,
            partial: None,
        });
        Ok(Some(wanted))
    }

    /// Whether this replica needs the leader's compacted segments, and has refused them for lack of space.
    #[must_use]
    pub fn has_refused_compacted(&self) -> bool {
        let compacted = self.core().compacted.get();
        let refused = compacted.and_then(|log| *log.refused_start.lock());
        refused.is_some_and(|start| self.high_watermark() < start)
    }

    /// Writes the next chunk of a transfer.
    ///
    /// # Errors
    /// The chunk does not continue the transfer, completes a file with a wrong CRC, or cannot be written.
    pub async fn receive_chunk(
        &self,
        transfer: TransferId,
        chunk: SegmentChunk,
    ) -> Result<(), CompactionError> {
        const INVALID: CompactionError = CompactionError::InvalidTransfer;
        let group = self.core();
        let mut incoming = group.compacted_log().incoming.lock().await;
        let incoming = incoming.as_mut().filter(|one| one.transfer == transfer);
        let incoming = incoming.ok_or(CompactionError::Superseded)?;
        let index = chunk.segment as usize;
        let summary = *incoming.offered.segments.get(index).ok_or(INVALID)?;
        let file = match incoming.partial.take() {
            _ if chunk.position == 0 => NewFile::create(group).await?,
            Some((segment, file))
                if (segment, file.len_bytes) == (chunk.segment, chunk.position) =>
            {
                file
            }
            Some(_) | None => return Err(INVALID),
        };
        if !self.leaves_journal_margin(chunk.data.len() as u64) {
            return Err(StoreError::Full.into());
        }
        let file = file.append(group, chunk.data).await?;
        if file.len_bytes < summary.len_bytes {
            incoming.partial = Some((chunk.segment, file));
        } else if (file.len_bytes, file.crc) == (summary.len_bytes, summary.crc) {
            incoming.received[index] = Some(Segment::new(summary, file.lease));
        } else {
            return Err(INVALID);
        }
        Ok(())
    }

    /// Durably replaces this replica's compacted segments with those of a complete transfer.
    ///
    /// # Errors
    /// The transfer is incomplete or was replaced, or the manifest cannot be written.
    pub async fn commit_received(&self, transfer: TransferId) -> Result<(), CompactionError> {
        let group = self.core();
        let mut slot = group.compacted_log().incoming.lock().await;
        let incoming = slot.as_ref().filter(|one| one.transfer == transfer);
        let incoming = incoming.ok_or(CompactionError::Superseded)?;
        let segments: Option<Vec<_>> = incoming.received.iter().cloned().collect();
        let next = SegmentSet {
            coverage: incoming.offered.coverage.clone(),
            segments: segments.ok_or(CompactionError::InvalidTransfer)?,
        };
        let own = group.compacted_log().files.lock().current.clone();
        // The Raft log may already be purged up to the end of the own segments, so that end must not move back.
        if own.coverage.end < next.coverage.end {
            group.commit_set(&own, next).await?;
        }
        *slot = None;
        Ok(())
    }
}

impl RaftGroupCore {
    /// Releases the files of an abandoned transfer once the replica's own segments reach as far.
    pub(super) fn forget_overtaken_transfer(&self, own: &SegmentSet) {
        if let Ok(mut incoming) = self.compacted_log().incoming.try_lock() {
            incoming.take_if(|one| one.offered.coverage.end <= own.coverage.end);
        }
    }
}
