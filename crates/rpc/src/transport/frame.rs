//! Framing: each frame is a length (u32, big-endian) followed by that many bytes. Between nodes, a frame can also have
//! [`checksums`].
//!
//! Invariants:
//! - A frame that exceeds the limit is rejected before its body is read or written.
//! - The read buffer grows by at most [`GROWTH_BYTES`] or [`GROWTH_FACTOR`] times the received data, whatever
//!   length is announced.

mod checksums;

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::limits::BUFFER_BYTES;
use crate::splice::Splice;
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
    /// A frame does not match its checksum.
    #[error("a frame does not match its checksum")]
    Corrupt,
    /// A frame's list of attachments is malformed, or does not match its message.
    #[error("a frame does not match its attachments")]
    Attachments,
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

/// The layout of a connection's frames, which the handshake decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    Plain,
    Checksummed,
}

/// What the header of a frame announces.
struct FrameSize {
    body_bytes: usize,
    trailer_bytes: usize,
}

/// A body that is not entirely in the write buffer.
pub(crate) struct SplicedBody<'a> {
    /// Includes the splices.
    pub(crate) size_bytes: usize,
    pub(crate) splices: &'a [Splice],
}

impl Framing {
    fn header_bytes(self) -> usize {
        match self {
            Self::Plain => LENGTH_BYTES,
            Self::Checksummed => checksums::HEADER_BYTES,
        }
    }

    /// Appends one frame whose body `write` produces. After an error, `out` is unchanged.
    pub(crate) fn put(
        self,
        out: &mut BytesMut,
        write: impl FnOnce(&mut BytesMut) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        self.put_spliced(out, |out| {
            let start = out.len();
            write(out)?;
            Ok(SplicedBody {
                size_bytes: out.len() - start,
                splices: &[],
            })
        })
    }

    /// Like [`Self::put`] for a body that is not entirely in `out`.
    pub(crate) fn put_spliced<'a>(
        self,
        out: &mut BytesMut,
        write: impl FnOnce(&mut BytesMut) -> Result<SplicedBody<'a>, WireError>,
    ) -> Result<(), WireError> {
        if out.is_empty() && out.capacity() > KEPT_BYTES {
            *out = BytesMut::with_capacity(BUFFER_BYTES);
        }

        let start = out.len();
        out.put_bytes(0, self.header_bytes());
        let body = write(out).inspect_err(|_| out.truncate(start))?;
        let Ok(length) = u32::try_from(body.size_bytes) else {
            out.truncate(start);
            let limit_bytes = u32::MAX as usize;
            return Err(WireError::TooLarge { limit_bytes });
        };

        out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        if self == Self::Checksummed {
            checksums::finish(out, start, body.splices);
        }
        Ok(())
    }

    /// Removes the first frame in `arrived` and returns its body, if the frame is complete.
    pub(crate) fn take(
        self,
        arrived: &mut BytesMut,
        limit_bytes: usize,
    ) -> Result<Option<Bytes>, FrameError> {
        let Some(mut header) = arrived.get(..self.header_bytes()) else {
            return Ok(None);
        };
        let size = match self {
            Self::Plain => FrameSize {
                body_bytes: header.get_u32() as usize,
                trailer_bytes: 0,
            },
            Self::Checksummed => checksums::read_header(header)?,
        };
        if size.body_bytes > limit_bytes {
            return Err(FrameError::TooLarge {
                size_bytes: size.body_bytes,
                limit_bytes,
            });
        }

        let frame_bytes = self.header_bytes() + size.body_bytes + size.trailer_bytes;
        let missing = frame_bytes.saturating_sub(arrived.len());
        if missing > 0 {
            // Growing copies the buffer, so grow it only when it is full, and in large steps.
            if arrived.len() == arrived.capacity() || missing <= GROWTH_BYTES {
                arrived.reserve(missing.min(GROWTH_BYTES.max(GROWTH_FACTOR * arrived.len())));
            }
            return Ok(None);
        }

        arrived.advance(self.header_bytes());
        let body = arrived.split_to(size.body_bytes).freeze();
        if self == Self::Checksummed && !checksums::is_intact(&body, &arrived[..size.trailer_bytes])
        {
            return Err(FrameError::Corrupt);
        }

        arrived.advance(size.trailer_bytes);
        Ok(Some(body))
    }
}
