//! The interface to the schema registry and the parser process.
//!
//! The binary implements it, so that this crate does not depend on the broker.

use std::sync::Arc;

use floe_client::Message;
use floe_model::schema::{JobError, Subject};
use futures::future::BoxFuture;

/// For each document, its bytes or the reason why it does not match.
pub type EncodedValues = Vec<Result<Vec<u8>, String>>;

/// Converts between JSON and the values that serializers write.
pub trait Schemas: Send + Sync {
    /// Finds the latest version of a subject. Only [`JobError::Unavailable`] means that another attempt may find it.
    fn encoder<'a>(
        &'a self,
        subject: &'a Subject,
        message: Option<String>,
    ) -> BoxFuture<'a, Result<Arc<dyn ValueEncoder>, JobError>>;

    /// Returns the JSON of each record's value, or `None` if it cannot be decoded.
    fn decode<'a>(&'a self, messages: &'a [Message]) -> BoxFuture<'a, Vec<Option<String>>>;
}

/// Encodes values with one schema.
pub trait ValueEncoder: Send + Sync {
    /// Encodes JSON documents in one job.
    fn encode(&self, documents: Vec<String>) -> BoxFuture<'_, Result<EncodedValues, JobError>>;
}
