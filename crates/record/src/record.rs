//! One record of a batch, and its headers, as users see them.

use bytes::Bytes;

/// A record without its offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Milliseconds since the epoch.
    pub timestamp_ms: i64,
    /// The key; none and empty are different.
    pub key: Option<Bytes>,
    /// The value. `None` is a tombstone on a compacted topic.
    pub value: Option<Bytes>,
    /// Headers in the producer's order, duplicates included.
    pub headers: Vec<Header>,
}

/// A header of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The header key. It is UTF-8 by convention, but this crate does not check that.
    pub key: Bytes,
    /// The value; none and empty are different.
    pub value: Option<Bytes>,
}

/// The maximum combined size of a record's length, attributes, timestamp and offset deltas, key and
/// value lengths, and header count.
const FIXED_BYTES_MAX: usize = 5 + 1 + 10 + 5 + 5 + 5 + 5;
/// The maximum combined size of a header's key length and value length fields.
const HEADER_FIXED_BYTES_MAX: usize = 5 + 5;

impl Record {
    /// An upper bound of the record's uncompressed bytes in a batch.
    #[must_use]
    pub fn size_bytes_max(&self) -> usize {
        let headers = self.headers.iter();
        let headers = headers.map(|header| (&header.key[..], header.value.as_deref()));
        size_bytes_max(self.key.as_deref(), self.value.as_deref(), headers)
    }
}

#[inline]
pub(crate) fn size_bytes_max<'a>(
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
) -> usize {
    let len = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = headers.map(|(key, value)| HEADER_FIXED_BYTES_MAX + key.len() + len(value));
    FIXED_BYTES_MAX + len(key) + len(value) + headers.sum::<usize>()
}
