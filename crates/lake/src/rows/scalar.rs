//! Converts a JSON value without parts to a cell.
//!
//! Invariant: only floating-point numbers are rounded without notice. Any other loss is reported.

use std::borrow::Cow;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use floe_model::schema::ScalarType;
use jiff::Timestamp;
use jiff::civil::{self, Date, DateTime};

use super::Cell;
use super::json::{Json, JsonKind};

const EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);
const DAY_NANOS: i128 = 86_400_000_000_000;
/// The years 1 to 9999, in days since 1970.
const CALENDAR_DAYS: std::ops::Range<i128> = -719_162..2_932_897;

/// The result of a conversion.
pub(super) enum Converted<'a> {
    Exact(Cell<'a>),
    /// The value is valid, but the cell holds less than all of it.
    Partial(Cell<'a>),
    /// The value does not have the type.
    Mismatch,
}

/// Converts a value that is not null. The column has the type `declared`, or a wider one.
pub(super) fn convert(json: Json<'_>, declared: ScalarType, column: ScalarType) -> Converted<'_> {
    let cell = match declared {
        ScalarType::Json => Some(Cell::text(json.text())),
        ScalarType::String => string(json).map(Cell::text),
        ScalarType::Bytes => json.string().and_then(|text| base64(&text)),
        ScalarType::Date | ScalarType::Timestamp | ScalarType::LocalTimestamp => {
            return temporal(json, declared);
        }
        // Protobuf spells large integers, NaN and the keys of maps as strings.
        _ => match json.string() {
            Some(text) => number(&text, declared, column),
            None => number(json.text(), declared, column),
        },
    };

    cell.map_or(Converted::Mismatch, Converted::Exact)
}

/// A decoder writes a number for an enum value that has no name, and for a time that is out of range.
fn string(json: Json<'_>) -> Option<Cow<'_, str>> {
    match json.kind() {
        JsonKind::Number => Some(json.text().into()),
        _ => json.string(),
    }
}

fn base64(text: &str) -> Option<Cell<'static>> {
    let bytes = BASE64_STANDARD.decode(text).ok()?;
    Some(Cell::Bytes(bytes.into()))
}

fn number(text: &str, declared: ScalarType, column: ScalarType) -> Option<Cell<'static>> {
    Some(match column {
        ScalarType::Boolean => Cell::Boolean(text.parse().ok()?),
        ScalarType::Int => Cell::Int(unscaled(text, 0)?.try_into().ok()?),
        ScalarType::Long => Cell::Long(unscaled(text, 0)?.try_into().ok()?),
        ScalarType::Float => Cell::Float(float(text)?),
        // Engines widen the floats of older files in the same way.
        ScalarType::Double if declared == ScalarType::Float => {
            Cell::Double(float::<f32>(text)?.into())
        }
        ScalarType::Double => Cell::Double(float(text)?),
        ScalarType::Decimal { precision, scale } => {
            let digits = unscaled(text, scale)?;
            if digits.unsigned_abs() >= 10_u128.pow(precision.into()) {
                return None;
            }
            Cell::Decimal(digits)
        }
        _ => return None,
    })
}

/// Refuses a finite number that is too large for the type.
fn float<T: FromStr + Into<f64> + Copy>(text: &str) -> Option<T> {
    let value: T = text.parse().ok()?;
    let is_valid = value.into().is_finite() || ["NaN", "Infinity", "-Infinity"].contains(&text);
    is_valid.then_some(value)
}

/// The number times ten to the power of `scale`, if that is an integer.
fn unscaled(text: &str, scale: u8) -> Option<i128> {
    if scale == 0
        && let Ok(integer) = text.parse::<i64>()
    {
        return Some(integer.into());
    }

    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let digits: i128 = format!("{whole}{fraction}").parse().ok()?;

    let exponent: i32 = exponent.parse().ok()?;
    let shift = i64::from(exponent) + i64::from(scale) - fraction.len() as i64;
    let factor = 10_i128.checked_pow(shift.unsigned_abs().try_into().ok()?)?;
    if shift >= 0 {
        return digits.checked_mul(factor);
    }
    (digits % factor == 0).then_some(digits / factor)
}

fn temporal(json: Json<'_>, declared: ScalarType) -> Converted<'static> {
    // A decoder leaves a number where the calendar ends.
    if json.kind() == JsonKind::Number {
        return Converted::Partial(Cell::Null);
    }
    let Some(nanos) = json.string().and_then(|text| epoch_nanos(&text, declared)) else {
        return Converted::Mismatch;
    };

    let days = nanos.div_euclid(DAY_NANOS);
    if !CALENDAR_DAYS.contains(&days) {
        return Converted::Partial(Cell::Null);
    }
    if declared == ScalarType::Date {
        return Converted::Exact(Cell::Int(days as i32));
    }

    let micros = Cell::Long(nanos.div_euclid(1000) as i64);
    if nanos % 1000 != 0 {
        return Converted::Partial(micros);
    }
    Converted::Exact(micros)
}

fn epoch_nanos(text: &str, declared: ScalarType) -> Option<i128> {
    let moment: DateTime = match (declared, text.strip_suffix('Z')) {
        (ScalarType::Date, _) => text.parse::<Date>().ok()?.into(),
        // Unlike `Timestamp`, a civil time reaches the end of the year 9999.
        (ScalarType::Timestamp, Some(utc)) => utc.parse().ok()?,
        (ScalarType::Timestamp, None) => return text.parse().ok().map(Timestamp::as_nanosecond),
        _ => text.parse().ok()?,
    };
    Some(moment.duration_since(EPOCH).as_nanos())
}
