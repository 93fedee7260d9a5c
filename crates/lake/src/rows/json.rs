//! Splits JSON text into its parts without converting them, so that numbers keep all their digits.
//!
//! Invariant: text that is not valid JSON yields arbitrary parts, but never a panic.

use std::borrow::Cow;

use serde::de::IgnoredAny;

/// The text of one value, without surrounding white space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Json<'a>(&'a str);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JsonKind {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

impl<'a> Json<'a> {
    /// Wraps text that a decoder has written.
    pub(crate) fn trusted(text: &'a str) -> Self {
        Self(text.trim_ascii())
    }

    /// Validates a producer's bytes.
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Self, String> {
        let invalid = |cause: &dyn std::fmt::Display| format!("the value is not JSON: {cause}");
        let text = str::from_utf8(bytes).map_err(|error| invalid(&error))?;
        serde_json::from_str::<IgnoredAny>(text).map_err(|error| invalid(&error))?;

        // Only a complete parse notices half of a surrogate pair.
        if text.contains("\\ud") || text.contains("\\uD") {
            serde_json::from_str::<serde_json::Value>(text).map_err(|error| invalid(&error))?;
        }
        Ok(Self::trusted(text))
    }

    pub(crate) fn text(self) -> &'a str {
        self.0
    }

    pub(crate) fn kind(self) -> JsonKind {
        match self.0.as_bytes().first() {
            None | Some(b'n') => JsonKind::Null,
            Some(b't' | b'f') => JsonKind::Boolean,
            Some(b'"') => JsonKind::String,
            Some(b'[') => JsonKind::Array,
            Some(b'{') => JsonKind::Object,
            Some(_) => JsonKind::Number,
        }
    }

    /// The content of a string.
    pub(crate) fn string(self) -> Option<Cow<'a, str>> {
        let inside = self.0.strip_prefix('"')?.strip_suffix('"')?;
        if !inside.contains('\\') {
            return Some(Cow::Borrowed(inside));
        }
        serde_json::from_str(self.0).ok().map(Cow::Owned)
    }

    /// The items of an array, or the alternating names and values of an object.
    pub(crate) fn parts(self) -> impl Iterator<Item = Json<'a>> {
        let mut rest = self.0.get(1..).unwrap_or_default();

        std::iter::from_fn(move || {
            let start = rest.bytes().position(|byte| !is_separator(byte))?;
            let text = rest.get(start..)?;

            let (part, later) = text.split_at_checked(value_len_bytes(text.as_bytes()))?;
            rest = later;
            (!part.is_empty()).then_some(Json(part))
        })
    }

    /// The members of an object.
    pub(crate) fn members(self) -> impl Iterator<Item = Member<'a>> {
        let mut parts = self.parts();

        std::iter::from_fn(move || {
            Some(Member {
                name: parts.next()?,
                value: parts.next()?,
            })
        })
    }
}

/// A member of an object.
pub(crate) struct Member<'a> {
    /// A JSON string.
    pub(crate) name: Json<'a>,
    pub(crate) value: Json<'a>,
}

fn is_separator(byte: u8) -> bool {
    matches!(byte, b',' | b':' | b' ' | b'\t' | b'\n' | b'\r')
}

/// The length of the value with which `bytes` start. It is zero at a closing bracket.
fn value_len_bytes(bytes: &[u8]) -> usize {
    let mut depth = 0_usize;
    let mut index = 0;

    while let Some(&byte) = bytes.get(index) {
        match byte {
            b'"' => index = closing_quote(bytes, index),
            b'[' | b'{' => depth += 1,
            b']' | b'}' if depth == 0 => break,
            b']' | b'}' => depth -= 1,
            _ if depth == 0 && is_separator(byte) => break,
            _ => {}
        }
        index += 1;
    }
    index
}

fn closing_quote(bytes: &[u8], opening: usize) -> usize {
    let mut index = opening + 1;

    while let Some(&byte) = bytes.get(index) {
        match byte {
            b'"' => break,
            b'\\' => index += 2,
            _ => index += 1,
        }
    }
    index
}
