//! Serves the exporter's probes and metrics over HTTP, without authentication.

use floe_env::{Env, Listener};
use floe_web::{Answer, Assets, Document, Guards, Handler, Request, Server, StatusCode};
use futures::future::BoxFuture;
use serde_json::json;

use super::health::Health;

const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Serves `/livez`, `/readyz` and `/metrics`.
#[must_use]
pub fn serve_health(listener: Box<dyn Listener>, health: Health, env: &Env) -> Server {
    let guards = Guards {
        hosts: Vec::new(),
        hosts_advice: "",
        takes_any_host: |_| true,
    };
    Server::start(listener, Endpoint(health), Assets::new(&[]), guards, env)
}

struct Endpoint(Health);

impl Endpoint {
    fn readiness(&self) -> Document {
        let reasons = self.0.reasons();
        let status = if reasons.is_empty() {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };

        Document::json(
            status,
            &json!({ "ready": reasons.is_empty(), "reasons": reasons }),
        )
    }
}

impl Handler for Endpoint {
    fn answer(&self, request: Request) -> BoxFuture<'_, Answer> {
        let document = match request.path() {
            _ if !request.is_read_only() => Document::not_allowed("GET, HEAD"),
            "/livez" => Document::json(StatusCode::OK, &json!({ "alive": true })),
            "/readyz" => self.readiness(),
            "/metrics" => Document::new(StatusCode::OK, METRICS_TYPE, self.0.metrics()),
            _ => Document::error(
                StatusCode::NOT_FOUND,
                "not_found",
                "the paths are /livez, /readyz and /metrics",
            ),
        };
        Box::pin(std::future::ready(document.into()))
    }
}
