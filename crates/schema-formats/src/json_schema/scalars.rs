//! Compares the keywords of two JSON schemas that have no subschemas: types, values, bounds and patterns.
//!
//! Invariant: a keyword counts only if both schemas allow a type to which it applies.

use std::cmp::Ordering::{self, Equal, Greater, Less};

use serde_json::{Number, Value};

use super::node::{ARRAY, BOOLEAN, INTEGER, NULL, NUMBER, Node, OBJECT, STRING, Types, described};
use crate::findings::Findings;

/// Each bound with its types, and the direction in which it becomes stricter.
const BOUNDS: [(&str, Types, Ordering); 10] = [
    ("minimum", NUMBER, Greater),
    ("exclusiveMinimum", NUMBER, Greater),
    ("maximum", NUMBER, Less),
    ("exclusiveMaximum", NUMBER, Less),
    ("minLength", STRING, Greater),
    ("maxLength", STRING, Less),
    ("minItems", ARRAY, Greater),
    ("maxItems", ARRAY, Less),
    ("minProperties", OBJECT, Greater),
    ("maxProperties", OBJECT, Less),
];

/// Compares two nodes for the writer's values of the given types.
pub(super) fn compare(reader: &Node, writer: &Node, types: Types) -> Findings {
    let mut findings = Findings::default();
    if types & !reader.types != 0 {
        let written = described(types);
        let read = match reader.types {
            0 => "no value".to_owned(),
            read => format!("only {}", described(read)),
        };
        let reason = format!(
            "the writer's schema allows the type {written}, but the reader's schema allows {read}"
        );
        findings.add(&reader.place, reason);
    }

    let shared = types & reader.types;
    if let Some(reason) = missing_values(reader, writer, shared) {
        findings.add(&reader.place, reason);
    }

    check_constraints(reader, writer, shared, &mut findings);
    findings
}

/// Reports each bound or other constraint of the reader that the writer's schema does not imply.
fn check_constraints(reader: &Node, writer: &Node, shared: Types, findings: &mut Findings) {
    let mut require = |keyword: &str, applies_to: Types, is_implied: &dyn Fn(&Value) -> bool| {
        if let Some(read) = reader.plain.get(keyword)
            && shared & applies_to != 0
            && !is_implied(read)
        {
            let written = writer.plain.get(keyword);
            let written = written.map_or("none".to_owned(), Value::to_string);
            let reason = format!(
                "the reader's schema has '{keyword}': {read}, which may refuse values of the writer's schema, where it is {written}"
            );
            findings.add(&reader.place, reason);
        }
    };

    for (keyword, applies_to, stricter) in BOUNDS {
        require(keyword, applies_to, &|bound| {
            // Every length is at least zero.
            (applies_to != NUMBER && stricter == Greater && bound == 0)
                || implies_bound(writer, keyword, bound, stricter)
        });
    }

    require("multipleOf", NUMBER, &|divisor| {
        let is_multiple = |step: &Value| is_multiple(step, divisor).unwrap_or(false);
        writer.plain.get("multipleOf").is_some_and(is_multiple)
            || (shared & NUMBER == INTEGER && is_multiple(&1.into()))
    });

    let is_unchanged = |keyword: &str, read: &Value| writer.plain.get(keyword) == Some(read);
    require("pattern", STRING, &|read| is_unchanged("pattern", read));
    require("uniqueItems", ARRAY, &|read| {
        read == false || is_unchanged("uniqueItems", read)
    });
}

/// Why the reader's `enum` or `const` refuses values of the writer, if it does.
fn missing_values(reader: &Node, writer: &Node, types: Types) -> Option<String> {
    let accepted = reader.values.as_ref()?;
    let written: Vec<(&str, Types)> = match &writer.values {
        Some(values) => values
            .iter()
            .map(|(text, value_type)| (text.as_str(), *value_type))
            .collect(),
        None if types & !(NULL | BOOLEAN) == 0 => {
            vec![("null", NULL), ("false", BOOLEAN), ("true", BOOLEAN)]
        }
        None => {
            return Some("the reader's schema allows only certain values, but the writer's schema has no 'enum' or 'const'".to_owned());
        }
    };

    let missing: Vec<_> = written
        .into_iter()
        .filter(|(text, value_type)| value_type & types != 0 && !accepted.contains_key(*text))
        .map(|(text, _)| text)
        .collect();
    if missing.is_empty() {
        return None;
    }

    let missing = missing.join(", ");
    Some(format!(
        "the reader's schema lacks these values of the writer's schema: {missing}"
    ))
}

/// Whether the writer has a bound that is at least as strict as the reader's `bound`.
fn implies_bound(writer: &Node, keyword: &str, bound: &Value, stricter: Ordering) -> bool {
    let relation =
        |keyword: &str| order(writer.plain.get(keyword)?.as_number()?, bound.as_number()?);
    let is_as_strict =
        |keyword: &str| relation(keyword).is_some_and(|order| order == stricter || order == Equal);
    if is_as_strict(keyword) {
        return true;
    }

    match keyword {
        "minimum" => is_as_strict("exclusiveMinimum"),
        "maximum" => is_as_strict("exclusiveMaximum"),
        "exclusiveMinimum" => relation("minimum") == Some(stricter),
        "exclusiveMaximum" => relation("maximum") == Some(stricter),
        _ => false,
    }
}

fn order(left: &Number, right: &Number) -> Option<Ordering> {
    match (left.as_i128(), right.as_i128()) {
        (Some(left), Some(right)) => Some(left.cmp(&right)),
        _ => left.as_f64()?.partial_cmp(&right.as_f64()?),
    }
}

/// Divides in decimal, because 0.3 is not a multiple of 0.1 in binary floating point.
fn is_multiple(value: &Value, divisor: &Value) -> Option<bool> {
    if value == divisor {
        return Some(true);
    }

    let (value, value_scale) = decimal(value)?;
    let (divisor, divisor_scale) = decimal(divisor)?;

    let value = value.checked_mul(10u128.checked_pow(divisor_scale)?)?;
    let divisor = divisor.checked_mul(10u128.checked_pow(value_scale)?)?;
    Some(value.checked_rem(divisor)? == 0)
}

/// The digits of a positive number, and how many of them follow the point.
fn decimal(number: &Value) -> Option<(u128, u32)> {
    if let Some(integer) = number.as_u64() {
        return Some((integer.into(), 0));
    }

    let text = number.as_f64()?.to_string();
    let scale = text
        .split_once('.')
        .map_or(0, |(_, fraction)| fraction.len());
    Some((text.replace('.', "").parse().ok()?, scale as u32))
}
