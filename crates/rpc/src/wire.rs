//! Serialization with bincode. No other module uses bincode directly.
//!
//! `encode` and `decode` handle standalone values such as commands, states and votes. They start
//! with a format version byte. Frames on a connection have no version byte, because the handshake
//! has agreed on the version.
//!
//! Invariants:
//! - Decoding never allocates more than [`BYTES_MAX`] at once, whatever lengths the input
//!   announces.
//! - Decoding must consume all input.

use bincode::config::{self, Config};
use bincode::enc::write::Writer;
use bincode::error::{DecodeError, EncodeError};
use bytes::{Bytes, BytesMut};
use floe_model::limits::{CONTROL_FRAME_BYTES_MAX, FRAME_BYTES_MAX};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::payload::{FrameGuard, PinPolicy};
use crate::splice::{SPLICE_BYTES_MIN, Splice, try_splice};

/// Largest value, bytes.
pub const BYTES_MAX: usize = FRAME_BYTES_MAX;

/// Format of values that stand alone.
const VERSION: u8 = 1;

/// Why a value could not be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// Another format version.
    #[error("unsupported format version {found}; this build supports version {VERSION}")]
    Version {
        /// The version byte.
        found: u8,
    },
    /// No bytes at all.
    #[error("the input is empty")]
    Empty,
    /// The value exceeds the size limit.
    #[error("the value exceeds the limit of {limit_bytes} bytes")]
    TooLarge {
        /// Bytes allowed.
        limit_bytes: usize,
    },
    /// Not this type's encoding.
    #[error("decoding failed: {0}")]
    Undecodable(DecodeError),
    /// The value's `Serialize` implementation failed.
    #[error("encoding failed: {0}")]
    Unencodable(EncodeError),
    /// Bytes follow the value.
    #[error("{count} trailing bytes after the value")]
    TrailingBytes {
        /// How many.
        count: usize,
    },
}

/// The bytes of `value`, version byte first.
///
/// # Errors
/// The value is larger than [`BYTES_MAX`] or its `Serialize` fails.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Bytes, WireError> {
    let mut bytes = BytesMut::new();
    bytes.extend_from_slice(&[VERSION]);
    append(value, &mut bytes, BYTES_MAX)?;
    Ok(bytes.freeze())
}

/// Decodes a value. Payloads inside it are slices of `bytes`.
///
/// # Errors
/// `bytes` is not exactly what [`encode`] writes for a `T`.
pub fn decode<T: DeserializeOwned>(bytes: &Bytes) -> Result<T, WireError> {
    match bytes.first() {
        Some(&VERSION) => {}
        Some(&found) => return Err(WireError::Version { found }),
        None => return Err(WireError::Empty),
    }
    decode_large_frame(&bytes.slice(1..), BYTES_MAX, PinPolicy::Free)
}

/// Appends the encoding of `value` without a version byte, up to `limit_bytes`. After an error,
/// `out` may contain a partial encoding.
pub(crate) fn append<T: Serialize + ?Sized>(
    value: &T,
    out: &mut BytesMut,
    limit_bytes: usize,
) -> Result<(), WireError> {
    append_spliced(value, out, limit_bytes, None).map(drop)
}

/// Like [`append`], but adds large batch bodies to `splices`, if given, instead of copying them. Returns the size of
/// the encoding, including those bodies.
pub(crate) fn append_spliced<T: Serialize + ?Sized>(
    value: &T,
    out: &mut BytesMut,
    limit_bytes: usize,
    splices: Option<&mut Vec<Splice>>,
) -> Result<usize, WireError> {
    let mut appender = Appender {
        remaining_bytes: limit_bytes,
        out,
        splices,
    };
    let config = config::standard().with_limit::<FRAME_BYTES_MAX>();
    match bincode::serde::encode_into_writer(value, &mut appender, config) {
        Ok(()) => Ok(limit_bytes - appender.remaining_bytes),
        Err(EncodeError::UnexpectedEnd) => Err(WireError::TooLarge { limit_bytes }),
        Err(error) => Err(WireError::Unencodable(error)),
    }
}

/// Decodes a value that has no version byte and fills all of `frame`.
pub(crate) fn decode_frame<T: DeserializeOwned>(
    frame: &Bytes,
    limit_bytes: usize,
    pinning: PinPolicy,
) -> Result<T, WireError> {
    // bincode's size limit is a type parameter, so each limit needs its own branch. The limit bounds how much
    // memory a forged length can make the decoder allocate.
    if limit_bytes <= CONTROL_FRAME_BYTES_MAX {
        let config = config::standard().with_limit::<CONTROL_FRAME_BYTES_MAX>();
        decode_with(frame, limit_bytes, pinning, config)
    } else {
        decode_large_frame(frame, limit_bytes, pinning)
    }
}

/// Like [`decode_frame`] for a type that never has the limit of control frames, so only one decoder is compiled.
pub(crate) fn decode_large_frame<T: DeserializeOwned>(
    frame: &Bytes,
    limit_bytes: usize,
    pinning: PinPolicy,
) -> Result<T, WireError> {
    let config = config::standard().with_limit::<FRAME_BYTES_MAX>();
    decode_with(frame, limit_bytes, pinning, config)
}

/// Decodes a value at the start of `frame`, and also returns its encoded length.
pub(crate) fn decode_start<T: DeserializeOwned>(frame: &[u8]) -> Result<(T, usize), WireError> {
    let config = config::standard().with_limit::<CONTROL_FRAME_BYTES_MAX>();
    bincode::serde::decode_from_slice(frame, config).map_err(WireError::Undecodable)
}

fn decode_with<T: DeserializeOwned>(
    frame: &Bytes,
    limit_bytes: usize,
    pinning: PinPolicy,
    config: impl Config,
) -> Result<T, WireError> {
    if frame.len() > limit_bytes {
        return Err(WireError::TooLarge { limit_bytes });
    }
    let _guard = FrameGuard::set(frame, pinning);
    let (value, used) =
        bincode::serde::borrow_decode_from_slice(frame, config).map_err(WireError::Undecodable)?;
    if used == frame.len() {
        Ok(value)
    } else {
        Err(WireError::TrailingBytes {
            count: frame.len() - used,
        })
    }
}

/// The output buffer of the encoder. It returns `UnexpectedEnd` when the size limit is exceeded.
struct Appender<'a> {
    remaining_bytes: usize,
    out: &'a mut BytesMut,
    splices: Option<&'a mut Vec<Splice>>,
}

impl Writer for &mut Appender<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.remaining_bytes = self
            .remaining_bytes
            .checked_sub(bytes.len())
            .ok_or(EncodeError::UnexpectedEnd)?;
        if bytes.len() >= SPLICE_BYTES_MIN
            && let Some(splices) = &mut self.splices
            && try_splice(bytes, self.out.len(), splices)
        {
            return Ok(());
        }
        self.out.extend_from_slice(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
