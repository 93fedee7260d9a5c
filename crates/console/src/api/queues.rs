//! Builds the API's JSON responses that list the queues and describe one.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_admin::gaps::{Gaps, NO_RESPONSE, Subject};
use floe_admin::queues::QueueDocument;
use floe_client::{Admin, Error, ErrorKind, GroupName, TopicId, TopicName};
use floe_model::ordering::OrderBy as _;
use floe_web::{Document, Request};
use futures::StreamExt as _;
use serde_json::{Value, json};

use super::Api;
use super::list::{ListPage, contains};
use super::outages::is_outage;
use super::queue_survey::SurveyedQueues;
use crate::error::ApiError;
use crate::snapshot::ClusterSnapshot;

/// A queue whose coordinator does not answer within this time is listed with unknown figures.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of queues that are described at the same time. A topic's page has the figures of only that many.
pub(super) const DESCRIBED_AT_ONCE: usize = 16;

impl Api {
    pub(super) async fn queues(&self, request: &Request) -> Result<Document, ApiError> {
        let admin = self.admin().await?;
        let snapshot = self.snapshot().await?;
        let search = request.parameter("search").unwrap_or_default();
        let sort = request.parameter("sort").unwrap_or_default();
        if !["", "name", "lag", "attention"].contains(&sort.as_str()) {
            return Err(ApiError::invalid("sort must be name, lag or attention"));
        }

        let all = admin.queues().await?;
        let found = Vec::from_iter(all.iter().filter(|name| contains(name.as_str(), &search)));
        let admin = admin.timeout(DESCRIBE_TIMEOUT);

        if sort == "lag" || sort == "attention" {
            let surveyed = self.survey_queues(&admin, &all).await;
            let gaps = surveyed_gaps(&snapshot, &found, &surveyed);
            let list = self.ranked_queues(request, found, &surveyed, sort == "attention")?;
            return Ok(self.report(&snapshot, &gaps, list));
        }

        let page = ListPage::of(request, &found, ToString::to_string)?;
        let mut loads = Vec::new();
        for name in page.rows.iter().map(ToString::to_string) {
            let admin = &admin;
            loads.push(async move { Box::pin(self.load_queue(admin, &name)).await });
        }
        let loaded: Vec<_> = futures::stream::iter(loads)
            .buffered(DESCRIBED_AT_ONCE)
            .collect()
            .await;

        let mut rows = Vec::new();
        let mut gaps = Gaps::default();
        for (name, described) in page.rows.iter().zip(loaded) {
            gaps.add_all(&gaps_of(name.as_str(), &described));
            rows.push(row(name.as_str(), described));
        }

        let list = json!({ "queues": rows, "total": found.len(), "next": page.next });
        Ok(self.report(&snapshot, &gaps, list))
    }

    /// A page of the queues `found`, in the order of their surveyed figures. Those that have none yet come last.
    fn ranked_queues(
        &self,
        request: &Request,
        mut found: Vec<&GroupName>,
        surveyed: &SurveyedQueues,
        by_attention: bool,
    ) -> Result<Value, ApiError> {
        found.order_by_key(|name| {
            let rank = surveyed.get(name.as_str()).map(|it| it.rank(by_attention));
            (rank.is_none(), rank)
        });
        let page = ListPage::of(request, &found, ToString::to_string)?;

        let now = self.poller.env.clock.now();
        let mut rows = Vec::new();
        for name in page.rows.iter().map(|it| it.as_str()) {
            let Some(queue) = surveyed.get(name) else {
                rows.push(json!({ "queue": name, "unknown": "not checked yet", "attention": [] }));
                continue;
            };

            if let Some(lag) = queue.lag {
                self.poller.memory.lock().note_queue_lag(now, name, lag);
            }
            rows.push(queue.row.clone());
        }

        let unchecked = found
            .iter()
            .filter(|it| !surveyed.contains_key(it.as_str()));
        Ok(json!({
            "queues": rows,
            "total": found.len(),
            "next": page.next,
            "unchecked": unchecked.count(),
        }))
    }

    pub(super) async fn queue(&self, name: &str) -> Result<Document, ApiError> {
        let admin = self.admin().await?;
        let snapshot = self.snapshot().await?;
        let mut queue = Box::pin(self.load_queue(&admin, name))
            .await
            .map_err(queue_error)?;
        queue.find_ages(self.poller.client().await?).await;

        let lags = self.poller.memory.lock().queue_lags(name);
        let mut document = json!(queue);
        document["history"] = json!(self.chart(lags, queue.counts.lag.map(|lag| lag as f64)));
        Ok(self.report(&snapshot, &queue.gaps, document))
    }

    /// The queues that read a topic and that the user may describe, with their figures in that topic. `None` if they
    /// are unknown.
    pub(super) async fn queues_of_topic(
        &self,
        admin: &Admin,
        topic_id: TopicId,
    ) -> Option<Vec<Value>> {
        // The local metadata only saves describing every queue. The cluster decides which ones the user sees.
        let state = self.poller.broker.metadata_state();
        let mut names = Vec::from_iter(
            state
                .shares()
                .of_topic(&topic_id)
                .map(|(name, _)| name.clone()),
        );
        if !names.is_empty() {
            let visible = admin.queues().await.ok()?;
            names.retain(|name| visible.binary_search(name).is_ok());
        }

        let others = names.split_off(names.len().min(DESCRIBED_AT_ONCE));
        let describe = |name: GroupName| async move {
            let described = admin.describe_queue(name.as_str()).await.map(|mut queue| {
                queue.topics.retain(|topic| topic.topic_id == topic_id);
                QueueDocument::from(&queue)
            });
            row(name.as_str(), described)
        };

        let mut rows = futures::future::join_all(names.into_iter().map(describe)).await;
        for name in others {
            rows.push(
                json!({ "queue": name.as_str(), "unknown": "the topic has too many queues" }),
            );
        }
        Some(rows)
    }

    /// The first queues that have this dead-letter topic, of those whose settings the user may describe. `None` if they
    /// are unknown.
    pub(super) async fn queues_with_dead_letters_in(
        &self,
        admin: &Admin,
        topic: &TopicName,
    ) -> Option<Vec<Value>> {
        let state = self.poller.broker.metadata_state();
        let shares = state.shares();
        let mut names = Vec::from_iter(shares.names().cloned());
        names.retain(|name| shares.settings(name).dead_letter_topic.as_ref() == Some(topic));
        if !names.is_empty() {
            let visible = admin.queues().await.ok()?;
            names.retain(|name| visible.binary_search(name).is_ok());
        }

        let mut loads = Vec::new();
        for name in names.iter().take(DESCRIBED_AT_ONCE) {
            loads.push(Box::pin(QueueDocument::load(admin, name.as_str())));
        }
        let mut rows = Vec::new();
        for loaded in futures::future::join_all(loads).await {
            let queue = loaded.ok()?;
            if queue.dead_letter_topic.is_some() {
                let name = queue.queue.clone();
                rows.push(row(&name, Ok(queue)));
            }
        }
        Some(rows)
    }

    /// Describes a queue, and adds its lag to its chart.
    async fn load_queue(&self, admin: &Admin, name: &str) -> Result<QueueDocument, Error> {
        let queue = QueueDocument::load(admin, name).await?;
        if let Some(lag) = queue.counts.lag {
            let now = self.poller.env.clock.now();
            self.poller.memory.lock().note_queue_lag(now, name, lag);
        }

        Ok(queue)
    }
}

/// What the cached figures of the queues `found` lack. They may be older than an outage that the snapshot shows.
fn surveyed_gaps(
    snapshot: &ClusterSnapshot,
    found: &[&GroupName],
    surveyed: &SurveyedQueues,
) -> Gaps {
    let queues = Vec::from_iter(found.iter().filter_map(|name| surveyed.get(name.as_str())));
    let read = queues.iter().flat_map(|queue| &queue.topics);
    let read = BTreeSet::from_iter(read.map(String::as_str));

    let mut gaps = Gaps::default();
    for topic in &snapshot.topics {
        if read.contains(topic.name.as_str()) {
            gaps.add_missing_offsets(topic, &snapshot.ends);
        }
    }
    for queue in queues {
        gaps.add_all(&queue.gaps);
    }
    gaps
}

/// What the figures of a queue lack.
pub(super) fn gaps_of(name: &str, described: &Result<QueueDocument, Error>) -> Gaps {
    let mut gaps = Gaps::default();
    match described {
        Ok(queue) => gaps.add_all(&queue.gaps),
        Err(error) if is_outage(error) => gaps.add(Subject::Queue(name.to_owned()), NO_RESPONSE),
        Err(_) => {}
    }
    gaps
}

/// A queue as lists show it.
pub(super) fn row(name: &str, described: Result<QueueDocument, Error>) -> Value {
    let gaps = gaps_of(name, &described);
    let row = match described {
        Ok(queue) => json!(QueueDocument {
            settings: Vec::new(),
            partitions: Vec::new(),
            ..queue
        }),
        Err(error) => json!({ "queue": name, "unknown": error.to_string() }),
    };

    json!(gaps.mark_row(row))
}

pub(super) fn queue_error(error: Error) -> ApiError {
    if error.kind() == ErrorKind::NotFound && error.topic().is_none() {
        return ApiError::from(error).next("floe queue list");
    }

    error.into()
}
