//! Zero-copy decoding of byte fields.
//!
//! While a frame is being decoded, a thread-local refers to it, and each [`Payload`] inside it
//! becomes a slice of the frame.
//!
//! Invariants under `PinPolicy::Bounded`:
//! - A payload keeps at most about [`PIN_FACTOR`] times its own size alive. Smaller payloads are copied, so that a few
//!   long-lived bytes cannot pin megabytes.
//! - The number of payloads is limited by the frame's size, because an empty one takes 1 byte there and 32 in memory.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::ops::Deref;

use bytes::Bytes;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limits::BUFFER_BYTES;

/// Under `PinPolicy::Bounded`, a payload is copied out of the receive buffer if the buffer is more than this many
/// times larger than the payload.
const PIN_FACTOR: usize = 4;
/// A request may have this many payloads, and one more for every [`FRAME_BYTES_PER_PAYLOAD`] of its frame. Only lists
/// of batches are longer, and a batch has at least 61 bytes.
const PAYLOADS_BASE: usize = 1 << 14;
const FRAME_BYTES_PER_PAYLOAD: usize = 16;

/// Opaque bytes on the wire.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Payload(pub Bytes);

impl Payload {
    /// If the payloads of a received request have `all_bytes` together, each one up to the returned size has a buffer of
    /// its own.
    #[must_use]
    pub fn separate_bytes_max(all_bytes: usize) -> usize {
        // The frame is at least `PIN_FACTOR` bytes larger than its payloads.
        all_bytes / PIN_FACTOR
    }
}

/// Whether small payloads may keep their whole frame alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PinPolicy {
    /// Small payloads are copied out of the frame. Used for requests, because a server may keep request payloads
    /// for a long time.
    Bounded,
    /// Every payload shares the frame's buffer. Used for replies and standalone values, whose payloads all have
    /// about the same lifetime.
    Free,
}

thread_local! {
    static FRAME: RefCell<Option<(Bytes, PinPolicy)>> = const { RefCell::new(None) };
    static PAYLOADS_LEFT: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Sets the frame that this thread is decoding, until the guard is dropped.
pub(crate) struct FrameGuard(());

impl FrameGuard {
    pub(crate) fn set(frame: &Bytes, pinning: PinPolicy) -> Self {
        FRAME.set(Some((frame.clone(), pinning)));
        if pinning == PinPolicy::Bounded {
            PAYLOADS_LEFT.set(PAYLOADS_BASE + frame.len() / FRAME_BYTES_PER_PAYLOAD);
        }
        Self(())
    }
}

impl Drop for FrameGuard {
    fn drop(&mut self) {
        FRAME.set(None);
        PAYLOADS_LEFT.set(usize::MAX);
    }
}

/// Returns `part` as a slice of the current frame, or as a copy.
pub(crate) fn share(part: &[u8]) -> Bytes {
    FRAME.with_borrow(|frame| match frame {
        Some((frame, pinning)) if lies_in(frame, part) => {
            // A small frame is itself a slice of a read buffer.
            let buffer_bytes = frame.len().max(BUFFER_BYTES);
            let small = part.len() < buffer_bytes / PIN_FACTOR;
            if small && *pinning == PinPolicy::Bounded {
                Bytes::copy_from_slice(part)
            } else {
                frame.slice_ref(part)
            }
        }
        Some(_) | None => Bytes::copy_from_slice(part),
    })
}

/// Returns `part` as a slice of the current frame whatever its size, or as a copy if it is not in that frame.
fn slice(part: &[u8]) -> Bytes {
    FRAME.with_borrow(|frame| match frame {
        Some((frame, _)) if lies_in(frame, part) => frame.slice_ref(part),
        Some(_) | None => Bytes::copy_from_slice(part),
    })
}

/// The size of the buffer that a slice of the current frame keeps allocated, or 0 if no frame is being decoded.
pub(crate) fn frame_buffer_bytes() -> usize {
    FRAME.with_borrow(|frame| {
        frame
            .as_ref()
            .map_or(0, |(frame, _)| frame.len().max(BUFFER_BYTES))
    })
}

/// Whether `part` is a slice of the current frame.
pub(crate) fn is_in_frame(part: &[u8]) -> bool {
    FRAME.with_borrow(|frame| {
        frame
            .as_ref()
            .is_some_and(|(frame, _)| lies_in(frame, part))
    })
}

fn lies_in(frame: &[u8], part: &[u8]) -> bool {
    let (frame, part) = (frame.as_ptr_range(), part.as_ptr_range());
    frame.start <= part.start && part.end <= frame.end
}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let left = PAYLOADS_LEFT.get().checked_sub(1);
        PAYLOADS_LEFT.set(left.ok_or_else(|| D::Error::custom("too many byte strings"))?);

        deserializer
            .deserialize_bytes(BytesVisitor(share))
            .map(Self)
    }
}

/// Bytes that share the frame under every [`PinPolicy`]. The caller drops or copies them before decoding ends.
pub(crate) struct FrameSlice(pub(crate) Bytes);

impl<'de> Deserialize<'de> for FrameSlice {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer
            .deserialize_bytes(BytesVisitor(slice))
            .map(Self)
    }
}

/// Converts borrowed bytes with the given function.
struct BytesVisitor(fn(&[u8]) -> Bytes);

impl<'de> Visitor<'de> for BytesVisitor {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_borrowed_bytes<E: Error>(self, bytes: &'de [u8]) -> Result<Bytes, E> {
        Ok(self.0(bytes))
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Bytes, E> {
        Ok(Bytes::copy_from_slice(bytes))
    }
}

impl Deref for Payload {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Self {
        Self(bytes)
    }
}

impl From<Vec<u8>> for Payload {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload({} bytes)", self.0.len())
    }
}
