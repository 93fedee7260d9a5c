//! The encoding of replicated commands, outcomes, snapshots and subscriptions: a version byte
//! followed by bincode.
//!
//! Invariants:
//! - Enum variants are only appended, so a build can read everything that older builds wrote.
//! - Whatever [`encode`] wrote can be decoded, unless it is longer than the limit that the caller gives.
//! - Decoding never panics, and rejects trailing bytes.

use bincode::config;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The only version so far.
const VERSION: u8 = 1;

/// Bincode's limit counts an integer with its size in memory, which is up to this many times its encoded size.
const EXPANSION_MAX: usize = 16;
/// The decoder's limit for short inputs. It bounds the allocation that a wrong length field can cause.
const SHORT_LIMIT: usize = 256 << 20;
/// The longest input that counts as short.
const SHORT_BYTES_MAX: usize = SHORT_LIMIT / EXPANSION_MAX;
/// The decoder's limit for all other inputs, which is more than any node can hold.
const LONG_LIMIT: usize = usize::MAX >> 24;

/// The reason why a value could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// Nothing at all, not even a version.
    #[error("empty input")]
    Empty,
    /// Written by another, probably newer, build.
    #[error("unsupported encoding version {found}; this build reads version {VERSION}")]
    Version {
        /// The version byte.
        found: u8,
    },
    /// The input exceeds the size limit for this type of value.
    #[error("{length} bytes exceed the limit of {limit}")]
    TooLong {
        /// Bytes given.
        length: usize,
        /// Bytes allowed.
        limit: usize,
    },
    /// The input has extra bytes after the value.
    #[error("{excess} unexpected bytes after the value")]
    Trailing {
        /// Bytes left over.
        excess: usize,
    },
    /// The input has a section that only newer builds understand.
    #[error("section {found} was written by a newer build")]
    Section {
        /// Its number.
        found: u16,
    },
    /// Not an encoding of the value.
    #[error("malformed: {0}")]
    Malformed(#[from] bincode::error::DecodeError),
}

/// The bytes of a value.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    bincode::serde::encode_into_std_write(value, &mut bytes, config::standard())
        .expect("plain data always encodes into a Vec");
    bytes
}

/// Decodes a value that [`encode`] wrote, accepting at most `LIMIT` bytes.
///
/// # Errors
/// Fails if the bytes have an unknown version, are too large or are malformed.
pub fn decode<T: DeserializeOwned, const LIMIT: usize>(bytes: &[u8]) -> Result<T, DecodeError> {
    if bytes.len() > LIMIT {
        return Err(DecodeError::TooLong {
            length: bytes.len(),
            limit: LIMIT,
        });
    }
    // The condition is a constant, so the decoder for long inputs is compiled only for types that need it.
    if const { LIMIT <= SHORT_BYTES_MAX } {
        whole(decode_within::<T, SHORT_LIMIT>(body_of(bytes)?)?)
    } else {
        decode_any_size(bytes)
    }
}

/// Decodes a snapshot that [`encode`] wrote. There is no size limit, because a node must load whatever it has stored.
///
/// # Errors
/// Fails if the bytes have an unknown version or are malformed.
pub fn decode_any_size<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    whole(decode_start(bytes)?)
}

/// Decodes the value at the start of `bytes`, and also returns the bytes that follow it.
///
/// # Errors
/// Fails if the bytes have an unknown version or are malformed.
pub fn decode_start<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), DecodeError> {
    let body = body_of(bytes)?;
    match body.len() <= SHORT_BYTES_MAX {
        true => decode_within::<T, SHORT_LIMIT>(body),
        false => decode_within::<T, LONG_LIMIT>(body),
    }
}

/// Checks the version byte and returns what follows it.
fn body_of(bytes: &[u8]) -> Result<&[u8], DecodeError> {
    match bytes.split_first().ok_or(DecodeError::Empty)? {
        (&VERSION, body) => Ok(body),
        (&found, _) => Err(DecodeError::Version { found }),
    }
}

fn decode_within<T: DeserializeOwned, const MEMORY: usize>(
    body: &[u8],
) -> Result<(T, &[u8]), DecodeError> {
    let config = config::standard().with_limit::<MEMORY>();
    let (value, consumed) = bincode::serde::decode_from_slice(body, config)?;
    Ok((value, &body[consumed..]))
}

/// Rejects a value that is followed by more bytes.
fn whole<T>((value, rest): (T, &[u8])) -> Result<T, DecodeError> {
    match rest.len() {
        0 => Ok(value),
        excess => Err(DecodeError::Trailing { excess }),
    }
}

/// Copies a `Vec<u8>` field in one piece, with `#[serde(with = "whole_bytes")]`. Serde would otherwise handle each byte
/// separately, which gives the same encoding but takes much longer.
pub mod whole_bytes {
    use serde::{Deserialize as _, Deserializer, Serializer};

    /// Writes the length and the bytes.
    ///
    /// # Errors
    /// The serializer fails.
    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    /// Reads them from a deserializer that borrows its input, as those of this module do.
    ///
    /// # Errors
    /// The input is too short.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        <&[u8]>::deserialize(deserializer).map(<[u8]>::to_vec)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_value_has_a_version_byte_and_reads_back() {
        let value = (7_u32, "ab".to_owned(), Some(-1_i64));
        let bytes = encode(&value);
        assert_eq!(bytes, [1, 7, 2, b'a', b'b', 1, 1]);
        assert_eq!(
            decode::<(u32, String, Option<i64>), 64>(&bytes).unwrap(),
            value
        );
    }

    #[test]
    fn a_value_within_the_limit_is_decoded_even_if_it_is_larger_in_memory() {
        let numbers = vec![1_u64; 60];
        assert_eq!(decode::<Vec<u64>, 64>(&encode(&numbers)).unwrap(), numbers);
    }

    #[test]
    fn a_snapshot_has_no_size_limit() {
        let text = "x".repeat(SHORT_LIMIT + 1);
        assert!(decode_any_size::<String>(&encode(&text)).unwrap() == text);
    }

    #[test]
    fn what_is_not_exactly_one_value_of_this_version_is_refused() {
        let read = |bytes: &[u8]| decode::<String, 8>(bytes);
        assert!(matches!(read(&[]), Err(DecodeError::Empty)));
        assert!(matches!(
            read(&[2, 0]),
            Err(DecodeError::Version { found: 2 })
        ));
        assert!(matches!(
            read(&[1, 0, 9]),
            Err(DecodeError::Trailing { excess: 1 })
        ));
        assert!(matches!(
            read(&[1, 3, b'a']),
            Err(DecodeError::Malformed(_))
        ));
        let long = read(&[1; 9]);
        assert!(matches!(
            long,
            Err(DecodeError::TooLong {
                length: 9,
                limit: 8
            })
        ));
        // A forged length beyond the limit allocates nothing.
        let forged = read(&[1, 253, 255, 255, 255, 255, 255, 255]);
        assert!(matches!(forged, Err(DecodeError::Malformed(_))));
    }
}
