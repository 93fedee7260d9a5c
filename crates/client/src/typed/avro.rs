//! Encodes and decodes Avro, and fetches the schemas with which records were written.
//!
//! Invariants:
//! - A record decodes completely or not at all.
//! - The cache is bounded. It never becomes stale, because an id never means two schemas and unknown ids are not cached.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{DecimalSchema, InnerDecimalSchema, ResolvedSchema as Names};
use apache_avro::types::Value;
use apache_avro::writer::datum::GenericDatumWriter;
use floe_model::schema::{
    ImportFault, RegistryErrorKind, ResolvedSchema, SchemaGuid, SchemaReference, SchemaType,
    unframe,
};
use floe_rpc::{SchemaKey, SchemaQuery, SchemaReply};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::registry::ask;
use super::resolution::{Fault, Resolver};
use super::{CodecError, Part, unions};
use crate::{Admin, Header};

const CACHED_SCHEMAS_MAX: usize = 1000;
/// The first byte of a header that holds a GUID.
const GUID_VERSION: u8 = 1;
/// Confluent's serializers write such a value without its length.
const RAW_BYTES: &str = "a value of the schema \"bytes\" is not encoded as Avro";
const UNION_RULE: &str =
    "it needs all fields, and tagged enums with the names and the order of their unions' branches";

pub(super) struct Avro<T> {
    admin: Admin,
    schema: Schema,
    /// The schema without its defaults.
    layout: String,
    has_union_of_records: bool,
    /// A pointer, so that the decoding of other formats does not require `T: Serialize`.
    write: fn(&Schema, &T) -> Result<Vec<u8>, Fault>,
    writers: Mutex<BTreeMap<SchemaKey, Arc<Writer>>>,
}

/// The schema with which a record was written.
enum Writer {
    /// It needs no resolution.
    Own,
    Other {
        root: Box<Schema>,
        imports: Vec<Schema>,
    },
    Unusable(String),
}

impl<T> Avro<T> {
    pub(super) fn new(admin: Admin, text: &str) -> Result<Self, CodecError>
    where
        T: Serialize,
    {
        let invalid = |reason: Fault| {
            RegistryErrorKind::InvalidSchema.because(format!("invalid Avro schema: {reason}"))
        };
        let schema = Schema::parse_str(text).map_err(|error| invalid(error.into()))?;
        if is_raw(&schema) {
            return Err(invalid(RAW_BYTES.into()).into());
        }

        Ok(Self {
            admin,
            has_union_of_records: unions::has_union_of_records(&schema),
            schema,
            write: write::<T>,
            layout: without_defaults(text).map_err(invalid)?,
            writers: Mutex::default(),
        })
    }

    pub(super) fn encode(&self, value: &T) -> Result<Vec<u8>, CodecError> {
        (self.write)(&self.schema, value).map_err(CodecError::bad_record)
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

        let writer = self.writer(key).await?;
        let converted = match &*writer {
            Writer::Own => Ok(Cow::Borrowed(payload)),
            Writer::Other { root, imports } => self.convert(root, imports, payload).map(Cow::Owned),
            Writer::Unusable(reason) => Err(format!("its schema is unusable: {reason}").into()),
        };
        let payload = converted.map_err(CodecError::bad_record)?;

        let value = match self.read(&payload) {
            Ok(value) => value,
            Err(fault) if self.is_valid(&payload) => return Err(CodecError::type_mismatch(fault)),
            Err(fault) => return Err(CodecError::bad_record(fault)),
        };

        if self.has_union_of_records {
            self.check_branches(&value, &payload)
                .map_err(|fault| CodecError::type_mismatch(format!("{UNION_RULE}: {fault}")))?;
        }
        Ok(value)
    }

    /// Returns whether a payload satisfies the schema, whatever the Rust type makes of it.
    fn is_valid(&self, payload: &[u8]) -> bool {
        self.read_generic(payload).is_ok()
    }

    /// Fails unless writing the decoded value selects the same records in unions as its payload has.
    fn check_branches(&self, value: &T, payload: &[u8]) -> Result<(), Fault> {
        let rewritten = (self.write)(&self.schema, value)?;

        let expected = self.read_generic(payload)?;
        let actual = self.read_generic(&rewritten)?;
        if unions::select_other_records(&expected, &actual) {
            return Err("the decoded value belongs to another branch".into());
        }
        Ok(())
    }

    fn read_generic(&self, mut payload: &[u8]) -> Result<Value, Fault> {
        let reader = GenericDatumReader::builder(&self.schema).build()?;
        let value = reader.read_value(&mut payload)?;
        check_end(payload)?;
        Ok(value)
    }

    fn read(&self, mut payload: &[u8]) -> Result<T, Fault>
    where
        T: DeserializeOwned,
    {
        let reader = GenericDatumReader::builder(&self.schema).build()?;
        let value = reader.read_deser(&mut payload)?;
        check_end(payload)?;
        Ok(value)
    }

    /// Rewrites a payload in the codec's own schema, so that one mapping to Rust's types applies to all records.
    fn convert(
        &self,
        root: &Schema,
        imports: &[Schema],
        mut payload: &[u8],
    ) -> Result<Vec<u8>, Fault> {
        let all = || Vec::from_iter(imports.iter().chain([root]));
        let reader = GenericDatumReader::builder(root)
            .writer_schemata(all())?
            .build()?;
        let written = reader.read_value(&mut payload)?;
        check_end(payload)?;

        let resolver = Resolver {
            writer_names: Names::new_with_schemata(all())?,
            reader_names: Names::new(&self.schema)?,
        };
        let resolved = resolver.resolve(written, root, &self.schema)?;

        let writer = GenericDatumWriter::builder(&self.schema).build()?;
        Ok(writer.write_value_to_vec(resolved)?)
    }

    async fn writer(&self, key: SchemaKey) -> Result<Arc<Writer>, CodecError> {
        let cached = self.writers.lock().get(&key).cloned();
        if let Some(writer) = cached {
            return Ok(writer);
        }

        let source = Box::pin(self.fetch(key)).await?;
        let parsed = self.parse(&source);
        let writer = Arc::new(parsed.unwrap_or_else(|fault| Writer::Unusable(fault.to_string())));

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
                resolved => return resolved.map_err(CodecError::bad_record),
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

    fn parse(&self, source: &ResolvedSchema) -> Result<Writer, Fault> {
        if source.schema_type != SchemaType::Avro {
            return Err(format!("it has the format {}", source.schema_type).into());
        }

        let layout = without_defaults(&source.text)?;
        if layout == self.layout {
            return Ok(Writer::Own);
        }

        let imports = source
            .imports
            .iter()
            .map(|(_, text)| without_defaults(text));
        let imports = imports.collect::<Result<Vec<_>, _>>()?;
        let (root, imports) = Schema::parse_str_with_list(&layout, imports)?;
        if is_raw(&root) {
            return Err(RAW_BYTES.into());
        }
        Ok(Writer::Other {
            root: Box::new(root),
            imports,
        })
    }
}

fn write<T: Serialize>(schema: &Schema, value: &T) -> Result<Vec<u8>, Fault> {
    let writer = GenericDatumWriter::builder(schema).build()?;
    Ok(writer.write_ser_to_vec(value)?)
}

fn is_raw(schema: &Schema) -> bool {
    matches!(
        schema,
        Schema::Bytes
            | Schema::BigDecimal
            | Schema::Decimal(DecimalSchema {
                inner: InnerDecimalSchema::Bytes,
                ..
            })
    )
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

fn check_end(rest: &[u8]) -> Result<(), Fault> {
    if !rest.is_empty() {
        return Err("the payload continues after the record".into());
    }
    Ok(())
}

/// A writer's defaults are never used, and the library refuses some that registries accept.
fn without_defaults(text: &str) -> Result<String, Fault> {
    fn strip(json: &mut Json) {
        match json {
            Json::Array(items) => items.iter_mut().for_each(strip),
            Json::Object(members) => {
                members.remove("default");
                members.values_mut().for_each(strip);
            }
            _ => {}
        }
    }

    let mut json: Json = serde_json::from_str(text)?;
    strip(&mut json);
    Ok(json.to_string())
}
