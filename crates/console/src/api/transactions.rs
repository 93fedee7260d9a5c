//! Builds the API's JSON response that lists the unfinished transactions.

use std::time::Duration;

use floe_admin::transactions::TransactionRows;
use floe_client::{ErrorKind, TransactionList};
use floe_web::Document;
use serde_json::json;

use super::Api;
use crate::error::ApiError;

/// The maximum number of transactions in the response. The oldest are listed first.
const ROWS_MAX: usize = 200;

impl Api {
    pub(super) async fn transactions(&self) -> Result<Document, ApiError> {
        let admin = self.admin().await?.timeout(Duration::from_secs(2));
        let snapshot = self.snapshot().await?;
        let list = match Box::pin(admin.transactions(false)).await {
            Ok(list) => list,
            // While a node runs an older release, the feature level is too low for any transaction to exist.
            Err(error) if error.kind() == ErrorKind::Incompatible && error.tls().is_none() => {
                TransactionList::default()
            }
            Err(error) => return Err(ApiError::from(error)),
        };

        let builder = TransactionRows::new(&snapshot.topics, &list.open, &list.silent_nodes);
        let mut rows = builder.of_list(&list);
        let total = rows.len();
        rows.truncate(ROWS_MAX);
        let rows = Vec::from_iter(rows.iter().map(|row| row.gaps.clone().mark_row(row)));

        Ok(self.report(
            &snapshot,
            &builder.gaps_of_list(&list),
            json!({ "transactions": rows, "total": total, "complete": list.is_complete }),
        ))
    }
}
