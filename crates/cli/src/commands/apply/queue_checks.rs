//! Compares queues with their topics as the plan would leave them, and counts the jobs that they lose.
//!
//! Invariants:
//! - A conflict is a warning, because a queue and its topics can belong to different teams.
//! - A queue that the plan does not affect, and that seems sound, costs no request.

use std::collections::{BTreeMap, BTreeSet};

use floe_admin::queues::{PlannedTopics, QueueChecker, QueueProblemRow, queue_settings};
use floe_client::{Error, QueueDescription, TopicInfo, TopicName};
use floe_metadata::{
    QueueConflict, QueueProblem, QueueSetup, ShareSettings, TopicConfig, TopicFacts,
};
use floe_process::failure::CommandError;
use futures::StreamExt as _;

use super::plan::{Action, Plan, REQUESTS_AT_ONCE, is_denial};
use super::queues::Queue;
use crate::commands::queue::check::problem_line;
use crate::commands::queue::losses;
use crate::connect::connection::Connection;

pub(super) struct QueueChecks {
    checker: QueueChecker,
    planned: PlannedTopics,
    /// The existing topics whose settings change.
    altered: BTreeSet<TopicName>,
    /// The existing topics that the user may describe.
    listed: BTreeMap<String, TopicInfo>,
}

impl QueueChecks {
    /// The plan must already contain the changes of the files' topics.
    pub(super) async fn new(plan: &Plan<'_>, has_queues: bool) -> Result<Self, CommandError> {
        let connection = plan.connection;
        let mut checks = Self {
            checker: QueueChecker::new(connection.admin()),
            planned: PlannedTopics::default(),
            altered: BTreeSet::new(),
            listed: BTreeMap::new(),
        };

        for change in plan.changes().filter(|it| it.kind == "topic") {
            let Ok(name) = TopicName::new(change.name.as_str()) else {
                continue;
            };
            let mut edits = BTreeMap::new();
            for field in &change.fields {
                if floe_metadata::setting(&field.name).is_some() {
                    edits.insert(field.name.clone(), field.to.clone());
                }
            }

            if change.action == Action::Alter && !edits.is_empty() {
                checks.altered.insert(name.clone());
            }
            checks.planned.edits.insert(name, edits);
        }

        if has_queues {
            let topics = connection.admin().topics().await;
            for topic in topics.map_err(|error| connection.explain(&error))? {
                checks.listed.insert(topic.name.to_string(), topic);
            }
        }
        Ok(checks)
    }

    pub(super) fn is_listed(&self, topic: &str) -> bool {
        self.listed.contains_key(topic)
    }

    /// Checks a queue of the files, which will read `topics`.
    pub(super) async fn check_entry(
        &mut self,
        plan: &mut Plan<'_>,
        queue: &Queue,
        topics: &[String],
        is_changed: bool,
    ) {
        let settings = ShareSettings::from(queue.settings.clone());
        let names = topics.iter().map(|it| TopicName::new(it.as_str()));
        let topics = BTreeSet::from_iter(names.flatten());

        let mut used = topics.iter().chain(&settings.dead_letter_topic);
        let is_affected = is_changed || used.any(|it| self.planned.edits.contains_key(it));
        if !is_affected && self.seems_sound(&settings, &topics) {
            return;
        }

        let mut problems = self.checker.check(settings, topics, &self.planned).await;
        // The plan creates the dead-letter topics of its queues.
        problems.retain(|it| it.conflict != QueueConflict::DeadLetterTopicMissing);
        for line in lines(plan.connection, &queue.name, &problems) {
            plan.warnings
                .push(format!("{}: {line}", queue.origin.place("")));
        }
    }

    /// The list of topics lacks a few inherited settings, so it only tells whether a queue needs the full check.
    fn seems_sound(&self, settings: &ShareSettings, topics: &BTreeSet<TopicName>) -> bool {
        let mut facts = BTreeMap::new();
        for name in topics.iter().chain(&settings.dead_letter_topic) {
            if let Some(topic) = self.listed.get(name.as_str()) {
                let config = TopicConfig::described(topic.configs.clone());
                facts.insert(name.clone(), TopicFacts::Writable(config));
            }
        }

        let setup = QueueSetup {
            settings: settings.clone(),
            topics: topics.clone(),
            facts,
            has_bucket: false,
        };
        setup.check().iter().all(|it| it.conflict.may_be_intended())
    }

    /// Checks the queues outside the files that use an altered topic, and says if any check was incomplete.
    pub(super) async fn finish(mut self, plan: &mut Plan<'_>, own: &[Queue]) {
        let connection = plan.connection;
        let mut others = Vec::new();
        if !self.altered.is_empty() {
            others = Box::pin(describe_others(connection, own)).await;
        }

        let mut failure = None;
        for other in others {
            match other {
                Ok(queue) if self.uses_altered_topic(&queue) => {
                    let problems = self.checker.check_described(&queue, &self.planned).await;
                    plan.warnings
                        .extend(lines(connection, queue.group.as_str(), &problems));
                }
                Err(error) if !is_denial(&error) => failure = Some(error),
                Ok(_) | Err(_) => {}
            }
        }

        if let Some(error) = failure.as_ref().or(self.checker.failure()) {
            plan.warnings.push(format!(
                "cannot compare every queue with its topics: {error}"
            ));
        }
    }

    fn uses_altered_topic(&self, queue: &QueueDescription) -> bool {
        let settings = queue_settings(queue);
        let read = queue.topics.iter().map(|it| &it.name);
        let mut used = read.chain(&settings.dead_letter_topic);
        used.any(|it| self.altered.contains(it))
    }
}

/// Adds the jobs that queues lose with the records of a topic to that topic's change.
pub(super) async fn count_dropped_jobs(plan: &mut Plan<'_>) {
    let mut removals = BTreeMap::new();
    for change in plan.changes() {
        if let Some(removal) = &change.removal
            && let Ok(name) = TopicName::new(change.name.as_str())
        {
            removals.insert(name, removal.clone());
        }
    }
    let impact = Box::pin(losses::count(plan.connection, removals)).await;

    for change in plan.changes_mut().filter(|it| it.removal.is_some()) {
        for dropped in &impact.dropped_jobs {
            if dropped.topic == change.name {
                change.add_dropped_jobs(dropped);
            }
        }
    }
    plan.dropped_jobs.extend(impact.dropped_jobs);

    if let Some(why) = impact.queues_unchecked {
        let warning = format!("cannot count all jobs that queues lose: {why}");
        plan.warnings.push(warning);
    }
}

async fn describe_others(
    connection: &Connection,
    own: &[Queue],
) -> Vec<Result<QueueDescription, Error>> {
    let admin = connection.admin();
    let mut names = match admin.queues().await {
        Ok(names) => names,
        Err(error) => return vec![Err(error)],
    };

    let own = BTreeSet::from_iter(own.iter().map(|it| it.name.as_str()));
    names.retain(|it| !own.contains(it.as_str()));
    let descriptions = names.iter().map(|it| admin.describe_queue(it.as_str()));
    futures::stream::iter(descriptions)
        .buffered(REQUESTS_AT_ONCE)
        .collect()
        .await
}

fn lines(connection: &Connection, queue: &str, problems: &[QueueProblem]) -> Vec<String> {
    let rows = problems.iter().map(|it| QueueProblemRow::new(queue, it));
    rows.map(|row| problem_line(connection, &row)).collect()
}
