//! Builds the API's JSON response about mirrors.

use floe_web::Document;
use serde_json::json;

use super::Api;
use crate::documents::MirrorDocument;
use crate::error::ApiError;

impl Api {
    pub(super) async fn mirrors(&self) -> Result<Document, ApiError> {
        let (admin, snapshot) = (self.admin().await?, self.snapshot().await?);
        let mirrors: Vec<_> = Box::pin(admin.mirrors())
            .await?
            .into_iter()
            .map(MirrorDocument::from)
            .collect();
        Ok(self.document(&snapshot, json!({ "mirrors": mirrors })))
    }
}
