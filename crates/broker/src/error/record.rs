//! The reasons why a topic refuses a record.
//!
//! The native protocol carries them only as text, from which [`Requirement::from_wire`] recovers what the record lacks.
//!
//! Invariant: the words that it recognizes are those that released nodes send.

use std::fmt;

const MISSING_KEY: &str = "a compacted topic requires records with a key";

/// The key or the value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordPart {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl RecordPart {
    /// Its name in subjects and settings.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }
}

impl fmt::Display for RecordPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Why a record violates the settings of its topic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    /// The timestamp differs from the broker's clock by more than the topic allows.
    #[error("the timestamp is too far from the broker's clock")]
    Timestamp,
    /// The record has no key, and the topic is compacted.
    #[error("{MISSING_KEY}")]
    MissingKey,
    /// The decompressed record exceeds `max.decompressed.message.bytes`.
    #[error("the record exceeds max.decompressed.message.bytes")]
    TooLarge,
    /// The key or value names no schema, although the topic requires one.
    #[error("the {0} has no valid schema id, which confluent.{0}.schema.validation requires")]
    MissingSchema(RecordPart),
    /// The key or value names a schema that is not in the topic's subject. The text describes that schema.
    #[error("the {0} has {1}")]
    ForeignSchema(RecordPart, Box<str>),
}

/// What a topic requires, and a refused record lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// A key.
    Key,
    /// A schema of the topic's subject.
    Schema(RecordPart),
}

impl Requirement {
    /// Decodes the text of a [`RecordFault`]. Returns `None` for the other faults.
    #[must_use]
    pub fn from_wire(fault: &str) -> Option<Self> {
        if fault == MISSING_KEY {
            return Some(Self::Key);
        }

        [RecordPart::Key, RecordPart::Value]
            .into_iter()
            .find(|part| fault.starts_with(&format!("the {part} has ")))
            .map(Self::Schema)
    }
}

#[cfg(test)]
mod tests {
    use floe_rpc::Excerpt;

    use super::*;

    fn received(fault: &RecordFault) -> Option<Requirement> {
        Requirement::from_wire(Excerpt::new(fault.to_string()).as_str())
    }

    #[test]
    fn a_requirement_survives_the_native_protocol() {
        assert_eq!(received(&RecordFault::MissingKey), Some(Requirement::Key));
        assert_eq!(received(&RecordFault::Timestamp), None);
        assert_eq!(received(&RecordFault::TooLarge), None);

        for part in [RecordPart::Key, RecordPart::Value] {
            let expected = Some(Requirement::Schema(part));
            let foreign = RecordFault::ForeignSchema(part, "the schema of the key".into());

            assert_eq!(received(&RecordFault::MissingSchema(part)), expected);
            assert_eq!(received(&foreign), expected);
        }
    }
}
