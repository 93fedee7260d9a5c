//! Obtains the id of a codec's own schema.
//!
//! Invariant: only a success is remembered, so the next record tries again.

use floe_model::schema::{RegistryErrorKind, Schema, SchemaId, SchemaType, Subject};
use floe_rpc::{SchemaChange, SchemaQuery, SchemaReply, SchemaRequest};
use tokio::sync::OnceCell;

use super::CodecError;
use crate::error::Cause;
use crate::{Admin, Client};

pub(super) struct Registration {
    admin: Admin,
    pub(super) subject: Subject,
    schema: Schema,
    id: OnceCell<SchemaId>,
}

impl Registration {
    pub(super) fn new(
        client: &Client,
        subject: &str,
        schema_type: SchemaType,
        text: &str,
    ) -> Result<Self, CodecError> {
        let subject = subject.parse::<Subject>();
        let subject = subject
            .map_err(|error| RegistryErrorKind::InvalidSubject.because(error.to_string()))?;

        Ok(Self {
            admin: client.admin(),
            subject,
            schema: Schema {
                schema_type,
                text: text.into(),
                references: Vec::new(),
            },
            id: OnceCell::new(),
        })
    }

    pub(super) async fn id(&self, registers: bool) -> Result<SchemaId, CodecError> {
        let id = self
            .id
            .get_or_try_init(|| Box::pin(self.request_id(registers)));
        id.await.copied()
    }

    async fn request_id(&self, registers: bool) -> Result<SchemaId, CodecError> {
        let subject = self.subject.clone();
        let schema = self.schema.clone();
        let request = if registers {
            SchemaChange::Register(subject, schema).into()
        } else {
            SchemaQuery::LookUp {
                subject,
                schema,
                deleted: false,
            }
            .into()
        };

        let version = ask(&self.admin, request, SchemaReply::into_version).await?;
        Ok(version.registered.id)
    }
}

pub(super) async fn ask<T>(
    admin: &Admin,
    request: SchemaRequest,
    content: fn(SchemaReply) -> Option<T>,
) -> Result<T, CodecError> {
    let reply = admin.schema_registry(request).await??;
    content(reply).ok_or_else(|| CodecError::Client(Cause::Answer.into()))
}
