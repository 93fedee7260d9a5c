//! Rewrites spellings that Confluent's Java libraries accept and `jsonschema` refuses.
//!
//! Invariant: only the copy that is compiled changes, and keeps its meaning. The normal form is computed before.

use serde_json::Value;

pub(super) fn repair(json: &mut Value) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(repair),
        Value::Object(members) => {
            // Draft 4 forbids an empty list, but generators write it.
            if members.get("required") == Some(&Value::Array(Vec::new())) {
                members.remove("required");
            }
            for (key, value) in members {
                match (key.as_str(), value) {
                    ("const" | "enum", _) => {}
                    ("pattern", Value::String(pattern)) => *pattern = with_literal_hyphens(pattern),
                    (_, value) => repair(value),
                }
            }
        }
        _ => {}
    }
}

/// Escapes the hyphen in a class like `[\w-.]`, which Java reads as a character and not as a range.
fn with_literal_hyphens(pattern: &str) -> String {
    let mut result = String::new();
    let (mut in_class, mut escaped, mut after_shorthand) = (false, false, false);
    for character in pattern.chars() {
        match character {
            '-' if in_class && after_shorthand => result.push('\\'),
            '[' | ']' if !escaped => in_class = character == '[',
            _ => {}
        }
        result.push(character);
        after_shorthand = escaped && "dDsSwW".contains(character);
        escaped = character == '\\' && !escaped;
    }
    result
}
