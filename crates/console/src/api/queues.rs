//! Builds the API's JSON responses that list the queues and describe one.

use std::time::Duration;

use floe_web::{Document, Request};
use futures::StreamExt as _;
use serde_json::json;

use super::Api;
use super::list::{Page, contains};
use crate::documents::QueueDocument;
use crate::error::ApiError;

/// A queue whose coordinator does not answer within this time is listed with unknown figures.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);

impl Api {
    pub(super) async fn queues(&self, request: &Request) -> Result<Document, ApiError> {
        let (admin, snapshot) = (self.admin().await?, self.snapshot().await?);
        let (all, search) = (
            admin.queues().await?,
            request.parameter("search").unwrap_or_default(),
        );
        let found: Vec<_> = all
            .iter()
            .filter(|name| contains(name.as_str(), &search))
            .collect();
        let page = Page::of(request, &found, ToString::to_string)?;
        let (admin, mut loads) = (&admin.timeout(DESCRIBE_TIMEOUT), Vec::new());
        for name in page.rows.iter().map(ToString::to_string) {
            loads.push(async move {
                match Box::pin(QueueDocument::load(admin, &name)).await {
                    Ok(queue) => json!(QueueDocument {
                        settings: Vec::new(),
                        partitions: Vec::new(),
                        ..queue
                    }),
                    Err(error) => json!({ "queue": name, "unknown": error.to_string() }),
                }
            });
        }
        let rows: Vec<_> = futures::stream::iter(loads).buffered(16).collect().await;
        Ok(self.document(
            &snapshot,
            json!({ "queues": rows, "total": found.len(), "next": page.next }),
        ))
    }

    pub(super) async fn queue(&self, name: &str) -> Result<Document, ApiError> {
        let (admin, snapshot) = (self.admin().await?, self.snapshot().await?);
        let mut queue =
            QueueDocument::load(&admin, name)
                .await
                .map_err(|error| match error.kind() {
                    floe_client::ErrorKind::NotFound => {
                        ApiError::from(error).next("floe queue list")
                    }
                    _ => ApiError::from(error),
                })?;
        queue.find_ages(self.poller.client().await?).await;
        Ok(self.document(&snapshot, json!(queue)))
    }
}
