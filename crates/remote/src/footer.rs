//! The footer of an object, which follows its blocks and makes it readable without any other state.
//!
//! Layout, little-endian: version u8 = 1; Raft group u64; the [`RemoteObject`]; block count u32, each {`next_offset` i64,
//! `max_timestamp_ms` i64, size u32, CRC-32C u32}; aborted transaction count u32, each {producer id i64, first offset i64,
//! marker offset i64}; the [`Manifest`]; CRC-32C of all of this u32; the footer's size u32; magic "FOBJ".

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use floe_model::{Offset, ProducerId, RaftGroupId};

use crate::{BlockInfo, FormatError, Manifest, ObjectOrigin, RemoteObject, fields};

const VERSION: u8 = 1;
const TRAILER_BYTES: usize = 12;
/// The position of the [`RemoteObject`].
const OBJECT_AT: usize = 9;

/// An aborted transaction that may have batches in an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedRange {
    /// Its producer.
    pub producer_id: ProducerId,
    /// The offset of its first record.
    pub first_offset: Offset,
    /// The offset of its marker.
    pub marker_offset: Offset,
}

/// What an object says about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Footer {
    /// The partition's Raft group.
    pub group: RaftGroupId,
    /// The object.
    pub object: RemoteObject,
    /// Its blocks, in order.
    pub blocks: Vec<BlockInfo>,
    /// The aborted transactions that overlap it, sorted by marker offset.
    pub aborted: Vec<AbortedRange>,
    /// The partition's manifest before this object.
    pub manifest: Manifest,
}

impl Footer {
    /// The last bytes of every object.
    pub const MAGIC: &'static [u8; 4] = b"FOBJ";

    /// The number of the first block that ends after `offset`. It is the number of blocks if there is none.
    #[must_use]
    pub fn block_at(&self, offset: Offset) -> usize {
        self.blocks
            .partition_point(|block| block.next_offset <= offset)
    }

    /// The position of a block in the object.
    #[must_use]
    pub fn block_range(&self, number: usize) -> Range<u64> {
        let end_of = |count| {
            self.blocks
                .iter()
                .take(count)
                .map(|block| u64::from(block.size_bytes))
                .sum()
        };
        end_of(number)..end_of(number + 1)
    }

    /// Encodes the footer, and stores its size in `self.object`.
    pub(crate) fn seal(&mut self) -> Vec<u8> {
        let mut out = vec![VERSION];
        out.put_u64_le(self.group.0);
        self.object.encode(&mut out);

        fields::put_list(&mut out, &self.blocks, |block, out| {
            out.put_i64_le(block.next_offset.0);
            out.put_i64_le(block.max_timestamp_ms);
            out.put_u32_le(block.size_bytes);
            out.put_u32_le(block.crc);
        });
        fields::put_list(&mut out, &self.aborted, |aborted, out| {
            out.put_i64_le(aborted.producer_id.0);
            out.put_i64_le(aborted.first_offset.0);
            out.put_i64_le(aborted.marker_offset.0);
        });
        out.extend(self.manifest.encode());

        // The object's description includes the size of the footer, which is known only now.
        self.object.footer_bytes = fields::length(out.len() + TRAILER_BYTES);
        let mut object = Vec::new();
        self.object.encode(&mut object);
        out[OBJECT_AT..OBJECT_AT + RemoteObject::ENCODED_BYTES].copy_from_slice(&object);

        out.put_u32_le(crc32c::crc32c(&out));
        out.put_u32_le(self.object.footer_bytes);
        out.put_slice(Self::MAGIC);
        out
    }

    /// Decodes the footer at the end of `bytes`, which may also hold the blocks.
    ///
    /// # Errors
    /// The bytes do not end with an intact footer of a known version.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let (before, trailer) = bytes
            .split_last_chunk::<TRAILER_BYTES>()
            .ok_or(FormatError::Malformed)?;
        let mut trailer = &trailer[..];
        let crc = trailer.get_u32_le();
        let size_bytes = trailer.get_u32_le() as usize;
        if trailer != Self::MAGIC {
            return Err(FormatError::Malformed);
        }

        let start = bytes
            .len()
            .checked_sub(size_bytes)
            .ok_or(FormatError::Malformed)?;
        let body = before.get(start..).ok_or(FormatError::Malformed)?;
        if crc32c::crc32c(body) != crc {
            return Err(FormatError::Checksum);
        }

        match body.split_first() {
            Some((&VERSION, fields)) => Self::decode_fields(fields).ok_or(FormatError::Malformed),
            Some((&version, _)) => Err(FormatError::Version(version)),
            None => Err(FormatError::Malformed),
        }
    }

    /// Like [`Self::decode`], for the footer of a known object.
    ///
    /// # Errors
    /// Also fails if the footer is that of another object.
    pub fn decode_of(
        group: RaftGroupId,
        object: &RemoteObject,
        bytes: &[u8],
    ) -> Result<Self, FormatError> {
        let footer = Self::decode(bytes)?;
        if footer.group != group || footer.object != *object {
            return Err(FormatError::Misplaced);
        }
        Ok(footer)
    }

    /// Describes a new object that has the same blocks and continues `manifest`. Returns it and its encoded footer.
    #[must_use]
    pub fn for_copy(self, origin: ObjectOrigin, manifest: Manifest) -> (RemoteObject, Vec<u8>) {
        let mut footer = Self {
            group: origin.group,
            object: RemoteObject {
                cluster: origin.cluster,
                random: origin.random,
                uploaded_at_ms: origin.at_ms,
                ..self.object
            },
            manifest,
            ..self
        };

        let bytes = footer.seal();
        (footer.object, bytes)
    }

    fn decode_fields(mut rest: &[u8]) -> Option<Self> {
        let block = |rest: &mut &[u8]| {
            Some(BlockInfo {
                next_offset: fields::offset(rest)?,
                max_timestamp_ms: rest.try_get_i64_le().ok()?,
                size_bytes: rest.try_get_u32_le().ok()?,
                crc: rest.try_get_u32_le().ok()?,
            })
        };
        let aborted = |rest: &mut &[u8]| {
            Some(AbortedRange {
                producer_id: ProducerId(rest.try_get_i64_le().ok()?),
                first_offset: fields::offset(rest)?,
                marker_offset: fields::offset(rest)?,
            })
        };

        Some(Self {
            group: RaftGroupId(rest.try_get_u64_le().ok()?),
            object: RemoteObject::decode(&mut rest)?,
            blocks: fields::list(&mut rest, block)?,
            aborted: fields::list(&mut rest, aborted)?,
            manifest: Manifest::decode(rest)?,
        })
    }
}
