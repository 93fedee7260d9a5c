//! The wire encoding of each primitive type.
//!
//! Integers are big-endian. Strings, bytes and arrays start with a length. In older versions that
//! is an i16 for strings and an i32 otherwise, with -1 for null. In flexible versions it is an
//! unsigned varint of the length plus one, with 0 for null. Structures are defined with the
//! `messages!` macro.

use bytes::Bytes;
use floe_model::{NodeUuid, TopicId};

use crate::messages::Float64;
use crate::reader::Reader;
use crate::writer::Writer;
use crate::{DecodeError, KafkaError, RecordSlices, SecretBytes};

/// A value that can be encoded and decoded. Every value takes at least one byte, which bounds the
/// number of elements that an array can claim.
pub trait Wire: Sized {
    /// Reads the value at the reader's position.
    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError>;
    /// Appends the value.
    fn write(&self, w: &mut Writer);
    /// Returns the throttle time field, if the message has one.
    fn throttle_ms(&mut self) -> Option<&mut i32> {
        None
    }
    /// Replaces every topic id in the value.
    fn map_topic_ids(&mut self, _map: &dyn Fn(TopicId) -> TopicId) {}
    /// Generates a value for tests that is valid in the message version for which the sampler `s` is
    /// configured.
    #[cfg(test)]
    fn sample(s: &mut crate::tests::sampler::Sampler) -> Self;
}

/// A value that can be null on the wire.
pub trait Nullable: Wire + Default {
    /// Reads the value or null.
    fn read_nullable(r: &mut Reader<'_>) -> Result<Option<Self>, DecodeError>;
    /// Appends the value or null.
    fn write_nullable(value: Option<&Self>, w: &mut Writer);
}

impl<T: Nullable> Wire for Option<T> {
    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        T::read_nullable(r)
    }

    fn write(&self, w: &mut Writer) {
        T::write_nullable(self.as_ref(), w);
    }

    fn map_topic_ids(&mut self, map: &dyn Fn(TopicId) -> TopicId) {
        if let Some(value) = self {
            value.map_topic_ids(map);
        }
    }

    #[cfg(test)]
    fn sample(s: &mut crate::tests::sampler::Sampler) -> Self {
        (s.below(4) > 0).then(|| T::sample(s))
    }
}

/// Reads a field that cannot be null in this message version, although other versions allow null.
pub(crate) fn read_present<T: Nullable>(r: &mut Reader<'_>) -> Result<Option<T>, DecodeError> {
    T::read(r).map(Some)
}

/// Writes a field that cannot be null in this message version, although other versions allow null. `None` is
/// written as the type's empty value.
pub(crate) fn write_present<T: Nullable>(value: &Option<T>, w: &mut Writer) {
    match value {
        Some(value) => value.write(w),
        None => T::default().write(w),
    }
}

type TopicIdMapping<T> = fn(&mut T, &dyn Fn(TopicId) -> TopicId);

macro_rules! fixed {
    ($($type:ty: $from:expr, $to:expr $(, $map:expr)?;)*) => {$(
        impl Wire for $type {
            fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
                r.array().map($from)
            }

            fn write(&self, w: &mut Writer) {
                let to: fn(&Self) -> _ = $to;
                w.put(&to(self));
            }

            $(fn map_topic_ids(&mut self, map: &dyn Fn(TopicId) -> TopicId) {
                let apply: TopicIdMapping<Self> = $map;
                apply(self, map);
            })?

            #[cfg(test)]
            fn sample(s: &mut crate::tests::sampler::Sampler) -> Self {
                let from = $from;
                from(s.array())
            }
        }
    )*};
}

fixed! {
    i8: i8::from_be_bytes, |v| v.to_be_bytes();
    u16: u16::from_be_bytes, |v| v.to_be_bytes();
    i16: i16::from_be_bytes, |v| v.to_be_bytes();
    i32: i32::from_be_bytes, |v| v.to_be_bytes();
    i64: i64::from_be_bytes, |v| v.to_be_bytes();
    bool: |[byte]: [u8; 1]| byte != 0, |v| [u8::from(*v)];
    KafkaError: |code| KafkaError(i16::from_be_bytes(code)), |v| v.0.to_be_bytes();
    TopicId: TopicId, |v| v.0, |v, map| *v = map(*v);
    Float64: |bits| Float64(u64::from_be_bytes(bits)), |v| v.0.to_be_bytes();
    NodeUuid: NodeUuid, |v| v.0;
}

macro_rules! nullable {
    ($($type:ty $([$t:ident])?, $sample:expr, $read:expr, $write:expr $(, $map:expr)?;)*) => {$(
        impl$(<$t: Wire>)? Wire for $type {
            fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
                let at = r.at();
                Self::read_nullable(r)?.ok_or(DecodeError::UnexpectedNull { at })
            }

            fn write(&self, w: &mut Writer) {
                Self::write_nullable(Some(self), w);
            }

            $(fn map_topic_ids(&mut self, map: &dyn Fn(TopicId) -> TopicId) {
                let apply: TopicIdMapping<Self> = $map;
                apply(self, map);
            })?

            #[cfg(test)]
            fn sample(s: &mut crate::tests::sampler::Sampler) -> Self {
                let sample: fn(&mut crate::tests::sampler::Sampler) -> Self = $sample;
                sample(s)
            }
        }

        impl$(<$t: Wire>)? Nullable for $type {
            fn read_nullable(r: &mut Reader<'_>) -> Result<Option<Self>, DecodeError> {
                let read: fn(&mut Reader<'_>) -> Result<Option<Self>, DecodeError> = $read;
                read(r)
            }

            fn write_nullable(value: Option<&Self>, w: &mut Writer) {
                let write: fn(&mut Writer, Option<&Self>) = $write;
                write(w, value);
            }
        }
    )*};
}

nullable! {
    String, |s| s.string(),
        |r| r.nullable_string(), |w, v| w.nullable_string(v.map(String::as_str));
    Bytes, |s| s.bytes(),
        |r| r.nullable_bytes(), |w, v| w.nullable_bytes(v.map(std::slice::from_ref));
    SecretBytes, |s| SecretBytes(s.bytes()),
        |r| Ok(r.nullable_bytes()?.map(SecretBytes)),
        |w, v| w.nullable_bytes(v.map(|v| std::slice::from_ref(&v.0)));
    RecordSlices, |s| s.bytes().into(),
        |r| Ok(r.nullable_bytes()?.map(Self::from)),
        |w, v| w.nullable_bytes(v.map(RecordSlices::slices));
    Vec<T> [T], |s| (0..s.below(4)).map(|_| T::sample(s)).collect(),
        |r| r.nullable_array(), |w, v| w.nullable_array(v.map(Vec::as_slice)),
        |v, map| v.iter_mut().for_each(|element| element.map_topic_ids(map));
}
