//! Finds schemas in the cluster's registry or in an external one.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_client::Admin;
use floe_client::schema::{
    RegisteredSchema, RegistryError, RegistryErrorKind, Schema, SchemaKey, SchemaQuery,
    SchemaReply, SchemaRequest, SchemaVersion, Subject,
};
use floe_model::schema::{ImportFault, ResolvedSchema};
use futures::future::BoxFuture;

use crate::ExternalRegistry;

/// Why a registry returned no result.
#[derive(Debug, thiserror::Error)]
pub enum RegistryFault {
    /// The registry refused the request.
    #[error(transparent)]
    Refused(#[from] RegistryError),
    /// The cluster is unavailable, or an ACL denied the request.
    #[error(transparent)]
    Cluster(#[from] floe_client::Error),
    /// The external registry is unavailable, denied the request, or sent something unexpected.
    #[error("{0}")]
    External(String),
}

/// Where schemas come from.
#[derive(Clone)]
pub enum Registry {
    /// The registry of a Floe cluster, over the native protocol.
    Cluster(Admin),
    /// Another registry.
    External(Arc<ExternalRegistry>),
}

impl Registry {
    /// Sends a request to a cluster, and extracts the content of the reply.
    ///
    /// # Errors
    /// The request failed.
    pub async fn ask<T>(
        admin: &Admin,
        request: impl Into<SchemaRequest>,
        extract: fn(SchemaReply) -> Option<T>,
    ) -> Result<T, RegistryFault> {
        let reply = Box::pin(admin.schema_registry(request.into())).await??;
        let unexpected =
            || RegistryErrorKind::Forbidden.because("the node sent an unexpected reply");
        Ok(extract(reply).ok_or_else(unexpected)?)
    }

    pub(crate) async fn schema(&self, key: SchemaKey) -> Result<RegisteredSchema, RegistryFault> {
        match self {
            Self::Cluster(admin) => {
                Self::ask(admin, SchemaQuery::Schema(key), SchemaReply::into_schema).await
            }
            Self::External(external) => external.schema(key).await,
        }
    }

    /// A version, which may be soft-deleted, or the latest live one for `None`.
    ///
    /// # Errors
    /// The version does not exist, or the request failed.
    pub fn version<'a>(
        &'a self,
        subject: &'a Subject,
        version: Option<u32>,
    ) -> BoxFuture<'a, Result<SchemaVersion, RegistryFault>> {
        Box::pin(async move {
            match self {
                Self::Cluster(admin) => {
                    let (subject, deleted) = (subject.clone(), version.is_some());
                    Self::ask(
                        admin,
                        SchemaQuery::Version {
                            subject,
                            version,
                            deleted,
                        },
                        SchemaReply::into_version,
                    )
                    .await
                }
                Self::External(external) => external.version(subject, version).await,
            }
        })
    }

    /// Fetches everything that a schema imports.
    ///
    /// # Errors
    /// An import does not exist, the imports exceed their limits, or a request failed.
    pub async fn resolve(&self, schema: &Schema) -> Result<ResolvedSchema, RegistryFault> {
        let mut fetched = BTreeMap::new();
        loop {
            let missing = match schema.resolve(|it| fetched.get(&(it.subject.clone(), it.version)))
            {
                Ok(resolved) => return Ok(resolved),
                Err(ImportFault::Missing(missing)) => missing,
                Err(fault) => {
                    return Err(RegistryErrorKind::InvalidSchema
                        .because(fault.to_string())
                        .into());
                }
            };
            let number = Some(missing.version).filter(|number| *number > 0);
            let version = self.version(&missing.subject, number).await?;
            fetched.insert(
                (missing.subject, missing.version),
                version.registered.schema,
            );
        }
    }
}
