//! The private port, with probes and metrics.
//!
//! Invariants:
//! - Liveness does not depend on the cluster, and readiness outlasts a failover.
//! - No label comes from a request, so the number of series is bounded.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_access::TokenVerifier as _;
use floe_env::{Env, Listener};
use floe_web::client::{Get, Origin};
use floe_web::public::{PublicServer, PublicUsage};
use floe_web::{Answer, Assets, Document, Guards, Handler, Request, Server, StatusCode, Uri};
use futures::future::BoxFuture;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use crate::budget::Budget;
use crate::service::Service;

const CONTACT_INTERVAL: Duration = Duration::from_secs(1);
const CONTACT_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the server stays ready without a response from the cluster.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const WRITE_BUCKETS_S: [f64; 11] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];
const TEXT_TYPE: &str = "text/plain; charset=utf-8";
const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

type Label = [(&'static str, &'static str); 1];

pub(crate) struct Metrics {
    requests: Family<Label, Counter>,
    refusals: Family<Label, Counter>,
    records: Family<Label, Counter>,
    pub(crate) preflights: Counter,
    pub(crate) events: Counter,
    pub(crate) write_seconds: Histogram,
}

impl Default for Metrics {
    fn default() -> Self {
        // A series must exist before its first increase, or Prometheus misses that.
        let family = |label: &'static str, values: [&'static str; 3]| {
            let family = Family::<Label, Counter>::default();
            for value in values {
                family.get_or_create(&[(label, value)]).inc_by(0);
            }
            family
        };

        Self {
            requests: family("kind", ["write", "get", "watch"]),
            refusals: family("code", ["busy", "unavailable", "server_denied"]),
            records: family("status", ["written", "refused", "unknown"]),
            preflights: Counter::default(),
            events: Counter::default(),
            write_seconds: Histogram::new(WRITE_BUCKETS_S),
        }
    }
}

impl Metrics {
    pub(crate) fn count_request(&self, kind: &'static str) {
        self.requests.get_or_create(&[("kind", kind)]).inc();
    }

    pub(crate) fn count_refusal(&self, code: &'static str) {
        self.refusals.get_or_create(&[("code", code)]).inc();
    }

    pub(crate) fn count_record(&self, status: &'static str) {
        self.records.get_or_create(&[("status", status)]).inc();
    }

    fn register(&self, registry: &mut Registry) {
        registry.register("requests", "Admitted requests", self.requests.clone());
        registry.register("preflights", "CORS preflights", self.preflights.clone());
        registry.register(
            "refusals",
            "Refused and failed requests",
            self.refusals.clone(),
        );
        registry.register("records", "Posted records", self.records.clone());
        registry.register(
            "write_duration_seconds",
            "The time from a post's body to its outcome",
            self.write_seconds.clone(),
        );
        registry.register("events", "Events sent to watchers", self.events.clone());
    }
}

pub(crate) fn start(
    listener: Box<dyn Listener>,
    service: &Arc<Service>,
    public: &PublicServer,
) -> Server {
    let has_cluster = Arc::new(AtomicBool::new(false));
    service.spawn(follow_cluster(
        Arc::clone(service),
        Arc::clone(&has_cluster),
    ));

    let monitor = Monitor {
        service: Arc::clone(service),
        usage: Box::new(public.usage()),
        has_cluster,
    };
    let guards = Guards {
        hosts: Vec::new(),
        hosts_advice: "",
        takes_any_host: |_| true,
    };
    Server::start(listener, monitor, Assets::default(), guards, &service.env)
}

async fn follow_cluster(service: Arc<Service>, has_cluster: Arc<AtomicBool>) {
    let admin = service.client.admin().timeout(CONTACT_TIMEOUT);
    let mut ready_until = Duration::ZERO;
    let mut has_failed = false;

    loop {
        let outcome = Box::pin(admin.cluster()).await;
        match &outcome {
            Err(error) if error.is_other_cluster() && !service.replaced.is_cancelled() => {
                tracing::warn!(%error, "another cluster has replaced the known one");
                service.replaced.cancel();
            }
            Err(error) if !has_failed => tracing::warn!(%error, "cannot reach the cluster"),
            Ok(_) if has_failed => tracing::info!("the cluster is reachable"),
            Ok(_) | Err(_) => {}
        }
        has_failed = outcome.is_err();

        let now = service.env.clock.now();
        if !has_failed {
            ready_until = now + SILENCE_MAX;
        }
        has_cluster.store(now < ready_until, Ordering::Relaxed);

        tokio::time::sleep(CONTACT_INTERVAL).await;
    }
}

struct Monitor {
    service: Arc<Service>,
    usage: Box<dyn Fn() -> PublicUsage + Send + Sync>,
    has_cluster: Arc<AtomicBool>,
}

impl Handler for Monitor {
    fn answer(&self, request: Request) -> BoxFuture<'_, Answer> {
        let document = match (request.path(), self.obstacle()) {
            ("/livez", _) | ("/readyz", None) => Document::new(StatusCode::OK, TEXT_TYPE, "ok\n"),
            ("/readyz", Some(obstacle)) => Document::new(
                StatusCode::SERVICE_UNAVAILABLE,
                TEXT_TYPE,
                format!("{obstacle}\n"),
            ),
            ("/metrics", _) => self.metrics(),
            _ => Document::error(
                StatusCode::NOT_FOUND,
                "not_found",
                "this port serves /livez, /readyz and /metrics",
            ),
        };

        Box::pin(std::future::ready(Answer::Document(document)))
    }
}

impl Monitor {
    /// Why the server is not ready.
    fn obstacle(&self) -> Option<&'static str> {
        if self.service.stopping.is_cancelled() {
            Some("it is stopping")
        } else if !self.service.tokens.verifier.has_keys() {
            Some("it has no keys to verify tokens with")
        } else if !self.has_cluster.load(Ordering::Relaxed) {
            Some("it cannot reach the cluster")
        } else {
            None
        }
    }

    fn metrics(&self) -> Document {
        let service = &self.service;
        let mut registry = Registry::with_prefix("floe_apps");
        service.metrics.register(&mut registry);
        registry.register(
            "ready",
            "Whether the server is ready",
            ConstGauge::new(i64::from(self.obstacle().is_none())),
        );

        let used = Family::<Label, Gauge>::default();
        let limit = Family::<Label, Gauge>::default();
        let report = |name: &'static str, used_now: usize, used_max: usize| {
            used.get_or_create(&[("budget", name)]).set(used_now as i64);
            limit
                .get_or_create(&[("budget", name)])
                .set(used_max as i64);
        };
        let report_budget = |name, budget: &Budget| report(name, budget.used(), budget.limit());

        let limits = &service.config.limits;
        let usage = (self.usage)();
        report("connections", usage.connections, limits.connections());
        report(
            "transfer_bytes",
            usage.transfer_bytes,
            limits.transfer_bytes(),
        );
        report_budget("streams", &service.budgets.streams);
        report_budget("watched_keys", &service.budgets.watched_keys);
        report_budget("watched_prefixes", &service.budgets.watched_prefixes);
        report_budget(
            "unacknowledged_bytes",
            &service.budgets.unacknowledged_bytes,
        );
        report_budget("backlog_bytes", &service.watches.backlog_bytes);

        if let Some(process) = service.env.spawn.process_usage() {
            report(
                "memory_bytes",
                process.resident_bytes as usize,
                limits.memory_bytes,
            );
            registry.register(
                "cpu_seconds",
                "The CPU time of the process",
                ConstCounter::new(process.cpu_time.as_secs_f64()),
            );
        }
        registry.register("budget_used", "How much of a limit is in use", used);
        registry.register("budget_limit", "The limit", limit);

        let mut text = String::new();
        encode(&mut text, &registry).expect("writing to memory cannot fail");
        Document::new(StatusCode::OK, METRICS_TYPE, text)
    }
}

/// Asks the private port at `addr` whether its server is ready.
///
/// # Errors
/// The server does not respond, or gives a reason why it is not ready.
pub async fn probe_readiness(addr: &str, env: &Env) -> io::Result<()> {
    let uri: Uri = format!("http://{addr}").parse().map_err(io::Error::other)?;
    let origin = Origin::of(&uri).ok_or(io::ErrorKind::InvalidInput)?;
    let request = Get {
        origin: &origin,
        path: "/readyz",
        accept: "text/plain",
        authorization: None,
        body_bytes_max: |_| Some(1 << 10),
    };

    let asking = async {
        let connection = env.net.connect(addr).await?;
        request
            .send(connection.stream)
            .await
            .map_err(io::Error::other)
    };
    let (status, body) = tokio::time::timeout(PROBE_TIMEOUT, asking).await??;

    if status != StatusCode::OK {
        return Err(io::Error::other(
            String::from_utf8_lossy(&body).trim().to_owned(),
        ));
    }
    Ok(())
}
