//! Reports the consequences of creating or altering a queue.

use std::collections::{BTreeMap, BTreeSet};

use floe_admin::queues::{PlannedTopics, QueueChecker, QueueImpact, queue_settings};
use floe_client::{QueueDescription, TopicName};
use floe_metadata::ShareSettings;
use floe_process::stderr::say;
use serde::Serialize;

use super::check::{self, CHECK_TIMEOUT};
use crate::connect::connection::Connection;

/// A queue as a command leaves it, as far as the user may see it.
#[derive(Default)]
pub(super) struct Planned {
    /// The settings that are set.
    pub(super) settings: BTreeMap<String, String>,
    pub(super) topics: BTreeSet<TopicName>,
    /// Those of the topics that it did not read before.
    added: BTreeSet<TopicName>,
}

/// A topic that a queue gains.
#[derive(Serialize)]
struct AddedTopic {
    topic: String,
    existing_records: Option<u64>,
}

/// The consequences of a change, as fields of its JSON output.
#[derive(Default, Serialize)]
pub(super) struct Review {
    added_topics: Vec<AddedTopic>,
    #[serde(flatten)]
    pub(super) impact: QueueImpact,
}

impl Planned {
    /// A queue before its change.
    pub(super) fn unchanged(queue: &QueueDescription) -> Self {
        Self {
            settings: queue_settings(queue).into(),
            topics: queue.topics.iter().map(|it| it.name.clone()).collect(),
            added: BTreeSet::new(),
        }
    }

    /// A queue that was just created with these settings and topics. Others may have been stored under its name before.
    pub(super) async fn created(
        connection: &Connection,
        queue: &str,
        settings: BTreeMap<String, String>,
        topics: &[String],
    ) -> Self {
        let mut planned = Self::default();
        let admin = connection.admin_with_default_timeout(CHECK_TIMEOUT);
        if let Ok(described) = admin.describe_queue(queue).await {
            planned.settings = queue_settings(&described).into();
        }

        planned.settings.extend(settings);
        planned.add(topics);
        planned
    }

    /// Adds topics. The cluster refuses an invalid name, so it is skipped here.
    pub(super) fn add(&mut self, topics: &[String]) {
        for topic in topics
            .iter()
            .filter_map(|it| TopicName::new(it.as_str()).ok())
        {
            if self.topics.insert(topic.clone()) {
                self.added.insert(topic);
            }
        }
    }

    /// Says what the queue delivers from its new topics, and how it conflicts with its topics.
    pub(super) async fn review(self, connection: &Connection, queue: &str) -> Review {
        let settings = ShareSettings::from(self.settings);
        let mut review = Review::default();

        for topic in self.added {
            let existing_records = check::new_jobs(connection, topic.as_str(), &settings).await;
            match existing_records {
                Some(0) => {}
                Some(1) => say(format_args!(
                    "the queue gets 1 existing record of topic '{topic}'"
                )),
                Some(count) => say(format_args!(
                    "the queue gets {count} existing records of topic '{topic}'"
                )),
                None => say(format_args!(
                    "the existing records of topic '{topic}' could not be counted"
                )),
            }
            review.added_topics.push(AddedTopic {
                topic: topic.to_string(),
                existing_records,
            });
        }

        let mut checker = QueueChecker::new(connection.admin_with_default_timeout(CHECK_TIMEOUT));
        let unchanged = PlannedTopics::default();
        let problems = checker.check(settings, self.topics, &unchanged).await;

        review.impact.queue_problems = check::warn(connection, queue, &problems);
        if let Some(error) = checker.failure() {
            say(format_args!(
                "warning: cannot compare the queue with its topics: {error}"
            ));
            review.impact.queues_unchecked = Some(error.to_string());
        }
        review
    }
}
