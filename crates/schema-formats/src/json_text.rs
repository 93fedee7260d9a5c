//! Reads and writes JSON text for all formats.
//!
//! Invariants:
//! - Text that is read or written here is nested at most [`JSON_DEPTH_MAX`] levels deep.
//! - The canonical text does not depend on the features of `serde_json` that other crates enable.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::error::Invalid;
use crate::limits::{JSON_DEPTH_MAX, Limit, RECORD_BYTES_MAX, deeper};

/// Every integer up to this magnitude is exact as an `f64`.
const EXACT_INTEGER_MAX: f64 = (1u64 << 53) as f64;

pub(crate) fn parse(text: &str) -> Result<Value, Invalid> {
    scan(text, |_| {})?;
    serde_json::from_str(text).map_err(|error| syntax_error(&error))
}

/// Removes the whitespace between tokens, and keeps the order of keys and the spelling of numbers.
pub(crate) fn compact(bytes: &[u8]) -> Result<String, Invalid> {
    let text = str::from_utf8(bytes).map_err(|error| {
        let place = format!("byte {}", error.valid_up_to());
        Invalid::at(place, "the text is not valid UTF-8")
    })?;

    let mut compacted = String::with_capacity(text.len());
    scan(text, |scanned| compacted.push(scanned.character))?;
    serde_json::from_str::<IgnoredAny>(text).map_err(|error| syntax_error(&error))?;
    Ok(compacted)
}

/// Checks the nesting, and returns the position of each number's first byte.
pub(crate) fn number_offsets(text: &str) -> Result<Vec<usize>, Invalid> {
    let mut offsets = Vec::new();
    scan(text, |scanned| {
        let can_start = !scanned.in_string && matches!(scanned.character, '-' | '0'..='9');
        if can_start && !text[..scanned.offset].ends_with(is_in_number) {
            offsets.push(scanned.offset);
        }
    })?;

    Ok(offsets)
}

/// Whether a number can contain the character.
pub(crate) fn is_in_number(character: char) -> bool {
    matches!(character, '0'..='9' | '-' | '+' | '.' | 'e' | 'E')
}

struct Scanned {
    character: char,
    offset: usize,
    in_string: bool,
}

/// Checks the nesting, and passes on every character except the whitespace between tokens.
fn scan(text: &str, mut keep: impl FnMut(Scanned)) -> Result<(), Invalid> {
    let mut depth: usize = 0;
    let mut in_string = false;
    let mut escaped = false;

    for (offset, character) in text.char_indices() {
        match character {
            _ if escaped => escaped = false,
            '\\' if in_string => escaped = true,
            '"' => in_string = !in_string,
            _ if in_string => {}
            ' ' | '\t' | '\n' | '\r' => continue,
            '[' | '{' => {
                depth = deeper(depth, JSON_DEPTH_MAX)
                    .map_err(|limit| Invalid::at(line_and_column(text, offset), limit))?;
            }
            ']' | '}' => depth = depth.saturating_sub(1),
            _ => {}
        }

        keep(Scanned {
            character,
            offset,
            in_string,
        });
    }
    Ok(())
}

/// The place of a byte offset in any source text.
pub(crate) fn line_and_column(text: &str, offset: usize) -> String {
    let mut lines_backwards = text.as_bytes()[..offset].rsplit(|byte| *byte == b'\n');
    let column = lines_backwards.next().map_or(0, <[u8]>::len) + 1;
    let line = lines_backwards.count() + 1;
    format!("line {line}, column {column}")
}

pub(crate) fn syntax_error(error: &serde_json::Error) -> Invalid {
    let line = error.line();
    let column = error.column();

    // The library appends the place to its message.
    let message = error.to_string();
    let suffix = format!(" at line {line} column {column}");
    let reason = message.strip_suffix(&suffix).unwrap_or(&message);

    let place = format!("line {line}, column {column}");
    if error.is_data() {
        Invalid::at(place, reason)
    } else {
        Invalid::at(place, format_args!("invalid JSON: {reason}"))
    }
}

/// Compact text with sorted keys. `1.0` becomes `1`, as it does when JavaScript rewrites a schema.
pub(crate) fn canonical(value: &Value) -> String {
    match value {
        Value::Array(items) => {
            let items: Vec<_> = items.iter().map(canonical).collect();
            format!("[{}]", items.join(","))
        }
        Value::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.sort_by_key(|(key, _)| *key);

            let members: Vec<_> = members
                .into_iter()
                .map(|(key, value)| format!("{}:{}", Value::from(key.as_str()), canonical(value)))
                .collect();
            format!("{{{}}}", members.join(","))
        }
        Value::Number(number) if number.is_f64() => {
            let float = number.as_f64().unwrap_or_default();
            if float.fract() == 0.0 && float.abs() <= EXACT_INTEGER_MAX {
                (float as i64).to_string()
            } else {
                format!("{float:e}")
            }
        }
        _ => value.to_string(),
    }
}

/// The kind of a value, for messages.
pub(crate) fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "an array",
        Value::Object(_) => "an object",
    }
}

/// Writes one record as compact JSON, within the limits of depth and size.
#[derive(Default)]
pub(crate) struct Writer {
    text: String,
    depth: usize,
}

impl Writer {
    /// Starts an array or an object.
    pub(crate) fn open(&mut self, bracket: char) -> Result<(), Invalid> {
        self.depth = deeper(self.depth, JSON_DEPTH_MAX)?;
        self.token(bracket.encode_utf8(&mut [0; 4]))
    }

    pub(crate) fn close(&mut self, bracket: char) {
        self.depth -= 1;
        self.text.push(bracket);
    }

    pub(crate) fn key(&mut self, key: &str) -> Result<(), Invalid> {
        self.scalar(key)?;
        self.text.push(':');
        Ok(())
    }

    pub(crate) fn scalar(&mut self, value: impl Serialize) -> Result<(), Invalid> {
        self.token(&serde_json::to_string(&value).map_err(Invalid::new)?)
    }

    pub(crate) fn base64(&mut self, bytes: &[u8]) -> Result<(), Invalid> {
        self.scalar(BASE64_STANDARD.encode(bytes))
    }

    /// JSON has no numbers for NaN and the infinities, so they become strings.
    pub(crate) fn float(
        &mut self,
        value: impl Serialize + Into<f64> + Copy,
    ) -> Result<(), Invalid> {
        match value.into() {
            f64::INFINITY => self.scalar("Infinity"),
            f64::NEG_INFINITY => self.scalar("-Infinity"),
            wide if wide.is_nan() => self.scalar("NaN"),
            _ => self.scalar(value),
        }
    }

    /// The position of the next value.
    pub(crate) fn mark(&self) -> usize {
        self.text.len() + usize::from(self.needs_comma())
    }

    pub(crate) fn since(&self, mark: usize) -> &str {
        &self.text[mark..]
    }

    /// Replaces the value at `mark`, which is the last one, with an object that has it under `key`.
    pub(crate) fn wrap(&mut self, mark: usize, key: &str) {
        let prefix = format!("{{{}:", Value::from(key));
        self.text.insert_str(mark, &prefix);
        self.text.push('}');
    }

    pub(crate) fn finish(self) -> String {
        self.text
    }

    fn needs_comma(&self) -> bool {
        !matches!(self.text.as_bytes().last(), None | Some(b'[' | b'{' | b':'))
    }

    fn token(&mut self, token: &str) -> Result<(), Invalid> {
        if self.text.len() + token.len() > RECORD_BYTES_MAX {
            return Err(Limit::RecordSize.into());
        }

        if self.needs_comma() {
            self.text.push(',');
        }
        self.text.push_str(token);
        Ok(())
    }
}
