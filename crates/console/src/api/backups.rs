//! Builds the API's JSON response that says what a restore would bring back.

use floe_admin::cluster::RemoteDocument;
use floe_web::{Document, Request};
use serde_json::json;

use super::Api;
use super::list::{ListPage, contains};
use crate::error::ApiError;

impl Api {
    pub(super) async fn backups(&self, request: &Request) -> Result<Document, ApiError> {
        let (admin, snapshot) = (self.admin().await?, self.snapshot().await?);
        let mut status = RemoteDocument::from(Box::pin(admin.remote_status()).await?);
        let gaps = status.gaps();
        let (all, search) = (
            std::mem::take(&mut status.topics),
            request.parameter("search").unwrap_or_default(),
        );
        let found: Vec<_> = all
            .iter()
            .filter(|row| contains(&row.topic, &search))
            .collect();
        let page = ListPage::of(request, &found, |row| row.topic.clone())?;
        let mut document = json!(status);
        document["topics"] = json!(page.rows);
        document["total"] = json!(found.len());
        document["next"] = json!(page.next);
        Ok(self.report(&snapshot, &gaps, document))
    }
}
