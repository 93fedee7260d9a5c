//! Tests whether a field of a JSON text has a value. The text is scanned once, and no tree is built from it.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// A condition such as `customer.city=Paris`. An array satisfies it if one of its items does.
#[derive(Clone, Debug)]
pub(super) struct FieldCondition {
    path: String,
    expected: String,
}

impl FieldCondition {
    /// Parses `PATH=VALUE`. The value may be in double quotes.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (path, value) = text.split_once('=')?;
        let quoted = serde_json::from_str::<String>(value).ok();
        Some(Self {
            path: Some(path.trim())
                .filter(|path| !path.is_empty())?
                .to_owned(),
            expected: quoted.unwrap_or_else(|| value.trim().to_owned()),
        })
    }

    pub(super) fn holds(&self, json: &[u8]) -> bool {
        let seek = Seek {
            path: Some(&self.path),
            expected: &self.expected,
        };
        seek.deserialize(&mut serde_json::Deserializer::from_slice(json))
            .unwrap_or(false)
    }
}

#[derive(Clone, Copy)]
struct Seek<'a> {
    /// What remains of the path, or `None` at its end.
    path: Option<&'a str>,
    expected: &'a str,
}

impl Seek<'_> {
    fn is<T: std::str::FromStr + PartialEq>(self, found: &T) -> bool {
        self.path.is_none()
            && self
                .expected
                .parse::<T>()
                .is_ok_and(|expected| expected == *found)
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
        Ok(self.path.is_none() && self.expected == "null")
    }

    fn visit_bool<E>(self, found: bool) -> Result<bool, E> {
        Ok(self.is(&found))
    }

    fn visit_i64<E>(self, found: i64) -> Result<bool, E> {
        Ok(self.is(&found))
    }

    fn visit_u64<E>(self, found: u64) -> Result<bool, E> {
        Ok(self.is(&found))
    }

    fn visit_f64<E>(self, found: f64) -> Result<bool, E> {
        Ok(self.is(&found))
    }

    fn visit_str<E>(self, found: &str) -> Result<bool, E> {
        Ok(self.path.is_none() && self.expected == found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<bool, A::Error> {
        let mut holds = false;
        while let Some(item_holds) = items.next_element_seed(self)? {
            holds |= item_holds;
        }
        Ok(holds)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<bool, A::Error> {
        let mut holds = false;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_leads_through_objects_and_arrays() {
        let json =
            br#"{"id":9007199254740993,"a.b":true,"items":[{"n":1.5},{"n":"x y"}],"no":null}"#;
        let holds = |condition| FieldCondition::parse(condition).unwrap().holds(json);
        for met in [
            "id=9007199254740993",
            "a.b = true",
            "items.n=1.50",
            r#"items.n="x y""#,
            "no=null",
        ] {
            assert!(holds(met), "{met}");
        }
        for unmet in [
            "id=9007199254740992",
            "i=9007199254740993",
            "items=1.5",
            "n=1.5",
            "id.x=1",
            "other=null",
        ] {
            assert!(!holds(unmet), "{unmet}");
        }
        let condition = FieldCondition::parse("a=1").unwrap();
        assert!(!condition.holds(&[b'['; 100_000]) && !condition.holds(b"\0a=1"));
        assert!(FieldCondition::parse("=1").is_none() && FieldCondition::parse("a").is_none());
    }
}
