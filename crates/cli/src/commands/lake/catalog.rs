//! The section `[catalog]` of the exporter's file.

use std::path::PathBuf;
use std::sync::Arc;

use floe_lake::{CatalogCredentials, CatalogSettings, OAuthClient};
use floe_s3::{AwsSigner, S3Bucket};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CatalogSection {
    url: String,
    #[serde(default = "default_namespace")]
    namespace: String,
    warehouse: Option<String>,
    ca: Option<PathBuf>,
    token_file: Option<PathBuf>,
    token_url: Option<String>,
    client_id: Option<String>,
    client_secret_file: Option<PathBuf>,
    scope: Option<String>,
    aws_service: Option<String>,
}

fn default_namespace() -> String {
    "floe".to_owned()
}

impl CatalogSection {
    /// Returns the settings, or what is wrong with them. AWS's signatures use the keys of `bucket`.
    pub(super) fn into_settings(
        mut self,
        bucket: Option<Arc<S3Bucket>>,
    ) -> Result<CatalogSettings, &'static str> {
        if self.namespace.split('.').any(str::is_empty) {
            return Err("catalog.namespace has an empty level");
        }

        let mut credentials = Vec::from_iter(self.oauth_client()?.map(CatalogCredentials::OAuth));
        credentials.extend(self.token_file.map(CatalogCredentials::TokenFile));
        if let Some(service) = self.aws_service {
            let bucket = bucket.ok_or("catalog.aws_service applies only if --to is a bucket")?;
            credentials.push(CatalogCredentials::Aws(AwsSigner::new(bucket, service)));
        }
        if credentials.len() > 1 {
            return Err("[catalog] takes only one of token_file, token_url and aws_service");
        }

        Ok(CatalogSettings {
            url: self.url,
            namespace: self.namespace,
            warehouse: self.warehouse,
            ca: self.ca,
            credentials: credentials.pop().unwrap_or(CatalogCredentials::None),
        })
    }

    fn oauth_client(&mut self) -> Result<Option<OAuthClient>, &'static str> {
        let scope = self.scope.take();

        match (
            self.token_url.take(),
            self.client_id.take(),
            self.client_secret_file.take(),
        ) {
            (None, None, None) if scope.is_none() => Ok(None),
            (Some(token_url), Some(id), Some(secret_file)) => Ok(Some(OAuthClient {
                token_url,
                id,
                secret_file,
                scope,
            })),
            _ => Err("OAuth needs token_url, client_id and client_secret_file in [catalog]"),
        }
    }
}
