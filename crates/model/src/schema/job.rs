//! The work that needs a schema parser, as plain data.
//!
//! A node never parses a schema or decodes a record in its own process, because a panic or an endless loop in a parser
//! would stop it. It sends a [`SchemaJob`] to a child process of the same build, so these types are not a stored format.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{SchemaType, ValueType};

/// A schema together with everything that it imports, directly or not.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ResolvedSchema {
    /// The format of the schema and of its imports.
    pub schema_type: SchemaType,
    /// The source text. A Protobuf schema may also be a file descriptor in base64.
    pub text: Arc<str>,
    /// The name and text of each import. Names are unique, and an import follows those that it needs.
    pub imports: Vec<(String, Arc<str>)>,
}

/// A request to the schema parsers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaJob {
    /// Validates and normalizes a schema. The output is [`JobOutput::Normalized`].
    Normalize(ResolvedSchema),
    /// Checks whether `reader` can read all records of `writer`. The output is [`JobOutput::Compared`].
    Compare {
        /// The consumer's schema.
        reader: ResolvedSchema,
        /// The producer's schema.
        writer: ResolvedSchema,
    },
    /// Converts a Protobuf schema to a file descriptor in base64. The output is [`JobOutput::Serialized`].
    Serialize(ResolvedSchema),
    /// Converts payloads to JSON. The output is [`JobOutput::Decoded`].
    Decode {
        /// The schema that the payloads were written with.
        schema: ResolvedSchema,
        /// Keys or values without their schema id. Those of Protobuf start with the message indexes.
        payloads: Vec<Vec<u8>>,
    },
    /// Converts JSON to payloads, as the reverse of `Decode`. The output is [`JobOutput::Encoded`].
    Encode {
        /// The schema to write with.
        schema: ResolvedSchema,
        /// The name of a Protobuf message, with or without its package. The default is the file's first message.
        message: Option<String>,
        /// The JSON texts.
        documents: Vec<String>,
    },
    /// Prints a Protobuf schema in its normal form, which has `map<>` fields. The output is [`JobOutput::Printed`].
    Print(ResolvedSchema),
    /// Writes out the imported types of an Avro schema. The output is [`JobOutput::Expanded`].
    Expand(ResolvedSchema),
    /// Describes the JSON that `Decode` returns, as the types of a table. The output is [`JobOutput::Columns`].
    Columns {
        /// The schema that the payloads were written with.
        schema: ResolvedSchema,
        /// The message indexes with which a Protobuf payload starts. Without them, the first message is described.
        message_indexes: Vec<u8>,
    },
}

/// The result of a [`SchemaJob`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobOutput {
    /// The schema is valid.
    Normalized {
        /// The SHA-256 of the schema's normal form, which all spellings of the schema share.
        digest: [u8; 32],
        /// The SHA-256 of this spelling's Protobuf message indexes, if another spelling can have other ones.
        numbering: Option<[u8; 32]>,
        /// The text to store instead of the given one, if that was a Protobuf descriptor or Avro with comments.
        printed: Option<String>,
    },
    /// The incompatibilities, each with its place and reason. The list is empty if there are none.
    Compared(Vec<String>),
    /// The descriptor.
    Serialized(String),
    /// For each payload, its JSON, or the reason why it does not decode completely.
    Decoded(Vec<Result<DecodedJson, String>>),
    /// For each document, its payload, or the place and the reason why it does not match the schema.
    Encoded(Vec<Result<Vec<u8>, String>>),
    /// The text.
    Printed(String),
    /// The digest of the equal schema without references.
    Expanded([u8; 32]),
    /// The type of the decoded values.
    Columns(ValueType),
}

/// A decoded key or value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecodedJson {
    /// The compact JSON text.
    pub text: String,
    /// Why the producer may have meant something else.
    pub warning: Option<String>,
}

impl From<String> for DecodedJson {
    fn from(text: String) -> Self {
        Self {
            text,
            warning: None,
        }
    }
}

impl AsRef<[u8]> for DecodedJson {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

/// The reason why a [`SchemaJob`] has no output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum JobError {
    /// A schema is invalid. The text names the place and the reason.
    #[error("{0}")]
    Invalid(String),
    /// The job exceeded a limit of time or memory, or crashed the parser. It would do so again.
    #[error("{0}")]
    Aborted(String),
    /// The parsers are busy or could not be started. The job may be repeated.
    #[error("{0}")]
    Unavailable(String),
}
