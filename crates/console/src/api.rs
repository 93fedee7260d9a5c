//! The JSON API: which path is answered by what, and the documents about the cluster, its nodes, topics
//! and groups.

use std::sync::Arc;
use std::time::Duration;

use floe_access::Secret;
use floe_broker::Broker;
use floe_client::{
    Admin, GroupDescription, NodeId, NodeInfo, PartitionInfo, PartitionKey, PieceReader, TopicInfo,
};
use floe_env::Env;
use floe_web::{Answer, Document, Request, StatusCode};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::{OnceCell, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::behind::GroupLag;
use crate::documents::{
    GroupDocument, GroupRow, NodeRow, PartitionRow, StatusDocument, TopicDocument, TopicRow,
    oldest_unread, phase_name, stopped_without,
};
use crate::look::{GroupLook, Look, Looker, ask_ends};
use crate::refusal::Refusal;
use crate::{ConsoleOptions, search};

/// Rows of a list, unless told otherwise, and at most.
const ROWS: usize = 50;
const ROWS_MAX: usize = 200;
/// Rows of the short lists on the first page.
const FIRST_ROWS: usize = 10;
/// Partitions that are named of those that stop with a node.
const STOPPED_NAMED: usize = 50;
/// Record streams at a time.
const STREAMS_MAX: usize = 64;

/// Every path, as `GET /api/v1` lists them.
const PATHS: [&str; 20] = [
    "GET /api/v1/cluster",
    "GET /api/v1/nodes/N",
    "GET /api/v1/topics",
    "GET /api/v1/topics/T",
    "GET /api/v1/topics/T/records",
    "GET /api/v1/topics/T/records/P/OFFSET",
    "GET /api/v1/groups",
    "GET /api/v1/group?name=G",
    "POST /api/v1/topics",
    "PATCH /api/v1/topics/T",
    "DELETE /api/v1/topics/T",
    "POST /api/v1/topics/T/records",
    "POST /api/v1/topics/T/trim",
    "POST /api/v1/group/seek",
    "DELETE /api/v1/group?name=G",
    "POST /api/v1/leaders",
    "GET /livez",
    "GET /readyz",
    "GET /stopz",
    "GET /metrics",
];

/// Answers everything under `/api/v1`.
pub(crate) struct Api {
    pub(crate) options: ConsoleOptions,
    pub(crate) looker: Arc<Looker>,
    pub(crate) pieces: OnceCell<PieceReader>,
    /// Searches at a time: they read much.
    pub(crate) searches: Semaphore,
    pub(crate) streams: Arc<Semaphore>,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    node: NodeId,
}

impl Api {
    /// Begins to wait for somebody who looks, and logs in as whom he proved to be.
    pub(crate) fn start(
        broker: &Broker,
        options: ConsoleOptions,
        env: &Env,
        login: Option<(String, Secret)>,
        stop: &CancellationToken,
        tasks: &TaskTracker,
    ) -> Self {
        let looker = Looker::new(options.client_addr.clone(), login, env.clone());
        let looker = Arc::new(looker);
        let api = Self {
            options,
            pieces: OnceCell::new(),
            searches: Semaphore::new(search::AT_ONCE),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            stop: stop.clone(),
            tasks: tasks.clone(),
            node: broker.node_id(),
            looker: Arc::clone(&looker),
        };
        api.spawn(looker.run());
        api
    }

    /// Starts a task that ends with the console.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        let task = async move {
            // Stopping in the middle is what the caller agreed to.
            let _finished = stop.run_until_cancelled(task).await;
        };
        // The tracker joins it.
        drop(self.looker.env.spawn.task(self.tasks.track_future(task)));
    }

    /// The answer to `path`, which stands behind `/api/v1`.
    pub(crate) async fn answer(&self, request: &Request, path: &[&str]) -> Result<Answer, Refusal> {
        if !request.is_question() {
            self.check_changes()?;
            return Box::pin(self.change(request, path)).await.map(Answer::from);
        }
        if let ["topics", topic, "records", place @ ..] = path {
            self.check_records()?;
            return match place {
                [] if request.wants_events() => Ok(Box::pin(self.live(request, topic)).await),
                [] => Box::pin(self.records(request, topic))
                    .await
                    .map(Answer::from),
                [partition, offset] => self
                    .record(request, topic, partition, offset)
                    .await
                    .map(Answer::from),
                _ => Err(no_such_path(path)),
            };
        }
        let document = match path {
            [] | [""] => Document::json(StatusCode::OK, &json!({ "paths": PATHS })),
            ["cluster"] => self.cluster().await?,
            ["nodes", node] => self.node(node).await?,
            ["topics"] => self.topics(request).await?,
            ["topics", topic] => self.topic(topic).await?,
            ["groups"] => self.groups(request).await?,
            ["group"] => self.group(&parameter(request, "name")?).await?,
            _ => return Err(no_such_path(path)),
        };
        Ok(document.into())
    }

    fn check_records(&self) -> Result<(), Refusal> {
        match self.options.records {
            true => Ok(()),
            false => {
                let error = "this node shows no records";
                let refusal = Refusal::new(StatusCode::FORBIDDEN, "records_off", error);
                Err(refusal.next("floe serve --set http.records=true"))
            }
        }
    }

    fn check_changes(&self) -> Result<(), Refusal> {
        match self.options.changes {
            true => Ok(()),
            false => {
                let error = "this node takes no changes over HTTP";
                let refusal = Refusal::new(StatusCode::FORBIDDEN, "changes_off", error);
                Err(refusal.next("floe serve --set http.changes=true"))
            }
        }
    }

    pub(crate) async fn look(&self) -> Result<Arc<Look>, Refusal> {
        self.looker.look().await.map_err(|error| match error {
            Some(error) => Refusal::from(error),
            None => {
                let error = "the cluster has not answered yet: ask again in a moment";
                Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error)
            }
        })
    }

    pub(crate) async fn admin(&self) -> Result<Admin, Refusal> {
        self.looker.admin().await.map_err(Refusal::from)
    }

    async fn cluster(&self) -> Result<Document, Refusal> {
        let look = self.look().await?;
        let nodes = look.nodes.iter().map(|node| NodeView::new(&look, node));
        let mut behind: Vec<_> = look.groups.iter().collect();
        behind.sort_by_key(|group| rank(group));
        let mut busiest: Vec<_> = look.topics.iter().collect();
        busiest.sort_by(|a, b| rate(&look, b).total_cmp(&rate(&look, a)));
        let groups = behind.into_iter().take(FIRST_ROWS).map(GroupView::new);
        let topics = busiest.into_iter().take(FIRST_ROWS);
        let topics = topics.map(|topic| TopicView::new(&look, topic));
        let status = StatusDocument::new(&look.cluster, &look.topics, &look.nodes, &look.diagnosis);
        Ok(self.document(
            &look,
            json!({
                "summary": look.summary,
                "status": status,
                "diagnosis": look.diagnosis,
                "nodes": nodes.collect::<Vec<_>>(),
                "groups": groups.collect::<Vec<_>>(),
                "groups_total": look.groups.len(),
                "groups_missing": look.groups_missing,
                "topics": topics.collect::<Vec<_>>(),
            }),
        ))
    }

    async fn node(&self, id: &str) -> Result<Document, Refusal> {
        let id: u32 = id
            .parse()
            .map_err(|_| Refusal::invalid("a node has a number"))?;
        let look = self.look().await?;
        let node = look.nodes.iter().find(|node| node.id == id);
        let missing = || {
            let error = format!("no such node: {id}");
            Refusal::new(StatusCode::NOT_FOUND, "not_found", error).next("floe cluster nodes")
        };
        let node = NodeView::new(&look, node.ok_or_else(missing)?);
        let stopped = stopped_without(&look.topics, NodeId(id)).take(STOPPED_NAMED);
        let stopped = stopped
            .map(|(topic, partition)| json!({ "topic": topic.name, "partition": partition.0 }));
        let document = json!({ "node": node, "stopped": stopped.collect::<Vec<_>>() });
        Ok(self.document(&look, document))
    }

    async fn topics(&self, request: &Request) -> Result<Document, Refusal> {
        let look = self.look().await?;
        let search = request.parameter("search").unwrap_or_default();
        let found = look.topics.iter();
        let mut found: Vec<_> = found
            .filter(|topic| contains(topic.name.as_str(), &search))
            .collect();
        let sort = request.parameter("sort").unwrap_or_default();
        match sort.as_str() {
            "" | "name" => {}
            "rate" => found.sort_by(|a, b| rate(&look, b).total_cmp(&rate(&look, a))),
            "partitions" => found.sort_by_key(|topic| usize::MAX - topic.partitions.len()),
            _ => return Err(Refusal::invalid("sort is name, rate or partitions")),
        }
        let page = Page::of(request, &found, |topic| topic.name.to_string())?;
        let rows = page.rows.iter().map(|topic| TopicView::new(&look, topic));
        let rows: Vec<_> = rows.collect();
        Ok(self.document(
            &look,
            json!({ "topics": rows, "total": found.len(), "next": page.next }),
        ))
    }

    async fn topic(&self, name: &str) -> Result<Document, Refusal> {
        let admin = self.admin().await?;
        let info = admin.describe_topic(name).await?;
        let look = self.look().await?;
        let ends = ask_ends(&admin, &alive(&look), std::slice::from_ref(&info)).await;
        let mut document = TopicDocument::new(&info);
        for row in &mut document.partitions {
            let partition = floe_client::PartitionIndex(row.partition);
            let topic_id = info.topic_id;
            let end = ends.get(&PartitionKey {
                topic_id,
                partition,
            });
            row.high_watermark = end.copied().or(row.high_watermark);
        }
        let groups = look.groups.iter().filter_map(|group| {
            let (lag, lag_ms) = *group.topics.get(&info.topic_id)?;
            let mut view = GroupView::new(group);
            (view.behind.lag, view.behind.lag_ms) = (lag, lag_ms);
            Some(view)
        });
        let history = self.looker.memory.lock().rates(&info.topic_id);
        Ok(self.document(
            &look,
            json!({
                "topic": document,
                "records": records(&document.partitions),
                "records_per_s": look.rates.get(&info.topic_id),
                "history": self.chart(history.into_iter()),
                "groups": groups.collect::<Vec<_>>(),
            }),
        ))
    }

    async fn groups(&self, request: &Request) -> Result<Document, Refusal> {
        let look = self.look().await?;
        let search = request.parameter("search").unwrap_or_default();
        let found = look.groups.iter();
        let mut found: Vec<_> = found
            .filter(|group| contains(group.group.as_str(), &search))
            .collect();
        let sort = request.parameter("sort").unwrap_or_default();
        match sort.as_str() {
            "" | "lag" => found.sort_by_key(|group| rank(group)),
            "name" => {}
            _ => return Err(Refusal::invalid("sort is lag or name")),
        }
        let page = Page::of(request, &found, |group| group.group.to_string())?;
        let rows: Vec<_> = page
            .rows
            .iter()
            .map(|group| GroupView::new(group))
            .collect();
        Ok(self.document(
            &look,
            json!({
                "groups": rows,
                "total": found.len(),
                "next": page.next,
                "groups_missing": look.groups_missing,
            }),
        ))
    }

    async fn group(&self, name: &str) -> Result<Document, Refusal> {
        let admin = self.admin().await?;
        let look = self.look().await?;
        let seen = look
            .groups
            .iter()
            .find(|group| group.group.as_str() == name);
        let admin = admin.timeout(Duration::from_secs(2));
        let group: GroupDescription = match (admin.describe_group(name).await, seen) {
            (Ok(group), _) => group,
            (Err(error), Some(seen)) if error.is_retriable() => {
                // Known, but nobody can tell now where it is: that is worth showing.
                let mut view = GroupView::new(seen);
                view.behind =
                    GroupLag::unknown(format!("its coordinator does not answer: {error}"));
                let document = json!({ "group": null, "behind": view, "history": [] });
                return Ok(self.document(&look, document));
            }
            (Err(error), _) => return Err(Refusal::from(error)),
        };
        let ends = ask_ends(&admin, &alive(&look), &look.topics).await;
        let mut document = GroupDocument::new(&group, &look.topics, &ends);
        let now_ms = self.looker.env.clock.wall_ms();
        oldest_unread(
            &admin,
            &look.cluster.nodes,
            &look.topics,
            &mut document,
            now_ms,
        )
        .await;
        let history = {
            let memory = self.looker.memory.lock();
            let past = memory.groups.get(&group.group);
            let points = past.map(|past| past.points.history.clone());
            points.unwrap_or_default()
        };
        let history = history
            .into_iter()
            .map(|(at, point)| (at, point.lag as f64));
        Ok(self.document(
            &look,
            json!({
                "group": document,
                "behind": seen.map(GroupView::new),
                "history": self.chart(history),
            }),
        ))
    }

    /// Pairs of a time, ms since the epoch, and a figure.
    fn chart(&self, points: impl Iterator<Item = (Duration, f64)>) -> Vec<(i64, f64)> {
        let (now, now_ms) = (self.looker.env.clock.now(), self.looker.env.clock.wall_ms());
        let ago_ms = |at: Duration| i64::try_from(now.saturating_sub(at).as_millis()).unwrap_or(0);
        let points =
            points.map(|(at, figure)| (now_ms - ago_ms(at), (figure * 10.0).round() / 10.0));
        points.collect()
    }

    /// `value` with what every document has: the time of this node, and how old the figures are.
    fn document(&self, look: &Look, mut value: Value) -> Document {
        if let Value::Object(fields) = &mut value {
            let now_ms = self.looker.env.clock.wall_ms();
            fields.insert("time_ms".to_owned(), now_ms.into());
            fields.insert("looked_at_ms".to_owned(), look.at_ms.into());
            fields.insert("answered_by".to_owned(), self.node.0.into());
            let ConsoleOptions {
                records, changes, ..
            } = &self.options;
            let allows = json!({ "records": records, "changes": changes });
            fields.insert("allows".to_owned(), allows);
        }
        Document::json(StatusCode::OK, &value)
    }
}

pub(crate) fn no_such_path(path: &[&str]) -> Refusal {
    let error = format!("no such path: /api/v1/{}; see docs/http.md", path.join("/"));
    Refusal::new(StatusCode::NOT_FOUND, "not_found", error)
}

/// A parameter that must be there.
pub(crate) fn parameter(request: &Request, name: &str) -> Result<String, Refusal> {
    let missing = || Refusal::invalid(format!("the parameter '{name}' is missing"));
    request.parameter(name).ok_or_else(missing)
}

/// A number in the query.
pub(crate) fn number(request: &Request, name: &str) -> Result<Option<usize>, Refusal> {
    let parse = |text: String| {
        let number = text.parse().ok();
        number.ok_or_else(|| Refusal::invalid(format!("{name} must be a number, not '{text}'")))
    };
    request.parameter(name).map(parse).transpose()
}

pub(crate) fn alive(look: &Look) -> Vec<NodeInfo> {
    let alive = look.cluster.nodes.iter().filter(|node| node.alive);
    alive.cloned().collect()
}

fn contains(name: &str, search: &str) -> bool {
    name.to_lowercase().contains(&search.to_lowercase())
}

/// One page of a list. It goes on behind the last row that was shown, wherever that stands by now.
struct Page<T> {
    rows: Vec<T>,
    next: Option<String>,
}

impl<T: Copy> Page<T> {
    fn of(request: &Request, all: &[T], name: fn(&T) -> String) -> Result<Self, Refusal> {
        let limit = number(request, "limit")?.unwrap_or(ROWS).clamp(1, ROWS_MAX);
        let begin = match request.parameter("after") {
            None => 0,
            Some(after) => {
                let place = all.iter().position(|row| name(row) == after);
                let gone = || Refusal::invalid("'after' names no row any more: begin again");
                place.ok_or_else(gone)? + 1
            }
        };
        let rows: Vec<_> = all[begin..].iter().take(limit).copied().collect();
        let has_more = begin + rows.len() < all.len();
        let next = rows.last().filter(|_| has_more).map(name);
        Ok(Self { rows, next })
    }
}

/// Groups that are behind by the most time come first, then unknown ones, and unused ones at the end.
fn rank(group: &GroupLook) -> (u8, i64, i64) {
    let GroupLag { lag, lag_ms, .. } = &group.behind;
    let (lag, lag_ms) = (lag.unwrap_or(0), lag_ms.unwrap_or(0));
    let class = match group.behind.lag {
        _ if group.is_unused => 3,
        None => 1,
        Some(0) => 2,
        Some(_) => 0,
    };
    (class, -lag_ms, -lag)
}

fn rate(look: &Look, topic: &TopicInfo) -> f64 {
    look.rates.get(&topic.topic_id).copied().unwrap_or(-1.0)
}

/// Records that are there now; `None` where an end is not known.
fn records(partitions: &[PartitionRow]) -> Option<i64> {
    let kept = partitions
        .iter()
        .map(|row| Some(row.high_watermark? - row.log_start_offset.unwrap_or(0)));
    kept.sum()
}

/// A node, with what others know of it.
#[derive(Serialize)]
struct NodeView<'a> {
    #[serde(flatten)]
    row: &'a NodeRow,
    silent_ms: Option<u64>,
    build: Option<&'a str>,
    disk_size_bytes: Option<u64>,
    disk_free_bytes: Option<u64>,
    clock_offset_ms: Option<i64>,
    /// Partitions that stop if it dies now.
    stopped_without: usize,
}

impl<'a> NodeView<'a> {
    fn new(look: &'a Look, row: &'a NodeRow) -> Self {
        let state = look.states.iter().find(|state| state.node.0 == row.id);
        Self {
            row,
            silent_ms: state.map(|state| state.silent_ms),
            build: state.and_then(|state| state.build.as_deref()),
            disk_size_bytes: state.and_then(|state| state.disk_size_bytes),
            disk_free_bytes: state.and_then(|state| state.disk_free_bytes),
            clock_offset_ms: state.and_then(|state| state.clock_offset_ms),
            stopped_without: stopped_without(&look.topics, NodeId(row.id)).count(),
        }
    }
}

/// A topic in a list, with what is going on in it.
#[derive(Serialize)]
struct TopicView {
    #[serde(flatten)]
    row: TopicRow,
    records: Option<i64>,
    records_per_s: Option<f64>,
}

impl TopicView {
    fn new(look: &Look, topic: &TopicInfo) -> Self {
        let kept = |info: &PartitionInfo| {
            let end = look.ends.get(&PartitionKey {
                topic_id: topic.topic_id,
                partition: info.partition,
            })?;
            Some(end - info.log_start_offset.map_or(0, |start| start.0))
        };
        Self {
            row: TopicRow::new(topic),
            records: topic.partitions.iter().map(kept).sum(),
            records_per_s: look.rates.get(&topic.topic_id).copied(),
        }
    }
}

/// A group in a list, with how far it is behind.
#[derive(Serialize)]
struct GroupView {
    #[serde(flatten)]
    row: GroupRow,
    #[serde(flatten)]
    behind: GroupLag,
    unused: bool,
}

impl GroupView {
    fn new(group: &GroupLook) -> Self {
        Self {
            row: GroupRow {
                group: group.group.to_string(),
                phase: phase_name(group.phase),
                members: group.members,
            },
            behind: group.behind.clone(),
            unused: group.is_unused,
        }
    }
}
