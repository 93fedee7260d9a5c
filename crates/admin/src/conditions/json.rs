//! Applies a comparison to a field of a JSON text. The text is scanned once, and no tree is built from it.
//!
//! Invariant: an array satisfies a comparison if one of its items does, and a missing field satisfies none.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::comparison::{Comparison, Found, Number};

/// Whether the field at `path` satisfies the comparison, or `None` if the text is not JSON.
pub(super) fn holds(json: &[u8], path: &str, comparison: &Comparison) -> Option<bool> {
    let seek = Seek {
        path: Some(path),
        comparison,
    };

    seek.deserialize(&mut serde_json::Deserializer::from_slice(json))
        .ok()
}

#[derive(Clone, Copy)]
struct Seek<'a> {
    /// What remains of the path, or `None` at its end.
    path: Option<&'a str>,
    comparison: &'a Comparison,
}

impl Seek<'_> {
    fn accepts(self, found: Found<'_>) -> bool {
        self.path.is_none() && self.comparison.holds(found)
    }
}

impl<'de> DeserializeSeed<'de> for Seek<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Seek<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        Ok(self.accepts(Found::Null))
    }

    fn visit_bool<E>(self, found: bool) -> Result<bool, E> {
        Ok(self.accepts(Found::Bool(found)))
    }

    fn visit_i64<E>(self, found: i64) -> Result<bool, E> {
        Ok(self.accepts(Found::Number(Number::Integer(found.into()))))
    }

    fn visit_u64<E>(self, found: u64) -> Result<bool, E> {
        Ok(self.accepts(Found::Number(Number::Integer(found.into()))))
    }

    fn visit_f64<E>(self, found: f64) -> Result<bool, E> {
        Ok(self.accepts(Found::Number(Number::Real(found))))
    }

    fn visit_str<E>(self, found: &str) -> Result<bool, E> {
        Ok(self.accepts(Found::Text(found)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<bool, A::Error> {
        let mut holds = false;
        while let Some(item_holds) = items.next_element_seed(self)? {
            holds |= item_holds;
        }
        Ok(holds)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<bool, A::Error> {
        let mut holds = self.accepts(Found::Object);

        while let Some(name) = fields.next_key::<String>()? {
            // A name may contain dots itself.
            match self.path.and_then(|path| path.strip_prefix(&name)) {
                Some(rest) if rest.is_empty() || rest.starts_with('.') => {
                    holds |= fields.next_value_seed(Seek {
                        path: rest.strip_prefix('.'),
                        ..self
                    })?;
                }
                Some(_) | None => _ = fields.next_value::<IgnoredAny>()?,
            }
        }
        Ok(holds)
    }
}
