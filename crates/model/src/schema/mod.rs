//! The names, ids, settings and limits of the schema registry.
//!
//! The words in which a setting is displayed and parsed are those of Confluent's REST API.

mod error;
mod imports;
mod job;
mod record;
mod value_type;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::error::{RegistryError, RegistryErrorKind};
pub use self::imports::ImportFault;
pub use self::job::{DecodedJson, JobError, JobOutput, ResolvedSchema, SchemaJob};
pub use self::record::{frame, unframe};
pub use self::value_type::{FieldType, ScalarType, ValueType};
use crate::{from_hex, to_hex};

/// The longest text of a schema, in bytes.
pub const SCHEMA_BYTES_MAX: usize = 512 << 10;
/// The longest subject, and the longest name of a reference, in bytes.
pub const SUBJECT_BYTES_MAX: usize = 512;
/// The references that one schema may have.
pub const REFERENCES_MAX: usize = 100;
/// The longest chain of schemas that import each other.
pub const IMPORT_DEPTH_MAX: usize = 32;
/// The versions that the registry holds at most, including those that are soft-deleted.
pub const VERSIONS_MAX: usize = 50_000;
/// The bytes of schemas, subjects and references that the registry holds at most.
pub const REGISTRY_BYTES_MAX: usize = 16 << 20;

/// The number by which a record names its schema. It is positive and fits into 31 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SchemaId(pub u32);

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A second identifier of a schema, which newer serializers can put into a record header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SchemaGuid(pub [u8; 16]);

impl fmt::Display for SchemaGuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [0..4, 4..6, 6..8, 8..10, 10..16].map(|range| to_hex(&self.0[range]));
        f.write_str(&parts.join("-"))
    }
}

impl FromStr for SchemaGuid {
    type Err = InvalidSchemaWord;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bytes = from_hex(&text.replace('-', ""));
        bytes.map(Self).ok_or(InvalidSchemaWord::Guid)
    }
}

/// The name of a list of schema versions, usually `TOPIC-value`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Subject(Arc<str>);

impl Subject {
    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Subject {
    type Err = InvalidSchemaWord;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        // `:.:` is the prefix of Confluent's default context.
        let name = name.strip_prefix(":.:").unwrap_or(name);
        if name.starts_with(":.") || name.starts_with(":*:") {
            return Err(InvalidSchemaWord::Context);
        }
        if name.is_empty() || name.len() > SUBJECT_BYTES_MAX || name.contains(char::is_control) {
            return Err(InvalidSchemaWord::Subject);
        }
        Ok(Self(name.into()))
    }
}

impl TryFrom<String> for Subject {
    type Error = InvalidSchemaWord;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        name.parse()
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A version of a subject that a schema imports.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SchemaReference {
    /// What the schema calls it: an Avro type, a Protobuf file or the URI of a JSON schema.
    pub name: String,
    /// The subject.
    pub subject: Subject,
    /// The version. In a new schema, 0 stands for the latest one.
    pub version: u32,
}

/// A schema as a client sends and receives it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    /// The format.
    pub schema_type: SchemaType,
    /// The source text.
    pub text: Arc<str>,
    /// The direct imports.
    pub references: Vec<SchemaReference>,
}

/// Text that is not a valid subject, GUID or setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidSchemaWord {
    /// Not a subject.
    #[error("a subject has 1 to {SUBJECT_BYTES_MAX} bytes and no control characters")]
    Subject,
    /// A subject in one of Confluent's schema contexts.
    #[error("schema contexts are not supported; use a subject without the prefix ':.'")]
    Context,
    /// Not a GUID.
    #[error("a GUID has 32 hexadecimal digits")]
    Guid,
    /// Not one of the listed words.
    #[error("the valid values are{0}")]
    Choice(&'static str),
}

/// Defines an enum whose variants are displayed as the given words, and parsed from them in any case.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$about])* $variant,)+
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$variant => $word,)+
                })
            }
        }

        impl FromStr for $name {
            type Err = InvalidSchemaWord;

            fn from_str(word: &str) -> Result<Self, Self::Err> {
                match word.to_ascii_uppercase().as_str() {
                    $($word => Ok(Self::$variant),)+
                    _ => Err(InvalidSchemaWord::Choice(concat!($(" ", $word),+))),
                }
            }
        }
    };
}

words! {
    /// The format of a schema.
    SchemaType {
        /// Apache Avro.
        #[default]
        Avro = "AVRO",
        /// Protocol Buffers.
        Protobuf = "PROTOBUF",
        /// JSON Schema.
        Json = "JSON",
    }
}

words! {
    /// The rule that a new version of a subject must satisfy.
    Compatibility {
        /// Every valid schema is accepted.
        None = "NONE",
        /// The new schema can read the records of the latest version.
        #[default]
        Backward = "BACKWARD",
        /// The new schema can read the records of all versions.
        BackwardTransitive = "BACKWARD_TRANSITIVE",
        /// The latest version can read the records of the new schema.
        Forward = "FORWARD",
        /// All versions can read the records of the new schema.
        ForwardTransitive = "FORWARD_TRANSITIVE",
        /// Both `Backward` and `Forward`.
        Full = "FULL",
        /// Both `BackwardTransitive` and `ForwardTransitive`.
        FullTransitive = "FULL_TRANSITIVE",
    }
}

impl Compatibility {
    /// Whether the new schema must be able to read older records.
    #[must_use]
    pub fn is_backward(self) -> bool {
        !matches!(self, Self::None | Self::Forward | Self::ForwardTransitive)
    }

    /// Whether older schemas must be able to read the new records.
    #[must_use]
    pub fn is_forward(self) -> bool {
        !matches!(self, Self::None | Self::Backward | Self::BackwardTransitive)
    }

    /// Whether all live versions are compared, and not only the latest.
    #[must_use]
    pub fn is_transitive(self) -> bool {
        matches!(
            self,
            Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive
        )
    }
}

words! {
    /// Which changes a subject, or the whole registry, accepts.
    RegistryMode {
        /// New versions get their ids from the registry.
        #[default]
        ReadWrite = "READWRITE",
        /// Nothing is added or deleted.
        ReadOnly = "READONLY",
        /// New versions bring their own ids, and are not checked for compatibility.
        Import = "IMPORT",
    }
}

/// The settings of one subject, or the global ones. A subject takes what it lacks from the global settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistrySettings {
    /// The compatibility level, if it is set.
    pub compatibility: Option<Compatibility>,
    /// The mode, if it is set.
    pub mode: Option<RegistryMode>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guid_is_parsed_as_it_is_displayed() {
        let text = "00112233-4455-6677-8899-aabbccddeeff";
        assert_eq!(text.parse::<SchemaGuid>().unwrap().to_string(), text);
        assert!("0011".parse::<SchemaGuid>().is_err());
    }

    #[test]
    fn subjects_may_have_slashes_but_no_context() {
        let parsed = |name: &str| name.parse::<Subject>().map(|it| it.to_string());
        assert_eq!(parsed("a/b.proto").unwrap(), "a/b.proto");
        assert_eq!(parsed(":.:a").unwrap(), "a");
        assert_eq!(parsed(":.prod:a"), Err(InvalidSchemaWord::Context));
        // Decoding parses a subject again, which must not change it.
        assert_eq!(parsed(":.::.:a"), Err(InvalidSchemaWord::Context));
        for name in ["", "a\nb", &"a".repeat(SUBJECT_BYTES_MAX + 1)] {
            assert_eq!(parsed(name), Err(InvalidSchemaWord::Subject));
        }
    }
}
