//! The HTTP server of one node.

use std::net::{IpAddr, SocketAddr};

use floe_access::{Operation, Phase, Protocol};
use floe_broker::{Broker, GatewayBudget};
use floe_env::{Env, Listener, TlsError};
use floe_web::{
    Answer, Assets, Document, EventStream, Guards, Handler, Request, Server, StatusCode, assets,
};
use futures::future::BoxFuture;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::viewers::{Viewers, has_credentials};
use crate::{audit, health};

/// The paths for probes and Prometheus, which accept any `Host` header.
const HEALTH: [&str; 4] = ["/livez", "/readyz", "/stopz", "/metrics"];

/// The console's features, and the host names under which it is served.
#[derive(Clone, Debug)]
pub struct ConsoleOptions {
    /// The node's own listener for native clients.
    pub client_addr: String,
    /// Whether records are shown.
    pub records: bool,
    /// Whether topics, groups, records, users and ACLs can be changed.
    pub changes: bool,
    /// The host names that browsers may use, in addition to IP addresses and `localhost`.
    pub hosts: Vec<String>,
    /// The registry with which records are decoded, unless it is the cluster's own.
    pub external_registry: Option<std::sync::Arc<floe_registry::ExternalRegistry>>,
}

/// A running HTTP server.
#[derive(Debug)]
pub struct Console {
    server: Server,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Console {
    /// Serves `broker` on a bound listener.
    #[must_use]
    pub fn start(
        listener: Box<dyn Listener>,
        broker: Broker,
        options: ConsoleOptions,
        env: &Env,
    ) -> Self {
        let guards = Guards {
            hosts: options.hosts.clone(),
            hosts_advice: "use the node's IP address, or add the host name to its http.hosts setting",
            takes_any_host: |path| HEALTH.contains(&path),
        };
        let files = assets![
            "index.html",
            "console.css",
            "icon.svg",
            "main.js",
            "state.js",
            "parts.js",
            "cluster.js",
            "nodes.js",
            "node.js",
            "topics.js",
            "records.js",
            "latest.js",
            "groups.js",
            "transactions.js",
            "backups.js",
            "mirrors.js",
            "queues.js",
            "queue.js",
            "queue-changes.js",
            "schemas.js",
            "register.js",
            "changes.js",
            "produce.js",
            "redrive.js",
            "diff.js",
            "chart.js",
            "record.js",
            "formats.js",
            "columns.js",
            "filters.js",
            "export.js",
            "security.js",
            "access.js",
        ];
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let node = broker.clone();
        let pages = Pages {
            viewers: Viewers::new(broker.clone(), options, env, &stop, &tasks),
            broker,
        };
        let (assets, descriptors) = (Assets::new(files), node.config().client_descriptors.clone());
        let server =
            Server::start_sharing(listener, Box::new(pages), assets, guards, descriptors, env);
        node.report_budget(GatewayBudget::HttpWatches, server.watch_usage());
        Self {
            server,
            stop,
            tasks,
        }
    }

    /// The bound address.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.server.local_addr()
    }

    /// Closes the listener and every connection.
    pub async fn shutdown(self) {
        self.stop.cancel();
        self.server.shutdown().await;
        self.tasks.close();
        self.tasks.wait().await;
    }
}

struct Pages {
    broker: Broker,
    viewers: Viewers,
}

impl Pages {
    /// Serves the health and metrics endpoints. Anyone may read the status of the liveness and readiness probes. If
    /// the cluster requires authentication, all other information requires a permission.
    async fn health(&self, request: &Request) -> Result<Document, Document> {
        let (method, path) = (request.method(), request.path());
        let operation = match path {
            "/stopz" if !request.is_read_only() => Operation::Alter,
            _ => Operation::Describe,
        };
        let may = self.viewers.authorize(request, operation);
        // Liveness and readiness probes avoid the authorization check where possible, because that check waits until
        // this node has received the cluster's metadata.
        let (tells_reasons, principal) = match path {
            "/livez" => (true, None),
            "/readyz" if self.broker.access().phase() != Phase::Closed => (true, None),
            // A readiness probe without credentials still gets its status. Skip the authorization check for it, so
            // that the probe is not logged as a failed authentication.
            "/readyz" => (has_credentials(request) && may.await.is_ok(), None),
            _ => (true, Some(may.await?)),
        };
        Ok(health::answer(
            method,
            path,
            &self.broker,
            tells_reasons,
            principal.as_ref(),
        )
        .await)
    }

    async fn page(&self, request: &Request) -> Result<Answer, Document> {
        let parts = request.parts();
        match parts.as_slice() {
            ["api", "v1", path @ ..] => {
                let (principal, proof) = self.viewers.authenticate(request).await?;
                let Some(api) = self.viewers.api(&principal, proof, request.wants_events()) else {
                    return Ok(Answer::Watch(EventStream::refused(
                        "users with open streams",
                    )));
                };

                let change = audit::begin(&principal, request, path);
                let answer = Box::pin(api.answer(&principal, request, path)).await;
                audit::finish(&self.broker, &principal, request, change, &answer);
                Ok(answer.unwrap_or_else(Answer::from))
            }
            // These routes serve index.html, which then calls the API. Authenticating here makes the browser
            // prompt for credentials.
            ["" | "topics" | "groups" | "group" | "transactions" | "users" | "acls" | "quotas"]
            | ["topic-defaults" | "backups" | "mirrors" | "queues" | "queue"]
            | ["schemas" | "schema"]
            | ["nodes" | "topics", _]
                if request.is_read_only() =>
            {
                self.viewers.authenticate(request).await?;
                Ok(Answer::Asset("index.html"))
            }
            _ => Ok(missing(request).into()),
        }
    }
}

impl Handler for Pages {
    fn admit<'a>(&'a self, head: &'a Request) -> BoxFuture<'a, Result<(), Document>> {
        Box::pin(async move {
            match self.broker.seems_closed() {
                true => self.viewers.authenticate(head).await.map(drop),
                false => Ok(()),
            }
        })
    }

    fn note_refused_certificate(&self, address: IpAddr, error: &TlsError) {
        let (broker, reason) = (&self.broker, error.to_string());
        broker.audit_failed_authentication(Protocol::Http, address, None, &reason);
    }

    fn answer(&self, request: Request) -> BoxFuture<'_, Answer> {
        Box::pin(async move {
            if HEALTH.contains(&request.path()) {
                let answer = self.health(&request).await;
                return answer.unwrap_or_else(|refusal| refusal).into();
            }
            let answer = Box::pin(self.page(&request)).await;
            answer.unwrap_or_else(Answer::from)
        })
    }
}

fn missing(request: &Request) -> Document {
    let error = format!("no such page: {}", request.path());
    let missing = json!({ "code": "not_found", "error": error, "pages": HEALTH });
    Document::json(StatusCode::NOT_FOUND, &missing)
}
