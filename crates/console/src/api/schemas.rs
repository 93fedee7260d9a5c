//! Builds the API's JSON responses about the subjects of the schema registry.

use floe_client::schema::{Liveness, SchemaQuery, SchemaReply, Subject};
use floe_registry::{Registry, RegistryFault, VersionDocument};
use floe_web::{Document, Request, StatusCode};
use serde_json::json;

use super::Api;
use crate::documents::SubjectRow;
use crate::error::ApiError;
use crate::query::{number, parameter};

/// The most subjects in a response.
const SUBJECTS_MAX: usize = 500;

impl From<RegistryFault> for ApiError {
    fn from(fault: RegistryFault) -> Self {
        match fault {
            RegistryFault::Cluster(error) => error.into(),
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

    pub(super) async fn subject(&self, request: &Request) -> Result<Document, ApiError> {
        let subject: Subject = parameter(request, "subject")?
            .parse()
            .map_err(ApiError::invalid)?;
        let wanted = number(request, "version")?
            .map(u32::try_from)
            .transpose()
            .map_err(ApiError::invalid)?;
        let (admin, snapshot) = (self.admin().await?, self.snapshot().await?);
        let version = Registry::Cluster(admin.clone())
            .version(&subject, wanted)
            .await?;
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
                "versions": versions,
                "compatibility": settings.compatibility.to_string(),
                "mode": settings.mode.to_string(),
            }),
        ))
    }
}
