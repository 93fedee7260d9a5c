//! Builds the API's JSON responses that list users, ACLs and quotas.
//!
//! Invariant: the lists are read with the viewer's own client, so the cluster authorizes every request.

use floe_admin::cluster::access_word;
use floe_admin::gaps::Gaps;
use floe_admin::security::{AclRow, QuotaRow, UserRow};
use floe_client::AccessQuestion;
use floe_web::{Document, Request, StatusCode};
use serde::Serialize;
use serde_json::{Value, json};

use super::Api;
use super::list::{ListPage, contains};
use crate::error::ApiError;

impl Api {
    pub(super) async fn users(&self, request: &Request) -> Result<Document, ApiError> {
        let admin = self.admin().await?;
        let report = admin.access(AccessQuestion::default()).await?;
        let rows: Vec<_> = report.users.iter().map(UserRow::new).collect();
        let mut list = list(request, "users", &rows, |row| row.user.clone())?;
        list["access"] = access_word(report.phase).into();
        self.finish(list).await
    }

    pub(super) async fn acls(&self, request: &Request) -> Result<Document, ApiError> {
        let admin = self.admin().await?;
        let acls = admin.acls().await?;
        let report = admin.access(AccessQuestion::default()).await?;
        let rows: Vec<_> = acls.iter().map(AclRow::new).collect();
        let mut list = list(request, "acls", &rows, acl_text)?;
        list["access"] = access_word(report.phase).into();
        list["without_rules"] = match report.allows_without_rules {
            true => "allow".into(),
            false => "deny".into(),
        };
        self.finish(list).await
    }

    pub(super) async fn quotas(&self, request: &Request) -> Result<Document, ApiError> {
        let quotas = self.admin().await?.quotas().await?;
        let rows: Vec<_> = quotas.iter().map(QuotaRow::new).collect();
        self.finish(list(request, "quotas", &rows, quota_text)?)
            .await
    }

    /// Adds the time and the gaps. These lists take no snapshot, so that they stay quick in a large cluster.
    async fn finish(&self, mut list: Value) -> Result<Document, ApiError> {
        let cluster = self.admin().await?.cluster().await?;
        list["time_ms"] = self.poller.env.clock.wall_ms().into();

        let marked = Gaps::of_cluster(&cluster).mark(list);
        Ok(Document::json(StatusCode::OK, &marked))
    }
}

/// Returns one page of the rows whose `text` contains the parameter `search`. The text also serves as the cursor.
fn list<T: Serialize>(
    request: &Request,
    field: &str,
    rows: &[T],
    text: fn(&T) -> String,
) -> Result<Value, ApiError> {
    let search = request.parameter("search").unwrap_or_default();
    let texts: Vec<_> = rows.iter().map(text).collect();
    let found = texts.iter().map(String::as_str).zip(rows);
    let found: Vec<_> = found.filter(|(text, _)| contains(text, &search)).collect();
    let page = ListPage::of(request, &found, |(text, _)| (*text).to_owned())?;
    let rows: Vec<&T> = page.rows.iter().map(|(_, row)| *row).collect();
    let mut list = json!({ "total": found.len(), "next": page.next });
    list[field] = json!(rows);
    Ok(list)
}

fn acl_text(row: &AclRow) -> String {
    let AclRow {
        user,
        permission,
        operation,
        resource,
        pattern,
        name,
        from,
    } = row;
    format!("{user} {permission} {operation} {resource} {pattern} {name} {from}")
}

fn quota_text(row: &QuotaRow) -> String {
    let entity = [&row.user, &row.client_id, &row.address];
    let entity = entity.map(|name| name.as_deref().unwrap_or_default());
    format!("{}/{}", entity.join("/"), row.quota)
}
