//! A backup, which describes a whole cluster, and the files that it refers to.
//!
//! Backups and copy indexes are versioned bincode. A backup ends with a CRC-32C, and the checksum of a chunk is stored
//! where it is referred to.
//!
//! Invariant: every name contains its time and a random number, so it is never reused.

use std::collections::BTreeMap;

use floe_model::{ClusterId, Offset, ProducerId, RaftGroupId, versioned};
use serde::{Deserialize, Serialize};

use crate::{BackupDetails, FormatError, RemoteObject, fields};

/// The folder of a cluster that holds its backups.
pub const BACKUPS_FOLDER: &str = "backups";
/// The folder of a cluster that holds the chunks of its backups' files.
pub const CHUNKS_FOLDER: &str = "chunks";
/// The folder of a cluster that holds the claims of `floe remote take-over`.
pub const CLAIMS_FOLDER: &str = "claims";

/// Identifies a backup, a chunk or a claim. Ids are ordered by time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp {
    /// When the writing began, by the cluster's clock.
    pub at_ms: i64,
    /// A random number.
    pub random: u64,
}

impl Stamp {
    /// The name in the bucket.
    #[must_use]
    pub fn name(self, cluster: ClusterId, folder: &str) -> String {
        format!(
            "{cluster}/{folder}/{:015}-{:016x}",
            self.at_ms.max(0),
            self.random
        )
    }

    /// Reads the last part of a name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (at_ms, random) = name.split_once('-')?;
        if at_ms.len() != 15 || random.len() != 16 {
            return None;
        }

        Some(Self {
            at_ms: at_ms.parse().ok()?,
            random: u64::from_str_radix(random, 16).ok()?,
        })
    }
}

/// A part of a file that is small enough to be uploaded from memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// Its id.
    pub stamp: Stamp,
    /// Its size.
    pub size_bytes: u32,
    crc: u32,
}

impl Chunk {
    /// Describes a chunk with this content.
    #[must_use]
    pub fn of(stamp: Stamp, bytes: &[u8]) -> Self {
        Self {
            stamp,
            size_bytes: fields::length(bytes.len()),
            crc: crc32c::crc32c(bytes),
        }
    }

    /// Whether `bytes` are its content.
    #[must_use]
    pub fn holds(&self, bytes: &[u8]) -> bool {
        *self == Self::of(self.stamp, bytes)
    }
}

/// The end of a partition's remote manifest. The newest object's footer has the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestEnd {
    /// The newest object.
    pub newest: RemoteObject,
    /// Whether it has completed a fold.
    pub ends_fold: bool,
}

/// What a backup has of a partition or an offsets partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupBackup {
    /// When its leader reported this. It is 0 if no leader has yet.
    pub at_ms: i64,
    /// The first readable offset.
    pub log_start_offset: Offset,
    /// The newest known end of the partition.
    pub high_watermark: Offset,
    /// The offset up to which the backup has the records.
    pub saved_offset: Offset,
    /// The objects of a tiered partition.
    pub manifest: Option<ManifestEnd>,
    /// The [`CopyIndex`] of a compacted partition, or the committed offsets of an offsets partition.
    pub file: Vec<Chunk>,
}

impl GroupBackup {
    /// When its leader reported this, if one has.
    #[must_use]
    pub fn reported_at_ms(&self) -> Option<i64> {
        (self.at_ms != 0).then_some(self.at_ms)
    }

    /// The length of [`Self::restored_offsets`].
    #[must_use]
    pub fn restored_count(&self) -> u64 {
        let offsets = self.restored_offsets();
        offsets.end.0.abs_diff(offsets.start.0)
    }

    /// Whether the backup has any records or committed offsets of the Raft group.
    #[must_use]
    pub fn has_content(&self) -> bool {
        self.manifest.is_some() || !self.file.is_empty()
    }

    /// The offsets that a partition has after a restore. One without saved records continues at its former end.
    #[must_use]
    pub fn restored_offsets(&self) -> std::ops::Range<Offset> {
        if self.has_content() {
            self.log_start_offset..self.saved_offset
        } else {
            self.high_watermark..self.high_watermark
        }
    }
}

/// A cluster at one time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// The snapshot of the metadata. It is encoded like a `Vec`, but not byte by byte, which would hold up a node.
    pub metadata: bytes::Bytes,
    /// Raft groups from this id on did not exist yet.
    pub next_group: RaftGroupId,
    /// Every partition in the metadata.
    pub partitions: BTreeMap<RaftGroupId, GroupBackup>,
    /// The offsets partitions.
    pub offsets: BTreeMap<RaftGroupId, GroupBackup>,
    /// From feature level 17 on, these follow as a versioned value of their own.
    #[serde(skip)]
    pub details: Option<BackupDetails>,
}

impl Backup {
    /// What the backup has of a Raft group of either kind.
    #[must_use]
    pub fn group(&self, group: RaftGroupId) -> Option<&GroupBackup> {
        self.partitions
            .get(&group)
            .or_else(|| self.offsets.get(&group))
    }

    /// The backup as bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = versioned::encode(self);
        if let Some(details) = &self.details {
            bytes.extend(versioned::encode(details));
        }

        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// The bytes are damaged, or have an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let (body, crc) = bytes.split_last_chunk().ok_or(FormatError::Malformed)?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return Err(FormatError::Checksum);
        }

        let (mut backup, rest) =
            versioned::decode_start::<Self>(body).map_err(|_| FormatError::Malformed)?;
        if !rest.is_empty() {
            backup.details =
                Some(versioned::decode_any_size(rest).map_err(|_| FormatError::Malformed)?);
        }
        Ok(backup)
    }
}

/// The copy of one compacted segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedSegment {
    /// Equal for two segments only if their content is: the offsets, the size and the checksum.
    pub fingerprint: (Offset, Offset, u64, u32),
    /// The segment's file.
    pub file: Vec<Chunk>,
}

/// Consecutive record batches that follow the compacted segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedBatches {
    /// The offset of the first batch.
    pub base_offset: Offset,
    /// The offset after the last one.
    pub next_offset: Offset,
    /// The batches.
    pub chunk: Chunk,
}

/// A consistent copy of a compacted partition. Consecutive copies share their unchanged chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyIndex {
    /// Changes with a repair or a disaster recovery, after which the same offsets can hold other records.
    pub history: u32,
    /// The journal's manifest of the compacted segments, if there are any.
    pub compacted_manifest: Option<Vec<u8>>,
    /// The compacted segments, in the order of that manifest.
    pub segments: Vec<CopiedSegment>,
    /// The offset from which the batches apply. The first chunk may begin earlier.
    pub batches_from: Offset,
    /// The batches up to the last stable offset.
    pub batches: Vec<CopiedBatches>,
    /// The producers whose transaction has batches in the copy, and was aborted after its end.
    pub aborted_later: Vec<ProducerId>,
}

impl CopyIndex {
    /// All chunks that the copy consists of.
    pub fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        let segments = self.segments.iter().flat_map(|segment| &segment.file);
        segments.chain(self.batches.iter().map(|batches| &batches.chunk))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_has_these_bytes_and_a_stamp_this_name() {
        let stamp = Stamp {
            at_ms: 12,
            random: 0xab,
        };
        let name = stamp.name(ClusterId::default(), BACKUPS_FOLDER);
        assert_eq!(
            name,
            "00000000000000000000000000000000/backups/000000000000012-00000000000000ab"
        );
        assert_eq!(name.rsplit('/').next().and_then(Stamp::parse), Some(stamp));
        let group = GroupBackup {
            at_ms: 1,
            log_start_offset: Offset(2),
            high_watermark: Offset(4),
            saved_offset: Offset(3),
            manifest: Some(ManifestEnd {
                newest: RemoteObject::default(),
                ends_fold: true,
            }),
            file: vec![Chunk::of(stamp, b"")],
        };
        let backup = Backup {
            metadata: vec![9].into(),
            next_group: RaftGroupId(8),
            partitions: BTreeMap::from([(RaftGroupId(7), group)]),
            offsets: BTreeMap::new(),
            details: None,
        };
        let mut bytes = backup.encode();
        assert_eq!(
            floe_model::to_hex(&bytes),
            "01010908010702040806010000000000000000000000000000000000000000000000010118ab000000e8cbf545"
        );
        assert_eq!(Backup::decode(&bytes), Ok(backup));
        bytes[3] ^= 1;
        assert_eq!(Backup::decode(&bytes), Err(FormatError::Checksum));
    }
}
