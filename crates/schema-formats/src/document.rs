//! A JSON document that keeps the text of its numbers.
//!
//! `serde_json` rounds a number to 64 bits, and the feature that prevents this would change how every other crate
//! reads JSON. It still does the parsing here, and each number that it reports is replaced by the next one in the text.
//!
//! Invariant: members are sorted by name, so the encoding of a map does not depend on their order.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use crate::error::Invalid;
use crate::json_text;

pub(crate) type Members = BTreeMap<String, Document>;

pub(crate) enum Document {
    Null,
    Bool(bool),
    Number {
        text: String,
        /// The position of the first byte in the document's text.
        offset: usize,
    },
    String(String),
    Array(Vec<Document>),
    Object(Members),
}

impl Document {
    pub(crate) fn parse(text: &str) -> Result<Self, Invalid> {
        let mut builder = Builder {
            source: text,
            number_offsets: json_text::number_offsets(text)?.into_iter(),
        };

        let mut deserializer = serde_json::Deserializer::from_str(text);
        deserializer
            .deserialize_any(&mut builder)
            .and_then(|document| deserializer.end().map(|()| document))
            .map_err(|error| json_text::syntax_error(&error))
    }

    /// The text of a string or a number.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Number { text, .. } | Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// The kind of the value, for messages.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Number { .. } => "a number",
            Self::String(_) => "a string",
            Self::Array(_) => "an array",
            Self::Object(_) => "an object",
        }
    }
}

struct Builder<'a> {
    source: &'a str,
    number_offsets: std::vec::IntoIter<usize>,
}

impl Builder<'_> {
    fn next_number<E: Error>(&mut self) -> Result<Document, E> {
        let Some(offset) = self.number_offsets.next() else {
            return Err(E::custom("unexpected number"));
        };

        let rest = self.source[offset..].chars();
        let text = rest.take_while(|it| json_text::is_in_number(*it)).collect();
        Ok(Document::Number { text, offset })
    }
}

impl<'de> DeserializeSeed<'de> for &mut Builder<'_> {
    type Value = Document;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Document, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Builder<'_> {
    type Value = Document;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<Document, E> {
        Ok(Document::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Document, E> {
        Ok(Document::Bool(value))
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Document, E> {
        self.next_number()
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Document, E> {
        self.next_number()
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Document, E> {
        self.next_number()
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Document, E> {
        Ok(Document::String(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Document, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = array.next_element_seed(&mut *self)? {
            items.push(item);
        }

        Ok(Document::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Document, A::Error> {
        let mut members = Members::new();
        while let Some(name) = object.next_key::<String>()? {
            members.insert(name, object.next_value_seed(&mut *self)?);
        }

        Ok(Document::Object(members))
    }
}
