//! Handles the API request that registers a schema. Its preview is the registry's compatibility check.
//!
//! Invariant: the registry checks the schema again when it is registered, so an outdated preview lets nothing through.

use floe_client::Admin;
use floe_client::schema::{
    CheckedVersions, RegistryErrorKind as Kind, Schema, SchemaChange, SchemaQuery, SchemaReference,
    SchemaReply, SchemaType, SchemaVersion, Subject,
};
use floe_registry::{Registry, RegistryFault, VersionDocument};
use floe_web::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::ApiError;

/// A request to add a version to a subject. Its fields are named as in the registry's REST API.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Registration {
    subject: Subject,
    schema: String,
    schema_type: Option<String>,
    #[serde(default)]
    references: Vec<SchemaReference>,
    #[serde(default)]
    preview: bool,
}

pub(crate) async fn register(admin: &Admin, request: Registration) -> Result<Value, ApiError> {
    let schema_type = request.schema_type.as_deref().map(str::parse::<SchemaType>);
    let schema_type = schema_type
        .transpose()
        .map_err(|why| ApiError::invalid(format!("unknown schemaType; {why}")))?;
    let schema = Schema {
        schema_type: schema_type.unwrap_or_default(),
        text: request.schema.into(),
        references: request.references,
    };

    if request.preview {
        let checked = Box::pin(check(admin, request.subject, schema)).await;
        return checked.map_err(refusal);
    }

    let change = SchemaChange::Register(request.subject, schema);
    let added = Registry::ask(admin, change, SchemaReply::into_version).await;
    let added = added.map_err(refusal)?;
    Ok(json!(VersionDocument::from(&added)))
}

async fn check(admin: &Admin, subject: Subject, schema: Schema) -> Result<Value, RegistryFault> {
    let query = SchemaQuery::Check(subject.clone(), CheckedVersions::Required, schema.clone());
    let messages = Registry::ask(admin, query, SchemaReply::into_incompatibilities).await?;

    let query = SchemaQuery::Settings(Some(subject.clone()));
    let settings = Registry::ask(admin, query, SchemaReply::into_settings).await?;

    let registry = Registry::Cluster(admin.clone());
    let latest = number_if_found(registry.version(&subject, None).await)?;

    let query = SchemaQuery::LookUp {
        subject: subject.clone(),
        schema,
        deleted: false,
    };
    let existing = number_if_found(Registry::ask(admin, query, SchemaReply::into_version).await)?;

    Ok(json!({
        "subject": subject,
        "preview": true,
        "is_compatible": messages.is_empty(),
        "messages": messages,
        "compatibility": settings.compatibility.to_string(),
        "latest_version": latest,
        "existing_version": existing,
    }))
}

fn number_if_found(
    found: Result<SchemaVersion, RegistryFault>,
) -> Result<Option<u32>, RegistryFault> {
    let absent = [
        Kind::UnknownSubject,
        Kind::UnknownVersion,
        Kind::UnknownSchema,
    ];

    match found {
        Ok(version) => Ok(Some(version.version)),
        Err(RegistryFault::Refused(why)) if absent.contains(&why.kind) => Ok(None),
        Err(fault) => Err(fault),
    }
}

fn refusal(fault: RegistryFault) -> ApiError {
    let why = match fault {
        RegistryFault::Refused(why) => why,
        other => return other.into(),
    };

    let (status, code) = match why.kind {
        Kind::Incompatible => (StatusCode::CONFLICT, "incompatible"),
        Kind::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
        Kind::Outdated | Kind::ParsersUnavailable => {
            (StatusCode::SERVICE_UNAVAILABLE, "unavailable")
        }
        _ => (StatusCode::BAD_REQUEST, "invalid"),
    };
    ApiError::new(status, code, why)
}
