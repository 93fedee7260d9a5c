//! An Avro value and its binary encoding.
//!
//! Invariants:
//! - A [`Datum`] has the shape of the type with which it was read or converted, so its indexes are valid there.
//! - Reading never allocates by a length or count in the payload, so a damaged one only reaches the payload's end.

use std::borrow::Cow;

use super::fault::{Budget, Cause, Fault, Result, deeper};
use super::schema::{KEY, Kind, Schema, Type};

/// What an array item without bytes counts against the budget. Five bytes can announce billions of them, so they count
/// as more than their size, which allows two million.
const EMPTY_ITEM_BYTES: usize = 256;

#[derive(Debug)]
pub(super) enum Datum<'a> {
    Null,
    Boolean(bool),
    Int(i32),
    Long(i64),
    Float(f32),
    Double(f64),
    Bytes(Cow<'a, [u8]>),
    Fixed(Cow<'a, [u8]>),
    String(Cow<'a, str>),
    /// The position of a symbol.
    Enum(usize),
    Array(Vec<Self>),
    /// Keys and values. Each key is a string.
    Map(Vec<(Self, Self)>),
    Record(Vec<Self>),
    /// The position of a branch, and its value.
    Union(usize, Box<Self>),
}

impl<'a> Datum<'a> {
    /// Reads a whole payload.
    pub(super) fn read(schema: &Schema, payload: &'a [u8]) -> Result<Self> {
        let mut input = Input {
            schema,
            rest: payload,
            budget: Budget::default(),
        };

        let datum = input.value(&schema[schema.root], 0)?;
        if !input.rest.is_empty() {
            return Err(malformed("the payload continues after the record"));
        }
        Ok(datum)
    }

    /// Returns the value if it is a number that an `f64` holds without rounding.
    pub(super) fn exact_double(&self) -> Option<f64> {
        match *self {
            Self::Int(value) => Some(value.into()),
            Self::Long(value) => Some(value as f64).filter(|it| *it as i128 == i128::from(value)),
            Self::Float(value) => Some(value.into()),
            Self::Double(value) => Some(value),
            _ => None,
        }
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Null => {}
            Self::Boolean(value) => out.push(u8::from(*value)),
            Self::Int(value) => write_long(i64::from(*value), out),
            Self::Long(value) => write_long(*value, out),
            Self::Float(value) => out.extend(value.to_le_bytes()),
            Self::Double(value) => out.extend(value.to_le_bytes()),
            Self::Bytes(bytes) => write_bytes(bytes, out),
            Self::Fixed(bytes) => out.extend_from_slice(bytes),
            Self::String(text) => write_bytes(text.as_bytes(), out),
            Self::Enum(position) => write_long(*position as i64, out),
            Self::Array(items) => write_block(items, out, Self::write),
            Self::Map(entries) => write_block(entries, out, |(key, value), out| {
                key.write(out);
                value.write(out);
            }),
            Self::Record(fields) => fields.iter().for_each(|field| field.write(out)),
            Self::Union(position, value) => {
                write_long(*position as i64, out);
                value.write(out);
            }
        }
    }
}

fn write_long(value: i64, out: &mut Vec<u8>) {
    let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_long(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

fn write_block<T>(items: &[T], out: &mut Vec<u8>, write: impl Fn(&T, &mut Vec<u8>)) {
    if !items.is_empty() {
        write_long(items.len() as i64, out);
    }
    for item in items {
        write(item, out);
    }
    out.push(0);
}

struct Input<'a, 's> {
    schema: &'s Schema,
    rest: &'a [u8],
    budget: Budget,
}

impl<'a> Input<'a, '_> {
    fn value(&mut self, declared: &Type, depth: usize) -> Result<Datum<'a>> {
        self.budget.spend_on_value()?;

        let schema = self.schema;
        match &declared.kind {
            Kind::Array(items) => {
                let depth = deeper(depth)?;
                let items = self.blocks(|input| input.value(&schema[*items], depth));
                items.map(Datum::Array)
            }
            Kind::Map(values) => {
                let depth = deeper(depth)?;
                let entries = self.blocks(|input| {
                    let key = input.value(&KEY, depth)?;
                    Ok((key, input.value(&schema[*values], depth)?))
                });
                entries.map(Datum::Map)
            }
            Kind::Record(record) => {
                let depth = deeper(depth)?;
                let mut values = Vec::with_capacity(record.fields.len());
                for field in &record.fields {
                    values.push(self.value(&schema[field.type_id], depth)?);
                }
                Ok(Datum::Record(values))
            }
            Kind::Union(branches) => {
                let position = self.position(branches.len(), "branch of a union")?;
                let value = self.value(&schema[branches[position]], depth)?;
                Ok(Datum::Union(position, Box::new(value)))
            }
            scalar => self.scalar(scalar),
        }
    }

    fn scalar(&mut self, kind: &Kind) -> Result<Datum<'a>> {
        Ok(match kind {
            Kind::Boolean => match self.array::<1>()? {
                [0] => Datum::Boolean(false),
                [1] => Datum::Boolean(true),
                _ => return Err(malformed("a boolean is neither 0 nor 1")),
            },
            Kind::Int => {
                let value = i32::try_from(self.long()?);
                Datum::Int(value.map_err(|_| malformed("an int has more than 32 bits"))?)
            }
            Kind::Long => Datum::Long(self.long()?),
            Kind::Float => Datum::Float(f32::from_le_bytes(self.array()?)),
            Kind::Double => Datum::Double(f64::from_le_bytes(self.array()?)),
            Kind::Bytes => Datum::Bytes(self.bytes()?.into()),
            Kind::Fixed(size) => Datum::Fixed(self.take(*size)?.into()),
            Kind::String => {
                let text = str::from_utf8(self.bytes()?);
                Datum::String(text.map_err(|_| malformed("a string is not UTF-8"))?.into())
            }
            Kind::Enum(declared) => {
                Datum::Enum(self.position(declared.symbols.len(), "symbol of an enum")?)
            }
            other => {
                debug_assert!(matches!(other, Kind::Null));
                Datum::Null
            }
        })
    }

    fn blocks<T>(&mut self, mut read: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = Vec::new();
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(items);
            }
            if count < 0 {
                let _size_bytes = self.long()?;
            }

            for _ in 0..count.unsigned_abs() {
                let bytes_before = self.rest.len();
                items.push(read(self)?);

                if self.rest.len() == bytes_before {
                    self.budget.spend(EMPTY_ITEM_BYTES)?;
                }
            }
        }
    }

    fn position(&mut self, count: usize, subject: &str) -> Result<usize> {
        let position = self.long()?;
        let valid = usize::try_from(position).ok().filter(|it| *it < count);
        valid.ok_or_else(|| malformed(&format!("{position} is not the index of a {subject}")))
    }

    fn long(&mut self) -> Result<i64> {
        let mut zigzag = 0u64;
        for shift in (0..u64::BITS).step_by(7) {
            let [byte] = self.array::<1>()?;
            let bits = u64::from(byte & 0x7f);
            if bits.leading_zeros() < shift {
                break;
            }

            zigzag |= bits << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
        }
        Err(malformed("an integer has more than 64 bits"))
    }

    fn bytes(&mut self) -> Result<&'a [u8]> {
        let length =
            usize::try_from(self.long()?).map_err(|_| malformed("a length is negative"))?;
        self.take(length)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..length).ok_or_else(truncated)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (array, rest) = self.rest.split_first_chunk().ok_or_else(truncated)?;
        self.rest = rest;
        Ok(*array)
    }
}

fn truncated() -> Fault {
    malformed("the payload ends inside the record")
}

fn malformed(reason: &str) -> Fault {
    Cause::Malformed.because(reason)
}
