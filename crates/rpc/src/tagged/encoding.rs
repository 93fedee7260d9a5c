//! The bytes of tagged messages. Numbers and lengths are bincode's variable-length integers.
//!
//! | Value | Bytes |
//! |---|---|
//! | message | for each field that differs from its default: `2 * tag + is_critical`, length, value |
//! | enum | the variant's tag, and its message |
//! | list | for each item: length, value |
//! | option | 0, or 1 and the value |
//! | text, payload | the bytes |
//! | number, id or name | its positional encoding |
//!
//! A reader skips a field that it does not know, unless the writer has marked it as critical. It does not look into a
//! skipped field. An unknown variant becomes `Unknown`, unless the innermost field that contains it is critical.
//!
//! Invariants:
//! - The tags of a message ascend, so no field occurs twice.
//! - The memory of a decoded message is proportional to its size, and its depth is limited.

use std::cell::Cell;

use bytes::{Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::server::frame_budget::NAME_GROWTH_MAX;
use crate::wire;

/// How deeply values may be nested. Without a limit, a recursive message could overflow the stack.
const DEPTH_MAX: u8 = 32;
/// The lists of a message may take this much memory, and [`NAME_GROWTH_MAX`] bytes for each byte of the message, which
/// is what a node reserves for a large request. An empty item takes one byte on the wire, whatever its size in memory.
const LIST_BYTES_BASE: usize = 256 << 10;

/// A type that a tagged field can have.
pub trait Value {
    /// Appends the value, without its length.
    fn write(&self, out: &mut BytesMut);

    /// Decodes a value that fills all of `from`.
    ///
    /// # Errors
    /// See [`ReadError`].
    fn read(from: Reader<'_>) -> Result<Self, ReadError>
    where
        Self: Sized;
}

/// A value that can gain fields.
pub trait TaggedMessage: Value + Sized {}

/// Why a tagged message cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// A later release has set a critical field that this one does not know.
    #[error("field {tag} of {owner} is unknown, and must not be ignored")]
    UnknownField {
        /// The name of the message.
        owner: &'static str,
        /// The tag of the field.
        tag: u32,
    },
    /// A critical field contains a variant that this release does not know.
    #[error("value {tag} of {owner} is unknown, and must not be ignored")]
    UnknownVariant {
        /// The name of the enum.
        owner: &'static str,
        /// The tag of the variant.
        tag: u32,
    },
    /// No release writes these bytes.
    #[error("it is malformed")]
    Malformed,
    /// The message is nested too deeply, or its lists are too long for its size.
    #[error("it would need too much memory")]
    TooLarge,
}

pub(super) fn encode(value: &dyn Value) -> Bytes {
    let mut out = BytesMut::new();
    value.write(&mut out);
    out.freeze()
}

pub(super) fn decode<T: Value>(bytes: &[u8]) -> Result<T, ReadError> {
    let growth_bytes = bytes.len().saturating_mul(NAME_GROWTH_MAX);
    let list_bytes_left = Cell::new(growth_bytes.saturating_add(LIST_BYTES_BASE));

    T::read(Reader {
        rest: bytes,
        is_critical: false,
        depth: 0,
        list_bytes_left: &list_bytes_left,
    })
}

pub(crate) fn put_positional<T: Serialize>(value: &T, out: &mut BytesMut) {
    wire::append(value, out, usize::MAX).expect("the value has no size limit to exceed");
}

pub(super) fn put_with_length(value: &dyn Value, out: &mut BytesMut) {
    let encoded = encode(value);
    put_positional(&(encoded.len() as u64), out);
    out.extend_from_slice(&encoded);
}

/// Omits a field that has its default, so that an older reader refuses only the messages that use a critical field.
pub(crate) fn put_field<T>(tag: u32, is_critical: bool, value: &T, out: &mut BytesMut)
where
    T: Value + Default + PartialEq,
{
    if *value != T::default() {
        put_positional(&(2 * tag + u32::from(is_critical)), out);
        put_with_length(value, out);
    }
}

/// The unread bytes of one value.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    /// Whether the innermost field that contains the value is critical.
    is_critical: bool,
    depth: u8,
    list_bytes_left: &'a Cell<usize>,
}

impl<'a> Reader<'a> {
    pub(super) fn rest(self) -> &'a [u8] {
        self.rest
    }

    pub(crate) fn take_positional<T: DeserializeOwned>(&mut self) -> Result<T, ReadError> {
        let (value, used) = wire::decode_start(self.rest).map_err(|_| ReadError::Malformed)?;
        self.rest = &self.rest[used..];
        Ok(value)
    }

    /// Takes a length, and returns the reader of the value that follows it.
    pub(super) fn take_with_length(&mut self) -> Result<Self, ReadError> {
        let length: u32 = self.take_positional()?;
        let parts = self.rest.split_at_checked(length as usize);
        let (value, rest) = parts.ok_or(ReadError::Malformed)?;
        self.rest = rest;

        // Every cycle of types passes through a list, and so through this function.
        if self.depth == DEPTH_MAX {
            return Err(ReadError::TooLarge);
        }
        Ok(Self {
            rest: value,
            depth: self.depth + 1,
            ..*self
        })
    }

    /// Counts the items of a list, and charges their memory before it is allocated.
    pub(super) fn reserve_items(mut self, item_bytes: usize) -> Result<usize, ReadError> {
        let mut count = 0;
        while !self.rest.is_empty() {
            self.take_with_length()?;
            count += 1;
        }

        let list_bytes = item_bytes.saturating_mul(count);
        let left = self.list_bytes_left.get().checked_sub(list_bytes);
        self.list_bytes_left.set(left.ok_or(ReadError::TooLarge)?);
        Ok(count)
    }

    /// Passes each field of the message `owner` to `store`, which returns whether it knows the tag.
    pub(crate) fn read_fields(
        mut self,
        owner: &'static str,
        store: &mut dyn FnMut(u32, Self) -> Result<bool, ReadError>,
    ) -> Result<(), ReadError> {
        let mut previous_tag = 0;
        while !self.rest.is_empty() {
            let key: u32 = self.take_positional()?;
            let tag = key / 2;
            if tag <= previous_tag {
                return Err(ReadError::Malformed);
            }
            previous_tag = tag;

            let field = Self {
                is_critical: key % 2 == 1,
                ..self.take_with_length()?
            };
            let is_known = store(tag, field)?;
            if field.is_critical && !is_known {
                return Err(ReadError::UnknownField { owner, tag });
            }
        }
        Ok(())
    }

    /// Checks that a variant which the enum `owner` lacks may be read as `Unknown`.
    pub(crate) fn skip_variant(self, owner: &'static str, tag: u32) -> Result<(), ReadError> {
        if self.is_critical {
            return Err(ReadError::UnknownVariant { owner, tag });
        }
        Ok(())
    }
}
