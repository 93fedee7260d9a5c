//! Builds the API's JSON responses about the subjects of the schema registry.

use floe_admin::topics::SubjectRow;
use floe_client::schema::{Liveness, RegistryErrorKind, SchemaQuery, SchemaReply, Subject};
use floe_registry::{Registry, RegistryFault, VersionDocument};
use floe_web::{Document, Request, StatusCode};
use serde_json::{Value, json};

use super::Api;
use crate::decoding::registry_of;
use crate::error::ApiError;
use crate::query::{number, parameter};

/// The most subjects in a response.
const SUBJECTS_MAX: usize = 500;

impl From<RegistryFault> for ApiError {
    fn from(fault: RegistryFault) -> Self {
        match fault {
            RegistryFault::Cluster(error) => error.into(),
            RegistryFault::External(why) => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", why)
            }
            fault => Self::new(StatusCode::NOT_FOUND, "not_found", fault).next("floe schema list"),
        }
    }
}

impl Api {
    pub(super) async fn subjects(&self, request: &Request) -> Result<Document, ApiError> {
        let (admin, snapshot) = (self.admin().await?, self.snapshot().await?);
        let query = SchemaQuery::Summaries(
            request.parameter("prefix").unwrap_or_default(),
            Liveness::Live,
        );
        let all = Registry::ask(&admin, query, SchemaReply::into_summaries).await?;
        let rows = Vec::from_iter(all.iter().take(SUBJECTS_MAX).map(SubjectRow::from));
        let external = self
            .options
            .external_registry
            .as_ref()
            .map(ToString::to_string);
        Ok(self.document(
            &snapshot,
            json!({ "subjects": rows, "total": all.len(), "external_registry": external }),
        ))
    }

    /// Finds the subjects that serializers use for a topic by default.
    pub(super) async fn topic_subjects(&self, topic: &str) -> Result<Document, ApiError> {
        // An external registry does not know the user, so the cluster checks the permission.
        self.admin().await?.describe_topic(topic).await?;

        let registry = registry_of(&self.poller).await?;
        let key = latest_version(&registry, &format!("{topic}-key")).await?;
        let value = latest_version(&registry, &format!("{topic}-value")).await?;
        Ok(Document::json(
            StatusCode::OK,
            &json!({ "key": key, "value": value }),
        ))
    }

    pub(super) async fn subject(&self, request: &Request) -> Result<Document, ApiError> {
        let subject: Subject = parameter(request, "subject")?
            .parse()
            .map_err(ApiError::invalid)?;
        let wanted = version_number(request, "version")?;
        let admin = self.admin().await?;
        let snapshot = self.snapshot().await?;

        let registry = Registry::Cluster(admin.clone());
        let version = registry.version(&subject, wanted).await?;
        let compared = match version_number(request, "compare")? {
            Some(number) => Some(registry.version(&subject, Some(number)).await?),
            None => None,
        };

        let query = SchemaQuery::Versions(subject.clone(), Liveness::Any);
        let versions = Registry::ask(&admin, query, SchemaReply::into_numbers).await?;
        let settings = Registry::ask(
            &admin,
            SchemaQuery::Settings(Some(subject)),
            SchemaReply::into_settings,
        )
        .await?;
        Ok(self.document(
            &snapshot,
            json!({
                "shown": VersionDocument::from(&version),
                "compared": compared.as_ref().map(VersionDocument::from),
                "versions": versions,
                "compatibility": settings.compatibility.to_string(),
                "mode": settings.mode.to_string(),
            }),
        ))
    }
}

fn version_number(request: &Request, name: &str) -> Result<Option<u32>, ApiError> {
    let number = number(request, name)?.map(u32::try_from);
    number.transpose().map_err(ApiError::invalid)
}

/// Describes the latest version of a subject, or returns null if it has none.
async fn latest_version(registry: &Registry, subject: &str) -> Result<Value, ApiError> {
    let subject: Subject = subject.parse().map_err(ApiError::invalid)?;

    match registry.version(&subject, None).await {
        Ok(version) => Ok(json!(VersionDocument::from(&version))),
        Err(RegistryFault::Refused(error))
            if matches!(
                error.kind,
                RegistryErrorKind::UnknownSubject | RegistryErrorKind::UnknownVersion
            ) =>
        {
            Ok(Value::Null)
        }
        Err(fault) => Err(fault.into()),
    }
}
