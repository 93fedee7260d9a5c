//! Handles the API requests that create, purge and reset a queue. They plan and count as `floe queue` does.
//!
//! Invariants:
//! - A request with `at_most` passes none of those offsets, so a confirmed preview keeps the jobs that arrived after it.
//! - A response counts the jobs as of its own request, which shows whether more were discarded than a preview announced.
//! - An error says that nothing was changed only if no change was sent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_admin::offsets::LogPosition;
use floe_admin::queues::{
    DeadLetterTopic, NewQueue, PlannedTopics, QueueChecker, QueueImpact, QueueMove,
    QueueProblemRow, count_new_jobs, queue_settings,
};
use floe_broker::api::{DEAD_LETTER_TOPIC, ShareSettings};
use floe_client::{Admin, Error, Offset, QueueDescription, TopicName};
use floe_model::units::setting_value;
use floe_web::StatusCode;
use futures::FutureExt as _;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Api;
use super::outages::{LEADER_TIMEOUT, check_leaders, is_outage};
use super::queues::queue_error;
use crate::changes::QUEUES_TIMEOUT;
use crate::error::ApiError;

/// The limit of a purge in one partition, which is a single commit in a partition that has just had a leader.
const PURGE_TIMEOUT: Duration = Duration::from_secs(10);

/// A request to create a queue.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Creation {
    queue: String,
    #[serde(default)]
    topics: Vec<String>,
    #[serde(default)]
    configs: BTreeMap<String, String>,
    #[serde(default)]
    preview: bool,
}

/// A request to discard the jobs that wait for a delivery.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Purge {
    queue: String,
    topic: Option<String>,
    at_most: Option<Vec<Bound>>,
    #[serde(default)]
    preview: bool,
}

/// A request to start a queue again at another position.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Reset {
    queue: String,
    topic: Option<String>,
    to: String,
    #[serde(default)]
    rewind_only: bool,
    at_most: Option<Vec<Bound>>,
    #[serde(default)]
    preview: bool,
}

/// The highest offset to which one partition may move. Other fields are ignored, so that a preview's row is accepted.
#[derive(Deserialize)]
struct Bound {
    topic: String,
    partition: u32,
    offset: i64,
}

impl Api {
    pub(crate) async fn create_queue(
        &self,
        admin: &Admin,
        creation: Creation,
    ) -> Result<Value, ApiError> {
        let mut chosen = creation.configs;
        for (key, value) in &mut chosen {
            *value = setting_value(key, value).map_err(ApiError::invalid)?;
        }
        let queue = NewQueue::new(&creation.queue, &creation.topics, chosen);
        let mut queue = queue.map_err(ApiError::invalid)?;

        if queue.exists(admin).await? {
            let error = format!("queue '{}' already exists", queue.name);
            return Err(ApiError::new(StatusCode::CONFLICT, "exists", error));
        }
        let letters = DeadLetterTopic::suiting(admin, &queue.topics).await;
        let letters = letters.map_err(|undescribed| undescribed.error)?;

        let mut planned = PlannedTopics::default();
        if creation.preview {
            let validated = queue.validate(admin, letters).boxed().await;
            planned = validated.map_err(|error| creation_error(&queue, error))?;
        } else {
            let created = queue.create(admin, letters).boxed().await;
            created.map_err(|error| creation_error(&queue, error))?;

            // A deleted queue of this name has left its settings, which can be read only now.
            let quick = admin.clone().timeout(QUEUES_TIMEOUT);
            if let Ok(described) = quick.describe_queue(queue.name.as_str()).await {
                let stored = BTreeMap::<String, String>::from(queue_settings(&described));
                queue.settings.extend(stored);
            }
        }

        let mut outcome = self.review(admin, &queue, &planned).boxed().await;
        outcome["preview"] = json!(creation.preview);
        Ok(outcome)
    }

    /// Says what a new queue delivers from its topics, and how it conflicts with them.
    async fn review(&self, admin: &Admin, queue: &NewQueue, planned: &PlannedTopics) -> Value {
        let admin = admin.clone().timeout(QUEUES_TIMEOUT);
        let now_ms = self.poller.env.clock.wall_ms();
        let settings = ShareSettings::from(queue.settings.clone());
        let mut topics = BTreeSet::new();
        for name in &queue.topics {
            topics.extend(TopicName::new(name.as_str()).ok());
        }

        let mut added_topics = Vec::new();
        for topic in &topics {
            let counted = count_new_jobs(&admin, topic.as_str(), &settings, now_ms).await;
            added_topics.push(json!({ "topic": topic, "existing_records": counted.ok() }));
        }

        let mut checker = QueueChecker::new(admin);
        let problems = checker.check(settings, topics, planned).await;
        let rows = problems
            .iter()
            .map(|it| QueueProblemRow::new(&queue.name, it));
        let impact = QueueImpact {
            dropped_jobs: Vec::new(),
            queue_problems: rows.collect(),
            queues_unchecked: checker.failure().map(Error::to_string),
        };

        json!(impact.beside(json!({
            "queue": queue.name,
            "dead_letter_topic": queue.dead_letter_topic(),
            "added_topics": added_topics,
        })))
    }

    pub(crate) async fn reset_queue(&self, admin: &Admin, reset: Reset) -> Result<Value, ApiError> {
        let to = reset.to.parse::<LogPosition>().map_err(ApiError::invalid)?;
        let to = to.at(self.poller.env.clock.wall_ms());
        let mut queue = describe(admin, &reset.queue, reset.topic.as_deref()).await?;

        let mut moves = plan(admin, &mut queue, to).boxed().await?;
        if let Some(bounds) = &reset.at_most {
            moves = bounded(moves, bounds)?;
        }

        let mut held_back = 0;
        if reset.rewind_only {
            held_back = QueueMove::keep_unfinished(&mut moves).map_err(|error| {
                ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error)
            })?;
        }

        let impact = QueueMove::skipped(&reset.queue, &queue.topics, &moves);
        if !reset.preview {
            let outcome = QueueMove::reset(admin, &reset.queue, &moves).await;
            outcome
                .map_err(|error| change_error(error, "the queue may or may not have been reset"))?;
        }

        let mut rows = Vec::new();
        for one in &moves {
            let skipped = impact.jobs_in(one.target.topic.as_str(), one.target.partition.0);
            rows.push(row(one, "skipped_jobs", skipped));
        }
        Ok(json!(impact.beside(json!({
            "queue": reset.queue,
            "preview": reset.preview,
            "members": queue.members,
            "held_back_partitions": held_back,
            "partitions": rows,
            "warnings": Vec::from_iter(moves.iter().filter_map(|it| it.warning.as_ref())),
        }))))
    }
}

pub(crate) async fn purge_queue(admin: &Admin, purge: Purge) -> Result<Value, ApiError> {
    let mut queue = describe(admin, &purge.queue, purge.topic.as_deref()).await?;
    let mut moves = plan(admin, &mut queue, LogPosition::End).boxed().await?;
    if let Some(bounds) = &purge.at_most {
        moves = bounded(moves, bounds)?;
    }

    let mut rows = Vec::new();
    if purge.preview {
        rows.extend(moves.iter().map(|it| row(it, "purged", it.backlog())));
    } else {
        let admin = admin.clone().timeout(PURGE_TIMEOUT);
        let results = QueueMove::purge(&admin, &purge.queue, &moves).await;
        for (one, count) in moves.iter().zip(all_counts(results)?) {
            rows.push(row(one, "purged", Some(count)));
        }
    }

    let locked: Option<u64> = moves.iter().map(|it| Some(it.progress?.locked)).sum();
    Ok(json!({
        "queue": purge.queue,
        "preview": purge.preview,
        "locked": locked,
        "partitions": rows,
    }))
}

fn creation_error(queue: &NewQueue, error: Error) -> ApiError {
    match queue.dead_letter_advice(&error) {
        Some(advice) => {
            ApiError::from(error).noting(&format!("{advice} in the setting {DEAD_LETTER_TOPIC}"))
        }
        None => error.into(),
    }
}

/// The error of a request that precedes the change.
fn lookup_error(error: Error) -> ApiError {
    if !is_outage(&error) {
        return queue_error(error);
    }

    let what = format!("the check before the change has failed ({error}); nothing was changed");
    queue_error(error).saying(what)
}

/// The error of the change itself, which can still take effect if it was not answered. `doubt` says so.
fn change_error(error: Error, doubt: &str) -> ApiError {
    if !is_outage(&error) {
        return queue_error(error);
    }

    let what = format!(
        "the cluster has not confirmed the change, so {doubt}; check the queue's lag ({error})"
    );
    queue_error(error).saying(what)
}

async fn plan(
    admin: &Admin,
    queue: &mut QueueDescription,
    to: LogPosition,
) -> Result<Vec<QueueMove>, ApiError> {
    for topic in &queue.topics {
        check_leaders(admin, topic.name.as_str()).await?;
    }

    let moves = QueueMove::plan(admin, queue, to).boxed().await;
    moves.map_err(lookup_error)
}

/// Describes a queue with all its topics, or with only one. Fails if that leaves none.
async fn describe(
    admin: &Admin,
    name: &str,
    topic: Option<&str>,
) -> Result<QueueDescription, ApiError> {
    let quick = admin.clone().timeout(LEADER_TIMEOUT);
    let mut queue = quick.describe_queue(name).await.map_err(lookup_error)?;
    let mut error = format!("queue '{name}' reads no topic that you may describe");

    if let Some(topic) = topic {
        queue.topics.retain(|it| it.name.as_str() == topic);
        error = format!("queue '{name}' does not read topic '{topic}'");
    }
    if queue.topics.is_empty() {
        return Err(ApiError::new(StatusCode::NOT_FOUND, "not_found", error));
    }
    Ok(queue)
}

/// Keeps only the moves that have a bound, and keeps them from passing it.
fn bounded(moves: Vec<QueueMove>, bounds: &[Bound]) -> Result<Vec<QueueMove>, ApiError> {
    let mut unused = BTreeMap::new();
    for bound in bounds {
        unused.insert((bound.topic.clone(), bound.partition), bound.offset);
    }
    if bounds.is_empty() || unused.len() < bounds.len() || bounds.iter().any(|it| it.offset < 0) {
        return Err(ApiError::invalid(
            "at_most must list one or more partitions, each once and with an offset of 0 or more",
        ));
    }

    let mut kept = Vec::new();
    for mut one in moves {
        let key = (one.target.topic.to_string(), one.target.partition.0);
        if let Some(offset) = unused.remove(&key) {
            one.to = one.to.min(Offset(offset));
            kept.push(one);
        }
    }

    match unused.keys().next() {
        Some((topic, partition)) => Err(ApiError::invalid(format!(
            "at_most lists {topic}/{partition}, which is not among the selected partitions of the queue"
        ))),
        None => Ok(kept),
    }
}

/// The number of purged jobs in each partition. If only some partitions failed, the error counts the others' jobs.
fn all_counts(results: Vec<Result<u64, Error>>) -> Result<Vec<u64>, ApiError> {
    let total = results.len();
    let mut counts = Vec::new();
    let mut failure = None;
    for result in results {
        match result {
            Ok(count) => counts.push(count),
            Err(error) => failure = Some(error),
        }
    }

    match failure {
        None => Ok(counts),
        Some(error) if counts.is_empty() => Err(change_error(
            error,
            "jobs may or may not have been discarded",
        )),
        Some(error) => {
            let jobs: u64 = counts.iter().sum();
            let error = format!(
                "only {} of {total} partitions are known to be purged, which discarded {jobs} jobs; the others may or may not have been purged, so check the queue's lag ({error})",
                counts.len()
            );
            // A status below 500 would tell the client that its change had no effect.
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            Err(ApiError::new(status, "partial", error))
        }
    }
}

/// A partition as `floe queue purge` and `floe queue reset` print it, with the discarded `jobs` in `field`.
fn row(one: &QueueMove, field: &str, jobs: Option<u64>) -> Value {
    let mut row = json!({
        "topic": one.target.topic,
        "partition": one.target.partition.0,
        "offset": one.to.0,
        "previous_offset": one.progress.map(|it| it.start_offset.0),
    });
    row[field] = json!(jobs);
    row
}
