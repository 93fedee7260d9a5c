//! Captures a Rust value with all the names that serde reports, before it is checked against a schema.
//!
//! A serializer sees a value only once, but choosing a union's branch can take several attempts.
//!
//! Invariant: capturing loses nothing and knows no schema.

use std::any::type_name;
use std::cell::Cell;

use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::Value as Json;

use super::fault::{Fault, Result};
use super::library::{self, BytesHint};

#[derive(Debug, PartialEq)]
pub(super) enum Tree {
    /// `None` or `()`.
    Null,
    /// A field that `skip_serializing_if` has left out.
    Skipped,
    Some(Box<Self>),
    Boolean(bool),
    /// An integer of a type that always fits an `int`.
    Int(i32),
    /// An integer of a type that always fits a `long`.
    Long(i64),
    Wide(Box<Wide>),
    Float(f32),
    Double(f64),
    String(String),
    Bytes(Vec<u8>, Option<BytesHint>),
    Seq(Vec<Self>),
    /// A tuple or an array, or with a name, a tuple struct or a unit struct.
    Tuple(Option<&'static str>, Vec<Self>),
    Map {
        entries: Vec<(Self, Self)>,
        /// Serde reports a struct with a flattened field as a map without a size.
        is_sized: bool,
    },
    Struct(&'static str, Vec<(&'static str, Self)>),
    Newtype(&'static str, Box<Self>),
    Variant(Box<Variant>),
    /// A `serde_json::Value`, whose types say less than Rust's.
    Json(Box<Self>),
    /// A type with two forms, such as `Uuid`. The schema decides between them.
    Either {
        compact: Box<Self>,
        readable: Box<Self>,
    },
}

/// A `u64`, `i128` or `u128`.
#[derive(Debug, PartialEq)]
pub(super) struct Wide {
    pub(super) as_long: Option<i64>,
    /// The `fixed` that `apache-avro` defines for the type, and the value in it.
    pub(super) fixed_name: &'static str,
    pub(super) fixed_bytes: Vec<u8>,
}

#[derive(Debug, PartialEq)]
pub(super) struct Variant {
    pub(super) enum_name: &'static str,
    pub(super) position: usize,
    pub(super) name: &'static str,
    pub(super) content: Content,
}

#[derive(Debug, PartialEq)]
pub(super) enum Content {
    Unit,
    Newtype(Tree),
    /// A tuple struct or a struct with the variant's name.
    Fields(Tree),
}

impl Tree {
    pub(super) fn of<T: Serialize + ?Sized>(value: &T) -> Result<Self> {
        capture(value, library::is_human_readable())
    }
}

impl From<Json> for Tree {
    fn from(json: Json) -> Self {
        match json {
            Json::Null => Self::Null,
            Json::Bool(value) => Self::Boolean(value),
            Json::Number(number) => match (number.as_i64(), number.as_u64()) {
                (Some(value), _) => Self::Long(value),
                (None, Some(value)) => value.into(),
                (None, None) => Self::Double(number.as_f64().unwrap_or(f64::NAN)),
            },
            Json::String(text) => Self::String(text),
            Json::Array(items) => Self::Seq(items.into_iter().map(Self::from).collect()),
            Json::Object(members) => Self::Map {
                entries: Vec::from_iter(
                    members
                        .into_iter()
                        .map(|(key, value)| (Self::String(key), value.into())),
                ),
                is_sized: true,
            },
        }
    }
}

macro_rules! from_wide_integers {
    ($($integer:ident),*) => {$(
        impl From<$integer> for Tree {
            fn from(value: $integer) -> Self {
                Self::Wide(Box::new(Wide {
                    as_long: value.try_into().ok(),
                    fixed_name: concat!("org.apache.avro.rust.", stringify!($integer)),
                    fixed_bytes: value.to_le_bytes().to_vec(),
                }))
            }
        }
    )*};
}

from_wide_integers!(u64, i128, u128);

/// Returns whether `T` is a `serde_json::Value`. Serde's types need not be `'static`, so `TypeId` cannot tell.
pub(super) fn is_json<T: ?Sized>() -> bool {
    type_name::<T>().trim_start_matches('&') == type_name::<Json>()
}

fn capture<T: Serialize + ?Sized>(value: &T, is_readable: bool) -> Result<Tree> {
    if is_json::<T>() {
        let json = serde_json::to_value(value).map_err(Fault::custom)?;
        return Ok(Tree::Json(Box::new(json.into())));
    }

    let has_two_forms = Cell::new(false);
    let tree = value.serialize(Capture {
        is_readable,
        has_two_forms: &has_two_forms,
    })?;

    if has_two_forms.get()
        && !is_readable
        && let Ok(readable) = capture(value, true)
    {
        return Ok(Tree::Either {
            compact: Box::new(tree),
            readable: Box::new(readable),
        });
    }
    Ok(tree)
}

struct Capture<'a> {
    is_readable: bool,
    /// Set when the value asks whether the format is human-readable.
    has_two_forms: &'a Cell<bool>,
}

/// Collects the content of a container.
struct Parts<T> {
    is_readable: bool,
    name: Option<&'static str>,
    parts: Vec<T>,
    /// The variant whose content this is.
    variant: Option<Variant>,
}

struct Entries {
    is_readable: bool,
    is_sized: bool,
    entries: Vec<(Tree, Tree)>,
    key: Option<Tree>,
}

impl Capture<'_> {
    fn parts<T>(&self, name: Option<&'static str>, variant: Option<Variant>) -> Result<Parts<T>> {
        Ok(Parts {
            is_readable: self.is_readable,
            name,
            parts: Vec::new(),
            variant,
        })
    }
}

impl Variant {
    fn new(enum_name: &'static str, position: u32, name: &'static str) -> Self {
        Self {
            enum_name,
            position: position as usize,
            name,
            content: Content::Unit,
        }
    }

    fn with(self, content: Content) -> Tree {
        Tree::Variant(Box::new(Self { content, ..self }))
    }
}

macro_rules! capture_scalars {
    ($($method:ident($scalar:ty) => $tree:expr;)*) => {$(
        fn $method(self, value: $scalar) -> Result<Tree> {
            Ok($tree(value.into()))
        }
    )*};
}

impl Serializer for Capture<'_> {
    type Ok = Tree;
    type Error = Fault;
    type SerializeSeq = Parts<Tree>;
    type SerializeTuple = Parts<Tree>;
    type SerializeTupleStruct = Parts<Tree>;
    type SerializeTupleVariant = Parts<Tree>;
    type SerializeMap = Entries;
    type SerializeStruct = Parts<(&'static str, Tree)>;
    type SerializeStructVariant = Parts<(&'static str, Tree)>;

    capture_scalars! {
        serialize_i8(i8) => Tree::Int; serialize_i16(i16) => Tree::Int; serialize_i32(i32) => Tree::Int;
        serialize_u8(u8) => Tree::Int; serialize_u16(u16) => Tree::Int;
        serialize_i64(i64) => Tree::Long; serialize_u32(u32) => Tree::Long;
        serialize_f32(f32) => Tree::Float; serialize_f64(f64) => Tree::Double;
        serialize_bool(bool) => Tree::Boolean;
        serialize_char(char) => Tree::String; serialize_str(&str) => Tree::String;
    }

    fn serialize_u64(self, value: u64) -> Result<Tree> {
        Ok(value.into())
    }

    fn serialize_i128(self, value: i128) -> Result<Tree> {
        Ok(value.into())
    }

    fn serialize_u128(self, value: u128) -> Result<Tree> {
        Ok(value.into())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<Tree> {
        Ok(Tree::Bytes(bytes.to_vec(), library::bytes_hint()))
    }

    fn serialize_none(self) -> Result<Tree> {
        Ok(Tree::Null)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Tree> {
        Ok(Tree::Some(Box::new(capture(value, self.is_readable)?)))
    }

    fn serialize_unit(self) -> Result<Tree> {
        Ok(Tree::Null)
    }

    fn serialize_unit_struct(self, name: &'static str) -> Result<Tree> {
        Ok(Tree::Tuple(Some(name), Vec::new()))
    }

    fn serialize_unit_variant(
        self,
        enum_name: &'static str,
        position: u32,
        name: &'static str,
    ) -> Result<Tree> {
        Ok(Variant::new(enum_name, position, name).with(Content::Unit))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<Tree> {
        Ok(Tree::Newtype(
            name,
            Box::new(capture(value, self.is_readable)?),
        ))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        enum_name: &'static str,
        position: u32,
        name: &'static str,
        value: &T,
    ) -> Result<Tree> {
        let content = Content::Newtype(capture(value, self.is_readable)?);
        Ok(Variant::new(enum_name, position, name).with(content))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<Tree>> {
        self.parts(None, None)
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts<Tree>> {
        self.parts(None, None)
    }

    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<Parts<Tree>> {
        self.parts(Some(name), None)
    }

    fn serialize_tuple_variant(
        self,
        enum_name: &'static str,
        position: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Parts<Tree>> {
        self.parts(Some(name), Some(Variant::new(enum_name, position, name)))
    }

    fn serialize_map(self, size: Option<usize>) -> Result<Entries> {
        Ok(Entries {
            is_readable: self.is_readable,
            is_sized: size.is_some(),
            entries: Vec::new(),
            key: None,
        })
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Self::SerializeStruct> {
        self.parts(Some(name), None)
    }

    fn serialize_struct_variant(
        self,
        enum_name: &'static str,
        position: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Self::SerializeStruct> {
        self.parts(Some(name), Some(Variant::new(enum_name, position, name)))
    }

    fn is_human_readable(&self) -> bool {
        self.has_two_forms.set(true);
        self.is_readable
    }
}

impl<T> Parts<T> {
    fn finish(self, build: fn(Option<&'static str>, Vec<T>) -> Tree) -> Tree {
        let tree = build(self.name, self.parts);
        match self.variant {
            Some(variant) => variant.with(Content::Fields(tree)),
            None => tree,
        }
    }
}

macro_rules! collect_items {
    ($($container:ident::$method:ident => $build:expr;)*) => {$(
        impl ser::$container for Parts<Tree> {
            type Ok = Tree;
            type Error = Fault;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                self.parts.push(capture(value, self.is_readable)?);
                Ok(())
            }

            fn end(self) -> Result<Tree> {
                Ok(self.finish($build))
            }
        }
    )*};
}

collect_items! {
    SerializeSeq::serialize_element => |_, items| Tree::Seq(items);
    SerializeTuple::serialize_element => Tree::Tuple;
    SerializeTupleStruct::serialize_field => Tree::Tuple;
    SerializeTupleVariant::serialize_field => Tree::Tuple;
}

macro_rules! collect_fields {
    ($($container:ident),*) => {$(
        impl ser::$container for Parts<(&'static str, Tree)> {
            type Ok = Tree;
            type Error = Fault;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<()> {
                self.parts.push((name, capture(value, self.is_readable)?));
                Ok(())
            }

            fn skip_field(&mut self, name: &'static str) -> Result<()> {
                self.parts.push((name, Tree::Skipped));
                Ok(())
            }

            fn end(self) -> Result<Tree> {
                Ok(self.finish(|name, fields| Tree::Struct(name.unwrap_or_default(), fields)))
            }
        }
    )*};
}

collect_fields!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for Entries {
    type Ok = Tree;
    type Error = Fault;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.key = Some(capture(key, self.is_readable)?);
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        let key = self
            .key
            .take()
            .ok_or_else(|| Fault::custom("a value of a map has no key"))?;
        self.entries.push((key, capture(value, self.is_readable)?));
        Ok(())
    }

    fn end(self) -> Result<Tree> {
        Ok(Tree::Map {
            entries: self.entries,
            is_sized: self.is_sized,
        })
    }
}
