//! Audits the requests of the console's API.
//!
//! The console executes an HTTP request by sending its own request to the cluster through Floe's client library, so
//! the node that serves that request logs the console's address. This module logs a line with the address of the
//! browser or program that sent the HTTP request.

use floe_access::{Principal, Resource};
use floe_broker::{AuditedChange, Broker};
use floe_web::{Answer, Method, Request, StatusCode};
use serde_json::Value;

use crate::error::ApiError;

/// The fields of an HTTP request body that go into the audit log. Topic settings are left out, because they are
/// logged with the request that the console sends to the cluster.
const LOGGED_FIELDS: [&str; 7] = [
    "topic",
    "topics",
    "partition",
    "partitions",
    "replication",
    "to",
    "rewind_only",
];

/// Starts the audit record of a request, if it is an administrative change.
pub(crate) fn begin(
    principal: &Principal,
    request: &Request,
    path: &[&str],
) -> Option<AuditedChange> {
    if request.is_read_only() {
        return None;
    }
    let body: Value = request.json().unwrap_or_default();
    let text = |name: &str| body[name].as_str().unwrap_or_default();
    let named = request.parameter("name").unwrap_or_default();
    let of_user = |action, user: &str| {
        Some(AuditedChange::begin(
            principal,
            action,
            format!("user '{user}'"),
        ))
    };
    let (action, resource) = match (request.method(), path) {
        (&Method::POST, ["topics"]) => ("create_topic", Resource::Topic(text("name"))),
        (&Method::PATCH, ["topics", topic]) => ("alter_topic", Resource::Topic(topic)),
        (&Method::DELETE, ["topics", topic]) => ("delete_topic", Resource::Topic(topic)),
        (&Method::POST, ["topics", topic, "trim"]) => ("delete_records", Resource::Topic(topic)),
        (&Method::POST, ["group", "seek"]) => ("reset_offsets", Resource::Group(text("group"))),
        (&Method::POST, ["queue", "redrive"]) => ("redrive_queue", Resource::Group(text("queue"))),
        (&Method::POST, ["queues"]) => ("alter_queue", Resource::Group(text("queue"))),
        (&Method::POST, ["queue", "purge"]) => ("purge_queue", Resource::Group(text("queue"))),
        (&Method::POST, ["queue", "reset"]) => ("reset_offsets", Resource::Group(text("queue"))),
        (&Method::POST, ["schemas"]) => {
            let subject = format!("subject {}", text("subject"));
            let change = AuditedChange::begin(principal, "register_schema", subject);
            return Some(change.unless(body["preview"] == true));
        }
        (&Method::DELETE, ["group"]) => ("delete_group", Resource::Group(&named)),
        (&Method::PATCH, ["topic-defaults"]) => ("alter_topic_defaults", Resource::Cluster),
        (&Method::POST, ["leaders"]) => ("elect_leaders", Resource::Cluster),
        (&Method::PATCH, ["acls"]) => ("alter_acls", Resource::Cluster),
        (&Method::POST, ["users"]) => return of_user("create_user", text("user")),
        (&Method::PATCH, ["user"]) => return of_user("alter_user", &named),
        (&Method::DELETE, ["user"]) => return of_user("delete_user", &named),
        _ => return None,
    };
    // Only these actions support `preview` (a dry run). Setting `preview` on any other action must not suppress
    // the audit record.
    let has_preview = matches!(
        action,
        "delete_records"
            | "reset_offsets"
            | "alter_topic_defaults"
            | "redrive_queue"
            | "alter_topic"
            | "alter_queue"
            | "purge_queue"
    );
    let mut change = AuditedChange::begin(principal, action, resource);
    for name in LOGGED_FIELDS {
        if let Some(value) = body.get(name) {
            change = change.with(name, format_args!("{value}"));
        }
    }
    Some(change.unless(has_preview && body["preview"] == true))
}

/// Writes the audit log entry for a finished request: the outcome if the request was an administrative change, and
/// the denial if access was denied.
pub(crate) fn finish(
    broker: &Broker,
    principal: &Principal,
    request: &Request,
    change: Option<AuditedChange>,
    result: &Result<Answer, ApiError>,
) {
    let refusal = result.as_ref().err();
    let denial = refusal.filter(|refusal| refusal.status() == StatusCode::FORBIDDEN);
    if let Some(denial) = denial {
        let (method, path) = (request.method().as_str(), request.path());
        broker.audit_denial(principal, method, path, &denial.to_string());
    }
    let Some(change) = change else {
        return;
    };
    let change = change.unless(denial.is_some());
    match refusal {
        None => change.succeeded(),
        Some(refusal) if refusal.status().is_server_error() => change.left_unknown(refusal),
        Some(refusal) => change.failed(refusal),
    }
}
