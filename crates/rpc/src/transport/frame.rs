//! Framing: each frame is a length (u32, big-endian) followed by that many bytes.
//!
//! Invariants:
//! - A frame that exceeds the limit is rejected before its body is read or written.
//! - The read buffer grows by at most [`GROWTH_BYTES`] or [`GROWTH_FACTOR`] times the received data, whatever
//!   length is announced.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::limits::BUFFER_BYTES;
use crate::wire::WireError;

const LENGTH_BYTES: usize = 4;
const GROWTH_BYTES: usize = 256 << 10;
const GROWTH_FACTOR: usize = 16;
/// An empty write buffer larger than this is freed.
const KEPT_BYTES: usize = 4 << 20;

/// Why a connection cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The connection broke.
    #[error("connection lost: {0}")]
    Io(#[from] io::Error),
    /// A frame announces more bytes than its channel allows.
    #[error("frame of {size_bytes} bytes exceeds the limit of {limit_bytes} bytes")]
    TooLarge {
        /// Bytes announced.
        size_bytes: usize,
        /// Bytes allowed.
        limit_bytes: usize,
    },
    /// A frame does not contain a valid message, or a message does not fit in a frame.
    #[error("bad frame: {0}")]
    Wire(#[from] WireError),
    /// A request reuses the id of a request that is still in progress.
    #[error("request id {id} is in use")]
    DuplicateRequest {
        /// The id.
        id: u64,
    },
    /// A reply belongs to a different method than the one called.
    #[error("reply {id} does not match the method that was called")]
    WrongReply {
        /// The id of the request.
        id: u64,
    },
    /// The peer did not read a reply in time, while other connections waited for the memory that the reply
    /// occupies.
    #[error("the peer did not read a reply in time, and other connections need its memory")]
    NotTaken,
}

/// Appends one frame whose body `write` produces. After an error, `out` is unchanged.
pub(crate) fn put(
    out: &mut BytesMut,
    write: impl FnOnce(&mut BytesMut) -> Result<(), WireError>,
) -> Result<(), WireError> {
    put_sized(out, |out| {
        let start = out.len();
        write(out).map(|()| out.len() - start)
    })
}

/// Like [`put`] for a body that is not entirely in `out`. `write` returns the size of the whole body.
pub(crate) fn put_sized(
    out: &mut BytesMut,
    write: impl FnOnce(&mut BytesMut) -> Result<usize, WireError>,
) -> Result<(), WireError> {
    if out.is_empty() && out.capacity() > KEPT_BYTES {
        *out = BytesMut::with_capacity(BUFFER_BYTES);
    }
    let start = out.len();
    out.put_u32(0);
    match write(out).map(u32::try_from) {
        Ok(Ok(length)) => {
            out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
            Ok(())
        }
        Ok(Err(_)) => {
            out.truncate(start);
            let limit_bytes = u32::MAX as usize;
            Err(WireError::TooLarge { limit_bytes })
        }
        Err(error) => {
            out.truncate(start);
            Err(error)
        }
    }
}

/// Removes and returns the first frame in `arrived`, if it is complete.
pub(crate) fn take(
    arrived: &mut BytesMut,
    limit_bytes: usize,
) -> Result<Option<Bytes>, FrameError> {
    let Some(length) = arrived.first_chunk::<LENGTH_BYTES>() else {
        return Ok(None);
    };
    let size_bytes = u32::from_be_bytes(*length) as usize;
    if size_bytes > limit_bytes {
        return Err(FrameError::TooLarge {
            size_bytes,
            limit_bytes,
        });
    }
    let missing = (LENGTH_BYTES + size_bytes).saturating_sub(arrived.len());
    if missing > 0 {
        // Growing copies the buffer, so grow it only when it is full, and in large steps.
        if arrived.len() == arrived.capacity() || missing <= GROWTH_BYTES {
            arrived.reserve(missing.min(GROWTH_BYTES.max(GROWTH_FACTOR * arrived.len())));
        }
        return Ok(None);
    }
    arrived.advance(LENGTH_BYTES);
    Ok(Some(arrived.split_to(size_bytes).freeze()))
}
