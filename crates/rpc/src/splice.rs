//! Encoding of large byte fields without copying them.
//!
//! Serde gives the encoder only a borrowed slice. While a [`SharedBytes`] is being serialized, a thread-local holds the
//! owner of that slice, so the encoder can keep a reference and leave the bytes out of its buffer.
//!
//! Invariant: inserting every [`Splice`] into the buffer gives exactly the ordinary encoding.

use std::cell::Cell;

use bytes::Bytes;
use serde::{Serialize, Serializer};

/// Smaller fields are copied, which is cheaper than another slice in a vectored write.
pub(crate) const SPLICE_BYTES_MIN: usize = 4 << 10;

thread_local! {
    static OFFERED: Cell<Option<Bytes>> = const { Cell::new(None) };
}

/// Bytes that the encoder has left out of its buffer.
pub(crate) struct Splice {
    /// The number of bytes in the buffer that precede them.
    pub(crate) at: usize,
    pub(crate) bytes: Bytes,
}

/// Serializes as a byte string that the encoder may turn into a [`Splice`]. The checksum of a frame does not cover
/// splices, so this is only for bytes whose receiver verifies a checksum of their own.
pub(crate) struct SharedBytes<'a>(pub(crate) &'a Bytes);

impl Serialize for SharedBytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.len() < SPLICE_BYTES_MIN {
            return serializer.serialize_bytes(self.0);
        }
        OFFERED.set(Some(self.0.clone()));
        let outcome = serializer.serialize_bytes(self.0);
        OFFERED.set(None);
        outcome
    }
}

/// Adds `part` to `splices` if it is the [`SharedBytes`] that is being serialized. Returns whether it was added.
#[inline(never)]
pub(crate) fn try_splice(part: &[u8], at: usize, splices: &mut Vec<Splice>) -> bool {
    match OFFERED.take() {
        Some(bytes) if bytes.as_ptr_range() == part.as_ptr_range() => {
            splices.push(Splice { at, bytes });
            true
        }
        Some(_) | None => false,
    }
}
