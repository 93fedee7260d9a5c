//! Turns JSON into the keys and values that a serializer would write.
//!
//! Invariant: a document is never encoded with a soft-deleted version.

use floe_broker::api::SchemaParsers;
use floe_client::schema::{RegistryErrorKind, SchemaId, Subject};
use floe_model::schema::{JobError, JobOutput, ResolvedSchema, SchemaJob, frame};

use crate::{Registry, RegistryFault};

/// Encodes JSON documents with one version of a subject.
#[derive(Clone, Debug)]
pub struct Encoder {
    id: SchemaId,
    schema: ResolvedSchema,
    message: Option<String>,
}

impl Encoder {
    /// Fetches a version with its imports, or the latest version for `None`.
    ///
    /// # Errors
    /// The subject or the version does not exist or is soft-deleted, or a request failed.
    pub async fn find(
        registry: &Registry,
        subject: &Subject,
        version: Option<u32>,
    ) -> Result<Self, RegistryFault> {
        let found = registry.version(subject, version).await?;
        if found.is_deleted {
            let why = format!("version {} of '{subject}' is deleted", found.version);
            return Err(RegistryErrorKind::UnknownVersion.because(why).into());
        }

        Ok(Self {
            id: found.registered.id,
            schema: registry.resolve(&found.registered.schema).await?,
            message: None,
        })
    }

    /// Selects a Protobuf message by its name. The default is the schema's first message.
    #[must_use]
    pub fn with_message(self, message: Option<String>) -> Self {
        Self { message, ..self }
    }

    /// The id of the schema.
    #[must_use]
    pub fn id(&self) -> SchemaId {
        self.id
    }

    /// Returns, for each document, its bytes with the schema's prefix, or the place and the reason of its mismatch.
    ///
    /// # Errors
    /// The schema or the name of the message is invalid, the job exceeded a limit, or the parsers are busy.
    pub async fn encode(
        &self,
        parsers: &dyn SchemaParsers,
        documents: Vec<String>,
    ) -> Result<Vec<Result<Vec<u8>, String>>, JobError> {
        let count = documents.len();
        let job = SchemaJob::Encode {
            schema: self.schema.clone(),
            message: self.message.clone(),
            documents,
        };

        match parsers.run(job).await? {
            JobOutput::Encoded(results) if results.len() == count => Ok(results
                .into_iter()
                .map(|result| result.map(|payload| frame(self.id, &payload)))
                .collect()),
            _ => Err(JobError::Unavailable(
                "the parser returned the result of another job".to_owned(),
            )),
        }
    }
}
