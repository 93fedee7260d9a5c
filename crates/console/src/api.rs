//! Routes the requests of the JSON API, and adds the fields that all its documents share.

mod access;
mod access_changes;
mod backups;
mod cluster;
mod dead_letters;
mod estimated_rates;
mod groups;
mod list;
mod mirrors;
mod nodes;
pub(crate) mod outages;
mod produce;
pub(crate) mod queue_changes;
mod queue_survey;
mod queues;
pub(crate) mod schema_changes;
mod schemas;
pub(crate) mod topic_defaults;
mod topics;
mod transactions;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use floe_access::Principal;
use floe_admin::gaps::{Gaps, Subject};
use floe_broker::{Broker, OpenSession};
use floe_client::{
    Admin, ClientBuilder, NodeId, NodeInfo, PieceReader, PooledWriter, ProducerPool,
};
use floe_env::{Env, RuntimeThread};
use floe_web::{Answer, Document, Request, StatusCode};
use futures::FutureExt as _;
use serde_json::{Value, json};
use tokio::sync::{OnceCell, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::error::ApiError;
use crate::history::ending_with;
use crate::latest::Watches;
use crate::live::LiveThread;
use crate::query::parameter;
use crate::snapshot::{ClusterSnapshot, Poller};
use crate::{ConsoleOptions, search};

/// The maximum number of concurrent record streams.
const STREAMS_MAX: usize = 64;

/// Every path, as `GET /api/v1` lists them.
const PATHS: [&str; 47] = [
    "GET /api/v1/cluster",
    "GET /api/v1/traffic",
    "GET /api/v1/nodes/N",
    "GET /api/v1/nodes/N/partitions",
    "GET /api/v1/nodes/N/settings",
    "GET /api/v1/topics",
    "GET /api/v1/topics/T",
    "GET /api/v1/topics/T/records",
    "GET /api/v1/topics/T/records/P/OFFSET",
    "GET /api/v1/topics/T/latest",
    "GET /api/v1/topics/T/schemas",
    "GET /api/v1/topic-defaults",
    "GET /api/v1/groups",
    "GET /api/v1/group?name=G",
    "GET /api/v1/transactions",
    "GET /api/v1/queues",
    "GET /api/v1/queue?name=Q",
    "GET /api/v1/queue/dead-letters?name=Q",
    "GET /api/v1/backups",
    "GET /api/v1/mirrors",
    "GET /api/v1/schemas",
    "GET /api/v1/schema?subject=S",
    "GET /api/v1/users",
    "GET /api/v1/acls",
    "GET /api/v1/quotas",
    "POST /api/v1/topics",
    "PATCH /api/v1/topics/T",
    "DELETE /api/v1/topics/T",
    "POST /api/v1/topics/T/records",
    "POST /api/v1/topics/T/trim",
    "PATCH /api/v1/topic-defaults",
    "POST /api/v1/group/seek",
    "DELETE /api/v1/group?name=G",
    "POST /api/v1/queues",
    "POST /api/v1/queue/purge",
    "POST /api/v1/queue/reset",
    "POST /api/v1/queue/redrive",
    "POST /api/v1/schemas",
    "POST /api/v1/leaders",
    "POST /api/v1/users",
    "PATCH /api/v1/user?name=U",
    "DELETE /api/v1/user?name=U",
    "PATCH /api/v1/acls",
    "GET /livez",
    "GET /readyz",
    "GET /stopz",
    "GET /metrics",
];

/// What all users of a console share.
#[derive(Clone)]
pub(crate) struct Shared {
    /// Cancelled when the console shuts down.
    pub(crate) stop: CancellationToken,
    pub(crate) producers: ProducerPool,
    /// Held while a redrive runs.
    pub(crate) redrive_turn: Arc<tokio::sync::Mutex<()>>,
    pub(crate) tracker: TaskTracker,
    /// Runs the watches of keys for authenticated users. It starts with the first one.
    pub(crate) watch_thread: Arc<OnceLock<Option<RuntimeThread>>>,
    pub(crate) live_thread: Arc<LiveThread>,
}

/// Answers everything under `/api/v1` for one user. Every request and stream holds it, and its tasks end with it.
pub(crate) struct Api {
    pub(crate) options: ConsoleOptions,
    pub(crate) poller: Arc<Poller>,
    pub(crate) pieces: OnceCell<PieceReader>,
    /// Limits concurrent searches, because they read a lot of data.
    pub(crate) searches: Semaphore,
    pub(crate) streams: Arc<Semaphore>,
    pub(crate) watches: Arc<Watches>,
    pub(crate) stop: CancellationToken,
    /// `None` for anonymous users.
    pub(crate) session: Option<OpenSession>,
    /// Cancelled when the user is deleted, or the token expires.
    pub(crate) session_ended: CancellationToken,
    pub(crate) shared: Shared,
    paused_redrives: dead_letters::PausedRedrives,
    queue_survey: watch::Sender<queue_survey::QueueSurvey>,
    writer: OnceLock<PooledWriter>,
    node: NodeId,
}

impl Drop for Api {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Api {
    /// Creates the API for one user of the web console, and starts the task that polls the cluster with that user's
    /// credentials.
    pub(crate) fn start(
        broker: &Broker,
        options: ConsoleOptions,
        env: &Env,
        login: ClientBuilder,
        session: Option<OpenSession>,
        shared: &Shared,
    ) -> Self {
        let session_ended = session.as_ref().map(|session| session.ended().clone());
        let session_ended = session_ended.unwrap_or_default();

        let poller = Poller::new(broker.clone(), &options, login, env.clone());
        let poller = Arc::new(poller);
        let api = Self {
            options,
            pieces: OnceCell::new(),
            searches: Semaphore::new(search::AT_ONCE),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            watches: Arc::default(),
            stop: shared.stop.child_token(),
            session,
            session_ended: session_ended.clone(),
            shared: shared.clone(),
            paused_redrives: dead_letters::PausedRedrives::default(),
            queue_survey: watch::Sender::default(),
            writer: OnceLock::new(),
            node: broker.node_id(),
            poller: Arc::clone(&poller),
        };
        api.spawn(async move {
            session_ended.run_until_cancelled(poller.run()).await;
        });
        api
    }

    /// Starts a task that stops when this value is dropped, or the console shuts down.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        let task = async move {
            // Callers accept that the task can be cancelled at any point.
            let _finished = stop.run_until_cancelled(task).await;
        };
        // The tracker joins it.
        drop(
            self.poller
                .env
                .spawn
                .task(self.shared.tracker.track_future(task)),
        );
    }

    /// Handles a request. `path` is the part after `/api/v1`.
    pub(crate) async fn answer(
        self: &Arc<Self>,
        principal: &Principal,
        request: &Request,
        path: &[&str],
    ) -> Result<Answer, ApiError> {
        // Trait objects keep the compiler from merging all routes into one function, which it optimizes slowly.
        if !request.is_read_only() {
            self.check_changes()?;
            crate::changes::check_preview(request)?;
            if let Some(route) = access_changes::Route::of(request.method(), path) {
                let changed = self.change_access(principal, request, route).boxed();
                return changed.await.map(Answer::from);
            }
            return self.change(request, path).boxed().await.map(Answer::from);
        }
        if let ["topics", topic, "records", place @ ..] = path {
            self.check_records()?;
            return match place {
                [] if request.wants_events() => Ok(self.live(request, topic).boxed().await),
                [] => self.records(request, topic).boxed().await.map(Answer::from),
                [partition, offset] => self
                    .record(request, topic, partition, offset)
                    .boxed()
                    .await
                    .map(Answer::from),
                _ => Err(no_such_path(path)),
            };
        }
        if let ["topics", topic, "latest"] = path {
            self.check_records()?;
            return self.latest(principal, request, topic).boxed().await;
        }
        let document = match path {
            [] | [""] => Document::json(StatusCode::OK, &json!({ "paths": PATHS[..] })),
            ["cluster"] => self.cluster(principal).boxed().await?,
            ["traffic"] => self.traffic().boxed().await?,
            ["nodes", node] => self.node(node).boxed().await?,
            ["nodes", node, "partitions"] => self.node_partitions(request, node).boxed().await?,
            ["nodes", node, "settings"] => self.node_settings(node).boxed().await?,
            ["topics"] => self.topics(request).boxed().await?,
            ["topics", topic] => self.topic(topic).boxed().await?,
            ["topics", topic, "schemas"] => self.topic_subjects(topic).boxed().await?,
            ["topic-defaults"] => self.topic_defaults().boxed().await?,
            ["groups"] => self.groups(request).boxed().await?,
            ["group"] => {
                self.group(request, &parameter(request, "name")?)
                    .boxed()
                    .await?
            }
            ["transactions"] => self.transactions().boxed().await?,
            ["queues"] => self.queues(request).boxed().await?,
            ["queue"] => self.queue(&parameter(request, "name")?).boxed().await?,
            ["queue", "dead-letters"] => self.dead_letters(request).boxed().await?,
            ["mirrors"] => self.mirrors().boxed().await?,
            ["schemas"] => self.subjects(request).boxed().await?,
            ["schema"] => self.subject(request).boxed().await?,
            ["backups"] => self.backups(request).boxed().await?,
            ["users"] => self.users(request).boxed().await?,
            ["acls"] => self.acls(request).boxed().await?,
            ["quotas"] => self.quotas(request).boxed().await?,
            _ => return Err(no_such_path(path)),
        };
        Ok(document.into())
    }

    fn check_records(&self) -> Result<(), ApiError> {
        match self.options.records {
            true => Ok(()),
            false => {
                let error = "viewing records is disabled on this node";
                let refusal = ApiError::new(StatusCode::FORBIDDEN, "records_off", error);
                Err(refusal.next("floe serve --set http.records=true"))
            }
        }
    }

    fn check_changes(&self) -> Result<(), ApiError> {
        match self.options.changes {
            true => Ok(()),
            false => {
                let error = "changes over HTTP are disabled on this node";
                let refusal = ApiError::new(StatusCode::FORBIDDEN, "changes_off", error);
                Err(refusal.next("floe serve --set http.changes=true"))
            }
        }
    }

    pub(crate) async fn snapshot(&self) -> Result<Arc<ClusterSnapshot>, ApiError> {
        self.poller.snapshot().await.map_err(|error| match error {
            Some(error) => ApiError::from(error),
            None => {
                let error = "the cluster has not answered yet; try again in a moment";
                ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error)
            }
        })
    }

    pub(crate) async fn admin(&self) -> Result<Admin, ApiError> {
        self.poller.admin().await.map_err(ApiError::from)
    }

    /// Converts chart points to pairs of epoch milliseconds and a rounded value. The line ends at `current`, the
    /// value that the page shows beside the chart.
    fn chart(&self, points: Vec<(Duration, f64)>, current: Option<f64>) -> Vec<(i64, f64)> {
        let (now, now_ms) = (self.poller.env.clock.now(), self.poller.env.clock.wall_ms());
        let ago_ms = |at: Duration| i64::try_from(now.saturating_sub(at).as_millis()).unwrap_or(0);
        let points = ending_with(points, now, current).into_iter();
        let points =
            points.map(|(at, figure)| (now_ms - ago_ms(at), (figure * 10.0).round() / 10.0));
        points.collect()
    }

    /// Like [`Self::report`], for a response that needs only the metadata.
    fn document(&self, snapshot: &ClusterSnapshot, value: Value) -> Document {
        self.report(snapshot, &Gaps::default(), value)
    }

    /// Adds to `value` the fields that all API responses share: this node's current time, the time of the cluster
    /// snapshot, which actions the console allows, and what could not be asked.
    fn report(&self, snapshot: &ClusterSnapshot, own_gaps: &Gaps, mut value: Value) -> Document {
        let now_ms = self.poller.env.clock.wall_ms();
        let mut gaps = Gaps::of_cluster(&snapshot.cluster);
        if let Some(reason) = snapshot.outdated(now_ms) {
            gaps.add(Subject::Node(self.node), reason);
        }
        gaps.add_all(own_gaps);

        if let Value::Object(fields) = &mut value {
            fields.insert("time_ms".to_owned(), now_ms.into());
            fields.insert("looked_at_ms".to_owned(), snapshot.at_ms.into());
            fields.insert("answered_by".to_owned(), self.node.0.into());
            let ConsoleOptions {
                records, changes, ..
            } = &self.options;
            let allows = json!({ "records": records, "changes": changes });
            fields.insert("allows".to_owned(), allows);
        }
        Document::json(StatusCode::OK, &gaps.mark(value))
    }
}

pub(crate) fn no_such_path(path: &[&str]) -> ApiError {
    let error = format!("no such path: /api/v1/{}; see docs/http.md", path.join("/"));
    ApiError::new(StatusCode::NOT_FOUND, "not_found", error)
}

pub(crate) fn alive(snapshot: &ClusterSnapshot) -> Vec<NodeInfo> {
    let alive = snapshot.cluster.nodes.iter().filter(|node| node.alive);
    alive.cloned().collect()
}
