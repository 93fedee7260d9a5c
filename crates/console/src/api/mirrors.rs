//! Builds the API's JSON response about mirrors.

use floe_admin::cluster::MirrorDocument;
use floe_web::Document;
use serde_json::json;

use super::Api;
use crate::error::ApiError;

impl Api {
    pub(super) async fn mirrors(&self) -> Result<Document, ApiError> {
        let (admin, snapshot) = (self.admin().await?, self.snapshot().await?);

        let mut mirrors = Vec::new();
        for status in Box::pin(admin.mirrors()).await? {
            mirrors.push(MirrorDocument::complete(&admin, status).await);
        }
        Ok(self.document(&snapshot, json!({ "mirrors": mirrors })))
    }
}
