//! The interface to the schema registry and the schema parsers, which live in crates that depend on the broker.

use floe_client::Message;
use floe_model::schema::{SchemaId, ValueType};
use futures::future::BoxFuture;

use crate::LakeError;

/// Identifies the type of a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValueSchema {
    /// The schema.
    pub id: SchemaId,
    /// The encoded indexes of a Protobuf message. They are empty for other formats, and for the first message.
    pub message_indexes: Vec<u8>,
}

/// A value that names a schema.
#[derive(Clone, Debug)]
pub struct DecodedValue {
    /// The schema, if the registry gives it an id.
    pub schema: Option<ValueSchema>,
    /// The JSON text, or the reason why there is none that can be trusted.
    pub json: Result<String, String>,
}

/// The parts of a record that name a schema.
#[derive(Clone, Debug, Default)]
pub struct DecodedParts {
    /// The key as JSON, if it was decoded.
    pub key_json: Option<String>,
    /// The value, if it names a schema.
    pub value: Option<DecodedValue>,
}

/// Decodes records. A call fails only for reasons that are not the fault of a record or a schema.
pub trait RecordDecoder: Send {
    /// Returns one entry for each record.
    fn decode<'a>(
        &'a mut self,
        messages: &'a [Message],
    ) -> BoxFuture<'a, Result<Vec<DecodedParts>, LakeError>>;

    /// The type of the values of a schema, or the reason why it has none.
    fn value_type<'a>(
        &'a mut self,
        schema: &'a ValueSchema,
    ) -> BoxFuture<'a, Result<Result<ValueType, String>, LakeError>>;

    /// The id of the latest version of a subject.
    fn latest<'a>(&'a mut self, subject: &'a str) -> BoxFuture<'a, Result<SchemaId, LakeError>>;
}
