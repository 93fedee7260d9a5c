//! Converts the values that contain no others. This is also the only place that knows how a default spells bytes.
//!
//! Invariant: a number is rounded only where a default or a JSON number is a decimal text for a binary fraction.

use std::borrow::Cow;

use super::Source;
use crate::typed::avro::datum::Datum;
use crate::typed::avro::library::{self, Uuid};
use crate::typed::avro::schema::{Kind, Logical, Type};
use crate::typed::avro::tree::{Content, Tree};

/// Returns `None` if the type cannot hold exactly this value.
pub(super) fn convert<'a>(declared: &Type, tree: &'a Tree, source: Source) -> Option<Datum<'a>> {
    Some(match (&declared.kind, tree) {
        (Kind::Null, Tree::Null) => Datum::Null,
        (Kind::Null, Tree::Tuple(None, items)) if items.is_empty() => Datum::Null,
        (Kind::Boolean, Tree::Boolean(value)) => Datum::Boolean(*value),
        (Kind::Int, _) => Datum::Int(integer(tree, source)?.try_into().ok()?),
        (Kind::Long, _) => Datum::Long(integer(tree, source)?),
        (Kind::Float, _) => Datum::Float(float(tree, source)?),
        (Kind::Double, _) => Datum::Double(double(tree, source)?),
        (Kind::String, _) => Datum::String(string(declared, tree, source)?.into()),
        (Kind::Enum(declared), _) => Datum::Enum(*declared.positions.get(text(tree)?)?),
        (Kind::Bytes, _) => Datum::Bytes(bytes(declared, tree, source)?),
        (Kind::Fixed(size), _) => {
            Datum::Fixed(bytes(declared, tree, source).filter(|it| it.len() == *size)?)
        }
        _ => return None,
    })
}

fn integer(tree: &Tree, source: Source) -> Option<i64> {
    /// Beyond this, parsing the JSON may have rounded the number.
    const EXACT_MAX: f64 = (1u64 << f64::MANTISSA_DIGITS) as f64;

    match tree {
        Tree::Int(value) => Some((*value).into()),
        Tree::Long(value) => Some(*value),
        Tree::Wide(wide) => wide.as_long,
        Tree::Double(value)
            if source != Source::Rust && value.fract() == 0.0 && value.abs() < EXACT_MAX =>
        {
            Some(*value as i64)
        }
        _ => None,
    }
}

fn double(tree: &Tree, source: Source) -> Option<f64> {
    let is_default = matches!(source, Source::Default(_));

    match tree {
        Tree::Float(value) => Some((*value).into()),
        Tree::Double(value) => Some(*value),
        // JSON has no literals for NaN and the infinities.
        Tree::String(text) if is_default => text.parse().ok().filter(|it: &f64| !it.is_finite()),
        _ => {
            let value = integer(tree, source)?;
            let nearest = value as f64;
            (is_default || nearest as i128 == i128::from(value)).then_some(nearest)
        }
    }
}

fn float(tree: &Tree, source: Source) -> Option<f32> {
    if let Tree::Float(value) = tree {
        return Some(*value);
    }

    let value = double(tree, source)?;
    let nearest = value as f32;
    let is_same = match source {
        _ if f64::from(nearest) == value || value.is_nan() => true,
        Source::Rust => false,
        Source::Json => {
            matches!(tree, Tree::Double(_)) && nearest.to_string().parse::<f64>() == Ok(value)
        }
        Source::Default(_) => nearest.is_finite(),
    };
    is_same.then_some(nearest)
}

fn text(tree: &Tree) -> Option<&str> {
    match tree {
        Tree::String(text) => Some(text),
        Tree::Variant(variant) if variant.content == Content::Unit => Some(variant.name),
        _ => None,
    }
}

fn string<'a>(declared: &Type, tree: &'a Tree, source: Source) -> Option<&'a str> {
    let text = text(tree)?;

    // Other clients fail on a record whose UUID is invalid. A reader's own default must not make records unreadable.
    let is_checked =
        declared.logical == Some(Logical::Uuid) && !matches!(source, Source::Default(_));
    (!is_checked || Uuid::try_parse(text).is_ok()).then_some(text)
}

fn bytes<'a>(declared: &Type, tree: &'a Tree, source: Source) -> Option<Cow<'a, [u8]>> {
    let byte = |item: &Tree| u8::try_from(integer(item, source)?).ok();
    let uuid = |text: &str| {
        Uuid::try_parse(text)
            .ok()
            .filter(|_| declared.logical == Some(Logical::Uuid))
    };

    let bytes: Cow<'a, [u8]> = match tree {
        Tree::Bytes(bytes, _) => Cow::Borrowed(bytes),
        Tree::Wide(wide) if declared.name == wide.fixed_name => Cow::Borrowed(&wide.fixed_bytes),
        Tree::Seq(items) | Tree::Tuple(None, items) => {
            items.iter().map(byte).collect::<Option<_>>()?
        }
        Tree::String(text) => match (uuid(text), source) {
            (Some(uuid), _) => uuid.as_bytes().to_vec().into(),
            // In a default, each character is one byte.
            (None, Source::Default(_)) => text
                .chars()
                .map(|it| u8::try_from(it).ok())
                .collect::<Option<_>>()?,
            (None, _) => return None,
        },
        _ => return None,
    };

    // Python would round a decimal that exceeds its precision.
    if let Some(Logical::Decimal { precision, .. }) = declared.logical
        && library::decimal_digits(&bytes)? > precision
    {
        return None;
    }
    Some(bytes)
}
