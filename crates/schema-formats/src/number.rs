//! Reads the text of a number without rounding it, and compares it with floating-point values.
//!
//! Invariant: equal numbers have equal representations, however they are spelled. No work depends on the size of an
//! exponent.

use serde::Serialize;

/// Every integer with this many digits fits an `i128`.
const INTEGER_DIGITS_MAX: usize = 38;

/// The value `digits * 10^exponent`. The default is zero.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ExactNumber {
    is_negative: bool,
    /// Without leading or trailing zeros.
    digits: String,
    exponent: i64,
}

impl ExactNumber {
    /// Reads a JSON number. Leading zeros and a trailing point are allowed too.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let exponent: i32 = exponent.parse().ok()?;

        let written = [whole, fraction].concat();
        if whole.is_empty() || !written.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }

        let significant = written.trim_end_matches('0');
        if significant.is_empty() {
            return Some(Self::default());
        }

        Some(Self {
            is_negative: text.starts_with('-'),
            digits: significant.trim_start_matches('0').to_owned(),
            exponent: i64::from(exponent) + whole.len() as i64 - significant.len() as i64,
        })
    }

    pub(crate) fn is_negative(&self) -> bool {
        self.is_negative
    }

    /// The digits of this number times `10^scale`, if that is an integer with at most `digits_max` digits.
    pub(crate) fn scaled_digits(&self, scale: usize, digits_max: usize) -> Option<String> {
        if self.digits.is_empty() {
            return Some("0".to_owned());
        }

        let zeros = usize::try_from(self.exponent + scale as i64).ok()?;
        if self.digits.len().saturating_add(zeros) > digits_max {
            return None;
        }

        Some(format!("{}{}", self.digits, "0".repeat(zeros)))
    }

    /// Whether the binary value is precisely this number, as it is for 0.5 but not for 0.1.
    pub(crate) fn equals(&self, float: f64) -> bool {
        let Ok(places) = u16::try_from(-self.exponent.min(0)) else {
            return false;
        };

        // A binary fraction has as many decimal places as binary ones, so the text below is not rounded.
        let shifted = float * 2f64.powi(places.into());
        shifted.fract() == 0.0 && self.is_spelled(&format!("{float:.*}", usize::from(places)))
    }

    /// Whether the shortest text of the value is this number, as it is for 0.1.
    pub(crate) fn is_printed_by(&self, float: impl Serialize) -> bool {
        serde_json::to_string(&float).is_ok_and(|text| self.is_spelled(&text))
    }

    fn is_spelled(&self, text: &str) -> bool {
        Self::parse(text).as_ref() == Some(self)
    }
}

/// The value of a whole number in any spelling, such as `2`, `2.0` or `2e0`, if `T` can hold it.
pub(crate) fn integer<T: TryFrom<i128>>(text: &str) -> Option<T> {
    let number = ExactNumber::parse(text)?;
    let magnitude: i128 = number.scaled_digits(0, INTEGER_DIGITS_MAX)?.parse().ok()?;
    let sign = if number.is_negative { -1 } else { 1 };

    T::try_from(sign * magnitude).ok()
}

/// Whether a JSON number is spelled as programs print integers. Only floating-point types have a negative zero.
pub(crate) fn is_spelled_as_integer(text: &str) -> bool {
    !text.contains(['.', 'e', 'E']) && text != "-0"
}
