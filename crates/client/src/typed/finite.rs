//! Finds the numbers that JSON cannot represent.
//!
//! `serde_json` writes NaN and the infinities as `null`, so a consumer would read another value or none at all.

use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::{Error, Result};

/// Fails if the value contains NaN or an infinity.
pub(super) fn check<T: Serialize + ?Sized>(value: &T) -> Result<()> {
    value.serialize(FiniteCheck)
}

/// A serializer that visits every value and writes nothing.
struct FiniteCheck;

macro_rules! accept_scalars {
    ($($method:ident($($argument:ty),*);)*) => {$(
        fn $method(self $(, _: $argument)*) -> Result<()> {
            Ok(())
        }
    )*};
}

macro_rules! check_wrappers {
    ($($method:ident($($argument:ty),*);)*) => {$(
        fn $method<T: Serialize + ?Sized>(self, $(_: $argument,)* value: &T) -> Result<()> {
            check(value)
        }
    )*};
}

macro_rules! enter_containers {
    ($($container:ident: $method:ident($($argument:ty),*);)*) => {$(
        type $container = Self;

        fn $method(self $(, _: $argument)*) -> Result<Self> {
            Ok(self)
        }
    )*};
}

macro_rules! check_elements {
    ($($container:ident: $($method:ident($($name:ty)?)),*;)*) => {$(
        impl ser::$container for FiniteCheck {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<()> {
                check(value)
            })*

            fn end(self) -> Result<()> {
                Ok(())
            }
        }
    )*};
}

impl Serializer for FiniteCheck {
    type Ok = ();
    type Error = Error;

    fn serialize_f32(self, number: f32) -> Result<()> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<()> {
        if number.is_finite() {
            return Ok(());
        }

        Err(Error::custom(format!(
            "JSON cannot represent the number {number}; use None, a string or Avro for it"
        )))
    }

    accept_scalars! {
        serialize_i8(i8); serialize_i16(i16); serialize_i32(i32); serialize_i64(i64); serialize_i128(i128);
        serialize_u8(u8); serialize_u16(u16); serialize_u32(u32); serialize_u64(u64); serialize_u128(u128);
        serialize_bool(bool); serialize_char(char); serialize_str(&str); serialize_bytes(&[u8]);
        serialize_none(); serialize_unit(); serialize_unit_struct(&str); serialize_unit_variant(&str, u32, &str);
    }

    check_wrappers! {
        serialize_some();
        serialize_newtype_struct(&str);
        serialize_newtype_variant(&str, u32, &str);
    }

    enter_containers! {
        SerializeSeq: serialize_seq(Option<usize>);
        SerializeTuple: serialize_tuple(usize);
        SerializeTupleStruct: serialize_tuple_struct(&str, usize);
        SerializeTupleVariant: serialize_tuple_variant(&str, u32, &str, usize);
        SerializeMap: serialize_map(Option<usize>);
        SerializeStruct: serialize_struct(&str, usize);
        SerializeStructVariant: serialize_struct_variant(&str, u32, &str, usize);
    }
}

check_elements! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStruct: serialize_field(&str);
    SerializeStructVariant: serialize_field(&str);
}
