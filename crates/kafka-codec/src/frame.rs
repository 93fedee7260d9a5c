//! An encoded message as it is sent: a big-endian i32 size, a header and a body.
//!
//! A frame is a list of slices for one vectored write, so that large record batches are not copied.

use bytes::{Bytes, BytesMut};

/// An encoded message including its size prefix, as a sequence of non-empty slices.
#[derive(Clone, Debug)]
pub struct Frame {
    slices: Vec<Bytes>,
}

impl Frame {
    /// Builds a frame by inserting byte values into `buffer` without copying them. Each element of `splices` is
    /// a position in `buffer` and the value to insert there. The positions must be ascending.
    pub(crate) fn splice(mut buffer: Bytes, splices: Vec<(usize, Bytes)>) -> Self {
        let mut slices = Vec::with_capacity(2 * splices.len() + 1);
        let mut from = 0;
        for (at, splice) in splices {
            let before = buffer.split_to(at - from);
            from = at;
            slices.extend([before, splice]);
        }
        slices.push(buffer);
        slices.retain(|slice| !slice.is_empty());
        Self { slices }
    }

    /// Creates a size-prefixed frame without a header, for the raw SASL tokens that predate
    /// SaslAuthenticate.
    #[must_use]
    pub fn of_token(token: &[u8]) -> Self {
        let size = u32::try_from(token.len()).unwrap_or(u32::MAX);
        let bytes = [&size.to_be_bytes()[..], token].concat();
        Self {
            slices: vec![bytes.into()],
        }
    }

    /// The bytes, in order.
    #[must_use]
    pub fn slices(&self) -> &[Bytes] {
        &self.slices
    }

    /// Returns the slices, in order.
    #[must_use]
    pub fn into_slices(self) -> Vec<Bytes> {
        self.slices
    }

    /// Size of all slices.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.slices.iter().map(Bytes::len).sum()
    }

    /// Returns the frame as one buffer. This copies the bytes unless there is only one slice.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        if let [only] = self.slices.as_slice() {
            return only.clone();
        }
        let mut whole = BytesMut::with_capacity(self.size_bytes());
        for slice in &self.slices {
            whole.extend_from_slice(slice);
        }
        whole.freeze()
    }
}
