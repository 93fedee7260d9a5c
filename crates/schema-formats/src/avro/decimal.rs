//! Converts Avro's decimals, which are big-endian integers in two's complement with a scale, to and from text.
//!
//! Invariants:
//! - Nothing is rounded.
//! - The conversion is quadratic, so the precision and the length of a value are limited.

use apache_avro::types::Value as Datum;
use prost::encoding::{decode_varint, encode_varint};
use serde_json::{Map, Value};

use super::Kind;
use crate::error::Invalid;
use crate::number::ExactNumber;

/// The largest precision of PostgreSQL. A decimal with a larger one is treated as bytes.
pub(super) const PRECISION_MAX: usize = 1000;
/// Enough for [`PRECISION_MAX`] digits.
const BYTES_MAX: usize = 416;
/// Nine decimal digits.
const LIMB: u64 = 1_000_000_000;

#[derive(Clone, Copy)]
pub(super) struct Decimal {
    pub(super) precision: usize,
    pub(super) scale: usize,
}

impl Decimal {
    pub(super) fn of(object: &Map<String, Value>, kind: &Kind) -> Option<Self> {
        let count = |value: &Value| usize::try_from(value.as_u64()?).ok();
        let precision = count(object.get("precision")?)?;
        let scale = object.get("scale").map_or(Some(0), count)?;

        let is_valid = matches!(kind, Kind::Bytes | Kind::Fixed(1..=BYTES_MAX))
            && (1..=PRECISION_MAX).contains(&precision)
            && scale <= precision;
        is_valid.then_some(Self { precision, scale })
    }

    pub(super) fn format(self, bytes: &[u8]) -> Result<String, Invalid> {
        if bytes.len() > BYTES_MAX {
            let reason = format!("a decimal has at most {BYTES_MAX} bytes");
            return Err(Invalid::new(reason));
        }

        let is_negative = bytes.first().is_some_and(|first| *first >= 0x80);
        let mut magnitude = bytes.to_vec();
        if is_negative {
            negate(&mut magnitude);
        }

        // The padding leaves at least one digit before the point.
        let width = self.scale + 1;
        let digits = decimal_digits(&magnitude);
        let digits = format!("{:0>width$}", digits.trim_start_matches('0'));

        let (whole, fraction) = digits.split_at(digits.len() - self.scale);
        let sign = if is_negative { "-" } else { "" };
        let point = if fraction.is_empty() { "" } else { "." };
        Ok(format!("{sign}{whole}{point}{fraction}"))
    }

    pub(super) fn parse(self, text: &str, kind: &Kind) -> Result<Datum, Invalid> {
        let Self { precision, scale } = self;
        let Some(number) = ExactNumber::parse(text) else {
            return Err(Invalid::new("expected a decimal like \"-12.50\""));
        };

        let does_not_fit = || {
            Invalid::new(format_args!(
                "the value does not fit a decimal with precision {precision} and scale {scale}"
            ))
        };
        let digits = number
            .scaled_digits(scale, precision)
            .ok_or_else(does_not_fit)?;
        let bytes = twos_complement(&digits, number.is_negative());

        let Kind::Fixed(size) = *kind else {
            return Ok(Datum::Bytes(bytes));
        };

        let padding = size.checked_sub(bytes.len()).ok_or_else(does_not_fit)?;
        let sign = if bytes[0] >= 0x80 { 0xff } else { 0 };
        Ok(Datum::Fixed(size, [vec![sign; padding], bytes].concat()))
    }
}

/// Formats a `big-decimal`, whose bytes hold the unscaled value as Avro bytes, and then the scale as an Avro int.
pub(super) fn format_big(bytes: &[u8]) -> Result<String, Invalid> {
    let (unscaled, scale) =
        split_big(bytes).ok_or_else(|| Invalid::new("the bytes are not a big-decimal"))?;

    let with_scale = |scale| {
        let decimal = Decimal {
            precision: PRECISION_MAX,
            scale,
        };
        decimal.format(unscaled)
    };
    match usize::try_from(scale) {
        Ok(scale @ ..=PRECISION_MAX) => with_scale(scale),
        _ => Ok(format!("{}E{:+}", with_scale(0)?, -i64::from(scale))),
    }
}

/// The unscaled value and the scale of a well-formed `big-decimal`.
fn split_big(mut bytes: &[u8]) -> Option<(&[u8], i32)> {
    let length = usize::try_from(read_int(&mut bytes)?).ok()?;
    let unscaled = bytes.split_off(..length)?;
    let scale = read_int(&mut bytes)?;

    if unscaled.is_empty() || !bytes.is_empty() {
        return None;
    }
    Some((unscaled, scale))
}

/// Encodes a `big-decimal` with the scale of its text, as Java's `BigDecimal` has it.
pub(super) fn parse_big(text: &str) -> Option<Vec<u8>> {
    let number = ExactNumber::parse(text)?;
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let places = mantissa
        .split_once('.')
        .map_or(0, |(_, fraction)| fraction.len());
    let scale = i32::try_from(places)
        .ok()?
        .checked_sub(exponent.parse().ok()?)?;

    let digits = ExactNumber::parse(mantissa)?.scaled_digits(places, PRECISION_MAX)?;
    let unscaled = twos_complement(&digits, number.is_negative());

    let mut bytes = Vec::new();
    write_int(i32::try_from(unscaled.len()).ok()?, &mut bytes);
    bytes.extend(unscaled);
    write_int(scale, &mut bytes);
    Some(bytes)
}

/// Avro's int is a zigzag varint, like Protobuf's `sint32`.
fn read_int(bytes: &mut &[u8]) -> Option<i32> {
    let zigzag = u32::try_from(decode_varint(bytes).ok()?).ok()?;
    Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
}

fn write_int(value: i32, bytes: &mut Vec<u8>) {
    let zigzag = (value << 1) ^ (value >> 31);
    encode_varint(zigzag.cast_unsigned().into(), bytes);
}

/// The decimal digits of an unsigned big-endian integer, possibly with leading zeros.
fn decimal_digits(magnitude: &[u8]) -> String {
    // The least significant limb is the first.
    let mut limbs: Vec<u64> = Vec::new();
    for byte in magnitude {
        let mut carry = u64::from(*byte);
        for limb in &mut limbs {
            let sum = *limb * 256 + carry;
            *limb = sum % LIMB;
            carry = sum / LIMB;
        }
        if carry > 0 {
            limbs.push(carry);
        }
    }

    limbs
        .iter()
        .rev()
        .map(|limb| format!("{limb:09}"))
        .collect()
}

/// The shortest encoding of an integer, which has at least one byte.
fn twos_complement(digits: &str, is_negative: bool) -> Vec<u8> {
    // A byte holds more than two digits, and one more byte holds the sign.
    let mut bytes = vec![0u8; digits.len() / 2 + 2];
    for digit in digits.bytes() {
        let mut carry = u16::from(digit - b'0');
        for byte in bytes.iter_mut().rev() {
            let sum = u16::from(*byte) * 10 + carry;
            *byte = sum as u8;
            carry = sum >> 8;
        }
    }

    if is_negative {
        negate(&mut bytes);
    }

    let repeats_sign = |pair: &&[u8]| matches!(pair, [0, 0..=0x7f] | [0xff, 0x80..=0xff]);
    let redundant = bytes.windows(2).take_while(repeats_sign).count();
    bytes.split_off(redundant)
}

/// Negates in two's complement: inverts all bits, and adds one.
fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        let (sum, has_overflowed) = (!*byte).overflowing_add(u8::from(carry));
        *byte = sum;
        carry = has_overflowed;
    }
}
