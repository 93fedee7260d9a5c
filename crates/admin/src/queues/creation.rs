//! Creates a queue and a dead-letter topic that suits its topics, for `floe queue`, `floe apply` and the console.
//!
//! Invariant: a queue is validated before its dead-letter topic is created, so a mistake leaves no topic behind.

use std::collections::BTreeMap;

use floe_client::{AccessFault, Admin, AlterQueueRequest, CreateTopicRequest, Error, TopicName};
use floe_metadata::{DEAD_LETTER_TOPIC, DeadLetterNeeds, TopicConfig};

use super::PlannedTopics;

/// Where a new queue differs from the defaults, which are Kafka's.
pub const INITIAL_QUEUE_SETTINGS: [(&str, &str); 4] = [
    ("share.auto.offset.reset", "earliest"),
    ("share.isolation.level", "read_committed"),
    ("share.retry.backoff.ms", "1000"),
    ("errors.deadletterqueue.copy.record.enable", "true"),
];

/// A queue that has not been created yet.
#[derive(Clone, Debug)]
pub struct NewQueue {
    /// Its name.
    pub name: String,
    /// The topics that it reads.
    pub topics: Vec<String>,
    /// Its settings. An empty dead-letter topic means none.
    pub settings: BTreeMap<String, String>,
}

/// What the topics of a queue require of its dead-letter topic.
#[derive(Clone, Copy, Debug)]
pub struct DeadLetterTopic(DeadLetterNeeds);

/// A topic of a queue that could not be described.
#[derive(Debug)]
pub struct UndescribedTopic {
    /// Its name, as it was given.
    pub topic: String,
    /// The reason.
    pub error: Error,
}

impl DeadLetterTopic {
    /// The name that the dead-letter topic of `queue` gets unless another is chosen.
    #[must_use]
    pub fn default_name(queue: &str) -> String {
        format!("dlq.{queue}")
    }

    /// Finds out what `topics` require.
    ///
    /// # Errors
    /// One of them does not exist, or could not be described.
    pub async fn suiting(admin: &Admin, topics: &[String]) -> Result<Self, UndescribedTopic> {
        let mut configs = Vec::new();
        for topic in topics {
            match admin.describe_topic(topic.as_str()).await {
                Ok(info) => configs.push(TopicConfig::described(info.configs)),
                Err(error) => {
                    let topic = topic.clone();
                    return Err(UndescribedTopic { topic, error });
                }
            }
        }

        let mut has_bucket = false;
        if configs.iter().any(TopicConfig::requires_keys) {
            let status = admin.remote_status().await;
            has_bucket = status.is_ok_and(|it| it.bucket.is_some());
        }

        Ok(Self(DeadLetterNeeds::of(&configs, has_bucket)))
    }

    /// Creates the topic unless it exists.
    ///
    /// # Errors
    /// Those of [`CreateTopicRequest::send`].
    pub async fn prepare(self, admin: &Admin, name: &str) -> Result<(), Error> {
        if admin.describe_topic(name).await.is_ok() {
            return Ok(());
        }

        self.request(admin, name).send().await.map(drop)
    }

    fn settings(self) -> Vec<(&'static str, String)> {
        let Self(needs) = self;
        let mut settings = vec![
            ("cleanup.policy", "delete".to_owned()),
            ("errors.deadletterqueue.group.enable", "true".to_owned()),
        ];

        if needs.is_backed_up {
            settings.push(("remote.storage.enable", "true".to_owned()));
        }
        if needs.record_bytes_max.is_some() {
            settings.push(("max.message.bytes", needs.letter_bytes_max().to_string()));
        }
        settings
    }

    fn request(self, admin: &Admin, name: &str) -> CreateTopicRequest {
        let mut request = admin.create_topic(name).partitions(1).if_not_exists();
        for (key, value) in self.settings() {
            request = request.config(key, value);
        }
        request
    }
}

impl NewQueue {
    /// The settings that a queue with this name starts with, including its dead-letter topic.
    #[must_use]
    pub fn initial_settings(name: &str) -> BTreeMap<String, String> {
        let initial = INITIAL_QUEUE_SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let target = DeadLetterTopic::default_name(name);

        let mut settings = BTreeMap::from(initial);
        settings.insert(DEAD_LETTER_TOPIC.to_owned(), target);
        settings
    }

    /// A queue with the initial settings, except for the `chosen` ones.
    ///
    /// # Errors
    /// Says that the name of the dead-letter topic is invalid.
    pub fn new(
        name: &str,
        topics: &[String],
        chosen: BTreeMap<String, String>,
    ) -> Result<Self, String> {
        let mut settings = Self::initial_settings(name);
        settings.extend(chosen);
        let queue = Self {
            name: name.to_owned(),
            topics: topics.to_vec(),
            settings,
        };

        match queue.dead_letter_topic() {
            Some(target) if TopicName::new(target).is_err() => Err(format!(
                "'{target}' cannot be the name of the dead-letter topic"
            )),
            _ => Ok(queue),
        }
    }

    /// The name of its dead-letter topic, if it keeps dead letters.
    #[must_use]
    pub fn dead_letter_topic(&self) -> Option<&str> {
        let target = self.settings.get(DEAD_LETTER_TOPIC)?;
        Some(target.as_str()).filter(|it| !it.is_empty())
    }

    /// Suggests another dead-letter topic, if `error` denies access to the current one. The suggestion has the queue's
    /// prefix, which a team's ACLs usually cover.
    #[must_use]
    pub fn dead_letter_advice(&self, error: &Error) -> Option<String> {
        let target = self.dead_letter_topic()?;
        let is_denied = error.access() == Some(AccessFault::Denied);
        // The protocol carries the resource of a denial only as text.
        if !is_denied || !error.to_string().contains(&format!("topic '{target}'")) {
            return None;
        }

        let advice = "choose a dead-letter topic that you may create and write";
        let other = format!("{}.dlq", self.name);
        if other == target || TopicName::new(other.as_str()).is_err() {
            return Some(advice.to_owned());
        }
        Some(format!("{advice}, such as '{other}',"))
    }

    /// Whether a queue has this name already. The cluster would alter that one.
    ///
    /// # Errors
    /// Those of [`Admin::queues`].
    pub async fn exists(&self, admin: &Admin) -> Result<bool, Error> {
        let names = admin.queues().await?;
        Ok(names.iter().any(|it| it.as_str() == self.name))
    }

    /// Creates the queue, and its dead-letter topic unless that exists.
    ///
    /// # Errors
    /// Those of [`AlterQueueRequest::send`] and [`CreateTopicRequest::send`].
    pub async fn create(&self, admin: &Admin, letters: DeadLetterTopic) -> Result<(), Error> {
        self.bare_request(admin).validate_only().send().await?;
        if let Some(target) = self.dead_letter_topic() {
            letters.prepare(admin, target).await?;
        }

        self.request(admin).send().await
    }

    /// Lets the cluster check the creation. Returns the dead-letter topic that it would add, if any.
    ///
    /// # Errors
    /// The cluster would refuse the creation, or cannot be reached.
    pub async fn validate(
        &self,
        admin: &Admin,
        letters: DeadLetterTopic,
    ) -> Result<PlannedTopics, Error> {
        let mut planned = PlannedTopics::default();
        let mut request = self.request(admin);

        if let Some(target) = self.dead_letter_topic()
            && let Ok(name) = TopicName::new(target)
            && admin.describe_topic(target).await.is_err()
        {
            let creation = letters.request(admin, target);
            creation.validate().await?;
            request = self.bare_request(admin);

            let settings = letters.settings().into_iter();
            let edits = settings.map(|(key, value)| (key.to_owned(), Some(value)));
            planned.edits.insert(name, edits.collect());
        }

        request.validate_only().send().await?;
        Ok(planned)
    }

    fn request(&self, admin: &Admin) -> AlterQueueRequest {
        let target = self.dead_letter_topic().unwrap_or_default();
        self.bare_request(admin).config(DEAD_LETTER_TOPIC, target)
    }

    /// The request without the dead-letter topic, which the cluster refuses until it exists.
    fn bare_request(&self, admin: &Admin) -> AlterQueueRequest {
        let mut request = admin.alter_queue(self.name.as_str()).create();
        for topic in &self.topics {
            request = request.topic(topic);
        }

        for (key, value) in &self.settings {
            if key != DEAD_LETTER_TOPIC {
                request = request.config(key, value);
            }
        }
        request
    }
}
