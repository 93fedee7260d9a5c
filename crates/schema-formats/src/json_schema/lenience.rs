//! Rewrites spellings that Confluent's Java libraries accept and `jsonschema` refuses.
//!
//! Invariant: only the copy that is compiled changes, and keeps its meaning. The normal form is computed before.

use std::collections::BTreeSet;
use std::mem;

use percent_encoding::percent_encode_byte;
use serde_json::{Map, Value};

use super::patterns;

pub(super) fn repair(json: &mut Value) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(repair),
        Value::Object(members) => {
            // Draft 4 forbids an empty list, but generators write it.
            if members.get("required") == Some(&Value::Array(Vec::new())) {
                members.remove("required");
            }

            for (keyword, value) in members {
                repair_keyword(keyword, value);
            }
        }
        _ => {}
    }
}

fn repair_keyword(keyword: &str, value: &mut Value) {
    match (keyword, value) {
        ("const" | "enum", _) => {}
        ("pattern", Value::String(pattern)) => *pattern = patterns::translate(pattern),
        ("patternProperties", Value::Object(members)) => repair_pattern_properties(members),
        ("$ref" | "$id" | "id", Value::String(name)) => *name = as_uri(name),
        ("required", Value::Array(names)) => {
            let mut seen = BTreeSet::new();
            names.retain(|name| seen.insert(name.to_string()));
        }
        // The names of these members are not keywords, even if one is `enum`.
        (
            "properties" | "definitions" | "$defs" | "dependencies" | "dependentSchemas",
            Value::Object(members),
        ) => members.values_mut().for_each(repair),
        (_, value) => repair(value),
    }
}

fn repair_pattern_properties(members: &mut Map<String, Value>) {
    for (pattern, mut schema) in mem::take(members) {
        repair(&mut schema);

        // Two spellings of one pattern both apply, so an empty group keeps them apart.
        let mut pattern = patterns::translate(&pattern);
        while members.contains_key(&pattern) {
            pattern.push_str("(?:)");
        }
        members.insert(pattern, schema);
    }
}

/// Escapes what a URI cannot contain, as in `#/definitions/Größe` or `#/definitions/Page<Item>`.
pub(super) fn as_uri(name: &str) -> String {
    let bytes = name.as_bytes();
    let fragment_start = name.find('#').unwrap_or(name.len());

    let mut uri = String::with_capacity(name.len());
    for (offset, &byte) in bytes.iter().enumerate() {
        let is_allowed = match byte {
            b'%' => bytes
                .get(offset + 1..offset + 3)
                .is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)),
            // Before the fragment, brackets enclose an IPv6 address.
            b'#' | b'[' | b']' => offset <= fragment_start,
            _ => byte.is_ascii_graphic() && !b"\"<>\\^`{|}".contains(&byte),
        };

        if is_allowed {
            uri.push(byte.into());
        } else {
            uri.push_str(percent_encode_byte(byte));
        }
    }

    uri
}
