//! Encodes and decodes Avro, and fetches the schemas with which records were written.
//!
//! Writing captures a Rust value as a `tree`, which `conform` checks against the schema and turns into a `datum`. Reading
//! takes a `datum` from the payload, applies schema `resolution`, and lets `deserialize` build the Rust value.
//!
//! Invariants:
//! - A record decodes completely or not at all.
//! - The cache is bounded. It never becomes stale, because an id never means two schemas and unknown ids are not cached.

mod conform;
mod datum;
mod deserialize;
mod fault;
mod library;
mod mapping;
mod parse;
mod resolution;
mod schema;
#[cfg(test)]
mod tests;
mod tree;
mod union;

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::schema::{
    ImportFault, RegistryErrorKind, ResolvedSchema, SchemaGuid, SchemaReference, SchemaType,
    unframe,
};
use floe_rpc::{SchemaKey, SchemaQuery, SchemaReply};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::mapping::Mapping;
use self::parse::parse;
use self::schema::Schema;
use super::registry::ask;
use super::{CodecError, Part};
use crate::{Admin, Header};

const CACHED_SCHEMAS_MAX: usize = 1000;
/// The first byte of a header that holds a GUID.
const GUID_VERSION: u8 = 1;

pub(super) struct Avro<T> {
    admin: Admin,
    mapping: Mapping<T>,
    writers: Mutex<BTreeMap<SchemaKey, Arc<Writer>>>,
}

/// The schema with which a record was written.
enum Writer {
    /// It needs no resolution.
    Own,
    Other(Schema),
    Unusable(String),
}

impl<T> Avro<T> {
    pub(super) fn new(admin: Admin, text: &str) -> Result<Self, CodecError>
    where
        T: Serialize,
    {
        let schema = parse(text, []).map_err(|fault| {
            RegistryErrorKind::InvalidSchema.because(format!("invalid Avro schema: {fault}"))
        })?;

        Ok(Self {
            admin,
            mapping: Mapping::new(schema),
            writers: Mutex::default(),
        })
    }

    pub(super) fn encode(&self, value: &T) -> Result<Vec<u8>, CodecError> {
        Ok(self.mapping.encode(value)?)
    }

    pub(super) async fn decode(
        &self,
        bytes: &[u8],
        headers: &[Header],
        part: Part,
    ) -> Result<T, CodecError>
    where
        T: DeserializeOwned,
    {
        let (key, payload) = match (guid_in(headers, part), unframe(bytes)) {
            (Some(guid), _) => (SchemaKey::Guid(guid), bytes),
            (None, Some((id, payload))) => (SchemaKey::Id(id), payload),
            (None, None) => {
                return Err(CodecError::bad_record("it does not start with a schema id"));
            }
        };

        match &*self.writer(key).await? {
            Writer::Own => Ok(self.mapping.decode(None, payload)?),
            Writer::Other(schema) => Ok(self.mapping.decode(Some(schema), payload)?),
            Writer::Unusable(reason) => Err(unusable(reason)),
        }
    }

    async fn writer(&self, key: SchemaKey) -> Result<Arc<Writer>, CodecError> {
        let cached = self.writers.lock().get(&key).cloned();
        if let Some(writer) = cached {
            return Ok(writer);
        }

        let source = Box::pin(self.fetch(key)).await?;
        let writer = Arc::new(self.writer_of(&source));

        let mut writers = self.writers.lock();
        if writers.len() >= CACHED_SCHEMAS_MAX {
            writers.pop_first();
        }
        writers.insert(key, Arc::clone(&writer));
        Ok(writer)
    }

    /// Fetches a schema with everything that it imports.
    async fn fetch(&self, key: SchemaKey) -> Result<ResolvedSchema, CodecError> {
        let query = SchemaQuery::Schema(key);
        let root = match ask(&self.admin, query.into(), SchemaReply::into_schema).await {
            Err(CodecError::Schema(error)) if error.kind == RegistryErrorKind::UnknownSchema => {
                return Err(CodecError::UnknownSchema(error.message));
            }
            found => found?.schema,
        };

        let mut imports = BTreeMap::<SchemaReference, _>::new();
        loop {
            let reference = match root.resolve(|it| imports.get(it)) {
                Err(ImportFault::Missing(reference)) => reference,
                resolved => return resolved.map_err(unusable),
            };

            let query = SchemaQuery::Version {
                subject: reference.subject.clone(),
                version: Some(reference.version),
                deleted: true,
            };
            let version = ask(&self.admin, query.into(), SchemaReply::into_version).await?;
            imports.insert(reference, version.registered.schema);
        }
    }

    fn writer_of(&self, source: &ResolvedSchema) -> Writer {
        if source.schema_type != SchemaType::Avro {
            return Writer::Unusable(format!("it has the format {}", source.schema_type));
        }

        match parse(&source.text, source.imports.iter().map(|(_, text)| &**text)) {
            Ok(schema) if schema == self.mapping.schema => Writer::Own,
            Ok(schema) => Writer::Other(schema),
            Err(fault) => Writer::Unusable(fault.to_string()),
        }
    }
}

fn unusable(reason: impl std::fmt::Display) -> CodecError {
    CodecError::IncompatibleSchema(format!("its schema is unusable: {reason}"))
}

fn guid_in(headers: &[Header], part: Part) -> Option<SchemaGuid> {
    let name = match part {
        Part::Key => "__key_schema_id",
        Part::Value => "__value_schema_id",
    };

    let value = headers
        .iter()
        .rfind(|it| it.key == name)?
        .value
        .as_deref()?;
    Some(SchemaGuid(
        *value.strip_prefix(&[GUID_VERSION])?.first_chunk()?,
    ))
}
