//! The wire format of Raft entries and record batches.
//!
//! An entry is sent as a fixed header and separate parts, so that batch bodies never have to be
//! concatenated on either side. Decoding validates with `Entry::from_wire`, and a damaged header
//! closes the connection. The batch bodies are left to `AppendEntries::has_intact_batches`, so that a
//! batch that is corrupt in its leader's memory cannot stop the other Raft groups of the connection.

use bytes::Bytes;
use floe_record::{BATCH_PREFIX_BYTES, BatchError, Entry, EntryBody, StampedBatch};
use serde::de::Error as _;
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::payload::{FrameSlice, frame_buffer_bytes, is_in_frame, share};
use crate::splice::SharedBytes;
use crate::transport::attachments::{take_next, try_attach};
use crate::{Payload, WireBatch};

/// A Raft entry that is serialized as a header and separate parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WireEntry(pub Entry);

impl From<Entry> for WireEntry {
    fn from(entry: Entry) -> Self {
        Self(entry)
    }
}

/// Serializes as a byte string instead of a sequence of integers.
struct AsBytes<'a>(&'a [u8]);

impl Serialize for AsBytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// The parts of an entry body, in order.
struct PartsOf<'a>(&'a EntryBody);

impl Serialize for PartsOf<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            EntryBody::Blank => serializer.serialize_seq(Some(0))?.end(),
            EntryBody::Membership(body) | EntryBody::Control(body) => {
                let mut parts = serializer.serialize_seq(Some(1))?;
                parts.serialize_element(&(None::<AsBytes<'_>>, AsBytes(body)))?;
                parts.end()
            }
            EntryBody::Data(batches) => {
                let mut parts = serializer.serialize_seq(Some(batches.len()))?;
                for batch in batches {
                    let prefix = Some(AsBytes(batch.prefix()));
                    if try_attach(batch.body()) {
                        parts.serialize_element(&(prefix, AsBytes(&[])))?;
                    } else {
                        parts.serialize_element(&(prefix, SharedBytes(batch.body())))?;
                    }
                }
                parts.end()
            }
        }
    }
}

impl Serialize for WireEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let header = self.0.header_bytes();
        (AsBytes(&header), PartsOf(&self.0.body)).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for WireEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        type Part = (Option<FrameSlice>, FrameSlice);
        let (header, parts) = <(FrameSlice, Vec<Part>)>::deserialize(deserializer)?;
        let parts = parts
            .into_iter()
            .map(|(prefix, FrameSlice(body))| match prefix {
                Some(prefix) if body.is_empty() => {
                    Ok((Some(prefix_of(&prefix.0)?), take_next().unwrap_or(body)))
                }
                Some(prefix) => Ok((Some(prefix_of(&prefix.0)?), body)),
                None => Ok((None, share(&body))),
            })
            .collect::<Result<Vec<_>, BatchError>>()
            .map_err(D::Error::custom)?;
        let mut entry = Entry::from_wire(&header.0, parts).map_err(D::Error::custom)?;
        if let EntryBody::Data(batches) = &mut entry.body {
            for in_frame in batches.split_mut(|batch| !is_in_frame(batch.body())) {
                StampedBatch::all_held_in(in_frame, frame_buffer_bytes());
            }
        }
        Ok(Self(entry))
    }
}

fn prefix_of(bytes: &[u8]) -> Result<[u8; BATCH_PREFIX_BYTES], BatchError> {
    bytes.try_into().map_err(|_| BatchError::Truncated {
        actual_bytes: bytes.len(),
        needed_bytes: BATCH_PREFIX_BYTES,
    })
}

impl WireBatch {
    /// The wire form; the body is shared.
    #[must_use]
    pub fn from_batch(batch: &StampedBatch) -> Self {
        Self {
            prefix: Payload(Bytes::copy_from_slice(batch.prefix())),
            body: Payload(batch.body().clone()),
        }
    }

    /// Converts back to a batch without copying the body. The CRC is not checked.
    ///
    /// # Errors
    /// The prefix has the wrong length, or `StampedBatch::from_parts` rejects the batch.
    pub fn into_batch(self) -> Result<StampedBatch, BatchError> {
        StampedBatch::from_parts(prefix_of(&self.prefix)?, self.body.0)
    }
}
