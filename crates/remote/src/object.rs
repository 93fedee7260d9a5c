//! Identifies and summarizes one object, which holds consecutive record batches of one partition.
//!
//! Layout, little-endian, 64 bytes: cluster id [16], `base_offset` i64, `next_offset` i64, random u64, `data_bytes` u32,
//! `footer_bytes` u32, `max_timestamp_ms` i64, `uploaded_at_ms` i64.
//!
//! Invariant: a name is never reused, so an object never changes.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use floe_model::{ClusterId, Offset, RaftGroupId};
use serde::{Deserialize, Serialize};

use crate::{ObjectName, fields};

/// An object in the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RemoteObject {
    /// The cluster that uploaded it.
    pub cluster: ClusterId,
    /// The first offset that it covers.
    pub base_offset: Offset,
    /// The offset after its last batch.
    pub next_offset: Offset,
    /// Tells apart the uploads of the same offsets.
    pub random: u64,
    /// The size of its batches.
    pub data_bytes: u32,
    /// The size of the footer that follows them.
    pub footer_bytes: u32,
    /// The largest timestamp of its records.
    pub max_timestamp_ms: i64,
    /// When its upload began, by the cluster's clock.
    pub uploaded_at_ms: i64,
}

impl RemoteObject {
    pub(crate) const ENCODED_BYTES: usize = 64;

    /// The name in the bucket. It includes the time, so that the object's age does not depend on the store's clock.
    #[must_use]
    pub fn name(&self, group: RaftGroupId) -> String {
        ObjectName::of(self).name(self.cluster, group)
    }

    /// The position of the footer.
    #[must_use]
    pub fn footer_range(&self) -> Range<u64> {
        let start = u64::from(self.data_bytes);
        start..start + u64::from(self.footer_bytes)
    }

    /// Appends the encoded fields to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_slice(&self.cluster.0);
        out.put_i64_le(self.base_offset.0);
        out.put_i64_le(self.next_offset.0);
        out.put_u64_le(self.random);
        out.put_u32_le(self.data_bytes);
        out.put_u32_le(self.footer_bytes);
        out.put_i64_le(self.max_timestamp_ms);
        out.put_i64_le(self.uploaded_at_ms);
    }

    /// Removes the encoded fields from the start of `rest`.
    pub fn decode(rest: &mut &[u8]) -> Option<Self> {
        Some(Self {
            cluster: ClusterId(rest.split_off(..16)?.try_into().ok()?),
            base_offset: fields::offset(rest)?,
            next_offset: fields::offset(rest)?,
            random: rest.try_get_u64_le().ok()?,
            data_bytes: rest.try_get_u32_le().ok()?,
            footer_bytes: rest.try_get_u32_le().ok()?,
            max_timestamp_ms: rest.try_get_i64_le().ok()?,
            uploaded_at_ms: rest.try_get_i64_le().ok()?,
        })
    }
}

/// The folder of a cluster that holds the objects of a partition.
#[must_use]
pub fn group_folder(group: RaftGroupId) -> String {
    format!("{:016x}", group.0)
}

/// The name of the object by which a node recognizes its cluster's bucket. Its content does not matter.
#[must_use]
pub fn marker_name(cluster: ClusterId, random: u64) -> String {
    format!("{cluster}/cluster-{random:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_has_this_name_and_these_bytes() {
        let object = RemoteObject {
            cluster: ClusterId([0xab; 16]),
            base_offset: Offset(1),
            next_offset: Offset(2),
            random: 3,
            data_bytes: 4,
            footer_bytes: 5,
            max_timestamp_ms: 6,
            uploaded_at_ms: 7,
        };
        assert_eq!(
            object.name(RaftGroupId(1000)),
            "abababababababababababababababab/00000000000003e8/\
             00000000000000000001-00000000000000000002-7-0000000000000003"
        );
        let mut bytes = Vec::new();
        object.encode(&mut bytes);
        assert_eq!(
            floe_model::to_hex(&bytes),
            "abababababababababababababababab01000000000000000200000000000000\
             0300000000000000040000000500000006000000000000000700000000000000"
        );
        assert_eq!(bytes.len(), RemoteObject::ENCODED_BYTES);
        assert_eq!(RemoteObject::decode(&mut &bytes[..]), Some(object));
        assert_eq!(RemoteObject::decode(&mut &bytes[..63]), None);
    }
}
