//! A record as a producer sends it.

use bytes::Bytes;
use floe_model::PartitionIndex;
use floe_record::Header;

/// A record to send with a [`Producer`](crate::Producer). Clones share the key and value buffers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The key. Records with the same key go to the same partition, which preserves their order.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in order. A header key may occur more than once.
    pub headers: Vec<Header>,
    /// The timestamp in milliseconds since the Unix epoch. `None` uses the time of enqueueing.
    pub timestamp_ms: Option<i64>,
    /// The destination partition. `None` lets the producer choose it from the key.
    pub partition: Option<PartitionIndex>,
}

impl Record {
    /// Creates a record with this value and no key.
    pub fn new(value: impl Into<Bytes>) -> Self {
        Self {
            value: Some(value.into()),
            ..Self::default()
        }
    }

    /// Creates a tombstone: a record with a key and a null value.
    pub fn tombstone(key: impl Into<Bytes>) -> Self {
        Self::default().key(key)
    }

    /// Sets the key.
    #[must_use]
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.headers.push(Header {
            key: Bytes::from(key.into()),
            value: Some(value.into()),
        });
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn timestamp_ms(mut self, timestamp_ms: i64) -> Self {
        self.timestamp_ms = Some(timestamp_ms);
        self
    }

    /// Sets the destination partition, regardless of the key.
    #[must_use]
    pub fn partition(mut self, partition: u32) -> Self {
        self.partition = Some(PartitionIndex(partition));
        self
    }

    /// Returns an upper bound on the record's encoded size in a batch.
    pub(crate) fn size_bytes(&self) -> usize {
        const FIXED_BYTES_MAX: usize = 36;
        const HEADER_BYTES_MAX: usize = 10;
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter();
        let headers = headers.map(|h| HEADER_BYTES_MAX + h.key.len() + len(&h.value));
        FIXED_BYTES_MAX + len(&self.key) + len(&self.value) + headers.sum::<usize>()
    }
}
