//! Decoding and encoding errors. They are only logged: the gateway closes a connection whose
//! request cannot be decoded.

use crate::ApiKey;

/// Why bytes could not be decoded. `at` is a byte offset from the start of the decoder's input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end inside a value.
    #[error("expected {wanted} bytes at byte {at}, but only {remaining} remain")]
    Truncated {
        /// Where the value starts.
        at: usize,
        /// Its size.
        wanted: usize,
        /// What is there.
        remaining: usize,
    },
    /// A variable-length integer of more than 32 bits.
    #[error("variable-length integer at byte {at} exceeds 32 bits")]
    VarintTooLong {
        /// Where it starts.
        at: usize,
    },
    /// A length is invalid for its type.
    #[error("invalid length {length} at byte {at}")]
    BadLength {
        /// Where the value starts.
        at: usize,
        /// The length it states.
        length: i64,
    },
    /// An array claims more elements than the remaining bytes can hold.
    #[error("array of {count} elements at byte {at}, but only {remaining} bytes remain")]
    CountBeyondInput {
        /// The position after the count.
        at: usize,
        /// Elements stated.
        count: usize,
        /// The number of bytes left in the input. Each array element needs at least one byte.
        remaining: usize,
    },
    /// A field is null, but is not nullable in this version.
    #[error("unexpected null at byte {at}")]
    UnexpectedNull {
        /// The position of the null.
        at: usize,
    },
    /// A string that is not UTF-8.
    #[error("string at byte {at} is not UTF-8")]
    NotUtf8 {
        /// Where its characters start.
        at: usize,
    },
    /// The value of a known tagged field ended before the size that the field declares.
    #[error("tagged field {tag} ends at byte {at} before its stated size")]
    TaggedFieldTooLong {
        /// Where the value ends.
        at: usize,
        /// Which field.
        tag: u32,
    },
    /// The decoded values would need more memory than [`crate::decoded_bytes_max`] allows for this
    /// input.
    #[error("decoding beyond byte {at} would take more than {limit} bytes of memory")]
    MemoryLimit {
        /// Where decoding stopped.
        at: usize,
        /// The limit.
        limit: usize,
    },
    /// The arrays together have more elements than the caller allows.
    #[error("the array at byte {at} exceeds the limit of {limit} elements in one message")]
    TooManyElements {
        /// Where its elements start.
        at: usize,
        /// The limit.
        limit: usize,
    },
    /// The version is not served.
    #[error("version {version} of {api:?} is not supported")]
    UnsupportedVersion {
        /// The API.
        api: ApiKey,
        /// The version asked for.
        version: i16,
    },
    /// A consumer protocol message has a negative version.
    #[error("invalid consumer protocol version {version}")]
    NegativeVersion {
        /// The version stated.
        version: i16,
    },
}

/// Why a message could not be encoded in the requested version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// Strings have at most `i16::MAX` bytes.
    #[error("a string of {bytes} bytes exceeds {max}", max = i16::MAX)]
    StringTooLong {
        /// Its length.
        bytes: usize,
    },
    /// A count, a length or the whole frame does not fit its 32-bit field.
    #[error("{bytes} bytes or elements do not fit a 32-bit length")]
    TooLarge {
        /// The length.
        bytes: usize,
    },
    /// The version is not served.
    #[error("version {version} of {api:?} is not supported")]
    UnsupportedVersion {
        /// The API.
        api: ApiKey,
        /// The version asked for.
        version: i16,
    },
}
