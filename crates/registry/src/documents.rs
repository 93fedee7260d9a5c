//! The JSON documents of the REST API.
//!
//! Invariant: a field that changes what a schema means, but that Floe does not support, is refused and never ignored.

use floe_client::schema::{
    InvalidSchemaWord, RegisteredSchema, RegistryError, RegistryErrorKind as Kind, Schema,
    SchemaGuid, SchemaId, SchemaReference, SchemaType, SchemaVersion, Subject,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(crate) fn subject(name: &str) -> Result<Subject, RegistryError> {
    name.parse().map_err(|why: InvalidSchemaWord| {
        Kind::InvalidSubject.because(format!("invalid subject: {why}"))
    })
}

fn invalid(why: impl std::fmt::Display) -> RegistryError {
    Kind::InvalidSchema.because(format!("Invalid schema: {why}"))
}

/// Whether a field is absent, or holds nothing but empty collections.
pub(crate) fn is_empty(field: &Value) -> bool {
    match field {
        Value::Object(fields) => fields.values().all(is_empty),
        Value::Array(items) => items.is_empty(),
        other => other.is_null(),
    }
}

#[derive(Debug, Deserialize)]
struct SentReference {
    name: String,
    subject: String,
    version: i32,
}

/// A schema in a request, or in the response of another registry.
#[derive(Debug, Deserialize)]
#[serde(
    rename_all = "camelCase",
    expecting = "an object with the field 'schema'"
)]
pub(crate) struct SentSchema {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<SentReference>>,
    subject: Option<String>,
    id: Option<i32>,
    version: Option<i32>,
    guid: Option<String>,
    deleted: Option<bool>,
    #[serde(default)]
    metadata: Value,
    #[serde(default)]
    rule_set: Value,
    #[serde(default)]
    schema_tags_to_add: Value,
}

/// Clients send 0 or -1 for an id or a version that they leave to the registry.
fn positive(number: Option<i32>) -> Option<u32> {
    u32::try_from(number?).ok().filter(|number| *number > 0)
}

impl SentSchema {
    pub(crate) fn id(&self) -> Option<SchemaId> {
        positive(self.id).map(SchemaId)
    }

    pub(crate) fn version(&self) -> Option<u32> {
        positive(self.version)
    }

    pub(crate) fn guid(&self) -> Result<Option<SchemaGuid>, RegistryError> {
        let guid = self.guid.as_deref().filter(|guid| !guid.is_empty());
        guid.map(str::parse).transpose().map_err(invalid)
    }

    /// Refuses the fields of a data contract. Its rules can encrypt fields, so dropping them would expose data.
    pub(crate) fn check_supported(&self) -> Result<(), RegistryError> {
        match [&self.metadata, &self.rule_set, &self.schema_tags_to_add]
            .into_iter()
            .all(is_empty)
        {
            true => Ok(()),
            false => Err(invalid(
                "data contracts (metadata, ruleSet and schema tags) are not supported",
            )),
        }
    }

    pub(crate) fn schema(&self) -> Result<Schema, RegistryError> {
        let text = self
            .schema
            .as_deref()
            .filter(|text| !text.trim().is_empty());
        let schema_type = self.schema_type.as_deref().filter(|name| !name.is_empty());
        let schema_type = schema_type.map(str::parse::<SchemaType>).transpose();
        let reference = |sent: &SentReference| {
            Ok(SchemaReference {
                name: sent.name.clone(),
                subject: subject(&sent.subject)?,
                version: match sent.version {
                    -1 => 0,
                    number => positive(Some(number)).ok_or_else(|| {
                        invalid("the version of a reference is positive, or -1 for the latest")
                    })?,
                },
            })
        };
        Ok(Schema {
            text: text
                .ok_or_else(|| invalid("the field 'schema' is missing or empty"))?
                .into(),
            schema_type: schema_type
                .map_err(|why| invalid(format!("unknown schemaType; {why}")))?
                .unwrap_or_default(),
            references: self
                .references
                .iter()
                .flatten()
                .map(reference)
                .collect::<Result<_, RegistryError>>()?,
        })
    }

    /// The document as a version of another registry.
    pub(crate) fn to_version(&self) -> Result<SchemaVersion, RegistryError> {
        let (Some(name), Some(version), Some(id)) = (&self.subject, self.version(), self.id())
        else {
            return Err(invalid(
                "a version needs the fields subject, version and id",
            ));
        };
        Ok(SchemaVersion {
            subject: subject(name)?,
            version,
            is_deleted: self.deleted.unwrap_or_default(),
            registered: RegisteredSchema {
                id,
                guid: self.guid()?,
                schema: self.schema()?,
            },
        })
    }
}

/// A version of another registry that can be imported.
#[derive(Debug)]
pub struct ImportableVersion {
    /// The version.
    pub version: SchemaVersion,
    /// Whether it has `metadata.properties`. They do not affect records, and are not imported.
    pub has_properties: bool,
}

/// A version of another registry that cannot be imported.
#[derive(Debug)]
pub struct SkippedVersion {
    /// Its id, which must not be given to another schema.
    pub id: Option<SchemaId>,
    /// Its subject and number, if they are valid.
    pub place: Option<(Subject, u32)>,
    /// Which version it is, and why it is skipped.
    pub problem: String,
}

impl SentSchema {
    pub(crate) fn into_importable(mut self) -> Result<ImportableVersion, SkippedVersion> {
        let properties = self.metadata.get_mut("properties").map(Value::take);
        let has_properties = properties.is_some_and(|it| !is_empty(&it));
        if let Some(names_of_properties) = self.metadata.get_mut("sensitive") {
            *names_of_properties = Value::Null;
        }

        let version = self.check_supported().and_then(|()| self.to_version());
        let version = version.map(|version| ImportableVersion {
            version,
            has_properties,
        });

        let (subject, number) = (
            self.subject.as_deref().unwrap_or_default(),
            self.version.unwrap_or_default(),
        );
        version.map_err(|why| SkippedVersion {
            id: self.id(),
            place: subject.parse().ok().zip(self.version()),
            problem: format!("version {number} of '{}': {why}", subject.escape_debug()),
        })
    }
}

/// Reads the response to another registry's `GET /schemas`.
///
/// # Errors
/// The text is not a list of objects.
pub fn read_listing(
    json: &[u8],
) -> serde_json::Result<Vec<Result<ImportableVersion, SkippedVersion>>> {
    let entries: Vec<SentSchema> = serde_json::from_slice(json)?;
    Ok(entries
        .into_iter()
        .map(SentSchema::into_importable)
        .collect())
}

/// A schema or a version, as the REST API, `floe schema -o json` and the console return it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct VersionDocument<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<&'a Subject>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<u32>,
    id: SchemaId,
    #[serde(skip_serializing_if = "Option::is_none")]
    guid: Option<String>,
    /// Avro is the default, and the oldest clients know no other type.
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_type: Option<String>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    references: &'a [SchemaReference],
    schema: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
}

impl<'a> From<&'a RegisteredSchema> for VersionDocument<'a> {
    fn from(registered: &'a RegisteredSchema) -> Self {
        let schema = &registered.schema;
        Self {
            subject: None,
            version: None,
            id: registered.id,
            guid: registered.guid.map(|guid| guid.to_string()),
            schema_type: (schema.schema_type != SchemaType::Avro)
                .then(|| schema.schema_type.to_string()),
            references: &schema.references,
            schema: &schema.text,
            deleted: false,
        }
    }
}

impl<'a> From<&'a SchemaVersion> for VersionDocument<'a> {
    fn from(version: &'a SchemaVersion) -> Self {
        Self {
            subject: Some(&version.subject),
            version: Some(version.version),
            deleted: version.is_deleted,
            ..Self::from(&version.registered)
        }
    }
}
