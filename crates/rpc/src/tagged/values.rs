//! The types that tagged fields can have, besides declared messages and enums.
//!
//! Invariant: a type is positional here only if its encoding can never change.

use bytes::{BufMut as _, Bytes, BytesMut};
use floe_model::{
    ClusterId, GroupName, LeaderEpoch, NodeId, NodeUuid, Offset, PartitionIndex, RaftGroupId,
    RequestId, TopicId, TopicName,
};

use super::encoding::{ReadError, Reader, TaggedMessage, Value, put_positional, put_with_length};
use crate::{CopyOf, Failure, NodeState, Payload, PlannedMove};

macro_rules! positional {
    ($($name:ty),*) => {$(
        impl Value for $name {
            fn write(&self, out: &mut BytesMut) {
                put_positional(self, out);
            }

            fn read(mut from: Reader<'_>) -> Result<Self, ReadError> {
                let value = from.take_positional()?;
                if !from.rest().is_empty() {
                    return Err(ReadError::Malformed);
                }
                Ok(value)
            }
        }
    )*};
}

positional!(bool, u32, u64, i64);
positional!(ClusterId, NodeId, NodeUuid, RaftGroupId, RequestId, TopicId);
positional!(GroupName, TopicName, PartitionIndex, Offset, LeaderEpoch);
// Released methods have frozen these.
positional!(CopyOf, Failure, NodeState, PlannedMove);

/// A message without fields. A later release can replace it with a declared message.
impl TaggedMessage for () {}

impl Value for () {
    fn write(&self, _: &mut BytesMut) {}

    fn read(from: Reader<'_>) -> Result<Self, ReadError> {
        from.read_fields("an empty message", &mut |_, _| Ok(false))
    }
}

impl Value for String {
    fn write(&self, out: &mut BytesMut) {
        out.extend_from_slice(self.as_bytes());
    }

    fn read(from: Reader<'_>) -> Result<Self, ReadError> {
        let text = str::from_utf8(from.rest()).map_err(|_| ReadError::Malformed)?;
        Ok(text.to_owned())
    }
}

impl Value for Payload {
    fn write(&self, out: &mut BytesMut) {
        out.extend_from_slice(self);
    }

    fn read(from: Reader<'_>) -> Result<Self, ReadError> {
        Ok(Self(Bytes::copy_from_slice(from.rest())))
    }
}

impl<T: Value> Value for Option<T> {
    fn write(&self, out: &mut BytesMut) {
        out.put_u8(u8::from(self.is_some()));
        if let Some(value) = self {
            value.write(out);
        }
    }

    fn read(mut from: Reader<'_>) -> Result<Self, ReadError> {
        let is_some: bool = from.take_positional()?;
        if is_some {
            return T::read(from).map(Some);
        }

        if !from.rest().is_empty() {
            return Err(ReadError::Malformed);
        }
        Ok(None)
    }
}

impl<T: Value> Value for Vec<T> {
    fn write(&self, out: &mut BytesMut) {
        for item in self {
            put_with_length(item, out);
        }
    }

    fn read(mut from: Reader<'_>) -> Result<Self, ReadError> {
        let count = from.reserve_items(size_of::<T>())?;

        let mut items = Self::with_capacity(count);
        for _ in 0..count {
            items.push(T::read(from.take_with_length()?)?);
        }
        Ok(items)
    }
}
