//! The encoding of a Raft entry, which is the same in the journal, in partition segments and on the
//! wire.
//!
//! The layout is frozen, and any change needs a new version byte. Integers are little-endian.
//!
//! | byte | field | |
//! |---|---|---|
//! | 0 | version u8 | 1; 0 never occurs, so that zeroes are not an entry |
//! | 1 | kind u8 | 0 Blank, 1 Membership, 2 Data, 3 Control |
//! | 2 | batch_count u16 | 1 to 256 for Data, else 0 |
//! | 4 | size_bytes u32 | of the whole entry, this header included |
//! | 8 | term u64 | |
//! | 16 | index u64 | |
//! | 24 | base_offset i64 | offset of the first record; of the next one for other kinds |
//! | 32 | offset_count u64 | sum over the batches; 0 for other kinds |
//! | 40 | appended_at_ms i64 | log time, stamped by the proposing leader |
//! | 48 | body_crc u32 | CRC-32C of the body of Membership and Control, else 0 |
//! | 52 | header_crc u32 | CRC-32C of bytes 0..52, then of the 21-byte prefix of every batch |
//! | 56 | body | Data: `batch_count` whole Kafka batches, one after the other; Blank: nothing |
//!
//! Invariants:
//! - Every byte is covered by a checksum. `header_crc` covers the header and each batch's prefix
//!   (offset, length, epoch and CRC), each batch's own CRC covers the rest of it, and `body_crc`
//!   covers the other kinds of body.
//! - The batch lengths must add up to `size_bytes`, so a corrupt length is reported as damage and
//!   not as a torn write.
//! - An entry's batches are contiguous and in Kafka's format, so they can be sent unchanged.

use bytes::Bytes;
use floe_model::{LeaderEpoch, LogId, LogIndex, Offset, Term, limits};

use crate::{BATCH_PREFIX_BYTES, BatchError, EntryError, StampedBatch};

mod layout;
mod outline;

use layout::EntryHeader;
pub use layout::{ENTRY_HEADER_BYTES, ENTRY_VERSION};
pub use outline::EntryOutline;

/// What an entry is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum EntryKind {
    /// Nothing: a new leader's first entry.
    Blank = 0,
    /// A Raft membership, opaque here.
    Membership = 1,
    /// Record batches.
    Data = 2,
    /// A command for the Raft group's state machine. This crate does not interpret the command's bytes.
    Control = 3,
}

/// What an entry carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryBody {
    /// Nothing.
    Blank,
    /// An encoded Raft membership.
    Membership(Bytes),
    /// 1 to `limits::ENTRY_BATCHES_MAX` batches, in offset order.
    Data(Vec<StampedBatch>),
    /// An encoded command.
    Control(Bytes),
}

/// One entry of the log of one Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Term of the leader that proposed it.
    pub term: Term,
    /// Place in the log.
    pub index: LogIndex,
    /// The offset of the entry's first record. If it has no records, the offset of the next record
    /// in the log.
    pub base_offset: Offset,
    /// The append time in milliseconds since the epoch. It never decreases along the log.
    pub appended_at_ms: i64,
    /// What it carries.
    pub body: EntryBody,
}

impl Entry {
    /// What the entry is.
    #[must_use]
    pub fn kind(&self) -> EntryKind {
        match self.body {
            EntryBody::Blank => EntryKind::Blank,
            EntryBody::Membership(_) => EntryKind::Membership,
            EntryBody::Data(_) => EntryKind::Data,
            EntryBody::Control(_) => EntryKind::Control,
        }
    }

    /// Term and index.
    #[must_use]
    pub fn log_id(&self) -> LogId {
        LogId {
            term: self.term,
            index: self.index,
        }
    }

    /// The batches of a `Data` entry. The slice is empty for other kinds.
    #[must_use]
    pub fn batches(&self) -> &[StampedBatch] {
        match &self.body {
            EntryBody::Data(batches) => batches,
            EntryBody::Blank | EntryBody::Membership(_) | EntryBody::Control(_) => &[],
        }
    }

    /// Offsets the entry takes.
    #[must_use]
    pub fn offset_count(&self) -> u64 {
        self.batches()
            .iter()
            .map(|batch| u64::from(batch.offset_count()))
            .sum()
    }

    /// The offset that follows the entry.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        Offset(
            self.base_offset
                .0
                .saturating_add_unsigned(self.offset_count()),
        )
    }

    /// Assigns consecutive offsets starting at `base` to the batches, and sets their leader epoch
    /// to the entry's term. A term that does not fit in an epoch is stored as -1, which
    /// `verify_offsets` rejects.
    pub fn stamp_offsets(&mut self, base: Offset) {
        let epoch = LeaderEpoch::from_term(self.term).unwrap_or(LeaderEpoch(-1));
        self.base_offset = base;
        if let EntryBody::Data(batches) = &mut self.body {
            let mut next = base;
            for batch in batches {
                batch.stamp(next, epoch);
                next = batch.next_offset();
            }
        }
    }

    /// Checks that the offsets and leader epochs are the ones that `stamp_offsets(base)` would
    /// assign.
    ///
    /// # Errors
    /// Returns the first offset or epoch that differs.
    pub fn verify_offsets(&self, base: Offset) -> Result<(), EntryError> {
        check_base(base, self.base_offset)?;
        let epoch = LeaderEpoch::from_term(self.term);
        let mut next = base;
        for batch in self.batches() {
            check_base(next, batch.base_offset())?;
            if Some(batch.leader_epoch()) != epoch {
                return Err(EntryError::Epoch {
                    expected: epoch,
                    found: batch.leader_epoch(),
                });
            }
            next = batch.next_offset();
        }
        Ok(())
    }

    /// Checks the size and batch count limits that `decode` enforces. Call this before proposing
    /// the entry.
    ///
    /// # Errors
    /// `BatchCount` or `Size`.
    pub fn check_limits(&self) -> Result<(), EntryError> {
        let count = self.batches().len();
        layout::check_count(self.kind(), count)?;
        layout::check_size(self.encoded_len())
    }

    /// Bytes that `encode_into` appends.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        ENTRY_HEADER_BYTES
            + match &self.body {
                EntryBody::Blank => 0,
                EntryBody::Membership(body) | EntryBody::Control(body) => body.len(),
                EntryBody::Data(batches) => batches.iter().map(StampedBatch::size_bytes).sum(),
            }
    }

    /// Appends the encoded entry to `out`. If the entry fails `check_limits`, `decode` will reject
    /// the result.
    pub fn encode_into(&self, out: &mut Vec<u8>) {
        out.reserve(self.encoded_len());
        out.extend_from_slice(&self.header_bytes());
        self.body_parts()
            .for_each(|part| out.extend_from_slice(part));
    }

    /// The parts of the encoded entry that follow [`Self::header_bytes`], borrowed without copying.
    pub fn body_parts(&self) -> impl Iterator<Item = &[u8]> {
        let whole = match &self.body {
            EntryBody::Membership(body) | EntryBody::Control(body) => Some(&body[..]),
            EntryBody::Blank | EntryBody::Data(_) => None,
        };
        let batches = self.batches().iter();
        let batches = batches.flat_map(|batch| [&batch.prefix()[..], &batch.body()[..]]);
        whole.into_iter().chain(batches)
    }

    /// Decodes the entry at the start of `bytes` and returns it with its encoded size. Bodies are
    /// slices of `bytes`. Checks everything except the batch CRCs, which `verify_bodies` checks.
    ///
    /// # Errors
    /// Returns `Incomplete` if more bytes are needed, or another variant if the entry is invalid. A
    /// corrupt size field can cause either.
    pub fn decode(bytes: &Bytes) -> Result<(Self, usize), EntryError> {
        let header = EntryHeader::read(bytes)?;
        let size_bytes = header.size_bytes;
        if bytes.len() < size_bytes {
            return Err(EntryError::Incomplete { needed: size_bytes });
        }
        let body = bytes.slice(ENTRY_HEADER_BYTES..size_bytes);
        let body = match header.kind {
            EntryKind::Data => EntryBody::Data(split_batches(&body, header.batch_count)?),
            EntryKind::Blank => EntryBody::Blank,
            EntryKind::Membership => EntryBody::Membership(body),
            EntryKind::Control => EntryBody::Control(body),
        };
        Ok((header.into_entry(body)?, size_bytes))
    }

    /// Whether every batch matches its CRC. Always true for entries without batches, whose bodies
    /// are already checked during decoding.
    #[must_use]
    pub fn verify_bodies(&self) -> bool {
        self.batches().iter().all(StampedBatch::crc_is_valid)
    }

    /// Encodes the fixed header, including its checksum. The header followed by `body_parts` is the
    /// complete encoding.
    #[must_use]
    pub fn header_bytes(&self) -> [u8; ENTRY_HEADER_BYTES] {
        EntryHeader::of(self).write(self.batches())
    }

    /// Builds an entry from a header and separate body parts, with the same checks as `decode`. A
    /// `Data` entry has one `(prefix, body)` part per batch, `Membership` and `Control` entries
    /// have one part without a prefix, and a `Blank` entry has no parts.
    ///
    /// # Errors
    /// Fails if `decode` would reject the entry, or if the parts do not match its kind.
    pub fn from_wire(
        header: &[u8],
        parts: Vec<(Option<[u8; BATCH_PREFIX_BYTES]>, Bytes)>,
    ) -> Result<Self, EntryError> {
        let header = EntryHeader::read(header)?;
        let body = match header.kind {
            EntryKind::Data => EntryBody::Data(join_batches(parts)?),
            EntryKind::Blank if parts.is_empty() => EntryBody::Blank,
            EntryKind::Blank => return Err(EntryError::BatchCount { count: parts.len() }),
            EntryKind::Membership => EntryBody::Membership(single_body(parts)?),
            EntryKind::Control => EntryBody::Control(single_body(parts)?),
        };
        header.into_entry(body)
    }
}

fn check_base(expected: Offset, found: Offset) -> Result<(), EntryError> {
    if expected == found {
        Ok(())
    } else {
        Err(EntryError::BaseOffset { expected, found })
    }
}

/// Splits `body` into `count` batches using their length fields. `EntryHeader::read` has already
/// bounded `count`, so it is safe to preallocate.
fn split_batches(body: &Bytes, count: usize) -> Result<Vec<StampedBatch>, EntryError> {
    let mut batches = Vec::with_capacity(count);
    let mut rest = body.clone();
    for index in 0..count {
        let fault = |source| EntryError::Batch { index, source };
        let truncated = BatchError::Truncated {
            actual_bytes: rest.len(),
            needed_bytes: crate::BATCH_HEADER_BYTES,
        };
        let Some(prefix) = rest.first_chunk::<BATCH_PREFIX_BYTES>() else {
            return Err(fault(truncated));
        };
        let size_bytes = match StampedBatch::stated_size(prefix) {
            Some(size_bytes) if size_bytes <= rest.len() => size_bytes,
            Some(_) | None => return Err(fault(truncated)),
        };
        let batch = rest.split_to(size_bytes);
        batches.push(StampedBatch::split(batch).map_err(fault)?);
    }
    Ok(batches)
}

fn join_batches(
    parts: Vec<(Option<[u8; BATCH_PREFIX_BYTES]>, Bytes)>,
) -> Result<Vec<StampedBatch>, EntryError> {
    let count = parts.len();
    if count > limits::ENTRY_BATCHES_MAX {
        return Err(EntryError::BatchCount { count });
    }
    let mut batches = Vec::with_capacity(count);
    for (index, (prefix, body)) in parts.into_iter().enumerate() {
        let prefix = prefix.ok_or(EntryError::BatchCount { count })?;
        let batch = StampedBatch::from_parts(prefix, body);
        batches.push(batch.map_err(|source| EntryError::Batch { index, source })?);
    }
    Ok(batches)
}

fn single_body(parts: Vec<(Option<[u8; BATCH_PREFIX_BYTES]>, Bytes)>) -> Result<Bytes, EntryError> {
    let count = parts.len();
    let mut parts = parts.into_iter();
    match (parts.next(), parts.next()) {
        (Some((None, body)), None) => Ok(body),
        _ => Err(EntryError::BatchCount { count }),
    }
}
