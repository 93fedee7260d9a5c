//! Builds a Rust value from an Avro value of the codec's schema.
//!
//! Invariants:
//! - A struct has the name of its record.
//! - A number that the Rust type would round is an error. If serde hides that type, the caller must verify the [`Roundings`].
//! - A type can read a union without seeing the name of its branch, as an untagged enum does. Wherever it could take
//!   one branch for another, the union is added to the [`Doubts`], which the caller must verify.

mod doubts;
mod fields;
mod rounding;
mod variant;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};

pub(super) use self::doubts::Doubts;
use self::fields::Fields;
pub(super) use self::rounding::Roundings;
use super::datum::Datum;
use super::fault::{Fault, Result};
use super::library;
use super::schema::{KEY, Kind, Logical, Schema, Type};
use super::tree::is_json;
use super::union::{Branch, Union};

/// The options and newtypes around one value. Without a limit, a recursive type that does not fit would never end.
const WRAPPERS_MAX: u8 = 16;

pub(super) fn deserialize<T: DeserializeOwned>(
    schema: &Schema,
    datum: &Datum<'_>,
    doubts: &Doubts,
    roundings: &Roundings,
) -> Result<T> {
    let shared = Shared {
        schema,
        doubts,
        roundings,
    };
    T::deserialize(shared.reader(&schema[schema.root], datum))
}

struct Shared<'a> {
    schema: &'a Schema,
    doubts: &'a Doubts,
    roundings: &'a Roundings,
}

/// One value. That of a union is the value of its branch, with a `selection`.
#[derive(Clone, Copy)]
struct Reader<'a> {
    shared: &'a Shared<'a>,
    declared: &'a Type,
    datum: &'a Datum<'a>,
    selection: Option<Selection<'a>>,
    wrappers: u8,
}

#[derive(Clone, Copy)]
struct Selection<'a> {
    union: Union<'a>,
    branch: Branch<'a>,
    node: &'a Datum<'a>,
    /// How a variant of the Rust type was chosen for the branch, once there is one.
    variant: Option<ChosenBy>,
}

#[derive(Clone, Copy, PartialEq)]
enum ChosenBy {
    Name,
    Position,
}

impl<'a> Shared<'a> {
    fn reader(&'a self, declared: &'a Type, datum: &'a Datum<'a>) -> Reader<'a> {
        let mut reader = Reader {
            shared: self,
            declared,
            datum,
            selection: None,
            wrappers: 0,
        };

        if let (Kind::Union(ids), Datum::Union(index, value)) = (&declared.kind, datum) {
            reader.declared = &self.schema[ids[*index]];
            reader.datum = value;
            reader.selection = Some(Selection {
                union: Union::new(self.schema, ids),
                branch: Branch {
                    index: *index,
                    declared: reader.declared,
                },
                node: datum,
                variant: None,
            });
        }
        reader
    }
}

impl<'a> Reader<'a> {
    fn unfit(&self, wanted: impl std::fmt::Display) -> Fault {
        Fault::custom(format_args!("{} cannot be read as {wanted}", self.declared))
    }

    fn is_named_by_variant(&self) -> bool {
        self.selection
            .is_some_and(|it| it.variant == Some(ChosenBy::Name))
    }

    /// Notes a doubt if the Rust type is not this branch's counterpart, because it may be that of another.
    fn expect(&self, is_counterpart: bool) {
        if let Some(selection) = self.selection
            && !is_counterpart
            && selection.union.has_alternatives()
        {
            self.shared.doubts.add(selection.node);
        }
    }

    fn has_rival(&self) -> bool {
        self.selection
            .is_some_and(|it| it.union.has_rival(it.branch))
    }

    /// Notes a doubt if only its name distinguishes this branch, and the Rust type does not compare it.
    fn expect_no_rival(&self) {
        self.expect(self.is_named_by_variant() || !self.has_rival());
    }

    fn wrapped(mut self) -> Result<Self> {
        self.wrappers += 1;
        if self.wrappers > WRAPPERS_MAX {
            return Err(self.unfit("a type that only contains itself"));
        }
        Ok(self)
    }

    fn record(&self) -> Option<Fields<'a>> {
        let (Kind::Record(record), Datum::Record(values)) = (&self.declared.kind, self.datum)
        else {
            return None;
        };

        Some(Fields {
            shared: self.shared,
            record,
            values,
            wanted: &[],
            position: 0,
        })
    }

    fn record_called(&self, name: &str) -> Result<Fields<'a>> {
        let is_called = self.declared.is_called(name) || self.is_named_by_variant();
        let fields = self.record().filter(|_| is_called);
        let fields = fields.ok_or_else(|| self.unfit(format_args!("the struct {name}")))?;

        // Without a variant, nothing tells records apart whose names differ only in the namespace.
        if let Some(selection) = self.selection.filter(|it| it.variant.is_none()) {
            self.expect(
                !selection.union.has_alternatives()
                    || selection.union.called(name) == [selection.branch],
            );
        }
        Ok(fields)
    }

    fn text(&self) -> Option<&'a str> {
        match (&self.declared.kind, self.datum) {
            (Kind::Enum(declared), Datum::Enum(position)) => Some(&declared.symbols[*position]),
            (_, Datum::String(text)) => Some(text),
            _ => None,
        }
    }

    fn integer<T: TryFrom<i64>>(&self, wanted: &str) -> Result<T> {
        let value = match self.datum {
            Datum::Int(value) => i64::from(*value),
            Datum::Long(value) => *value,
            _ => return Err(self.unfit(wanted)),
        };
        T::try_from(value)
            .map_err(|_| Fault::custom(format_args!("{value} is out of range for {wanted}")))
    }

    /// Visits the value as what it is.
    fn visit<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.datum {
            Datum::Null => visitor.visit_unit(),
            Datum::Boolean(value) => visitor.visit_bool(*value),
            Datum::Int(value) => visitor.visit_i32(*value),
            Datum::Long(value) => visitor.visit_i64(*value),
            Datum::Float(value) => visitor.visit_f32(*value),
            Datum::Double(value) => visitor.visit_f64(*value),
            Datum::Bytes(bytes) | Datum::Fixed(bytes) => visitor.visit_byte_buf(bytes.to_vec()),
            Datum::String(_) | Datum::Enum(_) => {
                visitor.visit_string(self.text().unwrap_or_default().to_owned())
            }
            Datum::Array(_) => self.visit_items(visitor),
            _ => match self.record() {
                Some(fields) if fields.record.is_tuple => visit_seq(fields.readers(), visitor),
                _ => self.visit_entries(visitor),
            },
        }
    }

    fn visit_items<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let shared = self.shared;
        match (&self.declared.kind, self.datum) {
            (Kind::Array(id), Datum::Array(items)) => visit_seq(
                items
                    .iter()
                    .map(|item| shared.reader(&shared.schema[*id], item)),
                visitor,
            ),
            (_, Datum::Bytes(bytes) | Datum::Fixed(bytes)) => {
                visit_seq(bytes.iter().copied(), visitor)
            }
            _ => Err(self.unfit("a sequence")),
        }
    }

    fn visit_entries<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let shared = self.shared;
        let (Kind::Map(id), Datum::Map(entries)) = (&self.declared.kind, self.datum) else {
            return visitor.visit_map(self.record().ok_or_else(|| self.unfit("a map"))?);
        };

        let entries = entries.iter().map(|(key, value)| {
            let key = shared.reader(&KEY, key);
            (key, shared.reader(&shared.schema[*id], value))
        });
        MapDeserializer::new(entries).deserialize_any(visitor)
    }

    /// Visits the value for a `serde_json::Value`, which has no bytes, and would turn NaN into null.
    fn visit_json<'de, V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value> {
        if self.needs_tag() {
            self.selection = None;
            let tagged = std::iter::once((&*self.declared.name, self));
            return MapDeserializer::new(tagged).deserialize_any(visitor);
        }

        match self.datum.exact_double() {
            Some(number) if !number.is_finite() => Err(Fault::custom(format_args!(
                "JSON cannot represent {number}"
            ))),
            _ if matches!(self.datum, Datum::Bytes(_) | Datum::Fixed(_)) => {
                self.visit_items(visitor)
            }
            _ => self.visit(visitor),
        }
    }

    /// Returns whether the plain JSON would be written as another branch, so that it must be `{"BRANCH": value}`.
    fn needs_tag(&self) -> bool {
        let Some(selection) = self.selection.filter(|it| it.variant.is_none()) else {
            return false;
        };
        let is_tag = |key: &str| selection.union.tagged(key).is_some();

        match (&self.declared.kind, self.datum) {
            (Kind::Bytes | Kind::Fixed(_) | Kind::Enum(_), _) => self.has_rival(),
            (Kind::Record(record), _) => {
                self.has_rival() || matches!(&record.fields[..], [only] if is_tag(&only.name))
            }
            (_, Datum::Map(entries)) => {
                matches!(&entries[..], [(Datum::String(key), _)] if is_tag(key))
            }
            _ => false,
        }
    }
}

/// Fails unless the visitor takes all items.
fn visit_seq<'de, V, I>(items: I, visitor: V) -> Result<V::Value>
where
    V: Visitor<'de>,
    I: Iterator<Item: IntoDeserializer<'de, Fault>>,
{
    SeqDeserializer::new(items).deserialize_any(visitor)
}

impl IntoDeserializer<'_, Fault> for Reader<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! read_integers {
    ($($method:ident => $visit:ident($integer:ident) from $counterpart:ident;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            self.expect(matches!(self.datum, Datum::$counterpart(_)));
            visitor.$visit(self.integer(stringify!($integer))?)
        }
    )*};
}

macro_rules! read_wide_integers {
    ($($method:ident => $visit:ident($integer:ident);)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            if let Datum::Fixed(bytes) = self.datum
                && self.declared.name == concat!("org.apache.avro.rust.", stringify!($integer))
                && let Ok(bytes) = bytes[..].try_into()
            {
                return visitor.$visit($integer::from_le_bytes(bytes));
            }

            self.expect(false);
            visitor.$visit(self.integer(stringify!($integer))?)
        }
    )*};
}

impl<'de> Deserializer<'de> for Reader<'_> {
    type Error = Fault;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if is_json::<V::Value>() {
            return self.visit_json(visitor);
        }

        self.expect_no_rival();
        self.shared.roundings.add(self.datum);
        self.visit(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    read_integers! {
        deserialize_i8 => visit_i8(i8) from Int; deserialize_u8 => visit_u8(u8) from Int;
        deserialize_i16 => visit_i16(i16) from Int; deserialize_u16 => visit_u16(u16) from Int;
        deserialize_i32 => visit_i32(i32) from Int; deserialize_u32 => visit_u32(u32) from Long;
        deserialize_i64 => visit_i64(i64) from Long;
    }

    read_wide_integers! {
        deserialize_u64 => visit_u64(u64);
        deserialize_i128 => visit_i128(i128);
        deserialize_u128 => visit_u128(u128);
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.datum {
            Datum::Null => visitor.visit_unit(),
            _ => Err(self.unfit("()")),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.datum {
            Datum::Boolean(value) => visitor.visit_bool(*value),
            _ => Err(self.unfit("bool")),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.expect(matches!(self.datum, Datum::String(_)));
        visitor.visit_string(
            self.text()
                .ok_or_else(|| self.unfit("a string"))?
                .to_owned(),
        )
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_string(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_string(visitor)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.datum {
            Datum::Bytes(bytes) | Datum::Fixed(bytes) => visitor.visit_byte_buf(bytes.to_vec()),
            _ => Err(self.unfit("bytes")),
        }
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_byte_buf(visitor)
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if let Datum::Float(value) = self.datum {
            return visitor.visit_f32(*value);
        }

        self.expect(false);
        let exact = self
            .datum
            .exact_double()
            .filter(|it| f64::from(*it as f32) == *it || it.is_nan());
        visitor.visit_f32(exact.ok_or_else(|| self.unfit("f32 without rounding"))? as f32)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.expect(matches!(self.datum, Datum::Double(_)));
        visitor.visit_f64(
            self.datum
                .exact_double()
                .ok_or_else(|| self.unfit("f64 without rounding"))?,
        )
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.expect(matches!(self.datum, Datum::String(_)));
        let character = self.text().and_then(|text| text.parse().ok());
        visitor.visit_char(character.ok_or_else(|| self.unfit("one character"))?)
    }

    fn deserialize_option<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value> {
        if matches!(self.datum, Datum::Null) {
            return visitor.visit_none();
        }

        if let Some(selection) = &mut self.selection {
            selection.union = selection.union.optional();
        }
        visitor.visit_some(self.wrapped()?)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        if !self.record_called(name)?.values.is_empty() {
            return Err(self.unfit(format_args!("the unit struct {name}")));
        }
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        if let Some(only) = self.record().and_then(|it| it.only())
            && self.declared.is_called(name)
        {
            return visitor.visit_newtype_struct(only);
        }

        // The newtype may stand for another branch that has the same content.
        if let Some(selection) = self.selection {
            let called = selection.union.called(name);
            self.expect(called.is_empty() || called.contains(&selection.branch));
        }
        visitor.visit_newtype_struct(self.wrapped()?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.expect(matches!(self.datum, Datum::Array(_)));
        self.visit_items(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value> {
        match (self.record(), length) {
            (_, 0) if matches!(self.datum, Datum::Null) => visitor.visit_unit(),
            (_, 1) => visit_seq(std::iter::once(self.wrapped()?), visitor),
            (Some(fields), _) => {
                self.expect_no_rival();
                visit_seq(fields.readers(), visitor)
            }
            (None, _) => {
                self.expect(false);
                self.visit_items(visitor)
            }
        }
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value> {
        let fields = self.record_called(name)?;
        if fields.values.len() != length {
            return Err(self.unfit(format_args!("a tuple of {length}")));
        }
        visit_seq(fields.readers(), visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if !matches!(self.datum, Datum::Map(_)) {
            self.expect_no_rival();
        }
        self.visit_entries(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        wanted: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        let fields = self.record_called(name)?;
        visitor.visit_map(Fields { wanted, ..fields })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.visit_enum(name, variants, visitor)
    }

    /// A type with two forms, such as `Uuid`, has its readable one in a string.
    fn is_human_readable(&self) -> bool {
        // The compact form can be an enum for this very union.
        let is_open = self
            .selection
            .is_some_and(|it| it.variant.is_none() && it.union.has_alternatives());
        let is_uuid = self.declared.logical == Some(Logical::Uuid);

        library::is_human_readable()
            || matches!(self.datum, Datum::String(_)) && (is_uuid || !is_open)
    }
}
