//! Compresses the records of a batch, and decompresses them with a hard size limit.
//!
//! Invariants:
//! - Sizes declared in compressed data are not trusted, and output stops at the caller's limit.
//! - Between batches, a thread keeps at most one gzip decoder, one zstd decoder and a buffer of
//!   [`RETAINED_BYTES_MAX`]. No result depends on what they were used for before.
//! - Truncated streams and trailing bytes are rejected, because other clients could not read such a
//!   batch.

use std::cell::Cell;
use std::fmt;
use std::str::FromStr;

use bytes::Bytes;

pub(crate) use self::lz4::with_header_checksum as with_lz4_header_checksum;
use self::output::Output;
use crate::BatchError;

mod gzip;
mod lz4;
mod output;
mod snappy;
mod zstd;

/// The largest buffer that a thread keeps. It fits the largest batch that most clients build by default.
const RETAINED_BYTES_MAX: usize = 1 << 20;
/// The compression ratio for which a new buffer is sized.
const EXPECTED_RATIO: usize = 4;

thread_local! {
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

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
    pub(crate) fn compress(self, plain: impl AsRef<[u8]> + Into<Vec<u8>>) -> Vec<u8> {
        match self {
            Self::None => plain.into(),
            Self::Gzip => gzip::compress(plain.as_ref()),
            Self::Snappy => snappy::compress(plain.as_ref()),
            Self::Lz4 => lz4::compress(plain.as_ref()),
            Self::Zstd => zstd::compress(plain.as_ref()),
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
        if self == Self::None && packed.len() <= limit_bytes {
            return Ok(packed);
        }

        let mut output = Output::new(Vec::new(), limit_bytes);
        self.decompress_into(&packed, &mut output)?;
        Ok(output.into_written().into())
    }

    /// Like [`Self::decompress`], but only lends the output to `read`, so that its buffer can be reused.
    pub(crate) fn read_decompressed<T>(
        self,
        packed: &Bytes,
        limit_bytes: usize,
        read: impl FnOnce(&[u8]) -> Result<T, BatchError>,
    ) -> Result<T, BatchError> {
        if self == Self::None && packed.len() <= limit_bytes {
            return read(packed);
        }

        let mut output = Output::new(BUFFER.take(), limit_bytes);
        let decompressed = self.decompress_into(packed, &mut output);
        let outcome = decompressed.and_then(|()| read(output.written()));

        let buffer = output.into_buffer();
        if buffer.capacity() <= RETAINED_BYTES_MAX {
            BUFFER.set(buffer);
        }
        outcome
    }

    fn decompress_into(self, packed: &Bytes, output: &mut Output) -> Result<(), BatchError> {
        let limit_bytes = output.allowed_bytes();
        let outcome = match self {
            Self::None => output
                .append(packed.len())
                .map(|to| to.copy_from_slice(packed)),
            Self::Gzip => gzip::decompress(packed, output),
            Self::Snappy => snappy::decompress(packed, output),
            Self::Lz4 => lz4::decompress(packed, output),
            Self::Zstd => zstd::decompress(packed, output),
        };

        outcome.map_err(|fault| match fault {
            Fault::Invalid => BatchError::Decompression { compression: self },
            Fault::TooLarge => BatchError::DecompressedTooLarge { limit_bytes },
        })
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

#[cfg(test)]
mod tests;
