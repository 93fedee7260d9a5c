//! Reads the extent of an entry from its fixed header, so that a reader can skip the entry without reading its body.

use std::ops::Range;

use floe_model::{LeaderEpoch, Offset};

use super::layout::EntryHeader;
use crate::EntryError;

/// What the fixed header of an entry states. The header's checksum also covers parts of the body, so these values
/// are not verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryOutline {
    /// The size of the whole entry.
    pub size_bytes: usize,
    /// The offsets of its records.
    pub offsets: Range<Offset>,
    /// The leader epoch of its batches.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl EntryOutline {
    /// Reads the header at the start of `bytes`.
    ///
    /// # Errors
    /// The header is incomplete, has an unknown version, or exceeds the limits of an entry.
    pub fn read(bytes: &[u8]) -> Result<Self, EntryError> {
        let header = EntryHeader::read(bytes)?;
        let base_offset = header.base_offset;
        let next_offset = Offset(base_offset.0.saturating_add_unsigned(header.offset_count));
        Ok(Self {
            size_bytes: header.size_bytes,
            offsets: base_offset..next_offset,
            leader_epoch: LeaderEpoch::from_term(header.term),
        })
    }
}
