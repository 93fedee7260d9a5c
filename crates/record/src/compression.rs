//! Compresses the records of a batch, and decompresses them with a hard size limit.
//!
//! Invariants:
//! - Sizes declared in compressed data are not trusted, and output stops at the caller's limit. The
//!   only additional memory is the spare capacity of the output `Vec` and the codec's state (at
//!   most 13 MiB, for an LZ4 frame with linked 4 MiB blocks).
//! - Truncated streams and trailing bytes are rejected, because other clients could not read such a
//!   batch.

use std::fmt;
use std::io::{Read, Write};
use std::str::FromStr;

use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;

use crate::BatchError;

mod lz4;
mod snappy;
mod zstd;

/// The compression codec of a batch. The discriminant is the code in the batch attributes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "lowercase")]
#[repr(u8)]
pub enum Compression {
    /// As they are.
    #[default]
    None = 0,
    /// Gzip (RFC 1952). Concatenated gzip members are decoded as one stream.
    Gzip = 1,
    /// Snappy with the xerial framing that Kafka's Java client writes. The unframed blocks that
    /// some other clients write are also accepted.
    Snappy = 2,
    /// The LZ4 frame format. Concatenated frames are decoded as one stream.
    Lz4 = 3,
    /// Zstandard (RFC 8878). Concatenated frames are decoded as one stream.
    Zstd = 4,
}

/// The name is not one of Kafka's compression types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown compression type; expected none, gzip, snappy, lz4 or zstd")]
pub struct UnknownCompression;

/// Why a payload does not decompress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// Not valid in its format.
    Invalid,
    /// More output than the limit.
    TooLarge,
}

impl Compression {
    /// Every compression, in the order of the codes.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    pub(crate) fn from_code(code: u8) -> Option<Self> {
        Self::ALL.get(usize::from(code)).copied()
    }

    /// Kafka's name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// Compresses `plain` in the variant of the format that every Kafka client can read.
    pub(crate) fn compress(self, plain: Vec<u8>) -> Vec<u8> {
        match self {
            Self::None => plain,
            Self::Gzip => compress_gzip(&plain),
            Self::Snappy => snappy::compress(&plain),
            Self::Lz4 => lz4::compress(&plain),
            Self::Zstd => zstd::compress(&plain),
        }
    }

    /// Rejects compressed data that is valid in its format but that some Kafka clients cannot read.
    pub(crate) fn check_dialect(self, packed: &[u8]) -> Result<(), BatchError> {
        match self {
            Self::Lz4 if !lz4::is_readable_by_java_client(packed) => Err(BatchError::Lz4Dialect),
            Self::None | Self::Gzip | Self::Snappy | Self::Lz4 | Self::Zstd => Ok(()),
        }
    }

    /// Decompresses `packed`, failing if the output exceeds `limit_bytes`. Uncompressed input is
    /// returned without a copy.
    pub(crate) fn decompress(self, packed: Bytes, limit_bytes: usize) -> Result<Bytes, BatchError> {
        let plain = match self {
            Self::None if packed.len() > limit_bytes => Err(Fault::TooLarge),
            Self::None => return Ok(packed),
            Self::Gzip => decompress_gzip(&packed, limit_bytes),
            Self::Snappy => snappy::decompress(&packed, limit_bytes),
            Self::Lz4 => lz4::decompress(&packed, limit_bytes),
            Self::Zstd => zstd::decompress(&packed, limit_bytes),
        };
        match plain {
            Ok(plain) => Ok(plain.into()),
            Err(Fault::Invalid) => Err(BatchError::Decompression { compression: self }),
            Err(Fault::TooLarge) => Err(BatchError::DecompressedTooLarge { limit_bytes }),
        }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Compression {
    type Err = UnknownCompression;

    fn from_str(name: &str) -> Result<Self, UnknownCompression> {
        Self::ALL
            .into_iter()
            .find(|known| known.as_str() == name)
            .ok_or(UnknownCompression)
    }
}

fn compress_gzip(plain: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::default());
    let written = encoder.write_all(plain).and_then(|()| encoder.finish());
    written.expect("writing to memory cannot fail")
}

fn decompress_gzip(packed: &[u8], limit_bytes: usize) -> Result<Vec<u8>, Fault> {
    let mut plain = Vec::new();
    if !packed.is_empty() {
        read_up_to(MultiGzDecoder::new(packed), &mut plain, limit_bytes)?;
    }
    Ok(plain)
}

/// Appends the decoder's output to `plain`, failing if `plain` would exceed `limit_bytes`.
fn read_up_to(decoder: impl Read, plain: &mut Vec<u8>, limit_bytes: usize) -> Result<(), Fault> {
    // Read one byte past the limit, to tell output that is too large from output that fits exactly.
    let budget = (limit_bytes - plain.len()) as u64 + 1;
    decoder
        .take(budget)
        .read_to_end(plain)
        .map_err(|_| Fault::Invalid)?;
    if plain.len() > limit_bytes {
        Err(Fault::TooLarge)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
