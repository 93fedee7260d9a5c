//! The macros that declare tagged messages and enums.
//!
//! Invariant: the tags of a declaration, together with its retired ones, are 1, 2, 3 and so on. The compiler checks this,
//! so a tag cannot be used twice, and a removed field leaves its tag behind.

/// Declares a struct whose fields are optional on the wire.
///
/// ```text
/// tagged_message! {
///     /// Changes the log level of a node.
///     pub struct SetLogLevel {
///         /// The new level.
///         1 critical level: LogLevel,
///         /// A note for the audit log.
///         3 optional note: String,
///     }
///     retired 2;
/// }
/// ```
///
/// An absent field has its type's default, which must mean what the message meant before it had that field. Use an
/// `Option` to tell zero from unknown. An older reader skips an `optional` field, and refuses a message that sets a
/// `critical` one. The type of a released field never changes, except from `()` to a message.
macro_rules! tagged_message {
    (
        $(#[$meta:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$field_meta:meta])* $tag:literal $mode:ident $field:ident: $type:ty,)+
        }
        $(retired $($retired:literal),+;)?
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        $visibility struct $name {
            $($(#[$field_meta])* $visibility $field: $type,)+
        }

        $crate::tagged::declaration::check_tags!([$($tag),+] [$($($retired),+)?]);

        impl $crate::tagged::TaggedMessage for $name {}

        impl $crate::tagged::Value for $name {
            fn write(&self, out: &mut bytes::BytesMut) {
                $(
                    let is_critical = $crate::tagged::declaration::is_critical!($mode);
                    $crate::tagged::encoding::put_field($tag, is_critical, &self.$field, out);
                )+
            }

            fn read(from: $crate::tagged::Reader<'_>) -> Result<Self, $crate::tagged::ReadError> {
                let mut message = Self::default();
                from.read_fields(stringify!($name), &mut |tag, field| {
                    match tag {
                        $($tag => message.$field = $crate::tagged::Value::read(field)?,)+
                        _ => return Ok(false),
                    }
                    Ok(true)
                })?;
                Ok(message)
            }
        }
    };
}

/// Declares an enum that can gain variants. A variant can contain one tagged message, or gain it later.
///
/// ```text
/// tagged_enum! {
///     /// Where a partition continues from.
///     pub enum Origin {
///         /// It starts again without records.
///         1 Empty,
///         /// A surviving replica.
///         2 Replica(Survivor),
///     }
/// }
/// ```
///
/// The enum also gets the variant `Unknown`, which is its default. A reader gets it for a variant of a later release,
/// except in a `critical` field, where it refuses the message.
macro_rules! tagged_enum {
    (
        $(#[$meta:meta])*
        $visibility:vis enum $name:ident {
            $($(#[$variant_meta:meta])* $tag:literal $variant:ident $(($content:ty))?,)+
        }
        $(retired $($retired:literal),+;)?
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        $visibility enum $name {
            /// The writer has sent no value, or one that this release does not know.
            #[default]
            Unknown,
            $($(#[$variant_meta])* $variant $(($content))?,)+
        }

        $crate::tagged::declaration::check_tags!([$($tag),+] [$($($retired),+)?]);

        impl $crate::tagged::Value for $name {
            fn write(&self, out: &mut bytes::BytesMut) {
                match self {
                    Self::Unknown => $crate::tagged::encoding::put_positional(&0u32, out),
                    $(Self::$variant $(($crate::tagged::declaration::tagged_enum!(@binding content $content)))? => {
                        $crate::tagged::encoding::put_positional::<u32>(&$tag, out);
                        $(<$content as $crate::tagged::Value>::write(content, out);)?
                    })+
                }
            }

            fn read(mut from: $crate::tagged::Reader<'_>) -> Result<Self, $crate::tagged::ReadError> {
                match from.take_positional::<u32>()? {
                    $($tag => {
                        let content = $crate::tagged::declaration::read_content(from);
                        content.map($crate::tagged::declaration::tagged_enum!(@constructor $variant $($content)?))
                    })+
                    tag => from.skip_variant(stringify!($name), tag).map(|()| Self::Unknown),
                }
            }
        }
    };
    // A repetition must mention the optional content, although its pattern needs only a name.
    (@binding $binding:ident $content:ty) => { $binding };
    (@constructor $variant:ident) => { |()| Self::$variant };
    (@constructor $variant:ident $content:ty) => { Self::$variant };
}

macro_rules! is_critical {
    (optional) => {
        false
    };
    (critical) => {
        true
    };
}

macro_rules! check_tags {
    ($used:tt $retired:tt) => {
        const _: () = assert!(
            $crate::tagged::declaration::are_consecutive(&$used, &$retired),
            "tags must be 1, 2, 3 and so on, in this order; list those of removed fields as retired"
        );
    };
}

pub(crate) use {check_tags, is_critical, tagged_enum, tagged_message};

use super::{ReadError, Reader, TaggedMessage};

/// Reads the content of a variant. The bound keeps out contents that could not grow.
pub(crate) fn read_content<T: TaggedMessage>(from: Reader<'_>) -> Result<T, ReadError> {
    T::read(from)
}

/// Whether both lists ascend, and together have each number from 1 on exactly once.
pub(crate) const fn are_consecutive(mut used: &[u32], mut retired: &[u32]) -> bool {
    let mut next = 1;
    loop {
        match (used, retired) {
            ([], []) => return true,
            ([tag, rest @ ..], _) if *tag == next => used = rest,
            (_, [tag, rest @ ..]) if *tag == next => retired = rest,
            _ => return false,
        }
        next += 1;
    }
}
