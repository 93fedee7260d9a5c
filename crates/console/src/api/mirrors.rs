//! Builds the API's JSON response about mirrors.

use floe_admin::cluster::MirrorDocument;
use floe_admin::gaps::Gaps;
use floe_web::Document;
use serde_json::json;

use super::Api;
use crate::error::ApiError;

impl Api {
    pub(super) async fn mirrors(&self) -> Result<Document, ApiError> {
        let (admin, snapshot) = (self.admin().await?, self.snapshot().await?);

        let mut mirrors = Vec::new();
        let mut gaps = Gaps::default();
        for status in Box::pin(admin.mirrors()).await? {
            let mirror = MirrorDocument::complete(&admin, status).await;
            gaps.add_all(&mirror.gaps());
            mirrors.push(mirror);
        }
        Ok(self.report(&snapshot, &gaps, json!({ "mirrors": mirrors })))
    }
}
