//! This node's health endpoints for probes, service managers and Prometheus.

use floe_access::Principal;
use floe_broker::{AuditedChange, Broker};
use floe_web::{Document, Method, StatusCode};
use serde_json::json;

/// Content type of the text that Prometheus scrapes.
const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Handles a health request. `tells_reasons` is false if the client may not see why the node is not ready.
pub(crate) async fn answer(
    method: &Method,
    path: &str,
    broker: &Broker,
    tells_reasons: bool,
    principal: Option<&Principal>,
) -> Document {
    let is_read_only = method == Method::GET || method == Method::HEAD;
    match path {
        "/livez" | "/readyz" | "/metrics" if !is_read_only => Document::not_allowed("GET, HEAD"),
        "/livez" => livez(broker),
        "/readyz" => readyz(broker, tells_reasons),
        "/metrics" => metrics(broker).await,
        "/stopz" if is_read_only => stopz(broker, None).await,
        "/stopz" if method == Method::POST => stopz(broker, principal).await,
        "/stopz" => Document::not_allowed("GET, HEAD, POST"),
        _ => {
            let pages = ["/livez", "/readyz", "/stopz", "/metrics"];
            let missing = json!({ "error": "no such page", "pages": pages });
            Document::json(StatusCode::NOT_FOUND, &missing)
        }
    }
}

/// Returns 200 while the node's event loop is responsive and its storage has not failed.
fn livez(broker: &Broker) -> Document {
    let alive = broker.is_alive();
    let status = if alive {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    Document::json(status, &json!({ "alive": alive }))
}

/// Returns 200 if the node should receive traffic, and otherwise 503 with the reasons.
fn readyz(broker: &Broker, tells_reasons: bool) -> Document {
    let reasons = broker.readiness();
    let ready = reasons.is_empty();
    let status = if ready {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    Document::json(
        status,
        &match tells_reasons {
            true => json!({ "ready": ready, "reasons": reasons }),
            false => json!({ "ready": ready }),
        },
    )
}

/// Returns 200 if the node can stop safely now, and otherwise 503 with the reasons. If `claimed_by` is set, the node
/// also reserves the right to stop next, and no other node answers 200 while that reservation lasts.
async fn stopz(broker: &Broker, claimed_by: Option<&Principal>) -> Document {
    let node = format!("node {}", broker.node_id());
    let claim = claimed_by.map(|principal| AuditedChange::begin(principal, "stop_node", node));
    let verdict = broker.may_stop(claim.is_some()).await;
    match (claim, &verdict) {
        (None, _) => {}
        (Some(claim), Ok(verdict)) if !verdict.is_yes() => {
            claim.failed("the node may not stop now")
        }
        (Some(claim), _) => claim.record_ref(&verdict),
    }
    match verdict {
        Ok(verdict) if verdict.is_yes() => {
            let yes = json!({ "may_stop": true });
            Document::json(StatusCode::OK, &yes)
        }
        Ok(verdict) => {
            let no = json!({
                "may_stop": false,
                "turn_of": verdict.turn_of,
                "behind": verdict.behind,
                "without_leader": verdict.without_leader,
                "unasked": verdict.unasked,
            });
            Document::json(StatusCode::SERVICE_UNAVAILABLE, &no)
        }
        Err(failure) => {
            let unknown = json!({ "may_stop": false, "error": failure.to_string() });
            Document::json(StatusCode::SERVICE_UNAVAILABLE, &unknown)
        }
    }
}

async fn metrics(broker: &Broker) -> Document {
    match broker.scrape().await {
        Ok(text) => Document::new(StatusCode::OK, METRICS_TYPE, text),
        Err(error) => {
            let failure = json!({ "error": error.to_string() });
            Document::json(StatusCode::SERVICE_UNAVAILABLE, &failure)
        }
    }
}
